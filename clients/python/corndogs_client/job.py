"""The job that a handler receives, and the values that it can return or raise."""

import copyreg
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import timedelta
from functools import partial
from typing import Any, Generic, TypeVar

from ._proto.steps_pb2 import StepRetry
from ._protocol import cost_units, scalars
from ._runtime.cancellation import Cancellation
from ._steps.journal import Journal, deferring_cancel
from ._steps.memory_store import direct_journal
from .codec import Codec
from .errors import StepError
from .model import DEFAULT_BACKOFF, Progress, RetryBackoff, Submit, Task
from .steps import Retrying, Steps

T = TypeVar("T")

_DEFAULT_ATTEMPTS = 25

_MIN_DELAY, _MAX_DELAY = timedelta(seconds=1), timedelta(days=365)


@dataclass(frozen=True, slots=True)
class Job(Steps, Generic[T]):
    """A claimed task, as passed to a handler. Tests can construct one with only the fields they need."""

    task: Task = field(default_factory=Task)
    payload: T = None  # type: ignore[assignment]
    """The task's payload, decoded by the worker's codec."""
    _cancelled: Cancellation = field(default_factory=Cancellation, repr=False, compare=False)
    _say: Callable[[Progress], None] = field(default=lambda _: None, repr=False, compare=False)
    _spend: Callable[[Mapping[str, float]], None] = field(
        default=lambda units: cost_units.check("used", units), repr=False, compare=False
    )
    _open_journal: Callable[[], Journal] = field(default=direct_journal, repr=False, compare=False)
    _max_attempts: int = field(default=0, repr=False, compare=False)

    def _journal(self) -> Journal:
        return self._open_journal()

    @property
    def is_last_attempt(self) -> bool:
        """Whether a failure now would make the task dead. Unlike `task.attempt`, this counts only failures."""
        # A batch has no journal, but its tasks may have received signals.
        with suppress(StepError):
            if self.task.step_count and self._journal().errors.replays_last_attempt:
                return True
        failures = self.task.failed_attempts
        if failures and self._journal().has_progress:
            failures = 0
        return 0 < (self._max_attempts or self.task.max_attempts) <= failures + 1

    @property
    def cancelled(self) -> bool:
        """Whether the handler should stop: the lease is lost, the time limit has expired, or the worker is shutting
        down. Once this has returned True, the handler's work counts as unfinished, unless it returns Done, Move or a task.

        A coroutine is cancelled automatically. A handler in a thread can't be, so it should check this periodically.
        """
        return self._cancelled.check()

    @property
    def cancel_requested(self) -> bool:
        """Whether the next operation may raise Canceled. A long step can check this, and raise Canceled or return.

        It is updated with each heartbeat and progress report, and is false while the handler compensates.
        """
        if not self._cancelled.is_task_canceling:
            return False
        return not self._journal().cancel_state.was_raised and deferring_cancel.get() is not self._journal()

    def retrying(
        self,
        *,
        max_attempts: int = _DEFAULT_ATTEMPTS,
        backoff: RetryBackoff | timedelta | None = None,
        timeout: timedelta | None = None,
    ) -> Retrying:
        """Gives a step its own retry policy: `job.retrying(max_attempts=3).step("ship", ship, order)`.

        The task is suspended between the attempts. The final failure is saved, and raises StepFailed in every replay.
        A `max_attempts` of -1 is unlimited. A timedelta is a fixed delay, and None the server's exponential backoff.
        The function can raise Dead to fail immediately, or Retry to choose the delay.

        After `timeout`, an attempt fails with TimeoutError. A coroutine is then cancelled. An ordinary function runs in
        its own thread, which continues until it returns or checks `cancelled`; its value is discarded.
        """
        attempts = scalars.max_attempts(max_attempts)
        if not isinstance(backoff, RetryBackoff | timedelta | None):
            raise TypeError(f"backoff: must be a RetryBackoff or a timedelta, got {backoff!r}")
        if not isinstance(timeout, timedelta | None):
            raise TypeError(f"timeout: must be a timedelta, got {timeout!r}")
        if timeout is not None and timeout <= timedelta(0):
            raise ValueError(f"timeout: must be positive, got {timeout}")
        if isinstance(backoff, RetryBackoff) and backoff.cap is None:
            backoff = replace(backoff, cap=max(backoff.initial, DEFAULT_BACKOFF.cap or backoff.initial))
        timeout_s = None if timeout is None else timeout.total_seconds()
        return Retrying(self._journal(), partial(_step_retry, attempts, backoff), timeout_s)

    def report(self, done: float = 0, total: float = 0, text: str = "") -> None:
        """Reports progress, for clients that inspect the task. It is safe to call often and from any thread: only the
        latest value is sent, at most once per second.
        """
        if 0 < total <= 1 and done != int(done):
            # A fraction, such as 0.5 of 1.
            done, total = 100 * done / total, 100
        self._say(Progress(_count(done), _count(total), str(text)))

    def used(self, **units: float) -> None:
        """Reports the actual cost of the work, in the units that quotas count: `used(tokens=3120)`. Calls accumulate
        and may come from any thread, for example one for each response from a model.

        When the attempt ends, even in failure, limits count this amount instead of the task's `costs`. Unreported units
        are charged as `costs` specifies, and so is the whole attempt if its worker crashes. A child process can't call
        this method; have it return the number instead.
        """
        self._spend(units)


