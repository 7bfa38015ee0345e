"""Types for inspecting queues, tasks, workers and schedules."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from uuid import UUID

from .limits import LimitUse
from .model import RateLimit, RetryBackoff, Task


@dataclass(frozen=True, slots=True, kw_only=True)
class StageSettings:
    """The settings of one stage of a queue; see `Queues.set_stage`. None, 0 and empty mean not set."""

    stage: str
    max_attempts: int = 0
    retry_backoff: RetryBackoff | None = None
    claim_timeout: timedelta | None = None
    time_limit: timedelta | None = None
    max_in_flight: int = 0
    rate_limit: RateLimit | None = None
    acceptable_wait: timedelta | None = None
    max_wait: timedelta | None = None
    after_max_wait: str = ""
    releases_key: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class QueueSettings:
    """A queue's settings. None, 0 and empty mean no limit, or the server's default."""

    queue: str
    paused: bool
    """While paused, claims return no tasks; submits still succeed."""
    max_in_flight: int
    """The concurrency limit: the maximum number of tasks that workers may hold."""
    group_by: str
    """The metadata key whose value is a task's group."""
    max_in_flight_per_group: int
    max_claims_per_s: int
    """The amount of `rate_limit` if its period is one second; otherwise 0."""
    max_waiting: int
    """The maximum number of waiting tasks, as counted in QueueFigures; further submits raise ResourceExhausted."""
    default_timeout: timedelta | None
    default_claim_timeout: timedelta | None
    retention: timedelta | None
    """How long tasks stay in the archive."""
    default_max_attempts: int
    default_retry_backoff: RetryBackoff | None
    fair: bool = False
    """Whether claims are scheduled fairly between the groups of `group_by`."""
    weights: Mapping[str, int] = field(default_factory=dict)
    """The weights of groups in fair scheduling; the default is 1."""
    order_by: tuple[str, ...] = ()
    """Metadata keys: tasks with the same values are processed one at a time, in order."""
    dead_stops_order: bool = False
    paused_until: datetime | None = None
    """When the pause ends automatically; None if it doesn't."""
    pause_reason: str = ""
    max_waiting_per_group: int = 0
    rate_limit: RateLimit | None = None
    payload_retention: timedelta | None = None
    """How long finished tasks keep their payloads and step values; negative if they don't."""
    max_bytes: int = 0
    """The maximum of QueueFigures.live_bytes; further submits and messages raise ResourceExhausted."""
    dead_retention: timedelta | None = None
    """How long dead tasks are kept before they are purged."""
    due_order: bool = False
    """Whether retries and scheduled tasks join the queue when they become due."""
    acceptable_wait: timedelta | None = None
    """How long tasks may wait before a notification is sent; negative if any wait is acceptable."""
    time_limit: timedelta | None = None
    """How long an attempt may run before the server fails it."""
    stages: tuple[StageSettings, ...] = ()
    """The stages that have settings of their own, ordered by name."""


@dataclass(frozen=True, slots=True, kw_only=True)
class QueueFigures:
    """Current statistics of a queue's live tasks and claims."""

    waiting: int
    """Tasks that no worker holds, including delayed tasks but excluding dead ones."""
    in_flight: int
    delayed: int
    claims_used: int
    """The current usage of the rate limit max_claims_per_s."""
    paused_since: datetime | None
    regrouping: bool
    statuses: Mapping[str, int] = field(default_factory=dict)
    """The number of live tasks with each status."""
    stored_bytes: Mapping[str, int] = field(default_factory=dict)
    """The approximate size of the queue's data by kind, such as `tasks` or `messages`."""
    live_bytes: int = 0
    """The size of its unfinished and dead tasks, with their steps and messages."""


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupFigures:
    """Counts of the live tasks in one group."""

    group: str
    waiting: int
    in_flight: int
    delayed: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Queue:
    """A queue's settings and statistics."""

    settings: QueueSettings
    figures: QueueFigures
    groups: tuple[GroupFigures, ...]
    """The largest groups, up to the requested number."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Events:
    """Counts of task events."""

    submitted: int
    claimed: int
    completed: int
    canceled: int
    timed_out: int
    failed: int
    dead: int
    """How many of timed_out and failed moved the task to the state `dead`."""
    expired: int
    throttled: int = 0
    """Attempts that were released without counting, as after HTTP 429."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Lengths:
    """Statistics of a duration; all are 0 if there were no samples."""

    count: int
    mean: timedelta
    p50: timedelta
    p90: timedelta
    p99: timedelta
    max: timedelta


