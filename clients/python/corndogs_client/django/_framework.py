"""Selects the tasks framework. A project may use both packages, as when it defines its own tasks next to Wagtail's."""

import sys
from importlib import import_module
from importlib.util import find_spec
from typing import Any

_PACKAGES = [name for name in ("django.tasks", "django_tasks") if find_spec(name)]
if not _PACKAGES or not hasattr(import_module(_PACKAGES[0]), "TaskResultStatus"):
    raise ImportError("corndogs_client.django requires Django 6.0 or newer, or the package django-tasks 0.12 or newer")

# The decorators of both packages use the backend's classes.
base: Any = import_module(f"{_PACKAGES[0]}.base")
backends: Any = import_module(f"{_PACKAGES[0]}.backends.base")
task_backends: Any = import_module(_PACKAGES[0]).task_backends
normalize_json: Any = base.normalize_json


def _in_use(module: str, name: str) -> list[Any]:
    found = (getattr(import_module(f"{package}.{module}"), name) for package in _PACKAGES if package in sys.modules)
    return list(dict.fromkeys(found))


def send(signal: str, sender: type, result: Any) -> None:
    """Sends a signal of both packages. Errors of receivers are logged, and don't change the task's outcome."""
    for each in _in_use("signals", signal):
        each.send_robust(sender, task_result=result)


def does_not_exist(result_id: str) -> Any:
    """Returns an error that is the TaskResultDoesNotExist of both packages."""
    kinds = tuple(_in_use("exceptions", "TaskResultDoesNotExist"))
    return (kinds[0] if len(kinds) == 1 else type(kinds[0].__name__, kinds, {}))(result_id)


def is_task(value: object) -> bool:
    """Whether a value is a Task of either package. Unlike isinstance, this doesn't evaluate lazy objects."""
    return issubclass(type(value), tuple(_in_use("base", "Task")))
