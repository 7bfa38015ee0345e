"""Copies printed text, and what log handlers write, to the log of the attempt that produces them.

Only a handler's output shows what the program suppresses, masks or adds: its level may accept records that it merely
forwards. A handler of our own would also turn `basicConfig` into a no-op, and be removed by `dictConfig`.
"""

import codecs
import functools
import io
import logging
import os
import re
import sys
import threading
import weakref
from collections.abc import Callable
from contextvars import ContextVar
from logging.handlers import MemoryHandler, QueueHandler, QueueListener, SysLogHandler
from typing import Any, TypeVar

from .._runtime import thread_context
from .._runtime.event_loops import now
from .attempt_log import Late, Source, shortened

Sink = Callable[[Source | Late, str], object]
Original = Callable[..., Any]
F = TypeVar("F", bound=Original)

current: ContextVar[Sink | None] = ContextVar("corndogs_task_log", default=None)
thread_context.inherited_variables.append(current)
_handling: ContextVar["_Handling | None"] = ContextVar("corndogs_handling", default=None)
_deferred: dict[int, "_Entry"] = {}
"""By the id of each record that waits in a queue or a buffer. Formatters would print an attribute of the record."""

# They work for all tasks, in the context of whichever has woken them.
_SHARED_THREADS = ("corndogs-calls", "corndogs-log")
# Bounds how long one write occupies the sender's lock, or the worker of a task process.
_MAX_LINES = 1000
_TIME = r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d,\d{3}"
# A task's log has its own timestamps. Celery's default formats also name the task.
_REDUNDANT_PREFIX = re.compile(rf"{_TIME} |\[{_TIME}: [A-Z]+/[\w-]+\] (?:\S+\[[0-9a-f-]{{36}}\]: )?")
_COLOR = re.compile("\x1b\\[[0-9;]*m")


class _Entry:
    """What the handlers have written for one record. Only one handler's text is stored, preferably a console's."""

    is_logged = False
    """Whether the call that logs the record has run its handlers."""
    deferred_at = 0.0

    def __init__(self, sink: Sink, level: str) -> None:
        self.sink, self.level = sink, level
        self.texts: dict[tuple[bool, int], str] = {}
        """By whether it went to a console, and by the id of the handler."""
        self._is_unstored = True

    def store(self, is_late: bool) -> None:
        # The removal is atomic, because a queue's listener may finish together with the other handlers.
        if not (self.is_logged and self.texts and self.__dict__.pop("_is_unstored", False)):
            return
        texts = self.texts.copy()
        text = texts.popitem()[1] if len(texts) == 1 else texts[max(texts, key=lambda key: key[0])]
        text = _without_colors(text)
        if prefix := _REDUNDANT_PREFIX.match(text):
            text = text[prefix.end() :]
        level = "" if self.level in text[:60] else self.level
        call_muted(copy, self.sink, Late(level, self.deferred_at) if is_late else level, text.removesuffix("\n"))


class _Handling:
    """One thread's work on a record."""

    handler = 0

    def __init__(self, entry: _Entry) -> None:
        self.entry = entry

    def add(self, is_console: bool, text: str) -> None:
        key, texts = (is_console, self.handler), self.entry.texts
        texts[key] = texts.get(key, "") + text


def install() -> None:
    """Repeating this affects only streams that have been replaced meanwhile."""
    intercept(logging.Logger, "callHandlers", _call_handlers)
    intercept(logging.Handler, "handle", _handle)
    intercept(logging.FileHandler, "_open", lambda open_file, handler: _watch(open_file(handler), handler))
    intercept(SysLogHandler, "format", _format_for_syslog)
    intercept(QueueHandler, "enqueue", _defer)
    intercept(QueueListener, "handle", _handle_deferred)
    intercept(MemoryHandler, "emit", _defer)
    intercept(MemoryHandler, "flush", lambda flush, handler: _collect(None, flush, handler))
    for stream in _consoles():
        _watch(stream)


def _without_colors(text: str) -> str:
    return _COLOR.sub("", text) if "\x1b" in text else text


def _consoles() -> tuple[Any, ...]:
    return sys.stdout, sys.stderr, sys.__stdout__, sys.__stderr__


def _part_of_logging(function: F) -> F:
    """Handlers such as loguru's bridge print a record's caller, which they find by skipping the frames of `logging`."""
    function.__code__ = function.__code__.replace(co_filename=logging.addLevelName.__code__.co_filename)
    return function


def intercept(owner: Any, name: str, replacement: Callable[..., Any]) -> None:
    """Calls `replacement` with the original method as its first argument."""
    original = getattr(owner, name)
    if getattr(original, "_corndogs_capture", False) is True:
        return

    def intercepted(*args: Any, **kwargs: Any) -> Any:
        return replacement(original, *args, **kwargs)

    if getattr(owner, "__module__", "").startswith("logging"):
        _part_of_logging(intercepted)
    vars(functools.update_wrapper(intercepted, original))["_corndogs_capture"] = True
    setattr(owner, name, intercepted)


