from corndogs_client._proto import corndogs_pb2 as _corndogs_pb2
from corndogs_client._proto import records_pb2 as _records_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class FinishAttemptRequest(_message.Message):
    __slots__ = ("complete", "fail", "cancel", "tasks", "records", "exceeds_max_waiting")
    COMPLETE_FIELD_NUMBER: _ClassVar[int]
    FAIL_FIELD_NUMBER: _ClassVar[int]
    CANCEL_FIELD_NUMBER: _ClassVar[int]
    TASKS_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    EXCEEDS_MAX_WAITING_FIELD_NUMBER: _ClassVar[int]
    complete: _corndogs_pb2.CompleteTaskRequest
    fail: _corndogs_pb2.FailTaskRequest
    cancel: _corndogs_pb2.CancelTaskRequest
    tasks: _containers.RepeatedCompositeFieldContainer[_corndogs_pb2.SubmitTaskRequest]
    records: _containers.RepeatedCompositeFieldContainer[_records_pb2.WriteRecordsRequest]
    exceeds_max_waiting: bool
    def __init__(self, complete: _Optional[_Union[_corndogs_pb2.CompleteTaskRequest, _Mapping]] = ..., fail: _Optional[_Union[_corndogs_pb2.FailTaskRequest, _Mapping]] = ..., cancel: _Optional[_Union[_corndogs_pb2.CancelTaskRequest, _Mapping]] = ..., tasks: _Optional[_Iterable[_Union[_corndogs_pb2.SubmitTaskRequest, _Mapping]]] = ..., records: _Optional[_Iterable[_Union[_records_pb2.WriteRecordsRequest, _Mapping]]] = ..., exceeds_max_waiting: bool = ...) -> None: ...

class FinishAttemptResponse(_message.Message):
    __slots__ = ("is_finished", "warnings")
    IS_FINISHED_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    is_finished: bool
    warnings: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, is_finished: bool = ..., warnings: _Optional[_Iterable[str]] = ...) -> None: ...

class FindTasksRequest(_message.Message):
    __slots__ = ("ids",)
    IDS_FIELD_NUMBER: _ClassVar[int]
    ids: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, ids: _Optional[_Iterable[str]] = ...) -> None: ...

class FindTasksResponse(_message.Message):
    __slots__ = ("tasks",)
    TASKS_FIELD_NUMBER: _ClassVar[int]
    tasks: _containers.RepeatedCompositeFieldContainer[FoundTask]
    def __init__(self, tasks: _Optional[_Iterable[_Union[FoundTask, _Mapping]]] = ...) -> None: ...

class FoundTask(_message.Message):
    __slots__ = ("id", "uuid", "queue", "status")
    ID_FIELD_NUMBER: _ClassVar[int]
    UUID_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    STATUS_FIELD_NUMBER: _ClassVar[int]
    id: str
    uuid: str
    queue: str
    status: str
    def __init__(self, id: _Optional[str] = ..., uuid: _Optional[str] = ..., queue: _Optional[str] = ..., status: _Optional[str] = ...) -> None: ...
