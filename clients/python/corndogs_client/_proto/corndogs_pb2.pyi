from corndogs_client._proto import figures_pb2 as _figures_pb2
from corndogs_client._proto import incidents_pb2 as _incidents_pb2
from corndogs_client._proto import limits_pb2 as _limits_pb2
from corndogs_client._proto import logs_pb2 as _logs_pb2
from corndogs_client._proto import looking_pb2 as _looking_pb2
from corndogs_client._proto import queues_pb2 as _queues_pb2
from corndogs_client._proto import steps_pb2 as _steps_pb2
from corndogs_client._proto import workers_pb2 as _workers_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class IfPartFails(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    IF_PART_FAILS_UNSPECIFIED: _ClassVar[IfPartFails]
    IF_PART_FAILS_WAIT: _ClassVar[IfPartFails]
    IF_PART_FAILS_CANCEL: _ClassVar[IfPartFails]
    IF_PART_FAILS_RUN: _ClassVar[IfPartFails]

class UniqueMode(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    UNIQUE_MODE_KEEP: _ClassVar[UniqueMode]
    UNIQUE_MODE_REPLACE: _ClassVar[UniqueMode]
    UNIQUE_MODE_DEBOUNCE: _ClassVar[UniqueMode]

class ReleaseCause(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    RELEASE_CAUSE_UNFINISHED: _ClassVar[ReleaseCause]
    RELEASE_CAUSE_UNKNOWN_FUNCTION: _ClassVar[ReleaseCause]
    RELEASE_CAUSE_INVALID_ARGUMENTS: _ClassVar[ReleaseCause]

class HandlerState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    HANDLER_STATE_WAITING: _ClassVar[HandlerState]
    HANDLER_STATE_STARTING: _ClassVar[HandlerState]
    HANDLER_STATE_RUNNING: _ClassVar[HandlerState]
    HANDLER_STATE_ENDED: _ClassVar[HandlerState]
IF_PART_FAILS_UNSPECIFIED: IfPartFails
IF_PART_FAILS_WAIT: IfPartFails
IF_PART_FAILS_CANCEL: IfPartFails
IF_PART_FAILS_RUN: IfPartFails
UNIQUE_MODE_KEEP: UniqueMode
UNIQUE_MODE_REPLACE: UniqueMode
UNIQUE_MODE_DEBOUNCE: UniqueMode
RELEASE_CAUSE_UNFINISHED: ReleaseCause
RELEASE_CAUSE_UNKNOWN_FUNCTION: ReleaseCause
RELEASE_CAUSE_INVALID_ARGUMENTS: ReleaseCause
HANDLER_STATE_WAITING: HandlerState
HANDLER_STATE_STARTING: HandlerState
HANDLER_STATE_RUNNING: HandlerState
HANDLER_STATE_ENDED: HandlerState

class Task(_message.Message):
    __slots__ = ("uuid", "queue", "current_state", "auto_target_state", "submit_time", "update_time", "timeout", "payload", "priority", "attempt", "worker", "expires_at", "not_before", "metadata", "unique_key", "claim_timeout", "max_attempts", "retry_backoff", "last_error", "keep_result", "start_by", "progress", "join", "run", "costs", "used", "failed_attempts", "step_count", "is_canceling", "reports_handler", "is_reserved", "requested_retries", "requeue_time", "is_lease_expired", "stage", "overrun", "payload_omitted", "has_default_attempts", "has_default_backoff")
    class MetadataEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    class CostsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    class UsedEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    UUID_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    CURRENT_STATE_FIELD_NUMBER: _ClassVar[int]
    AUTO_TARGET_STATE_FIELD_NUMBER: _ClassVar[int]
    SUBMIT_TIME_FIELD_NUMBER: _ClassVar[int]
    UPDATE_TIME_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    WORKER_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AT_FIELD_NUMBER: _ClassVar[int]
    NOT_BEFORE_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    UNIQUE_KEY_FIELD_NUMBER: _ClassVar[int]
    CLAIM_TIMEOUT_FIELD_NUMBER: _ClassVar[int]
    MAX_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    RETRY_BACKOFF_FIELD_NUMBER: _ClassVar[int]
    LAST_ERROR_FIELD_NUMBER: _ClassVar[int]
    KEEP_RESULT_FIELD_NUMBER: _ClassVar[int]
    START_BY_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    JOIN_FIELD_NUMBER: _ClassVar[int]
    RUN_FIELD_NUMBER: _ClassVar[int]
    COSTS_FIELD_NUMBER: _ClassVar[int]
    USED_FIELD_NUMBER: _ClassVar[int]
    FAILED_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    STEP_COUNT_FIELD_NUMBER: _ClassVar[int]
    IS_CANCELING_FIELD_NUMBER: _ClassVar[int]
    REPORTS_HANDLER_FIELD_NUMBER: _ClassVar[int]
    IS_RESERVED_FIELD_NUMBER: _ClassVar[int]
    REQUESTED_RETRIES_FIELD_NUMBER: _ClassVar[int]
    REQUEUE_TIME_FIELD_NUMBER: _ClassVar[int]
    IS_LEASE_EXPIRED_FIELD_NUMBER: _ClassVar[int]
    STAGE_FIELD_NUMBER: _ClassVar[int]
    OVERRUN_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_OMITTED_FIELD_NUMBER: _ClassVar[int]
    HAS_DEFAULT_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    HAS_DEFAULT_BACKOFF_FIELD_NUMBER: _ClassVar[int]
    uuid: str
    queue: str
    current_state: str
    auto_target_state: str
    submit_time: int
    update_time: int
    timeout: int
    payload: bytes
    priority: int
    attempt: int
    worker: str
    expires_at: int
    not_before: int
    metadata: _containers.ScalarMap[str, str]
    unique_key: str
    claim_timeout: int
    max_attempts: int
    retry_backoff: _queues_pb2.RetryBackoff
    last_error: str
    keep_result: bool
    start_by: int
    progress: Progress
    join: Join
    run: str
    costs: _containers.ScalarMap[str, int]
    used: _containers.ScalarMap[str, int]
    failed_attempts: int
    step_count: int
    is_canceling: bool
    reports_handler: bool
    is_reserved: bool
    requested_retries: int
    requeue_time: int
    is_lease_expired: bool
    stage: str
    overrun: Overrun
    payload_omitted: bool
    has_default_attempts: bool
    has_default_backoff: bool
    def __init__(self, uuid: _Optional[str] = ..., queue: _Optional[str] = ..., current_state: _Optional[str] = ..., auto_target_state: _Optional[str] = ..., submit_time: _Optional[int] = ..., update_time: _Optional[int] = ..., timeout: _Optional[int] = ..., payload: _Optional[bytes] = ..., priority: _Optional[int] = ..., attempt: _Optional[int] = ..., worker: _Optional[str] = ..., expires_at: _Optional[int] = ..., not_before: _Optional[int] = ..., metadata: _Optional[_Mapping[str, str]] = ..., unique_key: _Optional[str] = ..., claim_timeout: _Optional[int] = ..., max_attempts: _Optional[int] = ..., retry_backoff: _Optional[_Union[_queues_pb2.RetryBackoff, _Mapping]] = ..., last_error: _Optional[str] = ..., keep_result: bool = ..., start_by: _Optional[int] = ..., progress: _Optional[_Union[Progress, _Mapping]] = ..., join: _Optional[_Union[Join, _Mapping]] = ..., run: _Optional[str] = ..., costs: _Optional[_Mapping[str, int]] = ..., used: _Optional[_Mapping[str, int]] = ..., failed_attempts: _Optional[int] = ..., step_count: _Optional[int] = ..., is_canceling: bool = ..., reports_handler: bool = ..., is_reserved: bool = ..., requested_retries: _Optional[int] = ..., requeue_time: _Optional[int] = ..., is_lease_expired: bool = ..., stage: _Optional[str] = ..., overrun: _Optional[_Union[Overrun, _Mapping]] = ..., payload_omitted: bool = ..., has_default_attempts: bool = ..., has_default_backoff: bool = ...) -> None: ...

class Overrun(_message.Message):
    __slots__ = ("attempt", "time_limit")
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    TIME_LIMIT_FIELD_NUMBER: _ClassVar[int]
    attempt: int
    time_limit: int
    def __init__(self, attempt: _Optional[int] = ..., time_limit: _Optional[int] = ...) -> None: ...

class Join(_message.Message):
    __slots__ = ("parts", "left", "is_held_back", "if_part_fails")
    PARTS_FIELD_NUMBER: _ClassVar[int]
    LEFT_FIELD_NUMBER: _ClassVar[int]
    IS_HELD_BACK_FIELD_NUMBER: _ClassVar[int]
    IF_PART_FAILS_FIELD_NUMBER: _ClassVar[int]
    parts: int
    left: int
    is_held_back: bool
    if_part_fails: IfPartFails
    def __init__(self, parts: _Optional[int] = ..., left: _Optional[int] = ..., is_held_back: bool = ..., if_part_fails: _Optional[_Union[IfPartFails, str]] = ...) -> None: ...

class Progress(_message.Message):
    __slots__ = ("done", "total", "text")
    DONE_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    done: int
    total: int
    text: str
    def __init__(self, done: _Optional[int] = ..., total: _Optional[int] = ..., text: _Optional[str] = ...) -> None: ...

class SubmitTaskRequest(_message.Message):
    __slots__ = ("queue", "current_state", "auto_target_state", "timeout", "payload", "priority", "uuid", "not_before", "unique_key", "metadata", "claim_timeout", "max_attempts", "retry_backoff", "queue_max_attempts", "queue_retry_backoff", "keep_result", "expires_in", "unique_mode", "after", "before", "if_part_fails", "run", "costs")
    class MetadataEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    class CostsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    CURRENT_STATE_FIELD_NUMBER: _ClassVar[int]
    AUTO_TARGET_STATE_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    UUID_FIELD_NUMBER: _ClassVar[int]
    NOT_BEFORE_FIELD_NUMBER: _ClassVar[int]
    UNIQUE_KEY_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    CLAIM_TIMEOUT_FIELD_NUMBER: _ClassVar[int]
    MAX_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    RETRY_BACKOFF_FIELD_NUMBER: _ClassVar[int]
    QUEUE_MAX_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    QUEUE_RETRY_BACKOFF_FIELD_NUMBER: _ClassVar[int]
    KEEP_RESULT_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_IN_FIELD_NUMBER: _ClassVar[int]
    UNIQUE_MODE_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    BEFORE_FIELD_NUMBER: _ClassVar[int]
    IF_PART_FAILS_FIELD_NUMBER: _ClassVar[int]
    RUN_FIELD_NUMBER: _ClassVar[int]
    COSTS_FIELD_NUMBER: _ClassVar[int]
    queue: str
    current_state: str
    auto_target_state: str
    timeout: int
    payload: bytes
    priority: int
    uuid: str
    not_before: int
    unique_key: str
    metadata: _containers.ScalarMap[str, str]
    claim_timeout: int
    max_attempts: int
    retry_backoff: _queues_pb2.RetryBackoff
    queue_max_attempts: bool
    queue_retry_backoff: bool
    keep_result: bool
    expires_in: int
    unique_mode: UniqueMode
    after: _containers.RepeatedScalarFieldContainer[str]
    before: _containers.RepeatedScalarFieldContainer[str]
    if_part_fails: IfPartFails
    run: str
    costs: _containers.ScalarMap[str, int]
    def __init__(self, queue: _Optional[str] = ..., current_state: _Optional[str] = ..., auto_target_state: _Optional[str] = ..., timeout: _Optional[int] = ..., payload: _Optional[bytes] = ..., priority: _Optional[int] = ..., uuid: _Optional[str] = ..., not_before: _Optional[int] = ..., unique_key: _Optional[str] = ..., metadata: _Optional[_Mapping[str, str]] = ..., claim_timeout: _Optional[int] = ..., max_attempts: _Optional[int] = ..., retry_backoff: _Optional[_Union[_queues_pb2.RetryBackoff, _Mapping]] = ..., queue_max_attempts: bool = ..., queue_retry_backoff: bool = ..., keep_result: bool = ..., expires_in: _Optional[int] = ..., unique_mode: _Optional[_Union[UniqueMode, str]] = ..., after: _Optional[_Iterable[str]] = ..., before: _Optional[_Iterable[str]] = ..., if_part_fails: _Optional[_Union[IfPartFails, str]] = ..., run: _Optional[str] = ..., costs: _Optional[_Mapping[str, int]] = ...) -> None: ...

class SubmitTaskResponse(_message.Message):
    __slots__ = ("task", "existing", "warnings")
    TASK_FIELD_NUMBER: _ClassVar[int]
    EXISTING_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    task: Task
    existing: bool
    warnings: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, task: _Optional[_Union[Task, _Mapping]] = ..., existing: bool = ..., warnings: _Optional[_Iterable[str]] = ...) -> None: ...

class GetTaskStateByIDRequest(_message.Message):
    __slots__ = ("uuid", "queue")
    UUID_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    uuid: str
    queue: str
    def __init__(self, uuid: _Optional[str] = ..., queue: _Optional[str] = ...) -> None: ...

class GetTaskStateByIDResponse(_message.Message):
    __slots__ = ("task",)
    TASK_FIELD_NUMBER: _ClassVar[int]
    task: Task
    def __init__(self, task: _Optional[_Union[Task, _Mapping]] = ...) -> None: ...

class GetNextTaskRequest(_message.Message):
    __slots__ = ("queue", "current_state", "override_timeout", "override_current_state", "override_auto_target_state", "worker", "wait_ms", "queues", "queue_weights", "reports_lost_attempts", "strict_order")
    class QueueWeightsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    CURRENT_STATE_FIELD_NUMBER: _ClassVar[int]
    OVERRIDE_TIMEOUT_FIELD_NUMBER: _ClassVar[int]
    OVERRIDE_CURRENT_STATE_FIELD_NUMBER: _ClassVar[int]
    OVERRIDE_AUTO_TARGET_STATE_FIELD_NUMBER: _ClassVar[int]
    WORKER_FIELD_NUMBER: _ClassVar[int]
    WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    QUEUE_WEIGHTS_FIELD_NUMBER: _ClassVar[int]
    REPORTS_LOST_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    STRICT_ORDER_FIELD_NUMBER: _ClassVar[int]
    queue: str
    current_state: str
    override_timeout: int
    override_current_state: str
    override_auto_target_state: str
    worker: str
    wait_ms: int
    queues: _containers.RepeatedScalarFieldContainer[str]
    queue_weights: _containers.ScalarMap[str, int]
    reports_lost_attempts: bool
    strict_order: bool
    def __init__(self, queue: _Optional[str] = ..., current_state: _Optional[str] = ..., override_timeout: _Optional[int] = ..., override_current_state: _Optional[str] = ..., override_auto_target_state: _Optional[str] = ..., worker: _Optional[str] = ..., wait_ms: _Optional[int] = ..., queues: _Optional[_Iterable[str]] = ..., queue_weights: _Optional[_Mapping[str, int]] = ..., reports_lost_attempts: bool = ..., strict_order: bool = ...) -> None: ...

class GetNextTaskResponse(_message.Message):
    __slots__ = ("task", "capabilities")
    TASK_FIELD_NUMBER: _ClassVar[int]
    CAPABILITIES_FIELD_NUMBER: _ClassVar[int]
    task: Task
    capabilities: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, task: _Optional[_Union[Task, _Mapping]] = ..., capabilities: _Optional[_Iterable[str]] = ...) -> None: ...

class UpdateTaskRequest(_message.Message):
    __slots__ = ("uuid", "queue", "current_state", "auto_target_state", "timeout", "new_state", "payload", "priority", "attempt", "claim_next", "clear_steps", "read_signals", "used", "handler")
    class UsedEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    UUID_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    CURRENT_STATE_FIELD_NUMBER: _ClassVar[int]
    AUTO_TARGET_STATE_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_FIELD_NUMBER: _ClassVar[int]
    NEW_STATE_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    CLAIM_NEXT_FIELD_NUMBER: _ClassVar[int]
    CLEAR_STEPS_FIELD_NUMBER: _ClassVar[int]
    READ_SIGNALS_FIELD_NUMBER: _ClassVar[int]
    USED_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    uuid: str
    queue: str
    current_state: str
    auto_target_state: str
    timeout: int
    new_state: str
    payload: bytes
    priority: int
    attempt: int
    claim_next: GetNextTaskRequest
    clear_steps: bool
    read_signals: _steps_pb2.ReadSignals
    used: _containers.ScalarMap[str, int]
    handler: HandlerReport
    def __init__(self, uuid: _Optional[str] = ..., queue: _Optional[str] = ..., current_state: _Optional[str] = ..., auto_target_state: _Optional[str] = ..., timeout: _Optional[int] = ..., new_state: _Optional[str] = ..., payload: _Optional[bytes] = ..., priority: _Optional[int] = ..., attempt: _Optional[int] = ..., claim_next: _Optional[_Union[GetNextTaskRequest, _Mapping]] = ..., clear_steps: bool = ..., read_signals: _Optional[_Union[_steps_pb2.ReadSignals, _Mapping]] = ..., used: _Optional[_Mapping[str, int]] = ..., handler: _Optional[_Union[HandlerReport, _Mapping]] = ...) -> None: ...

class UpdateTaskResponse(_message.Message):
    __slots__ = ("task", "claimed_task", "warnings")
    TASK_FIELD_NUMBER: _ClassVar[int]
    CLAIMED_TASK_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    task: Task
    claimed_task: Task
    warnings: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, task: _Optional[_Union[Task, _Mapping]] = ..., claimed_task: _Optional[_Union[Task, _Mapping]] = ..., warnings: _Optional[_Iterable[str]] = ...) -> None: ...

