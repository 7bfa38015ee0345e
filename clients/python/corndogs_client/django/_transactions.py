"""Defers submits until Django's transactions have committed."""

import functools
from collections.abc import Callable
from typing import Any


class _Callback(functools.partial[None]):
    """Distinguishes this module's `on_commit` callbacks from the application's."""


def after_commits(databases: list[Any], action: Callable[[], None]) -> None:
    """Runs the action once all of these connections have committed, in any order."""
    pending = set(databases)

    def committed(database: Any) -> None:
        pending.discard(database)
        if not pending:
            action()

    for database in databases:
        database.on_commit(_Callback(committed, database))
        if not database.commit_on_exit:
            _watch_manual_commits(database)
    if not databases:
        action()


def _watch_manual_commits(database: Any) -> None:
    """With autocommit off, Django runs callbacks only when it is turned on again, which may never happen."""
    commit = database.commit
    if hasattr(commit, "submits_tasks"):
        return

    def commit_and_submit() -> None:
        commit()
        if database.commit_on_exit:
            return
        entries = database.run_on_commit
        database.run_on_commit = [entry for entry in entries if not isinstance(entry[1], _Callback)]
        for _, callback, *_ in entries:
            if isinstance(callback, _Callback):
                callback()

    vars(commit_and_submit)["submits_tasks"] = True
    database.commit = commit_and_submit
