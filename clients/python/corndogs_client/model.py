"""The arguments and results of calls."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta, timezone
from typing import Any, Literal, NamedTuple, TypeVar
from uuid import UUID

from .codec import JSON, Codec

T = TypeVar("T")

_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
NO_TIMEOUT = timedelta(seconds=-1)
"""As a timeout or lease: none."""


@dataclass(frozen=True, slots=True)
class RetryBackoff:
    """How long a task waits after an attempt that failed or timed out. The server keeps to it."""

    initial: timedelta
    """The wait after the first attempt; whole seconds, rounded up, from a second to 365 days."""
    cap: timedelta | None = None
    """The longest wait; None is 365 days."""
    factor_percent: int = 200
    """Each wait in percent of the one before: 100 is a fixed wait, 200 doubles it, 10,000 is the most."""
    jitter_percent: int = 0
    """Each wait is shortened by a random part, up to this many percent: tasks that failed together don't come back together."""


DEFAULT_BACKOFF = RetryBackoff(timedelta(seconds=1), cap=timedelta(hours=1), jitter_percent=20)
"""A second, doubled with each failure, an hour at most."""


@dataclass(frozen=True, slots=True)
class Progress:
    """How far a worker is with a task."""

    done: int = 0
    total: int = 0
    """0: nobody knows."""
    text: str = ""


class DefaultAttempts(int):
    """A limit of attempts that nobody has chosen: a queue's own comes before it."""


