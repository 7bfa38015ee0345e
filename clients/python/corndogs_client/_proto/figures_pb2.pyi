from corndogs_client._proto import incidents_pb2 as _incidents_pb2
from corndogs_client._proto import limits_pb2 as _limits_pb2
from corndogs_client._proto import queues_pb2 as _queues_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class GetQueueFiguresRequest(_message.Message):
    __slots__ = ("queue", "since", "until", "max_lines", "after_queue", "after_state")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    UNTIL_FIELD_NUMBER: _ClassVar[int]
    MAX_LINES_FIELD_NUMBER: _ClassVar[int]
    AFTER_QUEUE_FIELD_NUMBER: _ClassVar[int]
    AFTER_STATE_FIELD_NUMBER: _ClassVar[int]
    queue: str
    since: int
    until: int
    max_lines: int
    after_queue: str
    after_state: str
    def __init__(self, queue: _Optional[str] = ..., since: _Optional[int] = ..., until: _Optional[int] = ..., max_lines: _Optional[int] = ..., after_queue: _Optional[str] = ..., after_state: _Optional[str] = ...) -> None: ...

class GetQueueFiguresResponse(_message.Message):
    __slots__ = ("lines", "has_more", "window_start", "window_end", "is_complete")
    LINES_FIELD_NUMBER: _ClassVar[int]
    HAS_MORE_FIELD_NUMBER: _ClassVar[int]
    WINDOW_START_FIELD_NUMBER: _ClassVar[int]
    WINDOW_END_FIELD_NUMBER: _ClassVar[int]
    IS_COMPLETE_FIELD_NUMBER: _ClassVar[int]
    lines: _containers.RepeatedCompositeFieldContainer[LineFigures]
    has_more: bool
    window_start: int
    window_end: int
    is_complete: bool
    def __init__(self, lines: _Optional[_Iterable[_Union[LineFigures, _Mapping]]] = ..., has_more: bool = ..., window_start: _Optional[int] = ..., window_end: _Optional[int] = ..., is_complete: bool = ...) -> None: ...

class LineFigures(_message.Message):
    __slots__ = ("queue", "state", "live", "waiting", "in_flight", "delayed", "oldest_submit_time", "oldest_age_ms", "is_oldest_exact", "events", "waited", "worked", "flows", "suspended", "is_custom_state", "longest_wait_ms")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    LIVE_FIELD_NUMBER: _ClassVar[int]
    WAITING_FIELD_NUMBER: _ClassVar[int]
    IN_FLIGHT_FIELD_NUMBER: _ClassVar[int]
    DELAYED_FIELD_NUMBER: _ClassVar[int]
    OLDEST_SUBMIT_TIME_FIELD_NUMBER: _ClassVar[int]
    OLDEST_AGE_MS_FIELD_NUMBER: _ClassVar[int]
    IS_OLDEST_EXACT_FIELD_NUMBER: _ClassVar[int]
    EVENTS_FIELD_NUMBER: _ClassVar[int]
    WAITED_FIELD_NUMBER: _ClassVar[int]
    WORKED_FIELD_NUMBER: _ClassVar[int]
    FLOWS_FIELD_NUMBER: _ClassVar[int]
    SUSPENDED_FIELD_NUMBER: _ClassVar[int]
    IS_CUSTOM_STATE_FIELD_NUMBER: _ClassVar[int]
    LONGEST_WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    queue: str
    state: str
    live: int
    waiting: int
    in_flight: int
    delayed: int
    oldest_submit_time: int
    oldest_age_ms: int
    is_oldest_exact: bool
    events: EventCounts
    waited: Lengths
    worked: Lengths
    flows: _containers.RepeatedCompositeFieldContainer[Flow]
    suspended: int
    is_custom_state: bool
    longest_wait_ms: int
    def __init__(self, queue: _Optional[str] = ..., state: _Optional[str] = ..., live: _Optional[int] = ..., waiting: _Optional[int] = ..., in_flight: _Optional[int] = ..., delayed: _Optional[int] = ..., oldest_submit_time: _Optional[int] = ..., oldest_age_ms: _Optional[int] = ..., is_oldest_exact: bool = ..., events: _Optional[_Union[EventCounts, _Mapping]] = ..., waited: _Optional[_Union[Lengths, _Mapping]] = ..., worked: _Optional[_Union[Lengths, _Mapping]] = ..., flows: _Optional[_Iterable[_Union[Flow, _Mapping]]] = ..., suspended: _Optional[int] = ..., is_custom_state: bool = ..., longest_wait_ms: _Optional[int] = ...) -> None: ...

