"""Keeps Django's database connections usable for tasks, as Django does for web requests."""

import sys
import threading
from contextlib import AbstractContextManager, suppress
from typing import Any

from .._runtime import job_context, thread_context


class _Thread(threading.local):
    """Per-thread state."""

    def __init__(self) -> None:
        self.users: set[object] = set()
        """The tasks that have used the thread, and may still be reading from its connections."""


_thread = _Thread()


def _opened() -> list[Any]:
    """Returns this thread's open connections, except those in a transaction."""
    # Another thread may still be importing the module.
    known = getattr(sys.modules.get("django.db"), "connections", None)
    if known is None or not sys.modules["django.conf"].settings.configured:
        return []
    if sys.modules["django"].VERSION < (4, 1):
        # These versions can neither list the connections in use nor check their health.
        return []
    opened = known.all(initialized_only=True)
    return [each for each in opened if each.connection is not None and not each.in_atomic_block]


def _close_old() -> None:
    for connection in _opened():
        # The connection is discarded even if closing it fails, and that should not fail a task.
        with suppress(Exception):
            connection.close_if_unusable_or_obsolete()
        # Have Django check a remaining connection before its next use, regardless of CONN_HEALTH_CHECKS. Otherwise,
        # after a disconnect, one task could fail in each thread.
        connection.health_check_enabled = True


def fresh() -> AbstractContextManager[None]:
    """Closes obsolete connections before and after a function that has exclusive use of its thread."""
    return _Fresh()


class _Fresh:
    def __enter__(self) -> None:
        if "django.db" in sys.modules:
            _close_old()

    def __exit__(self, *_: object) -> None:
        self.__enter__()


def _renew() -> None:
    """Closes obsolete connections before a call in a thread that tasks may share, such as that of `sync_to_async`."""
    if "django.db" not in sys.modules:
        return
    user, users = job_context.current_job_key(), _thread.users
    is_new = user not in users
    # Work that a task started may continue after the task has ended.
    users &= job_context.running_job_keys() | {user}
    if not users:
        _close_old()
    else:
        for connection in _opened():
            if is_new or connection.errors_occurred:
                # Another task may be reading from the connection, so Django closes it only if it is broken.
                connection.errors_occurred = connection.health_check_done = False
                connection.health_check_enabled = True
    users.add(user)


thread_context.start_hooks.append(_renew)