@dataclass(frozen=True, slots=True)
class Task:
    """A task as it was when the server answered. Times are in UTC, to the microsecond.

    A test can make one with what it cares about.
    """

    uuid: str = ""
    queue: str = ""
    current_state: str = "submitted-working"
    """An archived task is `completed` or `canceled`, and has no payload any more."""
    auto_target_state: str = "submitted"
    """The state that a claim or a timeout swaps with the current one."""
    submit_time: datetime = _EPOCH
    update_time: datetime = _EPOCH
    timeout: timedelta | None = None
    payload: bytes = b""
    priority: int = 0
    """Tasks with a higher priority are claimed first."""
    attempt: int = 1
    """How often the task was claimed: the fencing token of its lease."""
    worker: str = ""
    """The worker that the last claim named."""
    expires_at: datetime | None = None
    """When the timeout is over; None if none runs."""
    not_before: datetime | None = None
    """The task can't be claimed before this time."""
    metadata: Mapping[str, str] = field(default_factory=dict)
    unique_key: str = ""
    claim_timeout: timedelta | None = None
    """How long a claim without a lease of its own lasts."""
    max_attempts: int = 0
    """How many attempts may fail or time out before it is dead; 0 means any number."""
    retry_backoff: RetryBackoff | None = None
    """None: after a failure or a timeout, the task can be claimed again at once."""
    last_error: str = ""
    """The message of the last attempt that a worker gave back as failed."""
    keep_result: bool = False
    """Whether somebody may ask for its result."""
    start_by: datetime | None = None
    """It ends by itself, as `expired`, unless a worker has started it by then."""
    progress: Progress | None = None
    """How far its worker is, or was in the last attempt; None if it didn't say."""
    run: str = ""
    """The run that it belongs to."""
    existing: bool = False
    """In the answer to a submit: no task was made, since this one has the unique key."""
    costs: Mapping[str, int] = field(default_factory=dict)
    """The most that an attempt may cost, by the units of limits."""
    used: Mapping[str, int] = field(default_factory=dict)
    """What the last attempt did cost, if its worker said it."""

    def decode(self, codec: Codec[T] = JSON) -> T:
        """The payload, decoded by a codec."""
        return codec.decode(self.payload)


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    """How far a run is: tasks that belong together."""

    is_over: bool
    """No task is left that may still be worked on."""
    is_canceled: bool
    submitted: int
    completed: int
    canceled: int
    expired: int
    live: Mapping[tuple[str, str], int]
    """Its live tasks by queue and state."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Part:
    """A task that another one waits for, or has waited for."""

    uuid: str
    state: str
    """Empty if it was forgotten."""
    is_over: bool
    result: Any = None
    """What its worker returned; None also if that was nothing, or was not kept."""
    error: str = ""
    """Why it failed, or why its result is missing."""


class Row(NamedTuple):
    """A task as a row of the outbox: the parameters of `INSERT INTO corndogs_outbox (uuid, task) VALUES (%s, %s)`."""

    uuid: str
    """The one that the task will have."""
    task: str
    """JSON already."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _SubmitOptions:
    current_state: str = ""
    auto_target_state: str = ""
    timeout: timedelta | None = None
    priority: int = 0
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
    after: Sequence[Task | str | UUID] = ()
    before: Sequence[Task | str | UUID] = ()
    if_part_fails: Literal["run", "wait", "cancel"] = "run"
    run: str = ""
    costs: Mapping[str, float] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Submit(_SubmitOptions):
    """A task to submit. What is left out takes the server's default.

    `payload` is encoded by `codec`, or by the client's; None is no payload. `timeout` is how long each claim lasts; if
    `auto_target_state` is given, it is also how long the task may wait before it goes to that state by itself. It is in whole
    seconds, rounded up; None is the server's default, NO_TIMEOUT is none at all. For claims, `claim_timeout` overrides it, and a
    Worker's lease overrides both. `not_before` needs a time zone. With a `uuid` of yours, or a `unique_key`, submitting again
    makes no second task. Once `max_attempts` attempts have failed or timed out, the task is dead; 0 lets it be tried for ever.
    `retry_backoff` is how long it waits after each of them; None leaves that to its worker. Where you leave these two out, the
    queue's settings come before the defaults here. With `keep_result`, `Client.result` returns what came of it. With `expires_in`
    (whole seconds, rounded up), it ends by itself if no worker has started it that long after it could first be claimed.
    `unique_mode` says what happens to the task that has the `unique_key`: "keep" returns it, "replace" gives it this payload, and
    "debounce" starts its delay (`not_before`) anew as well. If a worker holds it, the last two make a new task, which is done after
    that one. The task can't be claimed before all tasks of `after` are over, and those of `before`, which wait for others already,
    can't be before this one is. `if_part_fails` says what it does if one of `after` dies, is canceled or expires: "run" all the same,
    "wait" until that one is requeued and completed, or "cancel". `Client.gather` submits all of it in one call. `run` is a name for
    tasks that belong together, whatever queues they are in: `Client.run` shows them. What a handler submits belongs to the run of its
    task by itself. `costs` is the most that an attempt may cost of what limits count, such as {"tokens": 2000}: no worker gets the task
    while a limit has less left.
    """

    queue: str = ""
    payload: Any = None

    def row(self) -> Row:
        """The task as a row of the outbox, which `corndogs relay` submits once its transaction is committed.

        This submits nothing, and runs nothing in place. Each call makes a new uuid, unless the task has its own. A payload without a
        `codec` is JSON. Raises ValueError for what PostgreSQL would refuse, such as a NUL in the metadata.
        """
        # That module needs this one.
        from ._row import row

        return row(self)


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
    """Which task to claim: the next one of `queue` and all `queues` together, in one state.

    `lease` is how long the claim lasts, in whole seconds, rounded up. None leaves that to the task, its queue and the server;
    NO_TIMEOUT is for ever. `wait` is how long the server waits for a task, a minute at most. `worker` is a name for people to
    read.
    """

    queue: str = ""


@dataclass(frozen=True, slots=True)
class Completion:
    """A completed task, and the next one that was submitted in the same step."""

    task: Task
    next_task: Task | None


@dataclass(frozen=True, slots=True)
class QueueCounts:
    """The live tasks of a queue."""

    queue: str
    count: int
    states: Mapping[str, int]
    """By current state."""