class CompleteTaskRequest(_message.Message):
    __slots__ = ("uuid", "queue", "current_state", "next_task", "attempt", "result", "result_missing", "further_tasks", "used", "read_signals", "handler", "claim_next")
    class UsedEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    UUID_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    CURRENT_STATE_FIELD_NUMBER: _ClassVar[int]
    NEXT_TASK_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    RESULT_FIELD_NUMBER: _ClassVar[int]
    RESULT_MISSING_FIELD_NUMBER: _ClassVar[int]
    FURTHER_TASKS_FIELD_NUMBER: _ClassVar[int]
    USED_FIELD_NUMBER: _ClassVar[int]
    READ_SIGNALS_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    CLAIM_NEXT_FIELD_NUMBER: _ClassVar[int]
    uuid: str
    queue: str
    current_state: str
    next_task: SubmitTaskRequest
    attempt: int
    result: bytes
    result_missing: str
    further_tasks: _containers.RepeatedCompositeFieldContainer[SubmitTaskRequest]
    used: _containers.ScalarMap[str, int]
    read_signals: _steps_pb2.ReadSignals
    handler: HandlerReport
    claim_next: GetNextTaskRequest
    def __init__(self, uuid: _Optional[str] = ..., queue: _Optional[str] = ..., current_state: _Optional[str] = ..., next_task: _Optional[_Union[SubmitTaskRequest, _Mapping]] = ..., attempt: _Optional[int] = ..., result: _Optional[bytes] = ..., result_missing: _Optional[str] = ..., further_tasks: _Optional[_Iterable[_Union[SubmitTaskRequest, _Mapping]]] = ..., used: _Optional[_Mapping[str, int]] = ..., read_signals: _Optional[_Union[_steps_pb2.ReadSignals, _Mapping]] = ..., handler: _Optional[_Union[HandlerReport, _Mapping]] = ..., claim_next: _Optional[_Union[GetNextTaskRequest, _Mapping]] = ...) -> None: ...

