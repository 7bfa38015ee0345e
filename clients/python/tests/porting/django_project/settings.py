INSTALLED_APPS = ["corndogs_client.django", "django_project"]
DATABASES = {name: {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"} for name in ("default", "other")}
BACKEND = "corndogs_client.django.Backend"
TASKS = {
    "default": {"BACKEND": BACKEND, "QUEUES": ["default", "mail"]},
    "retrying": {"BACKEND": BACKEND, "QUEUES": ["retried"], "OPTIONS": {"retry_exceptions": True, "max_attempts": 2}},
}
