"""Logging for the worker, and task fields for the application's log records."""

import asyncio
import logging
import os
import sys
import threading
from collections.abc import Callable
from functools import partial
from queue import SimpleQueue
from typing import TYPE_CHECKING, Any

from . import event_loops
from .job_context import current_job_or_none

if TYPE_CHECKING:

    class _Adapter(logging.LoggerAdapter[logging.Logger]): ...

else:
    # LoggerAdapter is not subscriptable in Python 3.10.
    _Adapter = logging.LoggerAdapter

_OURS = ("corndogs_client", "corndogs_client.worker")
_FORMAT = "%(asctime)s %(levelname)s %(message)s"


class Log(_Adapter):
    """A logger that never blocks the I/O loop. The application's log handlers may block, for example on a full pipe, so
    a dedicated thread writes the lines from that loop.
    """

    _lines: tuple[int, "SimpleQueue[Callable[[], object]]"] | None = None

    def log(self, level: int, msg: object, *args: object, exc_info: Any = None, **kwargs: Any) -> None:
        """Logs a line."""
        if not self.isEnabledFor(level):
            return
        if exc_info is True:
            exc_info = sys.exc_info()
        outside_io_thread(partial(self.logger.log, level, msg, *args, exc_info=exc_info, **kwargs))

    @classmethod
    def _put(cls, write: Callable[[], object]) -> None:
        if cls._lines is None or cls._lines[0] != os.getpid():
            cls._lines = (os.getpid(), SimpleQueue())
            threading.Thread(target=_write, args=cls._lines[1:], name="corndogs-log", daemon=True).start()
        cls._lines[1].put(write)

    @classmethod
    async def written(cls) -> None:
        """Waits up to one second for the queued lines to be written."""
        loop = asyncio.get_running_loop()
        done = asyncio.Event()
        cls._put(lambda: loop.call_soon_threadsafe(done.set))
        await event_loops.wait_first(done.wait(), asyncio.sleep(1))


def outside_io_thread(write: Callable[[], object]) -> None:
    """Calls a function that may block: immediately, or from the I/O loop, in the thread that writes the log."""
    if event_loops.in_io_thread():
        Log._put(write)
    else:
        write()


def _write(lines: "SimpleQueue[Callable[[], object]]") -> None:
    while True:
        lines.get()()


def logger(name: str = _OURS[1]) -> Log:
    """Returns one of the client's loggers."""
    return Log(logging.getLogger(name), {})


def log_to_stderr(level: int = logging.INFO, with_others: bool = False) -> None:
    """Sends the workers' log to stderr, unless the application has configured logging. `with_others` includes the
    output of other loggers.
    """
    enable_loggers()
    if logging.getLogger(_OURS[0]).hasHandlers():
        return
    root, ours = logging.getLogger(), logging.getLogger(_OURS[0])
    known = logging.Logger.manager.loggerDict.values()
    if any(isinstance(each, logging.Logger) and each.handlers for each in known):
        # The application has its own handlers, and a root handler would duplicate its lines.
        shown = logging.StreamHandler()
        shown.setFormatter(logging.Formatter(_FORMAT))
        ours.addHandler(shown)
    else:
        logging.basicConfig(format=_FORMAT)
        if with_others:
            root.setLevel(level)
    ours.setLevel(level)


def enable_loggers() -> None:
    """Re-enables the worker's loggers. By default, `logging.config.dictConfig` disables all loggers that it doesn't
    list, which would hide failures.
    """
    for name in _OURS:
        logging.getLogger(name).disabled = False


def _add_task_fields() -> None:
    """Adds the log format fields `%(corndogs_task)s` and `%(corndogs_function)s`, which are empty outside tasks."""
    # With a record factory, `extra={"corndogs_task": …}` would raise KeyError.
    before = logging.Logger.makeRecord

    def make(*args: Any, **kwargs: Any) -> logging.LogRecord:
        record, job = before(*args, **kwargs), current_job_or_none()
        vars(record).setdefault("corndogs_task", job.task.uuid if job else "")
        vars(record).setdefault("corndogs_function", job.task.metadata.get("function", "") if job else "")
        return record

    logging.Logger.makeRecord = make  # type: ignore[method-assign]


_add_task_fields()