class CompleteTaskResponse(_message.Message):
    __slots__ = ("task", "next_task", "code", "message", "warnings", "reason", "claimed_task")
    TASK_FIELD_NUMBER: _ClassVar[int]
    NEXT_TASK_FIELD_NUMBER: _ClassVar[int]
    CODE_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    CLAIMED_TASK_FIELD_NUMBER: _ClassVar[int]
    task: Task
    next_task: Task
    code: int
    message: str
    warnings: _containers.RepeatedScalarFieldContainer[str]
    reason: str
    claimed_task: Task
    def __init__(self, task: _Optional[_Union[Task, _Mapping]] = ..., next_task: _Optional[_Union[Task, _Mapping]] = ..., code: _Optional[int] = ..., message: _Optional[str] = ..., warnings: _Optional[_Iterable[str]] = ..., reason: _Optional[str] = ..., claimed_task: _Optional[_Union[Task, _Mapping]] = ...) -> None: ...

class CancelTaskRequest(_message.Message):
    __slots__ = ("uuid", "queue", "current_state", "attempt", "force")
    UUID_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    CURRENT_STATE_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    FORCE_FIELD_NUMBER: _ClassVar[int]
    uuid: str
    queue: str
    current_state: str
    attempt: int
    force: bool
    def __init__(self, uuid: _Optional[str] = ..., queue: _Optional[str] = ..., current_state: _Optional[str] = ..., attempt: _Optional[int] = ..., force: bool = ...) -> None: ...

