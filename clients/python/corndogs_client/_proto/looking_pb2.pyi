from corndogs_client._proto import limits_pb2 as _limits_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class GetTaskRequest(_message.Message):
    __slots__ = ("uuid", "explain", "wait_ms", "unique_key", "queue", "with_kept_payload")
    UUID_FIELD_NUMBER: _ClassVar[int]
    EXPLAIN_FIELD_NUMBER: _ClassVar[int]
    WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    UNIQUE_KEY_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    WITH_KEPT_PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    uuid: str
    explain: bool
    wait_ms: int
    unique_key: str
    queue: str
    with_kept_payload: bool
    def __init__(self, uuid: _Optional[str] = ..., explain: bool = ..., wait_ms: _Optional[int] = ..., unique_key: _Optional[str] = ..., queue: _Optional[str] = ..., with_kept_payload: bool = ...) -> None: ...

class Waiting(_message.Message):
    __slots__ = ("delayed_until", "limits", "ahead", "ahead_by_priority", "claims_in_last_hour", "behind_uuid", "parts_left", "unfinished_parts", "blocked_by", "awaited", "reasons")
    DELAYED_UNTIL_FIELD_NUMBER: _ClassVar[int]
    LIMITS_FIELD_NUMBER: _ClassVar[int]
    AHEAD_FIELD_NUMBER: _ClassVar[int]
    AHEAD_BY_PRIORITY_FIELD_NUMBER: _ClassVar[int]
    CLAIMS_IN_LAST_HOUR_FIELD_NUMBER: _ClassVar[int]
    BEHIND_UUID_FIELD_NUMBER: _ClassVar[int]
    PARTS_LEFT_FIELD_NUMBER: _ClassVar[int]
    UNFINISHED_PARTS_FIELD_NUMBER: _ClassVar[int]
    BLOCKED_BY_FIELD_NUMBER: _ClassVar[int]
    AWAITED_FIELD_NUMBER: _ClassVar[int]
    REASONS_FIELD_NUMBER: _ClassVar[int]
    delayed_until: int
    limits: _containers.RepeatedScalarFieldContainer[str]
    ahead: int
    ahead_by_priority: int
    claims_in_last_hour: int
    behind_uuid: str
    parts_left: int
    unfinished_parts: _containers.RepeatedScalarFieldContainer[str]
    blocked_by: _containers.RepeatedCompositeFieldContainer[_limits_pb2.LimitUse]
    awaited: _containers.RepeatedScalarFieldContainer[str]
    reasons: _containers.RepeatedCompositeFieldContainer[WaitReason]
    def __init__(self, delayed_until: _Optional[int] = ..., limits: _Optional[_Iterable[str]] = ..., ahead: _Optional[int] = ..., ahead_by_priority: _Optional[int] = ..., claims_in_last_hour: _Optional[int] = ..., behind_uuid: _Optional[str] = ..., parts_left: _Optional[int] = ..., unfinished_parts: _Optional[_Iterable[str]] = ..., blocked_by: _Optional[_Iterable[_Union[_limits_pb2.LimitUse, _Mapping]]] = ..., awaited: _Optional[_Iterable[str]] = ..., reasons: _Optional[_Iterable[_Union[WaitReason, _Mapping]]] = ...) -> None: ...

class WaitReason(_message.Message):
    __slots__ = ("kind", "text", "time", "time_label", "uuids", "limit", "key", "note")
    KIND_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    TIME_FIELD_NUMBER: _ClassVar[int]
    TIME_LABEL_FIELD_NUMBER: _ClassVar[int]
    UUIDS_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    kind: str
    text: str
    time: int
    time_label: str
    uuids: _containers.RepeatedScalarFieldContainer[str]
    limit: str
    key: str
    note: str
    def __init__(self, kind: _Optional[str] = ..., text: _Optional[str] = ..., time: _Optional[int] = ..., time_label: _Optional[str] = ..., uuids: _Optional[_Iterable[str]] = ..., limit: _Optional[str] = ..., key: _Optional[str] = ..., note: _Optional[str] = ...) -> None: ...

class GetRunRequest(_message.Message):
    __slots__ = ("run", "wait_ms")
    RUN_FIELD_NUMBER: _ClassVar[int]
    WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    run: str
    wait_ms: int
    def __init__(self, run: _Optional[str] = ..., wait_ms: _Optional[int] = ...) -> None: ...

