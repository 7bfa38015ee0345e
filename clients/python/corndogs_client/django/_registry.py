"""The project's tasks. They are never imported by the name in a message, which would let a submitter run any module."""

import sys
from collections.abc import Iterable
from importlib import import_module
from typing import Any

from django.conf import settings
from django.utils.module_loading import autodiscover_modules

from ._framework import is_task

definitions: dict[str, Any] = {}
"""Django's Task objects, by their functions' dotted paths."""


def discover(modules: Iterable[str]) -> None:
    """Imports each app's module `tasks`, the URL configuration with its views, and the given modules."""
    autodiscover_modules("tasks")
    for module in (getattr(settings, "ROOT_URLCONF", None), *modules):
        if isinstance(module, str):
            import_module(module)


def find(path: str) -> Any:
    """Returns a task's definition. Raises LookupError if no imported module has it."""
    if path in definitions:
        return definitions[path]
    # A task of another backend may have been enqueued with `using(backend=…)`.
    module, _, name = path.rpartition(".")
    found = getattr(sys.modules.get(module), "__dict__", {}).get(name)
    if not is_task(found):
        raise LookupError(
            f"no Django task is named {path!r}; this process may be outdated, or add its module to the backend's option `imports`"
        )
    return found