class CancelTaskResponse(_message.Message):
    __slots__ = ("task",)
    TASK_FIELD_NUMBER: _ClassVar[int]
    task: Task
    def __init__(self, task: _Optional[_Union[Task, _Mapping]] = ...) -> None: ...

class CleanUpTimedOutRequest(_message.Message):
    __slots__ = ("at_time", "queue")
    AT_TIME_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    at_time: int
    queue: str
    def __init__(self, at_time: _Optional[int] = ..., queue: _Optional[str] = ...) -> None: ...

class CleanUpTimedOutResponse(_message.Message):
    __slots__ = ("timed_out",)
    TIMED_OUT_FIELD_NUMBER: _ClassVar[int]
    timed_out: int
    def __init__(self, timed_out: _Optional[int] = ...) -> None: ...

class GetQueuesRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class GetQueuesResponse(_message.Message):
    __slots__ = ("queues", "total_task_count")
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    TOTAL_TASK_COUNT_FIELD_NUMBER: _ClassVar[int]
    queues: _containers.RepeatedScalarFieldContainer[str]
    total_task_count: int
    def __init__(self, queues: _Optional[_Iterable[str]] = ..., total_task_count: _Optional[int] = ...) -> None: ...

class GetQueueTaskCountsRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class GetQueueTaskCountsResponse(_message.Message):
    __slots__ = ("queue_counts", "total_task_count")
    class QueueCountsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    QUEUE_COUNTS_FIELD_NUMBER: _ClassVar[int]
    TOTAL_TASK_COUNT_FIELD_NUMBER: _ClassVar[int]
    queue_counts: _containers.ScalarMap[str, int]
    total_task_count: int
    def __init__(self, queue_counts: _Optional[_Mapping[str, int]] = ..., total_task_count: _Optional[int] = ...) -> None: ...

class GetTaskStateCountsRequest(_message.Message):
    __slots__ = ("queue",)
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    queue: str
    def __init__(self, queue: _Optional[str] = ...) -> None: ...

class GetTaskStateCountsResponse(_message.Message):
    __slots__ = ("queue", "count", "state_counts")
    class StateCountsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    STATE_COUNTS_FIELD_NUMBER: _ClassVar[int]
    queue: str
    count: int
    state_counts: _containers.ScalarMap[str, int]
    def __init__(self, queue: _Optional[str] = ..., count: _Optional[int] = ..., state_counts: _Optional[_Mapping[str, int]] = ...) -> None: ...

class QueueAndStateCounts(_message.Message):
    __slots__ = ("queue", "count", "state_counts")
    class StateCountsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    STATE_COUNTS_FIELD_NUMBER: _ClassVar[int]
    queue: str
    count: int
    state_counts: _containers.ScalarMap[str, int]
    def __init__(self, queue: _Optional[str] = ..., count: _Optional[int] = ..., state_counts: _Optional[_Mapping[str, int]] = ...) -> None: ...

class GetQueueAndStateCountsRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class GetQueueAndStateCountsResponse(_message.Message):
    __slots__ = ("queue_and_state_counts",)
    class QueueAndStateCountsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: QueueAndStateCounts
        def __init__(self, key: _Optional[str] = ..., value: _Optional[_Union[QueueAndStateCounts, _Mapping]] = ...) -> None: ...
    QUEUE_AND_STATE_COUNTS_FIELD_NUMBER: _ClassVar[int]
    queue_and_state_counts: _containers.MessageMap[str, QueueAndStateCounts]
    def __init__(self, queue_and_state_counts: _Optional[_Mapping[str, QueueAndStateCounts]] = ...) -> None: ...

class ExtendTaskRequest(_message.Message):
    __slots__ = ("uuid", "queue", "current_state", "attempt", "timeout", "progress", "only_progress", "handler", "only_handler", "omit_payload")
    UUID_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    CURRENT_STATE_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    ONLY_PROGRESS_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    ONLY_HANDLER_FIELD_NUMBER: _ClassVar[int]
    OMIT_PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    uuid: str
    queue: str
    current_state: str
    attempt: int
    timeout: int
    progress: Progress
    only_progress: bool
    handler: HandlerReport
    only_handler: bool
    omit_payload: bool
    def __init__(self, uuid: _Optional[str] = ..., queue: _Optional[str] = ..., current_state: _Optional[str] = ..., attempt: _Optional[int] = ..., timeout: _Optional[int] = ..., progress: _Optional[_Union[Progress, _Mapping]] = ..., only_progress: bool = ..., handler: _Optional[_Union[HandlerReport, _Mapping]] = ..., only_handler: bool = ..., omit_payload: bool = ...) -> None: ...

class ExtendTaskResponse(_message.Message):
    __slots__ = ("task", "exceeded_time_limit")
    TASK_FIELD_NUMBER: _ClassVar[int]
    EXCEEDED_TIME_LIMIT_FIELD_NUMBER: _ClassVar[int]
    task: Task
    exceeded_time_limit: int
    def __init__(self, task: _Optional[_Union[Task, _Mapping]] = ..., exceeded_time_limit: _Optional[int] = ...) -> None: ...

class SubmitTasksRequest(_message.Message):
    __slots__ = ("tasks",)
    TASKS_FIELD_NUMBER: _ClassVar[int]
    tasks: _containers.RepeatedCompositeFieldContainer[SubmitTaskRequest]
    def __init__(self, tasks: _Optional[_Iterable[_Union[SubmitTaskRequest, _Mapping]]] = ...) -> None: ...

class SubmitTasksResponse(_message.Message):
    __slots__ = ("tasks", "warnings")
    TASKS_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    tasks: _containers.RepeatedCompositeFieldContainer[Task]
    warnings: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, tasks: _Optional[_Iterable[_Union[Task, _Mapping]]] = ..., warnings: _Optional[_Iterable[str]] = ...) -> None: ...

