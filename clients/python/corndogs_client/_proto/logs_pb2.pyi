from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class WriteTaskLogsRequest(_message.Message):
    __slots__ = ("writes",)
    WRITES_FIELD_NUMBER: _ClassVar[int]
    writes: _containers.RepeatedCompositeFieldContainer[TaskLogWrite]
    def __init__(self, writes: _Optional[_Iterable[_Union[TaskLogWrite, _Mapping]]] = ...) -> None: ...

class TaskLogWrite(_message.Message):
    __slots__ = ("uuid", "attempt", "text", "page", "offset", "discard")
    UUID_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    PAGE_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    DISCARD_FIELD_NUMBER: _ClassVar[int]
    uuid: str
    attempt: int
    text: str
    page: int
    offset: int
    discard: bool
    def __init__(self, uuid: _Optional[str] = ..., attempt: _Optional[int] = ..., text: _Optional[str] = ..., page: _Optional[int] = ..., offset: _Optional[int] = ..., discard: bool = ...) -> None: ...

class WriteTaskLogsResponse(_message.Message):
    __slots__ = ("dropped", "warnings")
    DROPPED_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    dropped: _containers.RepeatedScalarFieldContainer[int]
    warnings: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, dropped: _Optional[_Iterable[int]] = ..., warnings: _Optional[_Iterable[str]] = ...) -> None: ...

class ReadTaskLogsRequest(_message.Message):
    __slots__ = ("uuid", "attempt", "from_offset")
    UUID_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    FROM_OFFSET_FIELD_NUMBER: _ClassVar[int]
    uuid: str
    attempt: int
    from_offset: int
    def __init__(self, uuid: _Optional[str] = ..., attempt: _Optional[int] = ..., from_offset: _Optional[int] = ...) -> None: ...

class ReadTaskLogsResponse(_message.Message):
    __slots__ = ("attempt", "segments", "end_offset", "attempts", "absence")
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    SEGMENTS_FIELD_NUMBER: _ClassVar[int]
    END_OFFSET_FIELD_NUMBER: _ClassVar[int]
    ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    ABSENCE_FIELD_NUMBER: _ClassVar[int]
    attempt: int
    segments: _containers.RepeatedCompositeFieldContainer[TaskLogSegment]
    end_offset: int
    attempts: _containers.RepeatedScalarFieldContainer[int]
    absence: str
    def __init__(self, attempt: _Optional[int] = ..., segments: _Optional[_Iterable[_Union[TaskLogSegment, _Mapping]]] = ..., end_offset: _Optional[int] = ..., attempts: _Optional[_Iterable[int]] = ..., absence: _Optional[str] = ...) -> None: ...

class DeleteTaskLogsRequest(_message.Message):
    __slots__ = ("uuid", "queue")
    UUID_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    uuid: str
    queue: str
    def __init__(self, uuid: _Optional[str] = ..., queue: _Optional[str] = ...) -> None: ...

class DeleteTaskLogsResponse(_message.Message):
    __slots__ = ("deleted", "erased")
    DELETED_FIELD_NUMBER: _ClassVar[int]
    ERASED_FIELD_NUMBER: _ClassVar[int]
    deleted: int
    erased: int
    def __init__(self, deleted: _Optional[int] = ..., erased: _Optional[int] = ...) -> None: ...

class TaskLogSegment(_message.Message):
    __slots__ = ("omitted_bytes", "text")
    OMITTED_BYTES_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    omitted_bytes: int
    text: str
    def __init__(self, omitted_bytes: _Optional[int] = ..., text: _Optional[str] = ...) -> None: ...