class Flow(_message.Message):
    __slots__ = ("queue", "state", "count")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    queue: str
    state: str
    count: int
    def __init__(self, queue: _Optional[str] = ..., state: _Optional[str] = ..., count: _Optional[int] = ...) -> None: ...

class EventCounts(_message.Message):
    __slots__ = ("submitted", "claimed", "completed", "canceled", "timed_out", "dead", "failed", "expired", "refused", "throttled", "moved")
    SUBMITTED_FIELD_NUMBER: _ClassVar[int]
    CLAIMED_FIELD_NUMBER: _ClassVar[int]
    COMPLETED_FIELD_NUMBER: _ClassVar[int]
    CANCELED_FIELD_NUMBER: _ClassVar[int]
    TIMED_OUT_FIELD_NUMBER: _ClassVar[int]
    DEAD_FIELD_NUMBER: _ClassVar[int]
    FAILED_FIELD_NUMBER: _ClassVar[int]
    EXPIRED_FIELD_NUMBER: _ClassVar[int]
    REFUSED_FIELD_NUMBER: _ClassVar[int]
    THROTTLED_FIELD_NUMBER: _ClassVar[int]
    MOVED_FIELD_NUMBER: _ClassVar[int]
    submitted: int
    claimed: int
    completed: int
    canceled: int
    timed_out: int
    dead: int
    failed: int
    expired: int
    refused: int
    throttled: int
    moved: int
    def __init__(self, submitted: _Optional[int] = ..., claimed: _Optional[int] = ..., completed: _Optional[int] = ..., canceled: _Optional[int] = ..., timed_out: _Optional[int] = ..., dead: _Optional[int] = ..., failed: _Optional[int] = ..., expired: _Optional[int] = ..., refused: _Optional[int] = ..., throttled: _Optional[int] = ..., moved: _Optional[int] = ...) -> None: ...

class Lengths(_message.Message):
    __slots__ = ("count", "mean_us", "p50_us", "p90_us", "p99_us", "max_us")
    COUNT_FIELD_NUMBER: _ClassVar[int]
    MEAN_US_FIELD_NUMBER: _ClassVar[int]
    P50_US_FIELD_NUMBER: _ClassVar[int]
    P90_US_FIELD_NUMBER: _ClassVar[int]
    P99_US_FIELD_NUMBER: _ClassVar[int]
    MAX_US_FIELD_NUMBER: _ClassVar[int]
    count: int
    mean_us: int
    p50_us: int
    p90_us: int
    p99_us: int
    max_us: int
    def __init__(self, count: _Optional[int] = ..., mean_us: _Optional[int] = ..., p50_us: _Optional[int] = ..., p90_us: _Optional[int] = ..., p99_us: _Optional[int] = ..., max_us: _Optional[int] = ...) -> None: ...

class GetWorkersRequest(_message.Message):
    __slots__ = ("queue", "since", "until", "max_workers", "after_queue", "after_worker", "after_state")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    UNTIL_FIELD_NUMBER: _ClassVar[int]
    MAX_WORKERS_FIELD_NUMBER: _ClassVar[int]
    AFTER_QUEUE_FIELD_NUMBER: _ClassVar[int]
    AFTER_WORKER_FIELD_NUMBER: _ClassVar[int]
    AFTER_STATE_FIELD_NUMBER: _ClassVar[int]
    queue: str
    since: int
    until: int
    max_workers: int
    after_queue: str
    after_worker: str
    after_state: str
    def __init__(self, queue: _Optional[str] = ..., since: _Optional[int] = ..., until: _Optional[int] = ..., max_workers: _Optional[int] = ..., after_queue: _Optional[str] = ..., after_worker: _Optional[str] = ..., after_state: _Optional[str] = ...) -> None: ...

