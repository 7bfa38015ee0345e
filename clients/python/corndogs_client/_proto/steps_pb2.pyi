from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Step(_message.Message):
    __slots__ = ("name", "value", "source", "time", "attempt", "child_uuid", "child_outcome", "child_error", "caller")
    NAME_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    TIME_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    CHILD_UUID_FIELD_NUMBER: _ClassVar[int]
    CHILD_OUTCOME_FIELD_NUMBER: _ClassVar[int]
    CHILD_ERROR_FIELD_NUMBER: _ClassVar[int]
    CALLER_FIELD_NUMBER: _ClassVar[int]
    name: str
    value: bytes
    source: str
    time: int
    attempt: int
    child_uuid: str
    child_outcome: str
    child_error: str
    caller: str
    def __init__(self, name: _Optional[str] = ..., value: _Optional[bytes] = ..., source: _Optional[str] = ..., time: _Optional[int] = ..., attempt: _Optional[int] = ..., child_uuid: _Optional[str] = ..., child_outcome: _Optional[str] = ..., child_error: _Optional[str] = ..., caller: _Optional[str] = ...) -> None: ...

class SaveStepRequest(_message.Message):
    __slots__ = ("uuid", "attempt", "name", "value")
    UUID_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    uuid: str
    attempt: int
    name: str
    value: bytes
    def __init__(self, uuid: _Optional[str] = ..., attempt: _Optional[int] = ..., name: _Optional[str] = ..., value: _Optional[bytes] = ...) -> None: ...

class SaveStepResponse(_message.Message):
    __slots__ = ("step",)
    STEP_FIELD_NUMBER: _ClassVar[int]
    step: Step
    def __init__(self, step: _Optional[_Union[Step, _Mapping]] = ...) -> None: ...

class SignalTaskRequest(_message.Message):
    __slots__ = ("uuid", "queue", "unique_key", "name", "value")
    UUID_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    UNIQUE_KEY_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    uuid: str
    queue: str
    unique_key: str
    name: str
    value: bytes
    def __init__(self, uuid: _Optional[str] = ..., queue: _Optional[str] = ..., unique_key: _Optional[str] = ..., name: _Optional[str] = ..., value: _Optional[bytes] = ...) -> None: ...

class SignalTaskResponse(_message.Message):
    __slots__ = ("step", "accepted")
    STEP_FIELD_NUMBER: _ClassVar[int]
    ACCEPTED_FIELD_NUMBER: _ClassVar[int]
    step: Step
    accepted: bool
    def __init__(self, step: _Optional[_Union[Step, _Mapping]] = ..., accepted: bool = ...) -> None: ...

class GetStepsRequest(_message.Message):
    __slots__ = ("uuid", "page_size", "page_token")
    UUID_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    uuid: str
    page_size: int
    page_token: str
    def __init__(self, uuid: _Optional[str] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ...) -> None: ...

class GetStepsResponse(_message.Message):
    __slots__ = ("steps", "waits", "next_page_token")
    STEPS_FIELD_NUMBER: _ClassVar[int]
    WAITS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    steps: _containers.RepeatedCompositeFieldContainer[Step]
    waits: _containers.RepeatedCompositeFieldContainer[OpenWait]
    next_page_token: str
    def __init__(self, steps: _Optional[_Iterable[_Union[Step, _Mapping]]] = ..., waits: _Optional[_Iterable[_Union[OpenWait, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class OpenWait(_message.Message):
    __slots__ = ("name", "deadline", "child_uuid", "is_sleep", "since", "is_awaited")
    NAME_FIELD_NUMBER: _ClassVar[int]
    DEADLINE_FIELD_NUMBER: _ClassVar[int]
    CHILD_UUID_FIELD_NUMBER: _ClassVar[int]
    IS_SLEEP_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    IS_AWAITED_FIELD_NUMBER: _ClassVar[int]
    name: str
    deadline: int
    child_uuid: str
    is_sleep: bool
    since: int
    is_awaited: bool
    def __init__(self, name: _Optional[str] = ..., deadline: _Optional[int] = ..., child_uuid: _Optional[str] = ..., is_sleep: bool = ..., since: _Optional[int] = ..., is_awaited: bool = ...) -> None: ...
