"""The settings of a Django project that uses Sentry's default settings."""

import os

import sentry_sdk
from unused_libraries import hide_unused_libraries

hide_unused_libraries()
sentry_sdk.init()
INSTALLED_APPS = ["corndogs_client.django", "django_tasks"]
TASKS = {
    "default": {
        "BACKEND": "corndogs_client.django.Backend",
        "QUEUES": [os.environ["QUEUE"]],
        "OPTIONS": {"imports": ["monitored_django_tasks"]},
    }
}