class GetWorkersResponse(_message.Message):
    __slots__ = ("workers", "has_more", "window_start", "window_end", "is_complete")
    WORKERS_FIELD_NUMBER: _ClassVar[int]
    HAS_MORE_FIELD_NUMBER: _ClassVar[int]
    WINDOW_START_FIELD_NUMBER: _ClassVar[int]
    WINDOW_END_FIELD_NUMBER: _ClassVar[int]
    IS_COMPLETE_FIELD_NUMBER: _ClassVar[int]
    workers: _containers.RepeatedCompositeFieldContainer[WorkerFigures]
    has_more: bool
    window_start: int
    window_end: int
    is_complete: bool
    def __init__(self, workers: _Optional[_Iterable[_Union[WorkerFigures, _Mapping]]] = ..., has_more: bool = ..., window_start: _Optional[int] = ..., window_end: _Optional[int] = ..., is_complete: bool = ...) -> None: ...

class WorkerFigures(_message.Message):
    __slots__ = ("queue", "worker", "state", "last_seen", "claimed", "completed", "timed_out", "failed", "moved")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    WORKER_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    LAST_SEEN_FIELD_NUMBER: _ClassVar[int]
    CLAIMED_FIELD_NUMBER: _ClassVar[int]
    COMPLETED_FIELD_NUMBER: _ClassVar[int]
    TIMED_OUT_FIELD_NUMBER: _ClassVar[int]
    FAILED_FIELD_NUMBER: _ClassVar[int]
    MOVED_FIELD_NUMBER: _ClassVar[int]
    queue: str
    worker: str
    state: str
    last_seen: int
    claimed: int
    completed: int
    timed_out: int
    failed: int
    moved: int
    def __init__(self, queue: _Optional[str] = ..., worker: _Optional[str] = ..., state: _Optional[str] = ..., last_seen: _Optional[int] = ..., claimed: _Optional[int] = ..., completed: _Optional[int] = ..., timed_out: _Optional[int] = ..., failed: _Optional[int] = ..., moved: _Optional[int] = ...) -> None: ...

class GetHistoryRequest(_message.Message):
    __slots__ = ("queue", "current_state", "since", "until", "step_length_s", "function")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    CURRENT_STATE_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    UNTIL_FIELD_NUMBER: _ClassVar[int]
    STEP_LENGTH_S_FIELD_NUMBER: _ClassVar[int]
    FUNCTION_FIELD_NUMBER: _ClassVar[int]
    queue: str
    current_state: str
    since: int
    until: int
    step_length_s: int
    function: str
    def __init__(self, queue: _Optional[str] = ..., current_state: _Optional[str] = ..., since: _Optional[int] = ..., until: _Optional[int] = ..., step_length_s: _Optional[int] = ..., function: _Optional[str] = ...) -> None: ...

class GetHistoryResponse(_message.Message):
    __slots__ = ("steps", "step_length_s", "is_complete", "marks")
    STEPS_FIELD_NUMBER: _ClassVar[int]
    STEP_LENGTH_S_FIELD_NUMBER: _ClassVar[int]
    IS_COMPLETE_FIELD_NUMBER: _ClassVar[int]
    MARKS_FIELD_NUMBER: _ClassVar[int]
    steps: _containers.RepeatedCompositeFieldContainer[HistoryStep]
    step_length_s: int
    is_complete: bool
    marks: _containers.RepeatedCompositeFieldContainer[_incidents_pb2.Mark]
    def __init__(self, steps: _Optional[_Iterable[_Union[HistoryStep, _Mapping]]] = ..., step_length_s: _Optional[int] = ..., is_complete: bool = ..., marks: _Optional[_Iterable[_Union[_incidents_pb2.Mark, _Mapping]]] = ...) -> None: ...

class HistoryStep(_message.Message):
    __slots__ = ("start", "events", "unfinished", "waited_p50_us", "worked_p50_us", "worked_p99_us")
    START_FIELD_NUMBER: _ClassVar[int]
    EVENTS_FIELD_NUMBER: _ClassVar[int]
    UNFINISHED_FIELD_NUMBER: _ClassVar[int]
    WAITED_P50_US_FIELD_NUMBER: _ClassVar[int]
    WORKED_P50_US_FIELD_NUMBER: _ClassVar[int]
    WORKED_P99_US_FIELD_NUMBER: _ClassVar[int]
    start: int
    events: EventCounts
    unfinished: int
    waited_p50_us: int
    worked_p50_us: int
    worked_p99_us: int
    def __init__(self, start: _Optional[int] = ..., events: _Optional[_Union[EventCounts, _Mapping]] = ..., unfinished: _Optional[int] = ..., waited_p50_us: _Optional[int] = ..., worked_p50_us: _Optional[int] = ..., worked_p99_us: _Optional[int] = ...) -> None: ...

