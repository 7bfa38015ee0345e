from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class WriteRecordsRequest(_message.Message):
    __slots__ = ("namespace", "writes")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    WRITES_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    writes: _containers.RepeatedCompositeFieldContainer[RecordWrite]
    def __init__(self, namespace: _Optional[str] = ..., writes: _Optional[_Iterable[_Union[RecordWrite, _Mapping]]] = ...) -> None: ...

class RecordWrite(_message.Message):
    __slots__ = ("key", "entry", "append", "value", "ttl", "amount", "is_final", "unless_total")
    KEY_FIELD_NUMBER: _ClassVar[int]
    ENTRY_FIELD_NUMBER: _ClassVar[int]
    APPEND_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    TTL_FIELD_NUMBER: _ClassVar[int]
    AMOUNT_FIELD_NUMBER: _ClassVar[int]
    IS_FINAL_FIELD_NUMBER: _ClassVar[int]
    UNLESS_TOTAL_FIELD_NUMBER: _ClassVar[int]
    key: str
    entry: str
    append: bool
    value: bytes
    ttl: int
    amount: int
    is_final: bool
    unless_total: int
    def __init__(self, key: _Optional[str] = ..., entry: _Optional[str] = ..., append: bool = ..., value: _Optional[bytes] = ..., ttl: _Optional[int] = ..., amount: _Optional[int] = ..., is_final: bool = ..., unless_total: _Optional[int] = ...) -> None: ...

class WriteRecordsResponse(_message.Message):
    __slots__ = ("results",)
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    results: _containers.RepeatedCompositeFieldContainer[RecordWriteResult]
    def __init__(self, results: _Optional[_Iterable[_Union[RecordWriteResult, _Mapping]]] = ...) -> None: ...

class RecordWriteResult(_message.Message):
    __slots__ = ("is_applied", "total")
    IS_APPLIED_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    is_applied: bool
    total: int
    def __init__(self, is_applied: bool = ..., total: _Optional[int] = ...) -> None: ...

class ReadRecordsRequest(_message.Message):
    __slots__ = ("namespace", "queries", "wait_ms")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    QUERIES_FIELD_NUMBER: _ClassVar[int]
    WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    queries: _containers.RepeatedCompositeFieldContainer[RecordQuery]
    wait_ms: int
    def __init__(self, namespace: _Optional[str] = ..., queries: _Optional[_Iterable[_Union[RecordQuery, _Mapping]]] = ..., wait_ms: _Optional[int] = ...) -> None: ...

class RecordQuery(_message.Message):
    __slots__ = ("key", "after_revision", "entries", "after_entry")
    KEY_FIELD_NUMBER: _ClassVar[int]
    AFTER_REVISION_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    AFTER_ENTRY_FIELD_NUMBER: _ClassVar[int]
    key: str
    after_revision: int
    entries: bool
    after_entry: str
    def __init__(self, key: _Optional[str] = ..., after_revision: _Optional[int] = ..., entries: bool = ..., after_entry: _Optional[str] = ...) -> None: ...

class ReadRecordsResponse(_message.Message):
    __slots__ = ("records", "has_more")
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    HAS_MORE_FIELD_NUMBER: _ClassVar[int]
    records: _containers.RepeatedCompositeFieldContainer[Record]
    has_more: bool
    def __init__(self, records: _Optional[_Iterable[_Union[Record, _Mapping]]] = ..., has_more: bool = ...) -> None: ...

class Record(_message.Message):
    __slots__ = ("key", "entry", "value", "revision", "amount")
    KEY_FIELD_NUMBER: _ClassVar[int]
    ENTRY_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    AMOUNT_FIELD_NUMBER: _ClassVar[int]
    key: str
    entry: str
    value: bytes
    revision: int
    amount: int
    def __init__(self, key: _Optional[str] = ..., entry: _Optional[str] = ..., value: _Optional[bytes] = ..., revision: _Optional[int] = ..., amount: _Optional[int] = ...) -> None: ...
