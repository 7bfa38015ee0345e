"""A backend for Django's tasks framework: `django.tasks`, or its backport `django_tasks`."""

from ._backend import Backend

__all__ = ["Backend"]
