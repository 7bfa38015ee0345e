from corndogs_client._proto import queues_pb2 as _queues_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class StepOrder(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    STEP_ORDER_NONE: _ClassVar[StepOrder]
    STEP_ORDER_SEQUENTIAL: _ClassVar[StepOrder]
    STEP_ORDER_CONCURRENT: _ClassVar[StepOrder]
    STEP_ORDER_OPTIONAL: _ClassVar[StepOrder]

class OnCancel(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    ON_CANCEL_STOP: _ClassVar[OnCancel]
    ON_CANCEL_RAISE: _ClassVar[OnCancel]
    ON_CANCEL_DEFER: _ClassVar[OnCancel]
    ON_CANCEL_ALWAYS: _ClassVar[OnCancel]
    ON_CANCEL_STRICT: _ClassVar[OnCancel]
STEP_ORDER_NONE: StepOrder
STEP_ORDER_SEQUENTIAL: StepOrder
STEP_ORDER_CONCURRENT: StepOrder
STEP_ORDER_OPTIONAL: StepOrder
ON_CANCEL_STOP: OnCancel
ON_CANCEL_RAISE: OnCancel
ON_CANCEL_DEFER: OnCancel
ON_CANCEL_ALWAYS: OnCancel
ON_CANCEL_STRICT: OnCancel

class Step(_message.Message):
    __slots__ = ("name", "value", "source", "time", "attempt", "child_uuid", "child_outcome", "child_error", "caller", "number", "failure", "is_handled", "was_awaited", "topic", "message_id", "is_backing_off", "order")
    NAME_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    TIME_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    CHILD_UUID_FIELD_NUMBER: _ClassVar[int]
    CHILD_OUTCOME_FIELD_NUMBER: _ClassVar[int]
    CHILD_ERROR_FIELD_NUMBER: _ClassVar[int]
    CALLER_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    FAILURE_FIELD_NUMBER: _ClassVar[int]
    IS_HANDLED_FIELD_NUMBER: _ClassVar[int]
    WAS_AWAITED_FIELD_NUMBER: _ClassVar[int]
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_ID_FIELD_NUMBER: _ClassVar[int]
    IS_BACKING_OFF_FIELD_NUMBER: _ClassVar[int]
    ORDER_FIELD_NUMBER: _ClassVar[int]
    name: str
    value: bytes
    source: str
    time: int
    attempt: int
    child_uuid: str
    child_outcome: str
    child_error: str
    caller: str
    number: int
    failure: StepFailure
    is_handled: bool
    was_awaited: bool
    topic: str
    message_id: str
    is_backing_off: bool
    order: StepOrder
    def __init__(self, name: _Optional[str] = ..., value: _Optional[bytes] = ..., source: _Optional[str] = ..., time: _Optional[int] = ..., attempt: _Optional[int] = ..., child_uuid: _Optional[str] = ..., child_outcome: _Optional[str] = ..., child_error: _Optional[str] = ..., caller: _Optional[str] = ..., number: _Optional[int] = ..., failure: _Optional[_Union[StepFailure, _Mapping]] = ..., is_handled: bool = ..., was_awaited: bool = ..., topic: _Optional[str] = ..., message_id: _Optional[str] = ..., is_backing_off: bool = ..., order: _Optional[_Union[StepOrder, str]] = ...) -> None: ...

class StepPoll(_message.Message):
    __slots__ = ("from_number",)
    FROM_NUMBER_FIELD_NUMBER: _ClassVar[int]
    from_number: int
    def __init__(self, from_number: _Optional[int] = ...) -> None: ...

class StepFailure(_message.Message):
    __slots__ = ("error_type", "message", "count", "has_policy")
    ERROR_TYPE_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    HAS_POLICY_FIELD_NUMBER: _ClassVar[int]
    error_type: str
    message: str
    count: int
    has_policy: bool
    def __init__(self, error_type: _Optional[str] = ..., message: _Optional[str] = ..., count: _Optional[int] = ..., has_policy: bool = ...) -> None: ...

class StepRetry(_message.Message):
    __slots__ = ("max_attempts", "backoff")
    MAX_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    BACKOFF_FIELD_NUMBER: _ClassVar[int]
    max_attempts: int
    backoff: _queues_pb2.RetryBackoff
    def __init__(self, max_attempts: _Optional[int] = ..., backoff: _Optional[_Union[_queues_pb2.RetryBackoff, _Mapping]] = ...) -> None: ...

class CaughtError(_message.Message):
    __slots__ = ("name", "failure", "fallback_max_attempts", "value", "is_protected")
    NAME_FIELD_NUMBER: _ClassVar[int]
    FAILURE_FIELD_NUMBER: _ClassVar[int]
    FALLBACK_MAX_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    IS_PROTECTED_FIELD_NUMBER: _ClassVar[int]
    name: str
    failure: StepFailure
    fallback_max_attempts: int
    value: bytes
    is_protected: bool
    def __init__(self, name: _Optional[str] = ..., failure: _Optional[_Union[StepFailure, _Mapping]] = ..., fallback_max_attempts: _Optional[int] = ..., value: _Optional[bytes] = ..., is_protected: bool = ...) -> None: ...

class BeginStepRequest(_message.Message):
    __slots__ = ("uuid", "attempt", "name", "on_cancel", "caught")
    UUID_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    ON_CANCEL_FIELD_NUMBER: _ClassVar[int]
    CAUGHT_FIELD_NUMBER: _ClassVar[int]
    uuid: str
    attempt: int
    name: str
    on_cancel: OnCancel
    caught: _containers.RepeatedCompositeFieldContainer[CaughtError]
    def __init__(self, uuid: _Optional[str] = ..., attempt: _Optional[int] = ..., name: _Optional[str] = ..., on_cancel: _Optional[_Union[OnCancel, str]] = ..., caught: _Optional[_Iterable[_Union[CaughtError, _Mapping]]] = ...) -> None: ...

class BeginStepResponse(_message.Message):
    __slots__ = ("step", "warnings")
    STEP_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    step: Step
    warnings: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, step: _Optional[_Union[Step, _Mapping]] = ..., warnings: _Optional[_Iterable[str]] = ...) -> None: ...

class SaveStepRequest(_message.Message):
    __slots__ = ("uuid", "attempt", "name", "value", "failure", "retry", "is_marker", "has_diverged", "is_published", "reply_to", "order")
    UUID_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    FAILURE_FIELD_NUMBER: _ClassVar[int]
    RETRY_FIELD_NUMBER: _ClassVar[int]
    IS_MARKER_FIELD_NUMBER: _ClassVar[int]
    HAS_DIVERGED_FIELD_NUMBER: _ClassVar[int]
    IS_PUBLISHED_FIELD_NUMBER: _ClassVar[int]
    REPLY_TO_FIELD_NUMBER: _ClassVar[int]
    ORDER_FIELD_NUMBER: _ClassVar[int]
    uuid: str
    attempt: int
    name: str
    value: bytes
    failure: StepFailure
    retry: StepRetry
    is_marker: bool
    has_diverged: bool
    is_published: bool
    reply_to: str
    order: StepOrder
    def __init__(self, uuid: _Optional[str] = ..., attempt: _Optional[int] = ..., name: _Optional[str] = ..., value: _Optional[bytes] = ..., failure: _Optional[_Union[StepFailure, _Mapping]] = ..., retry: _Optional[_Union[StepRetry, _Mapping]] = ..., is_marker: bool = ..., has_diverged: bool = ..., is_published: bool = ..., reply_to: _Optional[str] = ..., order: _Optional[_Union[StepOrder, str]] = ...) -> None: ...

class SaveStepResponse(_message.Message):
    __slots__ = ("step",)
    STEP_FIELD_NUMBER: _ClassVar[int]
    step: Step
    def __init__(self, step: _Optional[_Union[Step, _Mapping]] = ...) -> None: ...

class SignalTaskRequest(_message.Message):
    __slots__ = ("uuid", "queue", "unique_key", "name", "value", "ends_wait")
    UUID_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    UNIQUE_KEY_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    ENDS_WAIT_FIELD_NUMBER: _ClassVar[int]
    uuid: str
    queue: str
    unique_key: str
    name: str
    value: bytes
    ends_wait: bool
    def __init__(self, uuid: _Optional[str] = ..., queue: _Optional[str] = ..., unique_key: _Optional[str] = ..., name: _Optional[str] = ..., value: _Optional[bytes] = ..., ends_wait: bool = ...) -> None: ...

class SignalTaskResponse(_message.Message):
    __slots__ = ("step", "accepted")
    STEP_FIELD_NUMBER: _ClassVar[int]
    ACCEPTED_FIELD_NUMBER: _ClassVar[int]
    step: Step
    accepted: bool
    def __init__(self, step: _Optional[_Union[Step, _Mapping]] = ..., accepted: bool = ...) -> None: ...

class GetStepsRequest(_message.Message):
    __slots__ = ("uuid", "page_size", "page_token", "from_step")
    UUID_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    FROM_STEP_FIELD_NUMBER: _ClassVar[int]
    uuid: str
    page_size: int
    page_token: str
    from_step: str
    def __init__(self, uuid: _Optional[str] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., from_step: _Optional[str] = ...) -> None: ...

class GetStepsResponse(_message.Message):
    __slots__ = ("steps", "waits", "next_page_token", "unread", "dropped")
    STEPS_FIELD_NUMBER: _ClassVar[int]
    WAITS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    UNREAD_FIELD_NUMBER: _ClassVar[int]
    DROPPED_FIELD_NUMBER: _ClassVar[int]
    steps: _containers.RepeatedCompositeFieldContainer[Step]
    waits: _containers.RepeatedCompositeFieldContainer[OpenWait]
    next_page_token: str
    unread: _containers.RepeatedCompositeFieldContainer[Unread]
    dropped: DroppedSteps
    def __init__(self, steps: _Optional[_Iterable[_Union[Step, _Mapping]]] = ..., waits: _Optional[_Iterable[_Union[OpenWait, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., unread: _Optional[_Iterable[_Union[Unread, _Mapping]]] = ..., dropped: _Optional[_Union[DroppedSteps, _Mapping]] = ...) -> None: ...

class OpenWait(_message.Message):
    __slots__ = ("name", "deadline", "child_uuid", "is_sleep", "since", "is_awaited", "topic")
    NAME_FIELD_NUMBER: _ClassVar[int]
    DEADLINE_FIELD_NUMBER: _ClassVar[int]
    CHILD_UUID_FIELD_NUMBER: _ClassVar[int]
    IS_SLEEP_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    IS_AWAITED_FIELD_NUMBER: _ClassVar[int]
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    name: str
    deadline: int
    child_uuid: str
    is_sleep: bool
    since: int
    is_awaited: bool
    topic: str
    def __init__(self, name: _Optional[str] = ..., deadline: _Optional[int] = ..., child_uuid: _Optional[str] = ..., is_sleep: bool = ..., since: _Optional[int] = ..., is_awaited: bool = ..., topic: _Optional[str] = ...) -> None: ...

class Unread(_message.Message):
    __slots__ = ("name", "source", "count")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    name: str
    source: str
    count: int
    def __init__(self, name: _Optional[str] = ..., source: _Optional[str] = ..., count: _Optional[int] = ...) -> None: ...

class ReadSignals(_message.Message):
    __slots__ = ("names",)
    NAMES_FIELD_NUMBER: _ClassVar[int]
    names: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, names: _Optional[_Iterable[str]] = ...) -> None: ...

class GetStepRequest(_message.Message):
    __slots__ = ("uuid", "queue", "unique_key", "name", "is_prefix", "message_id", "wait_ms")
    UUID_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    UNIQUE_KEY_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    IS_PREFIX_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_ID_FIELD_NUMBER: _ClassVar[int]
    WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    uuid: str
    queue: str
    unique_key: str
    name: str
    is_prefix: bool
    message_id: str
    wait_ms: int
    def __init__(self, uuid: _Optional[str] = ..., queue: _Optional[str] = ..., unique_key: _Optional[str] = ..., name: _Optional[str] = ..., is_prefix: bool = ..., message_id: _Optional[str] = ..., wait_ms: _Optional[int] = ...) -> None: ...

class GetStepResponse(_message.Message):
    __slots__ = ("step", "uuid", "state", "has_ended")
    STEP_FIELD_NUMBER: _ClassVar[int]
    UUID_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    HAS_ENDED_FIELD_NUMBER: _ClassVar[int]
    step: Step
    uuid: str
    state: str
    has_ended: bool
    def __init__(self, step: _Optional[_Union[Step, _Mapping]] = ..., uuid: _Optional[str] = ..., state: _Optional[str] = ..., has_ended: bool = ...) -> None: ...

class DroppedSteps(_message.Message):
    __slots__ = ("names", "canceled_children")
    NAMES_FIELD_NUMBER: _ClassVar[int]
    CANCELED_CHILDREN_FIELD_NUMBER: _ClassVar[int]
    names: _containers.RepeatedScalarFieldContainer[str]
    canceled_children: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, names: _Optional[_Iterable[str]] = ..., canceled_children: _Optional[_Iterable[str]] = ...) -> None: ...
