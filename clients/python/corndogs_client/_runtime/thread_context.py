"""Propagates the current task to threads that its function starts, since threads don't inherit context variables."""

import functools
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextvars import Context, ContextVar
from types import MethodType
from typing import Any

inherited_variables: list[ContextVar[Any]] = []
"""The variables that a thread inherits from the function that starts it or submits work to it. Other context variables
may be specific to one thread.
"""
start_hooks: list[Callable[[], None]] = []
"""Hooks that run in such a thread before its function."""
_is_installed = False
_caller = threading.local()


def install() -> None:
    """Patches threads and thread pools so that they inherit these variables from now on."""
    global _is_installed
    if _is_installed:
        return
    _is_installed = True
    _patch_start(threading.Thread)
    if "start" in vars(threading.Timer):
        # OpenTelemetry has given it its own method, which bypasses later patches of its base class.
        _patch_start(threading.Timer)
    _patch_submit()


def _patch_start(kind: type[threading.Thread]) -> None:
    start = kind.start

    @functools.wraps(start)
    def start_inside(thread: threading.Thread) -> None:
        if getattr(_caller, "is_submitting", False):
            # Use an empty context, because the pool's thread may outlive this task and serve others.
            return Context().run(start, thread)
        if (run := _with_inherited_context(thread.run)) is not None:
            _replace_run(thread, run)
        return start(thread)

    setattr(kind, "start", start_inside)  # noqa: B010  # Types forbid the assignment.


def _patch_submit() -> None:
    submit: Any = ThreadPoolExecutor.submit

    @functools.wraps(submit)
    def submit_inside(pool: ThreadPoolExecutor, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        if (run := _with_inherited_context(function)) is None:
            return submit(pool, function, *args, **kwargs)
        _caller.is_submitting = True
        try:
            return submit(pool, run, *args, **kwargs)
        finally:
            _caller.is_submitting = False

    setattr(ThreadPoolExecutor, "submit", submit_inside)  # noqa: B010


def _replace_run(thread: threading.Thread, replacement: Callable[[], Any]) -> None:
    """`run` must remain a bound method: Sentry, for one, calls its function with the thread as an argument."""
    own = {"run": thread.run} if "run" in vars(thread) else {}

    def run(_: threading.Thread) -> Any:
        # Undo the replacement, which is a reference cycle.
        vars(thread).pop("run", None)
        vars(thread).update(own)
        return replacement()

    thread.run = MethodType(run, thread)  # type: ignore[method-assign]


def _with_inherited_context(function: Callable[..., Any]) -> Callable[..., Any] | None:
    """Wraps a function so that it runs with the inherited variables. Returns None if none are set."""
    inherited = [(variable, value) for variable in inherited_variables if (value := variable.get(None)) is not None]
    if not inherited:
        return None

    def run(*args: Any, **kwargs: Any) -> Any:
        tokens = [(variable, variable.set(value)) for variable, value in inherited]
        try:
            for call in start_hooks:
                call()
            return function(*args, **kwargs)
        finally:
            for variable, token in tokens:
                variable.reset(token)

    return run