@dataclass(frozen=True, slots=True, kw_only=True)
class Line:
    """Statistics of one queue and state: current task counts, and events within a time window."""

    queue: str
    state: str
    live: int
    waiting: int
    """Live tasks that are not in flight, delayed or dead."""
    in_flight: int
    delayed: int
    oldest_age: timedelta
    """The time since the submission of the oldest task that is neither in flight nor delayed; 0 if there is none."""
    events: Events
    waited: Lengths
    """How long claimed tasks had been claimable."""
    worked: Lengths
    """How long workers held tasks."""
    suspended: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkerFigures:
    """Statistics of one worker for one queue and state, within a time window."""

    queue: str
    worker: str
    state: str
    last_seen: datetime | None
    claimed: int
    completed: int
    timed_out: int
    failed: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Step:
    """The events of one minute, hour or day."""

    start: datetime
    events: Events


@dataclass(frozen=True, slots=True, kw_only=True)
class QueueOverview:
    """A summary of a queue's health. Events cover the last hour."""

    queue: str
    waiting: int
    in_flight: int
    delayed: int
    dead: int
    oldest_age: timedelta
    events: Events
    needs: tuple[str, ...]
    """Reasons why the queue needs attention, such as `unclaimed`, `growing`, `dead` or `paused`."""
    late: str
    """Why its tasks are waiting, if they have waited for a minute or longer."""
    suspended: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class ScheduledTask:
    """The task that each tick of a schedule submits."""

    queue: str
    payload: bytes
    priority: int
    unique_key: str
    max_attempts: int
    metadata: Mapping[str, str]


@dataclass(frozen=True, slots=True, kw_only=True)
class ScheduleOutcome:
    """A task that a schedule submitted."""

    time: datetime
    is_manual: bool
    """Whether it was submitted on request, and not by a tick."""
    task_uuid: str
    status: str
    """Empty if it is no longer known."""
    run_time: timedelta | None
    last_error: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Schedule:
    """A cron schedule, which submits a task periodically."""

    name: str
    cron: str
    time_zone: str
    paused: bool
    next_tick: datetime | None
    last_tick: datetime | None
    last_task_uuid: str
    submitted: int
    skipped: int
    next_ticks: tuple[datetime, ...]
    """The upcoming ticks, up to the requested number."""
    task: ScheduledTask
    recent: tuple[ScheduleOutcome, ...] = ()
    """Its most recent tasks, newest first."""
    last_success: datetime | None = None
    consecutive_failures: int = 0
    """How many of its tasks have become dead or expired since the last success."""
    failed_attempts: int = 0
    """How many attempts have failed since the last success."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TaskFilter:
    """Selects the tasks that match all given fields. An empty filter matches every live task."""

    queue: str | None = None
    state: str | None = None
    """`dead` selects the dead-letter queue: tasks that have exhausted their attempts."""
    worker: str | None = None
    """The worker of the last claim."""
    metadata: Mapping[str, str] = field(default_factory=dict)
    submitted_from: datetime | None = None
    submitted_before: datetime | None = None
    updated_from: datetime | None = None
    updated_before: datetime | None = None
    in_flight: bool | None = None
    """Whether a worker holds the task."""
    delayed: bool | None = None
    archived: bool = False
    """Selects archived (finished) tasks instead of live ones."""
    last_error: str | None = None
    run: str | None = None
    uuids: Sequence[str | UUID] | None = None
    """Selects tasks with one of these uuids; an empty list matches no task."""
    status: str | Sequence[str] | None = None
    """Selects tasks with one of these values of `Task.status`; an empty list matches no task."""
    unique_key: str | None = None
    """A list by unique key includes finished tasks. An empty key matches no task."""
    stage: str | None = None
    """Selects tasks with this `Task.stage`, whether they wait, run or have died there."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ListedTask:
    """A task in a list."""

    task: Task
    is_archived: bool
    is_delayed: bool
    is_in_flight: bool
    is_suspended: bool = False
    run_time: timedelta | None = None
    """The duration of the last attempt that has ended."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DeadCause:
    """A group of dead tasks with similar errors."""

    queue: str
    cause: str
    """The error message, with * in place of the parts that vary."""
    tasks: int
    last_error: str
    last_time: datetime
    last_uuid: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Transition:
    """One entry in a task's history."""

    time: datetime
    kind: str
    from_state: str
    to_state: str
    worker: str
    attempt: int
    error: str
    operator: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Waiting:
    """The reasons why a task is waiting."""

    delayed_until: datetime | None
    limits: tuple[str, ...]
    """The queue settings that currently prevent claims."""
    ahead: int
    """The number of tasks ahead of it."""
    ahead_by_priority: int
    claims_in_last_hour: int
    """0 suggests that no worker claims from this queue."""
    behind_uuid: str
    """The task with the same unique key that must finish first."""
    parts_left: int
    unfinished_parts: tuple[str, ...]
    blocked_by: tuple[LimitUse, ...] = ()
    """The limits that lack capacity for this task, or for an earlier task with the same key."""
    awaited: tuple[str, ...] = ()
    """The names that a suspended task waits for, up to 10."""