def _step_retry(max_attempts: int, backoff: RetryBackoff | timedelta | None, error: Exception) -> StepRetry | None:
    if isinstance(error, Dead):
        return StepRetry(max_attempts=1)
    if isinstance(error, Retry):
        if error.pause or not error.counts:
            return None
        backoff = backoff if error.delay is None else error.delay
    if isinstance(backoff, timedelta):
        backoff = RetryBackoff(min(max(backoff, _MIN_DELAY), _MAX_DELAY), factor_percent=100)
    return StepRetry(max_attempts=max_attempts, backoff=None if backoff is None else backoff._to_message())


def names(name: str, given: str | Sequence[str]) -> tuple[str, ...]:
    """Validates one or several limit names, and returns them as a tuple."""
    found = (given,) if isinstance(given, str) else tuple(given)
    if not all(isinstance(each, str) and each for each in found):
        raise TypeError(f"{name}: must be the name of a limit, or a list of names, got {given!r}")
    return found


def _count(number: float) -> int:
    """Clamps a number to the range that the server accepts."""
    return min(max(int(number), 0), 2**63 - 1)


@dataclass(frozen=True, slots=True)
class Done:
    """Returned by a handler to complete the task with a result. Returning the result directly is equivalent, unless it
    is a Next, Move, Submit, Gather, Retry or Dead.
    """

    result: Any = None


@dataclass(frozen=True, slots=True)
class Gather:
    """The return value of `gather`."""

    parts: tuple[Submit, ...]
    then: Submit | None


def gather(parts: Iterable[Submit], then: Submit | None = None) -> Gather:
    """Builds a fan-out/fan-in for a handler or task function to return.

    The `parts` and the task `then`, which can be claimed once all parts have completed, are submitted atomically with
    the completion of the current task: either all are submitted or none, and never twice. The worker of `then` reads
    the results with `Client.parts`.

    The maximum is 1,000 tasks and 4 MiB in total. While one of their queues is full (max_waiting), the worker delays
    the completion, as for Next.
    """
    if isinstance(parts, Submit):
        raise TypeError("gather: expected a list of tasks, got a single task")
    given = tuple(parts)
    for each in given if then is None else (*given, then):
        if not isinstance(each, Submit):
            raise TypeError(f"gather: expected tasks created by `function.task(...)`, got {each!r}")
    return Gather(given, then)


@dataclass(frozen=True, slots=True)
class Next:
    """Returned by a handler to complete the task and atomically submit another. Returning the Submit directly is
    equivalent.

    While the next task's queue is full (max_waiting), the worker delays the completion and keeps the lease, so that the
    work isn't repeated. If the worker has to shut down in the meantime, it releases the task: this does not count as a
    failed attempt, but the work is repeated.
    """

    task: Submit | Gather
    result: Any = None


@dataclass(frozen=True, slots=True)
class Move:
    """Returned by a handler to move the task to `state`, where it waits for the workers of its next stage.

    The task keeps its payload and its priority, unless they are given. `payload` is encoded by `codec`, or by the
    client's codec. The attempt counts as a success, but has no result. Its durable steps are deleted, so that the next
    stage doesn't replay them; unread signals and messages stay. An invalid move makes the task dead.
    """

    state: str
    payload: Any = None
    priority: int | None = None
    codec: Codec[Any] | None = None


Result = Done | Next | Move | Gather | None
"""The return type of a handler, for type annotations."""


class Retry(Exception):
    """Raised by a handler to retry the task. The task returns to the state it was claimed from, and can be claimed
    again after `delay`.

    This counts as a failed attempt, so a task that has exhausted its max_attempts moves to the state `dead` instead. If
    `delay` is None, the task's own backoff applies, or the worker's if the task has none. timedelta(0) retries
    immediately, or after one second if the task has a backoff. Delays are rounded up to whole seconds and capped at one
    year. `reason` becomes the task's last_error. With `counts=False`, the attempt is not counted; use this when the
    work could not start.

    `pause` names one or more limits to pause for this task's key, such as its customer: until the delay has elapsed, no
    worker receives a task that they count under that key. Use this when a downstream service is rejecting requests, as
    with HTTP 429. Without a delay, the pause lasts until the task's retry.
    """

    def __init__(
        self,
        delay: timedelta | None = None,
        reason: str = "",
        *,
        counts: bool = True,
        pause: str | Sequence[str] = (),
    ) -> None:
        if delay is not None and not isinstance(delay, timedelta):
            raise TypeError(f"delay: must be a timedelta, got {delay!r}")
        if delay is not None and delay < timedelta(0):
            # A Retry-After date may have passed.
            delay = timedelta(seconds=1)
        super().__init__(reason or "the handler requested a retry")
        self.delay = delay
        self.counts = counts
        self.pause = names("pause", pause)

    def __reduce__(self) -> tuple[Any, ...]:
        # When unpickled from a process pool, skip `__init__`: the arguments are already set.
        return copyreg.__newobj__, (type(self), *self.args), self.__dict__  # type: ignore[attr-defined]


class Dead(Exception):
    """Raised by a handler to fail the task permanently. The task moves to the state `dead` (the dead-letter queue),
    with the reason as its last_error.
    """

    def __init__(self, reason: str = "") -> None:
        super().__init__(reason or "the handler marked the task as dead")
