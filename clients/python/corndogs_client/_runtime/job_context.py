"""Tracks the job that the calling function is processing."""

import logging
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from ..job import Job
from . import thread_context
from .log_throttle import LogThrottle

log = logging.getLogger("corndogs_client.worker")

_job: ContextVar[Job[Any]] = ContextVar("corndogs_job")
_batch: ContextVar[tuple[Job[Any], list[Job[Any]]]] = ContextVar("corndogs_batch")
thread_context.inherited_variables.extend([_job, _batch])
running: set[Any] = set()
"""The jobs that are currently running in this process."""
_notice = LogThrottle(float("inf"))


def current_job() -> Job[Any]:
    """Returns the job of the task that is running the calling function: `current_job().report(3, 10)`. If the function
    was called directly, returns a placeholder job whose methods have no effect.
    """
    job = _job.get(None)
    if job is None and running and threading.current_thread() is not threading.main_thread() and _notice.is_due():
        log.warning(
            "current_job() was called in a thread without a task context, so its reports are discarded and the tasks it submits "
            "belong to no run; call `contextvars.copy_context()` in the task's function, and start the thread with that copy's `run`"
        )
    if job is not None and job._cancelled.has_returned:
        # The closed journal keeps leftover threads and coroutines from running further steps.
        return Job(_open_journal=job._open_journal)
    return job or Job()


def current_batch() -> list[Job[Any]]:
    """Returns the jobs of the calling batch function, in the order of its items."""
    job, batch = current_job(), _batch.get(None)
    return batch[1] if batch is not None and batch[0] is job else [job]


def set_current_batch(whole: Job[Any], jobs: list[Job[Any]]) -> None:
    """Like `set_current_job`, for a batch function. `whole` represents all of its jobs."""
    _job.set(whole)
    _batch.set((whole, jobs))


def current_job_or_none() -> Job[Any] | None:
    """Returns the current job, or None outside a task."""
    job = _job.get(None)
    return None if job is None or job._cancelled.has_returned else job


def is_working() -> bool:
    """Whether the calling function is running as part of a task."""
    return current_job_or_none() is not None


def current_job_key() -> object:
    """Returns an object that identifies the current job."""
    return current._cancelled if (current := _job.get(None)) else None


def running_job_keys() -> set[object]:
    """Returns the identifying objects of all jobs that are running in this process."""
    return {getattr(each, "cancelled", each) for each in running.copy()}


def set_current_job(job: Job[Any]) -> None:
    """Sets the current job for the rest of this context, which belongs to the task's function alone."""
    _job.set(job)


@contextmanager
def job_scope(job: Job[Any]) -> Iterator[None]:
    """Makes `job` the current job within the block."""
    token = _job.set(job)
    running.add(job._cancelled)
    try:
        yield
    finally:
        running.discard(job._cancelled)
        _job.reset(token)