class SubmitEachRequest(_message.Message):
    __slots__ = ("submits",)
    SUBMITS_FIELD_NUMBER: _ClassVar[int]
    submits: _containers.RepeatedCompositeFieldContainer[KeyedSubmit]
    def __init__(self, submits: _Optional[_Iterable[_Union[KeyedSubmit, _Mapping]]] = ...) -> None: ...

class KeyedSubmit(_message.Message):
    __slots__ = ("task", "key")
    TASK_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    task: SubmitTaskRequest
    key: str
    def __init__(self, task: _Optional[_Union[SubmitTaskRequest, _Mapping]] = ..., key: _Optional[str] = ...) -> None: ...

class SubmitEachResponse(_message.Message):
    __slots__ = ("results",)
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    results: _containers.RepeatedCompositeFieldContainer[SubmitResult]
    def __init__(self, results: _Optional[_Iterable[_Union[SubmitResult, _Mapping]]] = ...) -> None: ...

class SubmitResult(_message.Message):
    __slots__ = ("task", "existing", "code", "message", "reason", "warnings")
    TASK_FIELD_NUMBER: _ClassVar[int]
    EXISTING_FIELD_NUMBER: _ClassVar[int]
    CODE_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    task: Task
    existing: bool
    code: int
    message: str
    reason: str
    warnings: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, task: _Optional[_Union[Task, _Mapping]] = ..., existing: bool = ..., code: _Optional[int] = ..., message: _Optional[str] = ..., reason: _Optional[str] = ..., warnings: _Optional[_Iterable[str]] = ...) -> None: ...

class GetNextTasksRequest(_message.Message):
    __slots__ = ("next", "max_tasks")
    NEXT_FIELD_NUMBER: _ClassVar[int]
    MAX_TASKS_FIELD_NUMBER: _ClassVar[int]
    next: GetNextTaskRequest
    max_tasks: int
    def __init__(self, next: _Optional[_Union[GetNextTaskRequest, _Mapping]] = ..., max_tasks: _Optional[int] = ...) -> None: ...

class GetNextTasksResponse(_message.Message):
    __slots__ = ("tasks", "capabilities")
    TASKS_FIELD_NUMBER: _ClassVar[int]
    CAPABILITIES_FIELD_NUMBER: _ClassVar[int]
    tasks: _containers.RepeatedCompositeFieldContainer[Task]
    capabilities: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, tasks: _Optional[_Iterable[_Union[Task, _Mapping]]] = ..., capabilities: _Optional[_Iterable[str]] = ...) -> None: ...

class CompleteTasksRequest(_message.Message):
    __slots__ = ("tasks",)
    TASKS_FIELD_NUMBER: _ClassVar[int]
    tasks: _containers.RepeatedCompositeFieldContainer[CompleteTaskRequest]
    def __init__(self, tasks: _Optional[_Iterable[_Union[CompleteTaskRequest, _Mapping]]] = ...) -> None: ...

class CompleteTasksResponse(_message.Message):
    __slots__ = ("results",)
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    results: _containers.RepeatedCompositeFieldContainer[CompleteTaskResponse]
    def __init__(self, results: _Optional[_Iterable[_Union[CompleteTaskResponse, _Mapping]]] = ...) -> None: ...

class FailTaskRequest(_message.Message):
    __slots__ = ("uuid", "queue", "current_state", "attempt", "retry_after", "message", "not_tried", "used", "pause_limits", "error_details", "fallback_backoff", "fallback_max_attempts", "failed_step", "handler", "payload", "retry_at")
    class UsedEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    UUID_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    CURRENT_STATE_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    RETRY_AFTER_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    NOT_TRIED_FIELD_NUMBER: _ClassVar[int]
    USED_FIELD_NUMBER: _ClassVar[int]
    PAUSE_LIMITS_FIELD_NUMBER: _ClassVar[int]
    ERROR_DETAILS_FIELD_NUMBER: _ClassVar[int]
    FALLBACK_BACKOFF_FIELD_NUMBER: _ClassVar[int]
    FALLBACK_MAX_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    FAILED_STEP_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    RETRY_AT_FIELD_NUMBER: _ClassVar[int]
    uuid: str
    queue: str
    current_state: str
    attempt: int
    retry_after: int
    message: str
    not_tried: bool
    used: _containers.ScalarMap[str, int]
    pause_limits: _containers.RepeatedScalarFieldContainer[str]
    error_details: ErrorDetails
    fallback_backoff: _queues_pb2.RetryBackoff
    fallback_max_attempts: int
    failed_step: str
    handler: HandlerReport
    payload: bytes
    retry_at: int
    def __init__(self, uuid: _Optional[str] = ..., queue: _Optional[str] = ..., current_state: _Optional[str] = ..., attempt: _Optional[int] = ..., retry_after: _Optional[int] = ..., message: _Optional[str] = ..., not_tried: bool = ..., used: _Optional[_Mapping[str, int]] = ..., pause_limits: _Optional[_Iterable[str]] = ..., error_details: _Optional[_Union[ErrorDetails, _Mapping]] = ..., fallback_backoff: _Optional[_Union[_queues_pb2.RetryBackoff, _Mapping]] = ..., fallback_max_attempts: _Optional[int] = ..., failed_step: _Optional[str] = ..., handler: _Optional[_Union[HandlerReport, _Mapping]] = ..., payload: _Optional[bytes] = ..., retry_at: _Optional[int] = ...) -> None: ...

class ReleaseTaskRequest(_message.Message):
    __slots__ = ("uuid", "attempt", "has_begun", "used", "cause", "message", "handler")
    class UsedEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    UUID_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    HAS_BEGUN_FIELD_NUMBER: _ClassVar[int]
    USED_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    uuid: str
    attempt: int
    has_begun: bool
    used: _containers.ScalarMap[str, int]
    cause: ReleaseCause
    message: str
    handler: HandlerReport
    def __init__(self, uuid: _Optional[str] = ..., attempt: _Optional[int] = ..., has_begun: bool = ..., used: _Optional[_Mapping[str, int]] = ..., cause: _Optional[_Union[ReleaseCause, str]] = ..., message: _Optional[str] = ..., handler: _Optional[_Union[HandlerReport, _Mapping]] = ...) -> None: ...

class ReleaseTaskResponse(_message.Message):
    __slots__ = ("task", "warnings")
    TASK_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    task: Task
    warnings: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, task: _Optional[_Union[Task, _Mapping]] = ..., warnings: _Optional[_Iterable[str]] = ...) -> None: ...