class GetRunResponse(_message.Message):
    __slots__ = ("is_known", "is_over", "is_canceled", "submitted", "completed", "canceled", "expired", "lines", "first_time", "last_time", "waits_for", "slowest_way", "canceled_queues", "stuck", "stuck_on_uuid")
    IS_KNOWN_FIELD_NUMBER: _ClassVar[int]
    IS_OVER_FIELD_NUMBER: _ClassVar[int]
    IS_CANCELED_FIELD_NUMBER: _ClassVar[int]
    SUBMITTED_FIELD_NUMBER: _ClassVar[int]
    COMPLETED_FIELD_NUMBER: _ClassVar[int]
    CANCELED_FIELD_NUMBER: _ClassVar[int]
    EXPIRED_FIELD_NUMBER: _ClassVar[int]
    LINES_FIELD_NUMBER: _ClassVar[int]
    FIRST_TIME_FIELD_NUMBER: _ClassVar[int]
    LAST_TIME_FIELD_NUMBER: _ClassVar[int]
    WAITS_FOR_FIELD_NUMBER: _ClassVar[int]
    SLOWEST_WAY_FIELD_NUMBER: _ClassVar[int]
    CANCELED_QUEUES_FIELD_NUMBER: _ClassVar[int]
    STUCK_FIELD_NUMBER: _ClassVar[int]
    STUCK_ON_UUID_FIELD_NUMBER: _ClassVar[int]
    is_known: bool
    is_over: bool
    is_canceled: bool
    submitted: int
    completed: int
    canceled: int
    expired: int
    lines: _containers.RepeatedCompositeFieldContainer[RunLine]
    first_time: int
    last_time: int
    waits_for: _containers.RepeatedCompositeFieldContainer[RunTask]
    slowest_way: _containers.RepeatedCompositeFieldContainer[RunTask]
    canceled_queues: _containers.RepeatedScalarFieldContainer[str]
    stuck: str
    stuck_on_uuid: str
    def __init__(self, is_known: bool = ..., is_over: bool = ..., is_canceled: bool = ..., submitted: _Optional[int] = ..., completed: _Optional[int] = ..., canceled: _Optional[int] = ..., expired: _Optional[int] = ..., lines: _Optional[_Iterable[_Union[RunLine, _Mapping]]] = ..., first_time: _Optional[int] = ..., last_time: _Optional[int] = ..., waits_for: _Optional[_Iterable[_Union[RunTask, _Mapping]]] = ..., slowest_way: _Optional[_Iterable[_Union[RunTask, _Mapping]]] = ..., canceled_queues: _Optional[_Iterable[str]] = ..., stuck: _Optional[str] = ..., stuck_on_uuid: _Optional[str] = ...) -> None: ...

class RunLine(_message.Message):
    __slots__ = ("queue", "state", "live", "in_flight", "delayed", "suspended")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    LIVE_FIELD_NUMBER: _ClassVar[int]
    IN_FLIGHT_FIELD_NUMBER: _ClassVar[int]
    DELAYED_FIELD_NUMBER: _ClassVar[int]
    SUSPENDED_FIELD_NUMBER: _ClassVar[int]
    queue: str
    state: str
    live: int
    in_flight: int
    delayed: int
    suspended: int
    def __init__(self, queue: _Optional[str] = ..., state: _Optional[str] = ..., live: _Optional[int] = ..., in_flight: _Optional[int] = ..., delayed: _Optional[int] = ..., suspended: _Optional[int] = ...) -> None: ...

class RunTask(_message.Message):
    __slots__ = ("uuid", "queue", "state", "worker", "since", "is_in_flight", "ended")
    UUID_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    WORKER_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    IS_IN_FLIGHT_FIELD_NUMBER: _ClassVar[int]
    ENDED_FIELD_NUMBER: _ClassVar[int]
    uuid: str
    queue: str
    state: str
    worker: str
    since: int
    is_in_flight: bool
    ended: int
    def __init__(self, uuid: _Optional[str] = ..., queue: _Optional[str] = ..., state: _Optional[str] = ..., worker: _Optional[str] = ..., since: _Optional[int] = ..., is_in_flight: bool = ..., ended: _Optional[int] = ...) -> None: ...

