from corndogs_client._proto import looking_pb2 as _looking_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Incident(_message.Message):
    __slots__ = ("kind", "text", "since", "until", "tasks", "dead", "queues", "causes", "cause_count", "subject", "done_at", "id", "is_minor")
    KIND_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    UNTIL_FIELD_NUMBER: _ClassVar[int]
    TASKS_FIELD_NUMBER: _ClassVar[int]
    DEAD_FIELD_NUMBER: _ClassVar[int]
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    CAUSES_FIELD_NUMBER: _ClassVar[int]
    CAUSE_COUNT_FIELD_NUMBER: _ClassVar[int]
    SUBJECT_FIELD_NUMBER: _ClassVar[int]
    DONE_AT_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    IS_MINOR_FIELD_NUMBER: _ClassVar[int]
    kind: str
    text: str
    since: int
    until: int
    tasks: int
    dead: int
    queues: _containers.RepeatedScalarFieldContainer[str]
    causes: _containers.RepeatedCompositeFieldContainer[Cause]
    cause_count: int
    subject: str
    done_at: int
    id: str
    is_minor: bool
    def __init__(self, kind: _Optional[str] = ..., text: _Optional[str] = ..., since: _Optional[int] = ..., until: _Optional[int] = ..., tasks: _Optional[int] = ..., dead: _Optional[int] = ..., queues: _Optional[_Iterable[str]] = ..., causes: _Optional[_Iterable[_Union[Cause, _Mapping]]] = ..., cause_count: _Optional[int] = ..., subject: _Optional[str] = ..., done_at: _Optional[int] = ..., id: _Optional[str] = ..., is_minor: bool = ...) -> None: ...

class Cause(_message.Message):
    __slots__ = ("cause", "dead", "retried", "queues", "first_time", "last_time", "last_error", "last_uuid", "values", "failures")
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    DEAD_FIELD_NUMBER: _ClassVar[int]
    RETRIED_FIELD_NUMBER: _ClassVar[int]
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    FIRST_TIME_FIELD_NUMBER: _ClassVar[int]
    LAST_TIME_FIELD_NUMBER: _ClassVar[int]
    LAST_ERROR_FIELD_NUMBER: _ClassVar[int]
    LAST_UUID_FIELD_NUMBER: _ClassVar[int]
    VALUES_FIELD_NUMBER: _ClassVar[int]
    FAILURES_FIELD_NUMBER: _ClassVar[int]
    cause: str
    dead: int
    retried: int
    queues: _containers.RepeatedCompositeFieldContainer[CauseInQueue]
    first_time: int
    last_time: int
    last_error: str
    last_uuid: str
    values: _containers.RepeatedCompositeFieldContainer[CauseValues]
    failures: int
    def __init__(self, cause: _Optional[str] = ..., dead: _Optional[int] = ..., retried: _Optional[int] = ..., queues: _Optional[_Iterable[_Union[CauseInQueue, _Mapping]]] = ..., first_time: _Optional[int] = ..., last_time: _Optional[int] = ..., last_error: _Optional[str] = ..., last_uuid: _Optional[str] = ..., values: _Optional[_Iterable[_Union[CauseValues, _Mapping]]] = ..., failures: _Optional[int] = ...) -> None: ...

class CauseInQueue(_message.Message):
    __slots__ = ("queue", "dead", "retried", "stages")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    DEAD_FIELD_NUMBER: _ClassVar[int]
    RETRIED_FIELD_NUMBER: _ClassVar[int]
    STAGES_FIELD_NUMBER: _ClassVar[int]
    queue: str
    dead: int
    retried: int
    stages: _containers.RepeatedCompositeFieldContainer[CauseInStage]
    def __init__(self, queue: _Optional[str] = ..., dead: _Optional[int] = ..., retried: _Optional[int] = ..., stages: _Optional[_Iterable[_Union[CauseInStage, _Mapping]]] = ...) -> None: ...

class CauseInStage(_message.Message):
    __slots__ = ("stage", "dead", "retried")
    STAGE_FIELD_NUMBER: _ClassVar[int]
    DEAD_FIELD_NUMBER: _ClassVar[int]
    RETRIED_FIELD_NUMBER: _ClassVar[int]
    stage: str
    dead: int
    retried: int
    def __init__(self, stage: _Optional[str] = ..., dead: _Optional[int] = ..., retried: _Optional[int] = ...) -> None: ...

class CauseValues(_message.Message):
    __slots__ = ("key", "count", "most")
    KEY_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    MOST_FIELD_NUMBER: _ClassVar[int]
    key: str
    count: int
    most: _containers.RepeatedCompositeFieldContainer[ValueCount]
    def __init__(self, key: _Optional[str] = ..., count: _Optional[int] = ..., most: _Optional[_Iterable[_Union[ValueCount, _Mapping]]] = ...) -> None: ...

