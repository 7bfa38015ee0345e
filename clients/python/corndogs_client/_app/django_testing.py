"""Supports in-place execution in Django tests: tasks run in the test's thread and transaction."""

import os
import sys
from collections.abc import Callable, Coroutine, Iterator
from contextlib import ExitStack, contextmanager
from typing import Any
from unittest import mock


def is_used() -> bool:
    """Whether the application uses Django's database layer. Sentry imports it whenever Django is installed."""
    if "django.db" not in sys.modules:
        return False
    return bool(sys.modules["django.conf"].settings.configured or os.environ.get("DJANGO_SETTINGS_MODULE"))


@contextmanager
def transactions() -> Iterator[None]:
    """Keeps connections with an open transaction alive, as in a TestCase: `close_old_connections` would treat them as
    obsolete.
    """
    with ExitStack() as kept:
        for connection in sys.modules["django.db"].connections.all():
            if connection.in_atomic_block:
                kept.enter_context(mock.patch.object(connection, "close_if_unusable_or_obsolete"))
        yield


def finished(coroutine: Coroutine[Any, Any, Any]) -> Any:
    """Runs a coroutine to completion. The coroutine may use the database."""
    from asgiref.sync import async_to_sync

    async def wait() -> Any:
        return await coroutine

    return async_to_sync(wait)()


async def called(function: Callable[[], Any]) -> Any:
    """Calls a function that may use the database, which Django forbids in an event loop."""
    from asgiref.sync import sync_to_async

    return await sync_to_async(function)()