def call_with(sink: Sink | None, function: Original, /, *args: Any, **kwargs: Any) -> Any:
    """Calls a function whose output goes to `sink`."""
    token = current.set(sink)
    try:
        return function(*args, **kwargs)
    finally:
        current.reset(token)


def call_muted(function: Original, /, *args: Any) -> Any:
    """Calls a function without capture, so that a signal handler or a finalizer that logs cannot reenter it."""
    return _collect(None, function, *args)


def copy(sink: Sink, source: Source | Late, text: str) -> None:
    if threading.current_thread().name in _SHARED_THREADS:
        return
    if len(text) <= _MAX_LINES:
        # A subclass, such as loguru's message, may hold objects that a task process cannot pickle.
        sink(source, str.__str__(text))
        return
    lines = [shortened(line) for line in text.split("\n")]
    for end in range(_MAX_LINES, len(lines) + _MAX_LINES, _MAX_LINES):
        sink(source, "\n".join(lines[end - _MAX_LINES : end]) + "\n" * (end < len(lines)))


def _watch(stream: Any, handler: logging.Handler | None = None) -> Any:
    """Patches a stream in place, so that references from before also lead here. A wrapper is skipped, because it may
    drop or mask text before it writes to a real stream.
    """
    is_real = getattr(type(stream), "write", None) in (io.TextIOWrapper.write, codecs.StreamWriter.write)
    if is_real and "_corndogs_capture" not in vars(stream) and not _is_discarded(stream, handler):
        is_console = any(stream is each for each in _consoles())
        write = functools.partial(_write, id(stream), is_console, stream.write)
        vars(stream).update(write=write, _corndogs_capture=True)
    return stream


def _is_discarded(stream: Any, handler: logging.Handler | None) -> bool:
    """The null device silences output, except for the handler that a program adds for its task logs."""
    try:
        return stream.name == os.devnull and getattr(handler, "name", None) != "corndogs"
    except (AttributeError, ValueError):
        # A stream in memory has no name, and a detached one raises ValueError.
        return False


def _write(stream: int, is_console: bool, write: Original, text: Any) -> Any:
    # First, because a full pipe may block the write indefinitely.
    if isinstance(text, str):
        if (sink := current.get()) is not None:
            if is_console:
                call_with(None, copy, sink, (stream, threading.get_ident()), _without_colors(text))
        elif (handling := _handling.get()) is not None:
            handling.add(is_console, text)
    return write(text)


def _format_for_syslog(format_record: Original, handler: SysLogHandler, record: logging.LogRecord) -> Any:
    text = format_record(handler, record)
    # A subclass may go on to mask the text.
    if (handling := _handling.get()) is not None and type(handler).format is SysLogHandler.format:
        handling.add(False, text)
    return text


@_part_of_logging
def _collect(entry: _Entry | None, function: Original, *args: Any) -> Any:
    """Calls handlers, whose output then belongs to the entry instead of the current task."""
    tokens = current.set(None), _handling.set(None if entry is None else _Handling(entry))
    try:
        return function(*args)
    finally:
        current.reset(tokens[0])
        _handling.reset(tokens[1])


@_part_of_logging
def _call_handlers(call_handlers: Original, logger: logging.Logger, record: logging.LogRecord) -> None:
    if (sink := current.get()) is None and (outer := _handling.get()) is not None:
        # A handler forwards its record to another logger.
        sink = outer.entry.sink
    if sink is None:
        call_handlers(logger, record)
        return
    entry = _Entry(sink, str(record.levelname))
    _collect(entry, call_handlers, logger, record)
    entry.is_logged = True
    entry.store(is_late=False)


@_part_of_logging
def _handle(handle: Original, handler: logging.Handler, record: logging.LogRecord) -> Any:
    if (handling := _handling.get()) is not None:
        handling.handler = id(handler)
        if (stream := getattr(handler, "stream", None)) is not None and not hasattr(stream, "_corndogs_capture"):
            _watch(stream, handler)
    elif id(record) in _deferred:
        return _handle_deferred(functools.partial(_handle, handle), handler, record)
    return handle(handler, record)


@_part_of_logging
def _defer(keep: Original, handler: logging.Handler, record: Any) -> Any:
    if (handling := _handling.get()) is not None and isinstance(record, logging.LogRecord):
        handling.entry.deferred_at = handling.entry.deferred_at or now()
        _deferred[id(record)] = handling.entry
        weakref.finalize(record, _deferred.pop, id(record), None)
    return keep(handler, record)


@_part_of_logging
def _handle_deferred(handle: Original, owner: object, record: logging.LogRecord) -> Any:
    entry = _deferred.get(id(record))
    result = _collect(entry, handle, owner, record)
    if entry is not None:
        entry.store(is_late=True)
    return result