class ErrorDetails(_message.Message):
    __slots__ = ("error_type", "location", "stack_trace")
    ERROR_TYPE_FIELD_NUMBER: _ClassVar[int]
    LOCATION_FIELD_NUMBER: _ClassVar[int]
    STACK_TRACE_FIELD_NUMBER: _ClassVar[int]
    error_type: str
    location: str
    stack_trace: str
    def __init__(self, error_type: _Optional[str] = ..., location: _Optional[str] = ..., stack_trace: _Optional[str] = ...) -> None: ...

class SuspendTaskRequest(_message.Message):
    __slots__ = ("uuid", "attempt", "waits", "wait_for_all", "used", "caught", "keeps_lease", "progress", "handler", "order", "race", "poll")
    class UsedEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    UUID_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    WAITS_FIELD_NUMBER: _ClassVar[int]
    WAIT_FOR_ALL_FIELD_NUMBER: _ClassVar[int]
    USED_FIELD_NUMBER: _ClassVar[int]
    CAUGHT_FIELD_NUMBER: _ClassVar[int]
    KEEPS_LEASE_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    ORDER_FIELD_NUMBER: _ClassVar[int]
    RACE_FIELD_NUMBER: _ClassVar[int]
    POLL_FIELD_NUMBER: _ClassVar[int]
    uuid: str
    attempt: int
    waits: _containers.RepeatedCompositeFieldContainer[Wait]
    wait_for_all: bool
    used: _containers.ScalarMap[str, int]
    caught: _containers.RepeatedCompositeFieldContainer[_steps_pb2.CaughtError]
    keeps_lease: bool
    progress: Progress
    handler: HandlerReport
    order: _steps_pb2.StepOrder
    race: str
    poll: _steps_pb2.StepPoll
    def __init__(self, uuid: _Optional[str] = ..., attempt: _Optional[int] = ..., waits: _Optional[_Iterable[_Union[Wait, _Mapping]]] = ..., wait_for_all: bool = ..., used: _Optional[_Mapping[str, int]] = ..., caught: _Optional[_Iterable[_Union[_steps_pb2.CaughtError, _Mapping]]] = ..., keeps_lease: bool = ..., progress: _Optional[_Union[Progress, _Mapping]] = ..., handler: _Optional[_Union[HandlerReport, _Mapping]] = ..., order: _Optional[_Union[_steps_pb2.StepOrder, str]] = ..., race: _Optional[str] = ..., poll: _Optional[_Union[_steps_pb2.StepPoll, _Mapping]] = ...) -> None: ...

class Wait(_message.Message):
    __slots__ = ("name", "timeout", "child", "is_sleep", "topic", "cancel_child", "on_cancel", "has_own_priority")
    NAME_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_FIELD_NUMBER: _ClassVar[int]
    CHILD_FIELD_NUMBER: _ClassVar[int]
    IS_SLEEP_FIELD_NUMBER: _ClassVar[int]
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    CANCEL_CHILD_FIELD_NUMBER: _ClassVar[int]
    ON_CANCEL_FIELD_NUMBER: _ClassVar[int]
    HAS_OWN_PRIORITY_FIELD_NUMBER: _ClassVar[int]
    name: str
    timeout: int
    child: SubmitTaskRequest
    is_sleep: bool
    topic: str
    cancel_child: str
    on_cancel: _steps_pb2.OnCancel
    has_own_priority: bool
    def __init__(self, name: _Optional[str] = ..., timeout: _Optional[int] = ..., child: _Optional[_Union[SubmitTaskRequest, _Mapping]] = ..., is_sleep: bool = ..., topic: _Optional[str] = ..., cancel_child: _Optional[str] = ..., on_cancel: _Optional[_Union[_steps_pb2.OnCancel, str]] = ..., has_own_priority: bool = ...) -> None: ...

class SuspendTaskResponse(_message.Message):
    __slots__ = ("task", "suspended", "steps")
    TASK_FIELD_NUMBER: _ClassVar[int]
    SUSPENDED_FIELD_NUMBER: _ClassVar[int]
    STEPS_FIELD_NUMBER: _ClassVar[int]
    task: Task
    suspended: bool
    steps: _containers.RepeatedCompositeFieldContainer[_steps_pb2.Step]
    def __init__(self, task: _Optional[_Union[Task, _Mapping]] = ..., suspended: bool = ..., steps: _Optional[_Iterable[_Union[_steps_pb2.Step, _Mapping]]] = ...) -> None: ...

class SendMessageRequest(_message.Message):
    __slots__ = ("uuid", "queue", "unique_key", "submit", "topic", "value")
    UUID_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    UNIQUE_KEY_FIELD_NUMBER: _ClassVar[int]
    SUBMIT_FIELD_NUMBER: _ClassVar[int]
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    uuid: str
    queue: str
    unique_key: str
    submit: SubmitTaskRequest
    topic: str
    value: bytes
    def __init__(self, uuid: _Optional[str] = ..., queue: _Optional[str] = ..., unique_key: _Optional[str] = ..., submit: _Optional[_Union[SubmitTaskRequest, _Mapping]] = ..., topic: _Optional[str] = ..., value: _Optional[bytes] = ...) -> None: ...

class SendMessageResponse(_message.Message):
    __slots__ = ("uuid", "queue", "unique_key", "message_id", "submitted", "warnings")
    UUID_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    UNIQUE_KEY_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_ID_FIELD_NUMBER: _ClassVar[int]
    SUBMITTED_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    uuid: str
    queue: str
    unique_key: str
    message_id: str
    submitted: bool
    warnings: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, uuid: _Optional[str] = ..., queue: _Optional[str] = ..., unique_key: _Optional[str] = ..., message_id: _Optional[str] = ..., submitted: bool = ..., warnings: _Optional[_Iterable[str]] = ...) -> None: ...

class FailTaskResponse(_message.Message):
    __slots__ = ("task", "warnings")
    TASK_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    task: Task
    warnings: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, task: _Optional[_Union[Task, _Mapping]] = ..., warnings: _Optional[_Iterable[str]] = ...) -> None: ...