class GetOverviewRequest(_message.Message):
    __slots__ = ("search", "max_queues", "by_name", "after_queue", "queue", "with_incidents", "with_history")
    SEARCH_FIELD_NUMBER: _ClassVar[int]
    MAX_QUEUES_FIELD_NUMBER: _ClassVar[int]
    BY_NAME_FIELD_NUMBER: _ClassVar[int]
    AFTER_QUEUE_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    WITH_INCIDENTS_FIELD_NUMBER: _ClassVar[int]
    WITH_HISTORY_FIELD_NUMBER: _ClassVar[int]
    search: str
    max_queues: int
    by_name: bool
    after_queue: str
    queue: str
    with_incidents: bool
    with_history: bool
    def __init__(self, search: _Optional[str] = ..., max_queues: _Optional[int] = ..., by_name: bool = ..., after_queue: _Optional[str] = ..., queue: _Optional[str] = ..., with_incidents: bool = ..., with_history: bool = ...) -> None: ...

class GetOverviewResponse(_message.Message):
    __slots__ = ("queue_count", "waiting", "in_flight", "delayed", "dead", "events", "queues", "has_more", "incidents", "counted_percent", "lately", "last_failure", "archive", "suspended", "blocked", "statuses", "stored_bytes", "largest_queues")
    class StatusesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    class StoredBytesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    QUEUE_COUNT_FIELD_NUMBER: _ClassVar[int]
    WAITING_FIELD_NUMBER: _ClassVar[int]
    IN_FLIGHT_FIELD_NUMBER: _ClassVar[int]
    DELAYED_FIELD_NUMBER: _ClassVar[int]
    DEAD_FIELD_NUMBER: _ClassVar[int]
    EVENTS_FIELD_NUMBER: _ClassVar[int]
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    HAS_MORE_FIELD_NUMBER: _ClassVar[int]
    INCIDENTS_FIELD_NUMBER: _ClassVar[int]
    COUNTED_PERCENT_FIELD_NUMBER: _ClassVar[int]
    LATELY_FIELD_NUMBER: _ClassVar[int]
    LAST_FAILURE_FIELD_NUMBER: _ClassVar[int]
    ARCHIVE_FIELD_NUMBER: _ClassVar[int]
    SUSPENDED_FIELD_NUMBER: _ClassVar[int]
    BLOCKED_FIELD_NUMBER: _ClassVar[int]
    STATUSES_FIELD_NUMBER: _ClassVar[int]
    STORED_BYTES_FIELD_NUMBER: _ClassVar[int]
    LARGEST_QUEUES_FIELD_NUMBER: _ClassVar[int]
    queue_count: int
    waiting: int
    in_flight: int
    delayed: int
    dead: int
    events: EventCounts
    queues: _containers.RepeatedCompositeFieldContainer[QueueOverview]
    has_more: bool
    incidents: _containers.RepeatedCompositeFieldContainer[_incidents_pb2.Incident]
    counted_percent: int
    lately: EventCounts
    last_failure: int
    archive: ArchiveStatus
    suspended: int
    blocked: int
    statuses: _containers.ScalarMap[str, int]
    stored_bytes: _containers.ScalarMap[str, int]
    largest_queues: _containers.RepeatedCompositeFieldContainer[QueueStorage]
    def __init__(self, queue_count: _Optional[int] = ..., waiting: _Optional[int] = ..., in_flight: _Optional[int] = ..., delayed: _Optional[int] = ..., dead: _Optional[int] = ..., events: _Optional[_Union[EventCounts, _Mapping]] = ..., queues: _Optional[_Iterable[_Union[QueueOverview, _Mapping]]] = ..., has_more: bool = ..., incidents: _Optional[_Iterable[_Union[_incidents_pb2.Incident, _Mapping]]] = ..., counted_percent: _Optional[int] = ..., lately: _Optional[_Union[EventCounts, _Mapping]] = ..., last_failure: _Optional[int] = ..., archive: _Optional[_Union[ArchiveStatus, _Mapping]] = ..., suspended: _Optional[int] = ..., blocked: _Optional[int] = ..., statuses: _Optional[_Mapping[str, int]] = ..., stored_bytes: _Optional[_Mapping[str, int]] = ..., largest_queues: _Optional[_Iterable[_Union[QueueStorage, _Mapping]]] = ...) -> None: ...

