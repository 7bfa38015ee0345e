"""The arguments and results of calls."""

from __future__ import annotations

import functools
import operator
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta, timezone
from types import SimpleNamespace
from typing import Any, Literal, NamedTuple, TypeVar, cast
from uuid import UUID

from . import errors
from ._proto import corndogs_pb2 as pb
from ._proto import queues_pb2
from ._protocol import cost_units, outbox, scalars
from ._runtime import tracing
from ._runtime.frozen import draft_class
from .codec import JSON, RAW, Codec

T = TypeVar("T")

_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
NO_TIMEOUT = timedelta(seconds=-1)
"""Pass this as a timeout or lease to disable it."""
_MAX_BACKOFF = timedelta(days=365)


@dataclass(frozen=True, slots=True)
class RetryBackoff:
    """The exponential backoff after a failed or timed-out attempt. The server enforces it."""

    initial: timedelta
    """The delay after the first attempt, rounded up to whole seconds, from 1 second to 365 days."""
    cap: timedelta | None = None
    """The maximum delay. None means one hour, or `initial` if that is longer."""
    factor_percent: int = 200
    """Each delay as a percentage of the previous one: 100 is a fixed delay, 200 doubles it, 10,000 is the maximum."""
    jitter_percent: int = 0
    """Shortens each delay randomly by up to this percentage, so that tasks that fail together don't retry together."""

    def _to_message(self) -> queues_pb2.RetryBackoff:
        return queues_pb2.RetryBackoff(
            initial=scalars.seconds(self.initial),
            cap=0 if self.cap is None else scalars.seconds(self.cap),
            factor_percent=self.factor_percent,
            jitter_percent=self.jitter_percent,
        )

    def _check(self) -> None:
        """Raises ValueError if the server would reject this backoff."""
        if not timedelta(0) < self.initial <= _MAX_BACKOFF:
            raise ValueError(f"backoff.initial: must be positive and at most 365 days, got {self.initial}")
        if self.cap and not timedelta(0) < self.cap <= _MAX_BACKOFF:
            raise ValueError(f"backoff.cap: must be positive and at most 365 days, got {self.cap}")
        if self.factor_percent and not 100 <= self.factor_percent <= 10_000:
            raise ValueError(f"backoff.factor_percent: must be from 100 to 10,000, got {self.factor_percent}")
        if not 0 <= self.jitter_percent <= 100:
            raise ValueError(f"backoff.jitter_percent: must be from 0 to 100, got {self.jitter_percent}")


DEFAULT_BACKOFF = RetryBackoff(timedelta(seconds=1), cap=timedelta(hours=1), jitter_percent=20)
"""Starts at one second and doubles with each failure, up to one hour."""


@dataclass(frozen=True, slots=True)
class Progress:
    """A worker's progress on a task."""

    done: int = 0
    total: int = 0
    """0 means unknown."""
    text: str = ""


class DefaultAttempts(int):
    """A max_attempts value that the caller did not set explicitly, so the stage, the queue and the function override it."""


class DefaultPriority(int):
    """A priority that the caller did not set explicitly, so a child task inherits its parent's."""


DEFAULT_PRIORITY = DefaultPriority(0)


class _Origin:
    # Not a field, so that it affects neither comparisons nor serialization.
    __slots__ = ("_is_from_submit", "_requested_function")


