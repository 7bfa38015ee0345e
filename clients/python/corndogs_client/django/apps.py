"""The entry in INSTALLED_APPS, which provides the management command."""

from django.apps import AppConfig


class CorndogsConfig(AppConfig):  # type: ignore[misc]
    """Replaces the default label, which would be `django`."""

    name = "corndogs_client.django"
    label = "corndogs"