class GetTaskResponse(_message.Message):
    __slots__ = ("task", "is_archived", "is_delayed", "is_in_flight", "previous_uuid", "next_uuid", "waiting", "result", "result_missing", "is_suspended", "error_details", "status", "has_custom_state", "run_time_us", "is_payload_kept", "framework", "retries")
    TASK_FIELD_NUMBER: _ClassVar[int]
    IS_ARCHIVED_FIELD_NUMBER: _ClassVar[int]
    IS_DELAYED_FIELD_NUMBER: _ClassVar[int]
    IS_IN_FLIGHT_FIELD_NUMBER: _ClassVar[int]
    PREVIOUS_UUID_FIELD_NUMBER: _ClassVar[int]
    NEXT_UUID_FIELD_NUMBER: _ClassVar[int]
    WAITING_FIELD_NUMBER: _ClassVar[int]
    RESULT_FIELD_NUMBER: _ClassVar[int]
    RESULT_MISSING_FIELD_NUMBER: _ClassVar[int]
    IS_SUSPENDED_FIELD_NUMBER: _ClassVar[int]
    ERROR_DETAILS_FIELD_NUMBER: _ClassVar[int]
    STATUS_FIELD_NUMBER: _ClassVar[int]
    HAS_CUSTOM_STATE_FIELD_NUMBER: _ClassVar[int]
    RUN_TIME_US_FIELD_NUMBER: _ClassVar[int]
    IS_PAYLOAD_KEPT_FIELD_NUMBER: _ClassVar[int]
    FRAMEWORK_FIELD_NUMBER: _ClassVar[int]
    RETRIES_FIELD_NUMBER: _ClassVar[int]
    task: Task
    is_archived: bool
    is_delayed: bool
    is_in_flight: bool
    previous_uuid: str
    next_uuid: str
    waiting: _looking_pb2.Waiting
    result: bytes
    result_missing: str
    is_suspended: bool
    error_details: ErrorDetails
    status: str
    has_custom_state: bool
    run_time_us: int
    is_payload_kept: bool
    framework: FrameworkDetails
    retries: str
    def __init__(self, task: _Optional[_Union[Task, _Mapping]] = ..., is_archived: bool = ..., is_delayed: bool = ..., is_in_flight: bool = ..., previous_uuid: _Optional[str] = ..., next_uuid: _Optional[str] = ..., waiting: _Optional[_Union[_looking_pb2.Waiting, _Mapping]] = ..., result: _Optional[bytes] = ..., result_missing: _Optional[str] = ..., is_suspended: bool = ..., error_details: _Optional[_Union[ErrorDetails, _Mapping]] = ..., status: _Optional[str] = ..., has_custom_state: bool = ..., run_time_us: _Optional[int] = ..., is_payload_kept: bool = ..., framework: _Optional[_Union[FrameworkDetails, _Mapping]] = ..., retries: _Optional[str] = ...) -> None: ...

class FrameworkDetails(_message.Message):
    __slots__ = ("arguments", "arguments_missing", "result_status", "result", "result_missing")
    ARGUMENTS_FIELD_NUMBER: _ClassVar[int]
    ARGUMENTS_MISSING_FIELD_NUMBER: _ClassVar[int]
    RESULT_STATUS_FIELD_NUMBER: _ClassVar[int]
    RESULT_FIELD_NUMBER: _ClassVar[int]
    RESULT_MISSING_FIELD_NUMBER: _ClassVar[int]
    arguments: str
    arguments_missing: str
    result_status: str
    result: str
    result_missing: str
    def __init__(self, arguments: _Optional[str] = ..., arguments_missing: _Optional[str] = ..., result_status: _Optional[str] = ..., result: _Optional[str] = ..., result_missing: _Optional[str] = ...) -> None: ...