@dataclass(frozen=True, slots=True)
class Task(_Origin):
    """A snapshot of a task at the time of the server's response. Timestamps are in UTC, with microsecond precision.

    Tests can construct one with only the fields they need.
    """

    uuid: str = ""
    queue: str = ""
    current_state: str = "submitted-working"
    """An archived task is `completed` or `canceled`, and has a payload only during its queue's payload_retention."""
    auto_target_state: str = "submitted"
    """The state that a claim or a timeout swaps with the current one."""
    submit_time: datetime = _EPOCH
    update_time: datetime = _EPOCH
    timeout: timedelta | None = None
    payload: bytes = b""
    priority: int = 0
    """Tasks with a higher priority are claimed first."""
    attempt: int = 1
    """The number of times the task was claimed. Also serves as the fencing token of its lease."""
    worker: str = ""
    """The worker name of the last claim."""
    expires_at: datetime | None = None
    """When the timeout expires; None if no timeout is running."""
    not_before: datetime | None = None
    """The task can't be claimed before this time."""
    metadata: Mapping[str, str] = field(default_factory=dict)
    unique_key: str = ""
    claim_timeout: timedelta | None = None
    """The lease duration for claims that don't specify one."""
    max_attempts: int = 0
    """How many attempts may fail or time out in one stage before the task is dead; 0 means unlimited. If it is unset or
    only a default, the worker's function may replace it."""
    retry_backoff: RetryBackoff | None = None
    """If None, the task can be claimed again immediately after a failure or a timeout."""
    last_error: str = ""
    """The error message of the last attempt that a worker reported as failed."""
    keep_result: bool = False
    """Whether the result is stored, so that clients can fetch it."""
    start_by: datetime | None = None
    """The task ends as `expired` unless a worker has started it by this time."""
    progress: Progress | None = None
    """The progress of the current or last attempt; None if the worker reported none."""
    run: str = ""
    """The run (workflow) that the task belongs to."""
    existing: bool = False
    """In the response to a submit: no task was created, because this existing task has the unique key."""
    costs: Mapping[str, int] = field(default_factory=dict)
    """The maximum cost of an attempt, in the units that quotas count."""
    used: Mapping[str, int] = field(default_factory=dict)
    """The actual cost of the last attempt, if its worker reported it."""
    failed_attempts: int = 0
    """The number of failed or timed-out attempts that count towards max_attempts. A move resets it."""
    step_count: int = 0
    """The number of values that its durable steps and waits have."""
    is_canceling: bool = False
    """Whether the task was canceled, and is still live so that its handler can compensate."""
    status: str = field(default="", compare=False)
    """scheduled, blocked, waiting, running, retrying, suspended, dead, completed, canceled or expired. Set only by
    `Client.get` and `Tasks.list`."""
    stage: str = ""
    """The state in which the task waits for its workers, or from which it was claimed if it is running, dead or
    finished."""
    payload_omitted: bool = False
    """Whether `payload` is empty only because the response was too large. `Client.get` returns it."""

    def decode(self, codec: Codec[T] = JSON) -> T:
        """Decodes the payload with a codec."""
        return codec.decode(self.payload)


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    """The status of a run: a workflow, or named group of related tasks."""

    is_over: bool
    """Whether the run has finished: no remaining task can still be processed."""
    is_canceled: bool
    submitted: int
    completed: int
    canceled: int
    expired: int
    live: Mapping[tuple[str, str], int]
    """The number of its live tasks, by queue and state."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Part:
    """A dependency: a task that another task waits for, or has waited for."""

    uuid: str
    state: str
    """Empty if the server no longer retains the task."""
    is_over: bool
    error: str = ""
    """Why it failed, or why its result is missing."""
    _result: Any = None

    @property
    def result(self) -> Any:
        """The value that its handler returned, or None if that returned nothing.

        Raises TaskFailed if the part has not completed, and ResultMissing if its result was not stored or has expired.
        """
        if self.state != "completed":
            why = f"the part {self.uuid} is {self.state or 'no longer retained'}"
            raise errors.TaskFailed(f"{why}; last error: {self.error}" if self.error else why, self.state)
        if self.error:
            raise errors.ResultMissing(f"the part {self.uuid} has no result: {self.error}")
        return self._result


class Row(NamedTuple):
    """A task as an outbox row: the parameters of `INSERT INTO corndogs_outbox (uuid, task) VALUES (%s, %s)`."""

    uuid: str
    """The uuid that the task will have."""
    task: str
    """The task, already encoded as JSON."""


_SUBMIT_KINDS: dict[str, type] = {
    **dict.fromkeys(("queue", "current_state", "auto_target_state", "unique_key", "run"), str),
    **dict.fromkeys(("timeout", "claim_timeout", "expires_in"), timedelta),
    **dict.fromkeys(("priority", "max_attempts"), int),
    "not_before": datetime,
    "retry_backoff": RetryBackoff,
    "keep_result": bool,
}
_NO_TASKS = ()
_IF_PART_FAILS = {"wait": pb.IF_PART_FAILS_WAIT, "cancel": pb.IF_PART_FAILS_CANCEL, "run": pb.IF_PART_FAILS_RUN}
_UNIQUE_MODES = {"keep": pb.UNIQUE_MODE_KEEP, "replace": pb.UNIQUE_MODE_REPLACE, "debounce": pb.UNIQUE_MODE_DEBOUNCE}


@dataclass(frozen=True, slots=True, kw_only=True)
class _SubmitOptions:
    current_state: str = ""
    auto_target_state: str = ""
    timeout: timedelta | None = None
    priority: int = DEFAULT_PRIORITY
    uuid: str | UUID = ""
    not_before: datetime | None = None
    unique_key: str = ""
    metadata: Mapping[str, str] = field(default_factory=dict)
    claim_timeout: timedelta | None = None
    max_attempts: int = DefaultAttempts(25)
    retry_backoff: RetryBackoff | None = DEFAULT_BACKOFF
    codec: Codec[Any] | None = None
    keep_result: bool = False
    expires_in: timedelta | None = None
    unique_mode: Literal["keep", "replace", "debounce"] = "keep"
    after: Sequence[Task | str | UUID] = _NO_TASKS
    before: Sequence[Task | str | UUID] = _NO_TASKS
    if_part_fails: Literal["wait", "cancel", "run"] | None = None
    run: str = ""
    costs: Mapping[str, float] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Submit(_SubmitOptions):
    """A task to submit. Omitted fields take the server's defaults.

    `payload` is encoded by `codec`, or by the client's codec; None means no payload. `not_before` must have a time
    zone. With `keep_result`, `Client.result` returns the task's result. With `expires_in` (rounded up to whole
    seconds), the task expires if no worker has started it that long after it first became claimable.

    `timeout` is the lease duration (visibility timeout) of each claim. If `auto_target_state` is "dead", it is also how
    long the task may wait before it becomes dead. It is rounded up to whole seconds; None uses the server's default,
    and NO_TIMEOUT disables it. For claims, `claim_timeout` overrides it, and a Worker's lease overrides both.

    Once `max_attempts` attempts have failed or timed out, the task moves to the state `dead` (the dead-letter queue); -1
    retries indefinitely. `retry_backoff` is the delay after each such attempt; None leaves the delay to the worker. If
    you omit these two, or once the task has moved, its stage, its queue and its worker's function take precedence.

    With your own `uuid`, or a `unique_key`, submitting again does not create a duplicate. `unique_mode` specifies what
    happens to the task that already has the `unique_key`: "keep" returns it, "replace" gives it this payload, and
    "debounce" also restarts its delay (`not_before`). If a worker holds that task, the last two modes create a new
    task, which runs after it.

    The task can't be claimed until all tasks in `after` (its dependencies) have finished. The tasks in `before`, which
    must already be waiting for dependencies, can't be claimed until this one has finished. `if_part_fails` specifies
    what the task does if a dependency becomes dead, is canceled or expires: "wait" (the default), "cancel", or "run"
    anyway. With "wait", the task waits until a dead dependency is requeued and completed, and becomes dead if one is
    canceled or expires. `Client.gather` submits a task and its dependencies in one call.

    `run` names a workflow: a group of related tasks in any queues, whose status `Client.run` returns. Tasks that a
    handler submits automatically belong to the run of the handler's task.

    `costs` is the maximum cost of an attempt in the units that quotas count, such as {"tokens": 2000}. No worker
    receives the task while a limit has less capacity remaining.
    """

    queue: str = ""
    payload: Any = None

    def row(self) -> Row:
        """Returns the task as an outbox row, which `corndogs relay` submits once the row's transaction has committed.

        This method submits nothing, and runs nothing under `in_place`. Each call generates a new uuid, unless the task
        has its own. A payload without a `codec` is encoded as JSON. Raises ValueError for values that PostgreSQL would
        reject, such as a NUL character in the metadata.
        """
        outbox.check_fields(self)
        return Row(*outbox.columns(self._to_request(JSON)))

    def _for_call(
        self,
        payload: bytes,
        metadata: Mapping[str, str],
        costs: Mapping[str, float],
        unique_key: str,
        not_before: datetime | None,
    ) -> Submit:
        """Returns a copy for one call of a task function, in a fraction of the time of `dataclasses.replace`."""
        made = _SubmitDraft()
        made.payload, made.codec, made.metadata = payload, RAW, metadata
        made.costs, made.unique_key, made.not_before = costs, unique_key, not_before
        made.queue, made.uuid, made.run = self.queue, self.uuid, self.run
        made.current_state, made.auto_target_state = self.current_state, self.auto_target_state
        made.timeout, made.claim_timeout, made.expires_in = self.timeout, self.claim_timeout, self.expires_in
        made.max_attempts, made.retry_backoff = self.max_attempts, self.retry_backoff
        made.priority, made.keep_result, made.unique_mode = self.priority, self.keep_result, self.unique_mode
        made.after, made.before, made.if_part_fails = self.after, self.before, self.if_part_fails
        made.__class__ = Submit
        return cast(Submit, made)

    def _to_request(self, codec: Codec[Any]) -> pb.SubmitTaskRequest:
        settings = (self.retry_backoff is DEFAULT_BACKOFF, *_settings_of(self))
        try:
            request = pb.SubmitTaskRequest.FromString(_encoded_settings(*settings))
        except TypeError:
            # The cache rejects an unhashable value without naming its field.
            request = pb.SubmitTaskRequest.FromString(_encoded_settings.__wrapped__(*settings))
        if type(self.unique_key) is not str or type(self.run) is not str or self.not_before is not None:
            own = {"unique_key": self.unique_key, "run": self.run, "not_before": self.not_before}
            scalars.check_types(own, _SUBMIT_KINDS)
            request.not_before = scalars.nanoseconds(self.not_before)
        metadata = request.metadata
        for key, value in tracing.inject(self.metadata).items():
            if not isinstance(key, str) or not isinstance(value, str):
                raise TypeError(f"metadata: keys and values must be strings, got {key!r}: {value!r}")
            metadata[key] = value
        scope = tracing.scope()
        scope.unsubmitted = ""
        request.payload = scalars.payload(self.payload, self.codec or codec)
        request.uuid, request.unique_key, request.run = str(self.uuid), self.unique_key or "", self.run or scope.run
        if self.after is not _NO_TASKS or self.before is not _NO_TASKS:
            request.after.extend(_uuids("after", self.after))
            request.before.extend(_uuids("before", self.before))
        if self.costs != {}:
            request.costs.update(cost_units.rounded_up("costs", self.costs))
        return request


_SubmitDraft = draft_class(Submit)
# The fields that most tasks of a program have in common.
_SETTINGS = (
    *("queue", "current_state", "auto_target_state", "timeout", "claim_timeout", "expires_in", "priority"),
    *("max_attempts", "retry_backoff", "keep_result", "unique_mode", "if_part_fails"),
)
_settings_of = operator.attrgetter(*_SETTINGS)


@functools.lru_cache(1000, typed=True)
def _encoded_settings(has_default_backoff: bool, *values: Any) -> bytes:
    """Validates the values of `_SETTINGS`, and returns a serialized request with only these fields."""
    named = dict(zip(_SETTINGS, values, strict=True))
    scalars.check_types(named, _SUBMIT_KINDS)
    given = SimpleNamespace(**named)
    if given.unique_mode not in _UNIQUE_MODES:
        raise ValueError(f"unique_mode: must be one of {', '.join(_UNIQUE_MODES)}, got {given.unique_mode!r}")
    if given.if_part_fails is not None and given.if_part_fails not in _IF_PART_FAILS:
        raise ValueError(f"if_part_fails: must be one of {', '.join(_IF_PART_FAILS)}, got {given.if_part_fails!r}")
    return pb.SubmitTaskRequest(
        queue=given.queue,
        current_state=given.current_state,
        auto_target_state=given.auto_target_state,
        timeout=scalars.timeout(given.timeout),
        priority=given.priority,
        claim_timeout=0 if given.claim_timeout is None else scalars.seconds(given.claim_timeout),
        max_attempts=scalars.max_attempts(given.max_attempts),
        retry_backoff=None if given.retry_backoff is None else given.retry_backoff._to_message(),
        queue_max_attempts=isinstance(given.max_attempts, DefaultAttempts),
        queue_retry_backoff=has_default_backoff,
        keep_result=given.keep_result,
        expires_in=0 if given.expires_in is None else max(scalars.seconds(given.expires_in), 1),
        unique_mode=_UNIQUE_MODES[given.unique_mode],
        if_part_fails=_IF_PART_FAILS.get(given.if_part_fails),
    ).SerializeToString()


def _uuids(name: str, tasks: Sequence[Task | str | UUID]) -> list[str]:
    if isinstance(tasks, (str, UUID, Task)):
        raise TypeError(f"{name}: must be a list of tasks, got {tasks!r}")
    return [task.uuid if isinstance(task, Task) else str(task) for task in tasks]


@dataclass(frozen=True, slots=True, kw_only=True)
class _ClaimOptions:
    queues: Sequence[str] = ()
    current_state: str = ""
    lease: timedelta | None = None
    override_current_state: str = ""
    override_auto_target_state: str = ""
    worker: str = ""
    wait: timedelta = timedelta(0)


@dataclass(frozen=True, slots=True)
class Claim(_ClaimOptions):
    """Specifies which task to claim: the next one in the given state, across `queue` and all `queues`.

    `lease` is the duration of the claim (the visibility timeout), rounded up to whole seconds. None defers to the task,
    its queue and the server; NO_TIMEOUT never expires. `wait` is how long the server waits for a task (long polling),
    at most one minute. `worker` is a human-readable name.
    """

    queue: str = ""


@dataclass(frozen=True, slots=True)
class Completion:
    """A completed task, and the next task that was submitted atomically with the completion."""

    task: Task
    next_task: Task | None


@dataclass(frozen=True, slots=True)
class QueueCounts:
    """Counts of a queue's live tasks."""

    queue: str
    count: int
    states: Mapping[str, int]
    """The counts by current state."""


@dataclass(frozen=True, slots=True)
class RateLimit:
    """At most `amount` tasks are claimed in any period of length `per`, which must be whole seconds."""

    amount: int
    per: timedelta = timedelta(seconds=1)
