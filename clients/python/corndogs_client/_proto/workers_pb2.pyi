from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class ListConnectedWorkersRequest(_message.Message):
    __slots__ = ("queue", "search", "with_disconnected", "page_size", "page_token")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    SEARCH_FIELD_NUMBER: _ClassVar[int]
    WITH_DISCONNECTED_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    queue: str
    search: str
    with_disconnected: bool
    page_size: int
    page_token: str
    def __init__(self, queue: _Optional[str] = ..., search: _Optional[str] = ..., with_disconnected: bool = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ...) -> None: ...

class ListConnectedWorkersResponse(_message.Message):
    __slots__ = ("workers", "next_page_token", "connected", "slots", "running", "missing_nodes", "is_truncated", "read_at")
    WORKERS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    CONNECTED_FIELD_NUMBER: _ClassVar[int]
    SLOTS_FIELD_NUMBER: _ClassVar[int]
    RUNNING_FIELD_NUMBER: _ClassVar[int]
    MISSING_NODES_FIELD_NUMBER: _ClassVar[int]
    IS_TRUNCATED_FIELD_NUMBER: _ClassVar[int]
    READ_AT_FIELD_NUMBER: _ClassVar[int]
    workers: _containers.RepeatedCompositeFieldContainer[ConnectedWorker]
    next_page_token: str
    connected: int
    slots: int
    running: int
    missing_nodes: _containers.RepeatedScalarFieldContainer[int]
    is_truncated: bool
    read_at: int
    def __init__(self, workers: _Optional[_Iterable[_Union[ConnectedWorker, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., connected: _Optional[int] = ..., slots: _Optional[int] = ..., running: _Optional[int] = ..., missing_nodes: _Optional[_Iterable[int]] = ..., is_truncated: bool = ..., read_at: _Optional[int] = ...) -> None: ...

class ConnectedWorker(_message.Message):
    __slots__ = ("name", "instance", "client", "address", "queues", "states", "slots", "status", "is_polling", "node_id", "since", "last_seen", "running", "tasks", "abandoned", "abandoned_slots", "has_automatic_prefetch")
    NAME_FIELD_NUMBER: _ClassVar[int]
    INSTANCE_FIELD_NUMBER: _ClassVar[int]
    CLIENT_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    STATES_FIELD_NUMBER: _ClassVar[int]
    SLOTS_FIELD_NUMBER: _ClassVar[int]
    STATUS_FIELD_NUMBER: _ClassVar[int]
    IS_POLLING_FIELD_NUMBER: _ClassVar[int]
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    LAST_SEEN_FIELD_NUMBER: _ClassVar[int]
    RUNNING_FIELD_NUMBER: _ClassVar[int]
    TASKS_FIELD_NUMBER: _ClassVar[int]
    ABANDONED_FIELD_NUMBER: _ClassVar[int]
    ABANDONED_SLOTS_FIELD_NUMBER: _ClassVar[int]
    HAS_AUTOMATIC_PREFETCH_FIELD_NUMBER: _ClassVar[int]
    name: str
    instance: str
    client: str
    address: str
    queues: _containers.RepeatedScalarFieldContainer[str]
    states: _containers.RepeatedScalarFieldContainer[str]
    slots: int
    status: str
    is_polling: bool
    node_id: int
    since: int
    last_seen: int
    running: int
    tasks: _containers.RepeatedCompositeFieldContainer[RunningTask]
    abandoned: int
    abandoned_slots: int
    has_automatic_prefetch: bool
    def __init__(self, name: _Optional[str] = ..., instance: _Optional[str] = ..., client: _Optional[str] = ..., address: _Optional[str] = ..., queues: _Optional[_Iterable[str]] = ..., states: _Optional[_Iterable[str]] = ..., slots: _Optional[int] = ..., status: _Optional[str] = ..., is_polling: bool = ..., node_id: _Optional[int] = ..., since: _Optional[int] = ..., last_seen: _Optional[int] = ..., running: _Optional[int] = ..., tasks: _Optional[_Iterable[_Union[RunningTask, _Mapping]]] = ..., abandoned: _Optional[int] = ..., abandoned_slots: _Optional[int] = ..., has_automatic_prefetch: bool = ...) -> None: ...

class RunningTask(_message.Message):
    __slots__ = ("uuid", "queue", "function", "attempt", "claim_time", "usual_us", "is_overdue")
    UUID_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    FUNCTION_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    CLAIM_TIME_FIELD_NUMBER: _ClassVar[int]
    USUAL_US_FIELD_NUMBER: _ClassVar[int]
    IS_OVERDUE_FIELD_NUMBER: _ClassVar[int]
    uuid: str
    queue: str
    function: str
    attempt: int
    claim_time: int
    usual_us: int
    is_overdue: bool
    def __init__(self, uuid: _Optional[str] = ..., queue: _Optional[str] = ..., function: _Optional[str] = ..., attempt: _Optional[int] = ..., claim_time: _Optional[int] = ..., usual_us: _Optional[int] = ..., is_overdue: bool = ...) -> None: ...