class CancelRunRequest(_message.Message):
    __slots__ = ("run", "undo", "force")
    RUN_FIELD_NUMBER: _ClassVar[int]
    UNDO_FIELD_NUMBER: _ClassVar[int]
    FORCE_FIELD_NUMBER: _ClassVar[int]
    run: str
    undo: bool
    force: bool
    def __init__(self, run: _Optional[str] = ..., undo: bool = ..., force: bool = ...) -> None: ...

class CancelRunResponse(_message.Message):
    __slots__ = ("is_known", "others_left", "tasks")
    IS_KNOWN_FIELD_NUMBER: _ClassVar[int]
    OTHERS_LEFT_FIELD_NUMBER: _ClassVar[int]
    TASKS_FIELD_NUMBER: _ClassVar[int]
    is_known: bool
    others_left: bool
    tasks: int
    def __init__(self, is_known: bool = ..., others_left: bool = ..., tasks: _Optional[int] = ...) -> None: ...

class GetPartsRequest(_message.Message):
    __slots__ = ("uuid", "page_size", "page_token")
    UUID_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    uuid: str
    page_size: int
    page_token: str
    def __init__(self, uuid: _Optional[str] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ...) -> None: ...

class GetPartsResponse(_message.Message):
    __slots__ = ("parts", "next_page_token", "total")
    PARTS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    parts: _containers.RepeatedCompositeFieldContainer[Part]
    next_page_token: str
    total: int
    def __init__(self, parts: _Optional[_Iterable[_Union[Part, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., total: _Optional[int] = ...) -> None: ...

class Part(_message.Message):
    __slots__ = ("uuid", "state", "is_over", "last_error", "result", "result_missing")
    UUID_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    IS_OVER_FIELD_NUMBER: _ClassVar[int]
    LAST_ERROR_FIELD_NUMBER: _ClassVar[int]
    RESULT_FIELD_NUMBER: _ClassVar[int]
    RESULT_MISSING_FIELD_NUMBER: _ClassVar[int]
    uuid: str
    state: str
    is_over: bool
    last_error: str
    result: bytes
    result_missing: str
    def __init__(self, uuid: _Optional[str] = ..., state: _Optional[str] = ..., is_over: bool = ..., last_error: _Optional[str] = ..., result: _Optional[bytes] = ..., result_missing: _Optional[str] = ...) -> None: ...

class GetTaskHistoryRequest(_message.Message):
    __slots__ = ("uuid",)
    UUID_FIELD_NUMBER: _ClassVar[int]
    uuid: str
    def __init__(self, uuid: _Optional[str] = ...) -> None: ...

class GetTaskHistoryResponse(_message.Message):
    __slots__ = ("transitions", "dropped")
    TRANSITIONS_FIELD_NUMBER: _ClassVar[int]
    DROPPED_FIELD_NUMBER: _ClassVar[int]
    transitions: _containers.RepeatedCompositeFieldContainer[Transition]
    dropped: int
    def __init__(self, transitions: _Optional[_Iterable[_Union[Transition, _Mapping]]] = ..., dropped: _Optional[int] = ...) -> None: ...

class Transition(_message.Message):
    __slots__ = ("time", "kind", "from_state", "to_state", "worker", "attempt", "error", "operator")
    TIME_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    FROM_STATE_FIELD_NUMBER: _ClassVar[int]
    TO_STATE_FIELD_NUMBER: _ClassVar[int]
    WORKER_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    OPERATOR_FIELD_NUMBER: _ClassVar[int]
    time: int
    kind: str
    from_state: str
    to_state: str
    worker: str
    attempt: int
    error: str
    operator: str
    def __init__(self, time: _Optional[int] = ..., kind: _Optional[str] = ..., from_state: _Optional[str] = ..., to_state: _Optional[str] = ..., worker: _Optional[str] = ..., attempt: _Optional[int] = ..., error: _Optional[str] = ..., operator: _Optional[str] = ...) -> None: ...

class TaskFilter(_message.Message):
    __slots__ = ("queue", "current_state", "worker", "metadata", "submitted_from", "submitted_before", "updated_from", "updated_before", "is_in_flight", "is_delayed", "is_archived", "or_archived", "uuids", "attempt", "last_error", "run", "statuses", "unique_key", "stage")
    class MetadataEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    CURRENT_STATE_FIELD_NUMBER: _ClassVar[int]
    WORKER_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    SUBMITTED_FROM_FIELD_NUMBER: _ClassVar[int]
    SUBMITTED_BEFORE_FIELD_NUMBER: _ClassVar[int]
    UPDATED_FROM_FIELD_NUMBER: _ClassVar[int]
    UPDATED_BEFORE_FIELD_NUMBER: _ClassVar[int]
    IS_IN_FLIGHT_FIELD_NUMBER: _ClassVar[int]
    IS_DELAYED_FIELD_NUMBER: _ClassVar[int]
    IS_ARCHIVED_FIELD_NUMBER: _ClassVar[int]
    OR_ARCHIVED_FIELD_NUMBER: _ClassVar[int]
    UUIDS_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    LAST_ERROR_FIELD_NUMBER: _ClassVar[int]
    RUN_FIELD_NUMBER: _ClassVar[int]
    STATUSES_FIELD_NUMBER: _ClassVar[int]
    UNIQUE_KEY_FIELD_NUMBER: _ClassVar[int]
    STAGE_FIELD_NUMBER: _ClassVar[int]
    queue: str
    current_state: str
    worker: str
    metadata: _containers.ScalarMap[str, str]
    submitted_from: int
    submitted_before: int
    updated_from: int
    updated_before: int
    is_in_flight: bool
    is_delayed: bool
    is_archived: bool
    or_archived: bool
    uuids: _containers.RepeatedScalarFieldContainer[str]
    attempt: int
    last_error: str
    run: str
    statuses: _containers.RepeatedScalarFieldContainer[str]
    unique_key: str
    stage: str
    def __init__(self, queue: _Optional[str] = ..., current_state: _Optional[str] = ..., worker: _Optional[str] = ..., metadata: _Optional[_Mapping[str, str]] = ..., submitted_from: _Optional[int] = ..., submitted_before: _Optional[int] = ..., updated_from: _Optional[int] = ..., updated_before: _Optional[int] = ..., is_in_flight: bool = ..., is_delayed: bool = ..., is_archived: bool = ..., or_archived: bool = ..., uuids: _Optional[_Iterable[str]] = ..., attempt: _Optional[int] = ..., last_error: _Optional[str] = ..., run: _Optional[str] = ..., statuses: _Optional[_Iterable[str]] = ..., unique_key: _Optional[str] = ..., stage: _Optional[str] = ...) -> None: ...

class ListTasksRequest(_message.Message):
    __slots__ = ("filter", "page_size", "page_token", "with_payload", "newest_first", "uuid_prefix", "metadata_value", "cause", "max_payload_bytes", "is_dead", "error_part", "payload_part", "status", "order", "uuid_suffix", "arguments", "search", "query")
    FILTER_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    WITH_PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    NEWEST_FIRST_FIELD_NUMBER: _ClassVar[int]
    UUID_PREFIX_FIELD_NUMBER: _ClassVar[int]
    METADATA_VALUE_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    MAX_PAYLOAD_BYTES_FIELD_NUMBER: _ClassVar[int]
    IS_DEAD_FIELD_NUMBER: _ClassVar[int]
    ERROR_PART_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_PART_FIELD_NUMBER: _ClassVar[int]
    STATUS_FIELD_NUMBER: _ClassVar[int]
    ORDER_FIELD_NUMBER: _ClassVar[int]
    UUID_SUFFIX_FIELD_NUMBER: _ClassVar[int]
    ARGUMENTS_FIELD_NUMBER: _ClassVar[int]
    SEARCH_FIELD_NUMBER: _ClassVar[int]
    QUERY_FIELD_NUMBER: _ClassVar[int]
    filter: TaskFilter
    page_size: int
    page_token: str
    with_payload: bool
    newest_first: bool
    uuid_prefix: str
    metadata_value: str
    cause: str
    max_payload_bytes: int
    is_dead: bool
    error_part: str
    payload_part: str
    status: str
    order: str
    uuid_suffix: str
    arguments: _containers.RepeatedScalarFieldContainer[str]
    search: _containers.RepeatedScalarFieldContainer[str]
    query: str
    def __init__(self, filter: _Optional[_Union[TaskFilter, _Mapping]] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., with_payload: bool = ..., newest_first: bool = ..., uuid_prefix: _Optional[str] = ..., metadata_value: _Optional[str] = ..., cause: _Optional[str] = ..., max_payload_bytes: _Optional[int] = ..., is_dead: bool = ..., error_part: _Optional[str] = ..., payload_part: _Optional[str] = ..., status: _Optional[str] = ..., order: _Optional[str] = ..., uuid_suffix: _Optional[str] = ..., arguments: _Optional[_Iterable[str]] = ..., search: _Optional[_Iterable[str]] = ..., query: _Optional[str] = ...) -> None: ...

class ListProgress(_message.Message):
    __slots__ = ("searched_tasks", "reached_time")
    SEARCHED_TASKS_FIELD_NUMBER: _ClassVar[int]
    REACHED_TIME_FIELD_NUMBER: _ClassVar[int]
    searched_tasks: int
    reached_time: int
    def __init__(self, searched_tasks: _Optional[int] = ..., reached_time: _Optional[int] = ...) -> None: ...

class ListDeadCausesRequest(_message.Message):
    __slots__ = ("queue", "page_token", "max_causes")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    MAX_CAUSES_FIELD_NUMBER: _ClassVar[int]
    queue: str
    page_token: str
    max_causes: int
    def __init__(self, queue: _Optional[str] = ..., page_token: _Optional[str] = ..., max_causes: _Optional[int] = ...) -> None: ...

class ListDeadCausesResponse(_message.Message):
    __slots__ = ("causes", "next_page_token", "read_at", "more_causes")
    CAUSES_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    READ_AT_FIELD_NUMBER: _ClassVar[int]
    MORE_CAUSES_FIELD_NUMBER: _ClassVar[int]
    causes: _containers.RepeatedCompositeFieldContainer[DeadCause]
    next_page_token: str
    read_at: int
    more_causes: int
    def __init__(self, causes: _Optional[_Iterable[_Union[DeadCause, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., read_at: _Optional[int] = ..., more_causes: _Optional[int] = ...) -> None: ...

class DeadCause(_message.Message):
    __slots__ = ("queue", "cause", "tasks", "last_error", "last_time", "last_uuid")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    TASKS_FIELD_NUMBER: _ClassVar[int]
    LAST_ERROR_FIELD_NUMBER: _ClassVar[int]
    LAST_TIME_FIELD_NUMBER: _ClassVar[int]
    LAST_UUID_FIELD_NUMBER: _ClassVar[int]
    queue: str
    cause: str
    tasks: int
    last_error: str
    last_time: int
    last_uuid: str
    def __init__(self, queue: _Optional[str] = ..., cause: _Optional[str] = ..., tasks: _Optional[int] = ..., last_error: _Optional[str] = ..., last_time: _Optional[int] = ..., last_uuid: _Optional[str] = ...) -> None: ...

class BulkTarget(_message.Message):
    __slots__ = ("filter", "include_in_flight", "max_tasks", "page_token", "act", "everything")
    FILTER_FIELD_NUMBER: _ClassVar[int]
    INCLUDE_IN_FLIGHT_FIELD_NUMBER: _ClassVar[int]
    MAX_TASKS_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    ACT_FIELD_NUMBER: _ClassVar[int]
    EVERYTHING_FIELD_NUMBER: _ClassVar[int]
    filter: TaskFilter
    include_in_flight: bool
    max_tasks: int
    page_token: str
    act: Act
    everything: bool
    def __init__(self, filter: _Optional[_Union[TaskFilter, _Mapping]] = ..., include_in_flight: bool = ..., max_tasks: _Optional[int] = ..., page_token: _Optional[str] = ..., act: _Optional[_Union[Act, _Mapping]] = ..., everything: bool = ...) -> None: ...

class Act(_message.Message):
    __slots__ = ("id", "about", "continues")
    ID_FIELD_NUMBER: _ClassVar[int]
    ABOUT_FIELD_NUMBER: _ClassVar[int]
    CONTINUES_FIELD_NUMBER: _ClassVar[int]
    id: str
    about: str
    continues: bool
    def __init__(self, id: _Optional[str] = ..., about: _Optional[str] = ..., continues: bool = ...) -> None: ...

class CancelTasksRequest(_message.Message):
    __slots__ = ("target", "force", "skip_notices")
    TARGET_FIELD_NUMBER: _ClassVar[int]
    FORCE_FIELD_NUMBER: _ClassVar[int]
    SKIP_NOTICES_FIELD_NUMBER: _ClassVar[int]
    target: BulkTarget
    force: bool
    skip_notices: bool
    def __init__(self, target: _Optional[_Union[BulkTarget, _Mapping]] = ..., force: bool = ..., skip_notices: bool = ...) -> None: ...

class CancelTasksResponse(_message.Message):
    __slots__ = ("matched", "changed", "next_page_token", "dropped_notices")
    MATCHED_FIELD_NUMBER: _ClassVar[int]
    CHANGED_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    DROPPED_NOTICES_FIELD_NUMBER: _ClassVar[int]
    matched: int
    changed: int
    next_page_token: str
    dropped_notices: int
    def __init__(self, matched: _Optional[int] = ..., changed: _Optional[int] = ..., next_page_token: _Optional[str] = ..., dropped_notices: _Optional[int] = ...) -> None: ...

class RequeueTasksRequest(_message.Message):
    __slots__ = ("target", "new_state", "auto_target_state", "from_step")
    TARGET_FIELD_NUMBER: _ClassVar[int]
    NEW_STATE_FIELD_NUMBER: _ClassVar[int]
    AUTO_TARGET_STATE_FIELD_NUMBER: _ClassVar[int]
    FROM_STEP_FIELD_NUMBER: _ClassVar[int]
    target: BulkTarget
    new_state: str
    auto_target_state: str
    from_step: str
    def __init__(self, target: _Optional[_Union[BulkTarget, _Mapping]] = ..., new_state: _Optional[str] = ..., auto_target_state: _Optional[str] = ..., from_step: _Optional[str] = ...) -> None: ...

class RequeueTasksResponse(_message.Message):
    __slots__ = ("matched", "changed", "next_page_token", "skipped")
    class SkippedEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    MATCHED_FIELD_NUMBER: _ClassVar[int]
    CHANGED_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    SKIPPED_FIELD_NUMBER: _ClassVar[int]
    matched: int
    changed: int
    next_page_token: str
    skipped: _containers.ScalarMap[str, int]
    def __init__(self, matched: _Optional[int] = ..., changed: _Optional[int] = ..., next_page_token: _Optional[str] = ..., skipped: _Optional[_Mapping[str, int]] = ...) -> None: ...

class UpdateTasksRequest(_message.Message):
    __slots__ = ("target", "new_state", "auto_target_state", "priority", "timeout", "payload", "due_time", "new_queue")
    TARGET_FIELD_NUMBER: _ClassVar[int]
    NEW_STATE_FIELD_NUMBER: _ClassVar[int]
    AUTO_TARGET_STATE_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    DUE_TIME_FIELD_NUMBER: _ClassVar[int]
    NEW_QUEUE_FIELD_NUMBER: _ClassVar[int]
    target: BulkTarget
    new_state: str
    auto_target_state: str
    priority: int
    timeout: int
    payload: bytes
    due_time: int
    new_queue: str
    def __init__(self, target: _Optional[_Union[BulkTarget, _Mapping]] = ..., new_state: _Optional[str] = ..., auto_target_state: _Optional[str] = ..., priority: _Optional[int] = ..., timeout: _Optional[int] = ..., payload: _Optional[bytes] = ..., due_time: _Optional[int] = ..., new_queue: _Optional[str] = ...) -> None: ...

class UpdateTasksResponse(_message.Message):
    __slots__ = ("matched", "changed", "next_page_token", "skipped")
    class SkippedEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    MATCHED_FIELD_NUMBER: _ClassVar[int]
    CHANGED_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    SKIPPED_FIELD_NUMBER: _ClassVar[int]
    matched: int
    changed: int
    next_page_token: str
    skipped: _containers.ScalarMap[str, int]
    def __init__(self, matched: _Optional[int] = ..., changed: _Optional[int] = ..., next_page_token: _Optional[str] = ..., skipped: _Optional[_Mapping[str, int]] = ...) -> None: ...

class RerunTaskRequest(_message.Message):
    __slots__ = ("uuid", "payload")
    UUID_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    uuid: str
    payload: bytes
    def __init__(self, uuid: _Optional[str] = ..., payload: _Optional[bytes] = ...) -> None: ...