class ValueCount(_message.Message):
    __slots__ = ("value", "tasks")
    VALUE_FIELD_NUMBER: _ClassVar[int]
    TASKS_FIELD_NUMBER: _ClassVar[int]
    value: str
    tasks: int
    def __init__(self, value: _Optional[str] = ..., tasks: _Optional[int] = ...) -> None: ...

class ListCausesRequest(_message.Message):
    __slots__ = ("queue", "only_dead", "page_size", "page_token", "cause", "filter", "error_part", "payload_part", "metadata_value", "arguments")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    ONLY_DEAD_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    FILTER_FIELD_NUMBER: _ClassVar[int]
    ERROR_PART_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_PART_FIELD_NUMBER: _ClassVar[int]
    METADATA_VALUE_FIELD_NUMBER: _ClassVar[int]
    ARGUMENTS_FIELD_NUMBER: _ClassVar[int]
    queue: str
    only_dead: bool
    page_size: int
    page_token: str
    cause: str
    filter: _looking_pb2.TaskFilter
    error_part: str
    payload_part: str
    metadata_value: str
    arguments: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, queue: _Optional[str] = ..., only_dead: bool = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., cause: _Optional[str] = ..., filter: _Optional[_Union[_looking_pb2.TaskFilter, _Mapping]] = ..., error_part: _Optional[str] = ..., payload_part: _Optional[str] = ..., metadata_value: _Optional[str] = ..., arguments: _Optional[_Iterable[str]] = ...) -> None: ...

class ListCausesResponse(_message.Message):
    __slots__ = ("causes", "next_page_token", "cause_count", "read_at", "counted_percent", "is_filtered", "capabilities")
    CAUSES_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    CAUSE_COUNT_FIELD_NUMBER: _ClassVar[int]
    READ_AT_FIELD_NUMBER: _ClassVar[int]
    COUNTED_PERCENT_FIELD_NUMBER: _ClassVar[int]
    IS_FILTERED_FIELD_NUMBER: _ClassVar[int]
    CAPABILITIES_FIELD_NUMBER: _ClassVar[int]
    causes: _containers.RepeatedCompositeFieldContainer[Cause]
    next_page_token: str
    cause_count: int
    read_at: int
    counted_percent: int
    is_filtered: bool
    capabilities: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, causes: _Optional[_Iterable[_Union[Cause, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., cause_count: _Optional[int] = ..., read_at: _Optional[int] = ..., counted_percent: _Optional[int] = ..., is_filtered: bool = ..., capabilities: _Optional[_Iterable[str]] = ...) -> None: ...

class ListRunsRequest(_message.Message):
    __slots__ = ("state", "search", "page_size", "page_token")
    STATE_FIELD_NUMBER: _ClassVar[int]
    SEARCH_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    state: str
    search: str
    page_size: int
    page_token: str
    def __init__(self, state: _Optional[str] = ..., search: _Optional[str] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ...) -> None: ...

class ListRunsResponse(_message.Message):
    __slots__ = ("runs", "next_page_token")
    RUNS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    runs: _containers.RepeatedCompositeFieldContainer[RunSummary]
    next_page_token: str
    def __init__(self, runs: _Optional[_Iterable[_Union[RunSummary, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class RunSummary(_message.Message):
    __slots__ = ("run", "state", "submitted", "completed", "canceled", "expired", "in_flight", "dead", "first_time", "last_time", "stuck")
    RUN_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    SUBMITTED_FIELD_NUMBER: _ClassVar[int]
    COMPLETED_FIELD_NUMBER: _ClassVar[int]
    CANCELED_FIELD_NUMBER: _ClassVar[int]
    EXPIRED_FIELD_NUMBER: _ClassVar[int]
    IN_FLIGHT_FIELD_NUMBER: _ClassVar[int]
    DEAD_FIELD_NUMBER: _ClassVar[int]
    FIRST_TIME_FIELD_NUMBER: _ClassVar[int]
    LAST_TIME_FIELD_NUMBER: _ClassVar[int]
    STUCK_FIELD_NUMBER: _ClassVar[int]
    run: str
    state: str
    submitted: int
    completed: int
    canceled: int
    expired: int
    in_flight: int
    dead: int
    first_time: int
    last_time: int
    stuck: str
    def __init__(self, run: _Optional[str] = ..., state: _Optional[str] = ..., submitted: _Optional[int] = ..., completed: _Optional[int] = ..., canceled: _Optional[int] = ..., expired: _Optional[int] = ..., in_flight: _Optional[int] = ..., dead: _Optional[int] = ..., first_time: _Optional[int] = ..., last_time: _Optional[int] = ..., stuck: _Optional[str] = ...) -> None: ...

class Mark(_message.Message):
    __slots__ = ("time", "kind", "text", "who")
    TIME_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    WHO_FIELD_NUMBER: _ClassVar[int]
    time: int
    kind: str
    text: str
    who: str
    def __init__(self, time: _Optional[int] = ..., kind: _Optional[str] = ..., text: _Optional[str] = ..., who: _Optional[str] = ...) -> None: ...