class ListTasksResponse(_message.Message):
    __slots__ = ("tasks", "next_page_token", "notes", "capabilities", "progress")
    TASKS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    NOTES_FIELD_NUMBER: _ClassVar[int]
    CAPABILITIES_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    tasks: _containers.RepeatedCompositeFieldContainer[ListedTask]
    next_page_token: str
    notes: _containers.RepeatedScalarFieldContainer[str]
    capabilities: _containers.RepeatedScalarFieldContainer[str]
    progress: _looking_pb2.ListProgress
    def __init__(self, tasks: _Optional[_Iterable[_Union[ListedTask, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., notes: _Optional[_Iterable[str]] = ..., capabilities: _Optional[_Iterable[str]] = ..., progress: _Optional[_Union[_looking_pb2.ListProgress, _Mapping]] = ...) -> None: ...

class ListedTask(_message.Message):
    __slots__ = ("task", "is_archived", "is_delayed", "is_in_flight", "is_suspended", "claim_time", "status", "has_custom_state", "run_time_us", "framework")
    TASK_FIELD_NUMBER: _ClassVar[int]
    IS_ARCHIVED_FIELD_NUMBER: _ClassVar[int]
    IS_DELAYED_FIELD_NUMBER: _ClassVar[int]
    IS_IN_FLIGHT_FIELD_NUMBER: _ClassVar[int]
    IS_SUSPENDED_FIELD_NUMBER: _ClassVar[int]
    CLAIM_TIME_FIELD_NUMBER: _ClassVar[int]
    STATUS_FIELD_NUMBER: _ClassVar[int]
    HAS_CUSTOM_STATE_FIELD_NUMBER: _ClassVar[int]
    RUN_TIME_US_FIELD_NUMBER: _ClassVar[int]
    FRAMEWORK_FIELD_NUMBER: _ClassVar[int]
    task: Task
    is_archived: bool
    is_delayed: bool
    is_in_flight: bool
    is_suspended: bool
    claim_time: int
    status: str
    has_custom_state: bool
    run_time_us: int
    framework: FrameworkDetails
    def __init__(self, task: _Optional[_Union[Task, _Mapping]] = ..., is_archived: bool = ..., is_delayed: bool = ..., is_in_flight: bool = ..., is_suspended: bool = ..., claim_time: _Optional[int] = ..., status: _Optional[str] = ..., has_custom_state: bool = ..., run_time_us: _Optional[int] = ..., framework: _Optional[_Union[FrameworkDetails, _Mapping]] = ...) -> None: ...

class WorkRequest(_message.Message):
    __slots__ = ("hello", "credit", "acts", "drain", "abandoned")
    HELLO_FIELD_NUMBER: _ClassVar[int]
    CREDIT_FIELD_NUMBER: _ClassVar[int]
    ACTS_FIELD_NUMBER: _ClassVar[int]
    DRAIN_FIELD_NUMBER: _ClassVar[int]
    ABANDONED_FIELD_NUMBER: _ClassVar[int]
    hello: WorkHello
    credit: int
    acts: _containers.RepeatedCompositeFieldContainer[WorkAct]
    drain: bool
    abandoned: AbandonedHandlers
    def __init__(self, hello: _Optional[_Union[WorkHello, _Mapping]] = ..., credit: _Optional[int] = ..., acts: _Optional[_Iterable[_Union[WorkAct, _Mapping]]] = ..., drain: bool = ..., abandoned: _Optional[_Union[AbandonedHandlers, _Mapping]] = ...) -> None: ...

class AbandonedHandlers(_message.Message):
    __slots__ = ("count", "occupied_slots")
    COUNT_FIELD_NUMBER: _ClassVar[int]
    OCCUPIED_SLOTS_FIELD_NUMBER: _ClassVar[int]
    count: int
    occupied_slots: int
    def __init__(self, count: _Optional[int] = ..., occupied_slots: _Optional[int] = ...) -> None: ...

class WorkHello(_message.Message):
    __slots__ = ("claim", "held", "session")
    CLAIM_FIELD_NUMBER: _ClassVar[int]
    HELD_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    claim: GetNextTaskRequest
    held: _containers.RepeatedCompositeFieldContainer[WorkLease]
    session: str
    def __init__(self, claim: _Optional[_Union[GetNextTaskRequest, _Mapping]] = ..., held: _Optional[_Iterable[_Union[WorkLease, _Mapping]]] = ..., session: _Optional[str] = ...) -> None: ...

class WorkLease(_message.Message):
    __slots__ = ("uuid", "attempt", "exceeded_time_limit")
    UUID_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    EXCEEDED_TIME_LIMIT_FIELD_NUMBER: _ClassVar[int]
    uuid: str
    attempt: int
    exceeded_time_limit: int
    def __init__(self, uuid: _Optional[str] = ..., attempt: _Optional[int] = ..., exceeded_time_limit: _Optional[int] = ...) -> None: ...

class WorkAct(_message.Message):
    __slots__ = ("id", "submit", "complete", "fail", "extend", "update", "cancel", "save_step", "suspend", "release", "begin_step", "key")
    ID_FIELD_NUMBER: _ClassVar[int]
    SUBMIT_FIELD_NUMBER: _ClassVar[int]
    COMPLETE_FIELD_NUMBER: _ClassVar[int]
    FAIL_FIELD_NUMBER: _ClassVar[int]
    EXTEND_FIELD_NUMBER: _ClassVar[int]
    UPDATE_FIELD_NUMBER: _ClassVar[int]
    CANCEL_FIELD_NUMBER: _ClassVar[int]
    SAVE_STEP_FIELD_NUMBER: _ClassVar[int]
    SUSPEND_FIELD_NUMBER: _ClassVar[int]
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    BEGIN_STEP_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    id: int
    submit: SubmitTaskRequest
    complete: CompleteTaskRequest
    fail: FailTaskRequest
    extend: ExtendTaskRequest
    update: UpdateTaskRequest
    cancel: CancelTaskRequest
    save_step: _steps_pb2.SaveStepRequest
    suspend: SuspendTaskRequest
    release: ReleaseTaskRequest
    begin_step: _steps_pb2.BeginStepRequest
    key: str
    def __init__(self, id: _Optional[int] = ..., submit: _Optional[_Union[SubmitTaskRequest, _Mapping]] = ..., complete: _Optional[_Union[CompleteTaskRequest, _Mapping]] = ..., fail: _Optional[_Union[FailTaskRequest, _Mapping]] = ..., extend: _Optional[_Union[ExtendTaskRequest, _Mapping]] = ..., update: _Optional[_Union[UpdateTaskRequest, _Mapping]] = ..., cancel: _Optional[_Union[CancelTaskRequest, _Mapping]] = ..., save_step: _Optional[_Union[_steps_pb2.SaveStepRequest, _Mapping]] = ..., suspend: _Optional[_Union[SuspendTaskRequest, _Mapping]] = ..., release: _Optional[_Union[ReleaseTaskRequest, _Mapping]] = ..., begin_step: _Optional[_Union[_steps_pb2.BeginStepRequest, _Mapping]] = ..., key: _Optional[str] = ...) -> None: ...

class WorkResponse(_message.Message):
    __slots__ = ("tasks", "answers", "lost", "is_drained", "is_leaving", "takes_further_tasks", "capabilities")
    TASKS_FIELD_NUMBER: _ClassVar[int]
    ANSWERS_FIELD_NUMBER: _ClassVar[int]
    LOST_FIELD_NUMBER: _ClassVar[int]
    IS_DRAINED_FIELD_NUMBER: _ClassVar[int]
    IS_LEAVING_FIELD_NUMBER: _ClassVar[int]
    TAKES_FURTHER_TASKS_FIELD_NUMBER: _ClassVar[int]
    CAPABILITIES_FIELD_NUMBER: _ClassVar[int]
    tasks: _containers.RepeatedCompositeFieldContainer[Task]
    answers: _containers.RepeatedCompositeFieldContainer[WorkAnswer]
    lost: _containers.RepeatedCompositeFieldContainer[WorkLease]
    is_drained: bool
    is_leaving: bool
    takes_further_tasks: bool
    capabilities: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, tasks: _Optional[_Iterable[_Union[Task, _Mapping]]] = ..., answers: _Optional[_Iterable[_Union[WorkAnswer, _Mapping]]] = ..., lost: _Optional[_Iterable[_Union[WorkLease, _Mapping]]] = ..., is_drained: bool = ..., is_leaving: bool = ..., takes_further_tasks: bool = ..., capabilities: _Optional[_Iterable[str]] = ...) -> None: ...

class WorkAnswer(_message.Message):
    __slots__ = ("id", "code", "message", "uuid", "warnings", "steps", "suspended", "reason", "state", "is_canceling", "is_reserved")
    ID_FIELD_NUMBER: _ClassVar[int]
    CODE_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    UUID_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    STEPS_FIELD_NUMBER: _ClassVar[int]
    SUSPENDED_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    IS_CANCELING_FIELD_NUMBER: _ClassVar[int]
    IS_RESERVED_FIELD_NUMBER: _ClassVar[int]
    id: int
    code: int
    message: str
    uuid: str
    warnings: _containers.RepeatedScalarFieldContainer[str]
    steps: _containers.RepeatedCompositeFieldContainer[_steps_pb2.Step]
    suspended: bool
    reason: str
    state: str
    is_canceling: bool
    is_reserved: bool
    def __init__(self, id: _Optional[int] = ..., code: _Optional[int] = ..., message: _Optional[str] = ..., uuid: _Optional[str] = ..., warnings: _Optional[_Iterable[str]] = ..., steps: _Optional[_Iterable[_Union[_steps_pb2.Step, _Mapping]]] = ..., suspended: bool = ..., reason: _Optional[str] = ..., state: _Optional[str] = ..., is_canceling: bool = ..., is_reserved: bool = ...) -> None: ...

class HandlerReport(_message.Message):
    __slots__ = ("state", "run_time_us", "fallback_max_attempts", "at_most_once", "running_attempt", "is_stopping")
    STATE_FIELD_NUMBER: _ClassVar[int]
    RUN_TIME_US_FIELD_NUMBER: _ClassVar[int]
    FALLBACK_MAX_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    AT_MOST_ONCE_FIELD_NUMBER: _ClassVar[int]
    RUNNING_ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    IS_STOPPING_FIELD_NUMBER: _ClassVar[int]
    state: HandlerState
    run_time_us: int
    fallback_max_attempts: int
    at_most_once: bool
    running_attempt: int
    is_stopping: bool
    def __init__(self, state: _Optional[_Union[HandlerState, str]] = ..., run_time_us: _Optional[int] = ..., fallback_max_attempts: _Optional[int] = ..., at_most_once: bool = ..., running_attempt: _Optional[int] = ..., is_stopping: bool = ...) -> None: ...