class QueueStorage(_message.Message):
    __slots__ = ("queue", "stored_bytes")
    class StoredBytesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    STORED_BYTES_FIELD_NUMBER: _ClassVar[int]
    queue: str
    stored_bytes: _containers.ScalarMap[str, int]
    def __init__(self, queue: _Optional[str] = ..., stored_bytes: _Optional[_Mapping[str, int]] = ...) -> None: ...

class ArchiveStatus(_message.Message):
    __slots__ = ("tasks", "bytes", "max_bytes", "reach_s", "is_trimmed")
    TASKS_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    MAX_BYTES_FIELD_NUMBER: _ClassVar[int]
    REACH_S_FIELD_NUMBER: _ClassVar[int]
    IS_TRIMMED_FIELD_NUMBER: _ClassVar[int]
    tasks: int
    bytes: int
    max_bytes: int
    reach_s: int
    is_trimmed: bool
    def __init__(self, tasks: _Optional[int] = ..., bytes: _Optional[int] = ..., max_bytes: _Optional[int] = ..., reach_s: _Optional[int] = ..., is_trimmed: bool = ...) -> None: ...

class QueueOverview(_message.Message):
    __slots__ = ("queue", "waiting", "in_flight", "delayed", "dead", "oldest_age_ms", "events", "waited", "worked", "submitted", "ended", "settings", "needs", "late", "suspended", "blocked", "trend", "workers", "may_be_older", "statuses", "has_custom_states", "stored_bytes", "throttled_by", "longest_wait_ms")
    class StatusesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    class StoredBytesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    WAITING_FIELD_NUMBER: _ClassVar[int]
    IN_FLIGHT_FIELD_NUMBER: _ClassVar[int]
    DELAYED_FIELD_NUMBER: _ClassVar[int]
    DEAD_FIELD_NUMBER: _ClassVar[int]
    OLDEST_AGE_MS_FIELD_NUMBER: _ClassVar[int]
    EVENTS_FIELD_NUMBER: _ClassVar[int]
    WAITED_FIELD_NUMBER: _ClassVar[int]
    WORKED_FIELD_NUMBER: _ClassVar[int]
    SUBMITTED_FIELD_NUMBER: _ClassVar[int]
    ENDED_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    NEEDS_FIELD_NUMBER: _ClassVar[int]
    LATE_FIELD_NUMBER: _ClassVar[int]
    SUSPENDED_FIELD_NUMBER: _ClassVar[int]
    BLOCKED_FIELD_NUMBER: _ClassVar[int]
    TREND_FIELD_NUMBER: _ClassVar[int]
    WORKERS_FIELD_NUMBER: _ClassVar[int]
    MAY_BE_OLDER_FIELD_NUMBER: _ClassVar[int]
    STATUSES_FIELD_NUMBER: _ClassVar[int]
    HAS_CUSTOM_STATES_FIELD_NUMBER: _ClassVar[int]
    STORED_BYTES_FIELD_NUMBER: _ClassVar[int]
    THROTTLED_BY_FIELD_NUMBER: _ClassVar[int]
    LONGEST_WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    queue: str
    waiting: int
    in_flight: int
    delayed: int
    dead: int
    oldest_age_ms: int
    events: EventCounts
    waited: Lengths
    worked: Lengths
    submitted: _containers.RepeatedScalarFieldContainer[int]
    ended: _containers.RepeatedScalarFieldContainer[int]
    settings: _queues_pb2.QueueSettings
    needs: _containers.RepeatedScalarFieldContainer[str]
    late: str
    suspended: int
    blocked: int
    trend: BacklogTrend
    workers: int
    may_be_older: bool
    statuses: _containers.ScalarMap[str, int]
    has_custom_states: bool
    stored_bytes: _containers.ScalarMap[str, int]
    throttled_by: _limits_pb2.LimitUse
    longest_wait_ms: int
    def __init__(self, queue: _Optional[str] = ..., waiting: _Optional[int] = ..., in_flight: _Optional[int] = ..., delayed: _Optional[int] = ..., dead: _Optional[int] = ..., oldest_age_ms: _Optional[int] = ..., events: _Optional[_Union[EventCounts, _Mapping]] = ..., waited: _Optional[_Union[Lengths, _Mapping]] = ..., worked: _Optional[_Union[Lengths, _Mapping]] = ..., submitted: _Optional[_Iterable[int]] = ..., ended: _Optional[_Iterable[int]] = ..., settings: _Optional[_Union[_queues_pb2.QueueSettings, _Mapping]] = ..., needs: _Optional[_Iterable[str]] = ..., late: _Optional[str] = ..., suspended: _Optional[int] = ..., blocked: _Optional[int] = ..., trend: _Optional[_Union[BacklogTrend, _Mapping]] = ..., workers: _Optional[int] = ..., may_be_older: bool = ..., statuses: _Optional[_Mapping[str, int]] = ..., has_custom_states: bool = ..., stored_bytes: _Optional[_Mapping[str, int]] = ..., throttled_by: _Optional[_Union[_limits_pb2.LimitUse, _Mapping]] = ..., longest_wait_ms: _Optional[int] = ...) -> None: ...

