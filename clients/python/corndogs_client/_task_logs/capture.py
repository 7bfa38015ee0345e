"""Copies log records and printed text to the log of the attempt that produces them.

It adds no handler to the root logger. One would turn `basicConfig` into a no-op, silence `logging.lastResort`, be
removed by `dictConfig`, and bypass the filters with which the program's own handlers redact secrets.
"""

import functools
import logging
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar
from typing import Any

from .._runtime import thread_context
from .attempt_log import PAGE_BYTES, Source

Sink = Callable[[Source, str], object]
Original = Callable[..., Any]

current: ContextVar[Sink | None] = ContextVar("corndogs_task_log", default=None)
thread_context.inherited_variables.append(current)
_filtered: ContextVar[dict[logging.Handler, Any] | None] = ContextVar("corndogs_filtered", default=None)
"""What the filters of each handler have returned for the current record."""

# They work for all tasks, in the context of whichever has woken them.
_SHARED_THREADS = ("corndogs-calls", "corndogs-log")
# Bounds how long one write occupies the sender's lock, or the worker of a task process.
_MAX_LINES = 1000
_FORMATTER = logging.Formatter()


def install() -> None:
    """Repeating this affects only streams that have been replaced meanwhile."""
    intercept(logging.Logger, "callHandlers", _call_handlers)
    intercept(logging.Handler, "handle", _handle)
    for stream in (sys.stdout, sys.stderr):
        # The stream keeps its type and identity, so references from before also lead here.
        with suppress(AttributeError):
            intercept(stream, "write", functools.partial(_write, id(stream)))


def intercept(owner: Any, name: str, replacement: Callable[..., Any]) -> None:
    """Calls `replacement` with the original method as its first argument."""
    original = getattr(owner, name)

    @functools.wraps(original)
    def intercepted(*args: Any, **kwargs: Any) -> Any:
        return replacement(original, *args, **kwargs)

    if getattr(original, "_corndogs_capture", False) is not True:
        vars(intercepted)["_corndogs_capture"] = True
        setattr(owner, name, intercepted)


def call_with(sink: Sink | None, function: Original, /, *args: Any, **kwargs: Any) -> Any:
    """Calls a function whose output goes to `sink`."""
    token = current.set(sink)
    try:
        return function(*args, **kwargs)
    finally:
        current.reset(token)


def copy(sink: Sink, source: Source, text: str) -> None:
    if threading.current_thread().name in _SHARED_THREADS:
        return
    if len(text) <= _MAX_LINES:
        sink(source, text)
        return
    lines = [line[:PAGE_BYTES] for line in text.split("\n")]
    for end in range(_MAX_LINES, len(lines) + _MAX_LINES, _MAX_LINES):
        sink(source, "\n".join(lines[end - _MAX_LINES : end]) + "\n" * (end < len(lines)))


def _write(stream: int, write: Original, text: Any) -> Any:
    if (sink := current.get()) is None or not isinstance(text, str):
        return write(text)
    # First, because a full pipe may block the write indefinitely.
    call_with(None, copy, sink, (stream, threading.get_ident()), text)
    return call_with(None, write, text)


def _handle(handle: Original, handler: logging.Handler, record: logging.LogRecord) -> Any:
    result = handle(handler, record)
    if (filtered := _filtered.get()) is not None:
        filtered.setdefault(handler, result)
    return result


def _call_handlers(call_handlers: Original, logger: logging.Logger, record: logging.LogRecord) -> None:
    if (sink := current.get()) is None:
        call_handlers(logger, record)
        return
    filtered: dict[logging.Handler, Any] = {}
    # Whatever the handlers print is not captured a second time.
    tokens = current.set(None), _filtered.set(filtered)
    try:
        call_handlers(logger, record)
        if (accepted := _accepted(logger, record, filtered)) is not None:
            copy(sink, str(record.levelname), _format(accepted))
    finally:
        current.reset(tokens[0])
        _filtered.reset(tokens[1])


def _accepted(
    start: logging.Logger, record: logging.LogRecord, filtered: dict[logging.Handler, Any]
) -> logging.LogRecord | None:
    """The record as the program's own handlers have accepted it, if any has."""
    logger: logging.Logger | None = start
    has_handlers, accepted = False, None
    while logger is not None:
        for handler in logger.handlers:
            has_handlers = True
            result = filtered.get(handler, record.levelno >= handler.level)
            # A logger with only a NullHandler has been silenced on purpose.
            if result and not isinstance(handler, logging.NullHandler):
                # Since Python 3.12, a filter may return a redacted copy.
                if result is not record and isinstance(result, logging.LogRecord):
                    return result
                accepted = record
        logger = logger.parent if logger.propagate else None
    is_last_resort = not has_handlers and record.levelno >= logging.WARNING
    return record if is_last_resort else accepted


def _format(record: logging.LogRecord) -> str:
    try:
        has_trace = record.exc_info or record.exc_text or record.stack_info
        return _FORMATTER.format(record) if has_trace else record.getMessage()
    except Exception as error:
        return f"cannot format the record from {record.pathname}:{record.lineno}: {type(error).__name__}"