class BacklogTrend(_message.Message):
    __slots__ = ("direction", "added_per_minute", "finished_per_minute", "since", "done_at", "text")
    DIRECTION_FIELD_NUMBER: _ClassVar[int]
    ADDED_PER_MINUTE_FIELD_NUMBER: _ClassVar[int]
    FINISHED_PER_MINUTE_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    DONE_AT_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    direction: str
    added_per_minute: int
    finished_per_minute: int
    since: int
    done_at: int
    text: str
    def __init__(self, direction: _Optional[str] = ..., added_per_minute: _Optional[int] = ..., finished_per_minute: _Optional[int] = ..., since: _Optional[int] = ..., done_at: _Optional[int] = ..., text: _Optional[str] = ...) -> None: ...

class GetFunctionsRequest(_message.Message):
    __slots__ = ("queue", "since", "until", "search", "max_functions")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    UNTIL_FIELD_NUMBER: _ClassVar[int]
    SEARCH_FIELD_NUMBER: _ClassVar[int]
    MAX_FUNCTIONS_FIELD_NUMBER: _ClassVar[int]
    queue: str
    since: int
    until: int
    search: str
    max_functions: int
    def __init__(self, queue: _Optional[str] = ..., since: _Optional[int] = ..., until: _Optional[int] = ..., search: _Optional[str] = ..., max_functions: _Optional[int] = ...) -> None: ...

class GetFunctionsResponse(_message.Message):
    __slots__ = ("functions", "has_more", "window_start", "window_end", "is_complete")
    FUNCTIONS_FIELD_NUMBER: _ClassVar[int]
    HAS_MORE_FIELD_NUMBER: _ClassVar[int]
    WINDOW_START_FIELD_NUMBER: _ClassVar[int]
    WINDOW_END_FIELD_NUMBER: _ClassVar[int]
    IS_COMPLETE_FIELD_NUMBER: _ClassVar[int]
    functions: _containers.RepeatedCompositeFieldContainer[FunctionStats]
    has_more: bool
    window_start: int
    window_end: int
    is_complete: bool
    def __init__(self, functions: _Optional[_Iterable[_Union[FunctionStats, _Mapping]]] = ..., has_more: bool = ..., window_start: _Optional[int] = ..., window_end: _Optional[int] = ..., is_complete: bool = ...) -> None: ...

class FunctionStats(_message.Message):
    __slots__ = ("queue", "function", "events", "run_time", "earlier_p50_us", "recent_p50_us")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    FUNCTION_FIELD_NUMBER: _ClassVar[int]
    EVENTS_FIELD_NUMBER: _ClassVar[int]
    RUN_TIME_FIELD_NUMBER: _ClassVar[int]
    EARLIER_P50_US_FIELD_NUMBER: _ClassVar[int]
    RECENT_P50_US_FIELD_NUMBER: _ClassVar[int]
    queue: str
    function: str
    events: EventCounts
    run_time: Lengths
    earlier_p50_us: int
    recent_p50_us: int
    def __init__(self, queue: _Optional[str] = ..., function: _Optional[str] = ..., events: _Optional[_Union[EventCounts, _Mapping]] = ..., run_time: _Optional[_Union[Lengths, _Mapping]] = ..., earlier_p50_us: _Optional[int] = ..., recent_p50_us: _Optional[int] = ...) -> None: ...

class GetPipelineRequest(_message.Message):
    __slots__ = ("queue", "since", "until")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    UNTIL_FIELD_NUMBER: _ClassVar[int]
    queue: str
    since: int
    until: int
    def __init__(self, queue: _Optional[str] = ..., since: _Optional[int] = ..., until: _Optional[int] = ...) -> None: ...

class GetPipelineResponse(_message.Message):
    __slots__ = ("stages", "has_more", "completion_time", "window_start", "window_end", "is_complete")
    STAGES_FIELD_NUMBER: _ClassVar[int]
    HAS_MORE_FIELD_NUMBER: _ClassVar[int]
    COMPLETION_TIME_FIELD_NUMBER: _ClassVar[int]
    WINDOW_START_FIELD_NUMBER: _ClassVar[int]
    WINDOW_END_FIELD_NUMBER: _ClassVar[int]
    IS_COMPLETE_FIELD_NUMBER: _ClassVar[int]
    stages: _containers.RepeatedCompositeFieldContainer[PipelineStage]
    has_more: bool
    completion_time: Lengths
    window_start: int
    window_end: int
    is_complete: bool
    def __init__(self, stages: _Optional[_Iterable[_Union[PipelineStage, _Mapping]]] = ..., has_more: bool = ..., completion_time: _Optional[_Union[Lengths, _Mapping]] = ..., window_start: _Optional[int] = ..., window_end: _Optional[int] = ..., is_complete: bool = ...) -> None: ...

class PipelineStage(_message.Message):
    __slots__ = ("queue", "state", "working_states", "shares_working_state", "waiting", "running", "delayed", "workers", "longest_wait_ms", "waited", "worked", "succeeded", "failed", "dead", "completed", "routes", "routed_elsewhere", "is_resting", "is_bottleneck", "is_paused")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    WORKING_STATES_FIELD_NUMBER: _ClassVar[int]
    SHARES_WORKING_STATE_FIELD_NUMBER: _ClassVar[int]
    WAITING_FIELD_NUMBER: _ClassVar[int]
    RUNNING_FIELD_NUMBER: _ClassVar[int]
    DELAYED_FIELD_NUMBER: _ClassVar[int]
    WORKERS_FIELD_NUMBER: _ClassVar[int]
    LONGEST_WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    WAITED_FIELD_NUMBER: _ClassVar[int]
    WORKED_FIELD_NUMBER: _ClassVar[int]
    SUCCEEDED_FIELD_NUMBER: _ClassVar[int]
    FAILED_FIELD_NUMBER: _ClassVar[int]
    DEAD_FIELD_NUMBER: _ClassVar[int]
    COMPLETED_FIELD_NUMBER: _ClassVar[int]
    ROUTES_FIELD_NUMBER: _ClassVar[int]
    ROUTED_ELSEWHERE_FIELD_NUMBER: _ClassVar[int]
    IS_RESTING_FIELD_NUMBER: _ClassVar[int]
    IS_BOTTLENECK_FIELD_NUMBER: _ClassVar[int]
    IS_PAUSED_FIELD_NUMBER: _ClassVar[int]
    queue: str
    state: str
    working_states: _containers.RepeatedScalarFieldContainer[str]
    shares_working_state: bool
    waiting: int
    running: int
    delayed: int
    workers: int
    longest_wait_ms: int
    waited: Lengths
    worked: Lengths
    succeeded: int
    failed: int
    dead: int
    completed: int
    routes: _containers.RepeatedCompositeFieldContainer[PipelineRoute]
    routed_elsewhere: int
    is_resting: bool
    is_bottleneck: bool
    is_paused: bool
    def __init__(self, queue: _Optional[str] = ..., state: _Optional[str] = ..., working_states: _Optional[_Iterable[str]] = ..., shares_working_state: bool = ..., waiting: _Optional[int] = ..., running: _Optional[int] = ..., delayed: _Optional[int] = ..., workers: _Optional[int] = ..., longest_wait_ms: _Optional[int] = ..., waited: _Optional[_Union[Lengths, _Mapping]] = ..., worked: _Optional[_Union[Lengths, _Mapping]] = ..., succeeded: _Optional[int] = ..., failed: _Optional[int] = ..., dead: _Optional[int] = ..., completed: _Optional[int] = ..., routes: _Optional[_Iterable[_Union[PipelineRoute, _Mapping]]] = ..., routed_elsewhere: _Optional[int] = ..., is_resting: bool = ..., is_bottleneck: bool = ..., is_paused: bool = ...) -> None: ...

class PipelineRoute(_message.Message):
    __slots__ = ("stage", "count")
    STAGE_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    stage: int
    count: int
    def __init__(self, stage: _Optional[int] = ..., count: _Optional[int] = ...) -> None: ...
