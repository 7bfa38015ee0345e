from corndogs_client._proto import corndogs_pb2 as _corndogs_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class MissedTicks(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    MISSED_TICKS_LAST: _ClassVar[MissedTicks]
    MISSED_TICKS_ALL: _ClassVar[MissedTicks]
    MISSED_TICKS_NONE: _ClassVar[MissedTicks]
MISSED_TICKS_LAST: MissedTicks
MISSED_TICKS_ALL: MissedTicks
MISSED_TICKS_NONE: MissedTicks

class PutScheduleRequest(_message.Message):
    __slots__ = ("name", "cron", "time_zone", "paused", "missed", "task", "keep_pause", "declared_by")
    NAME_FIELD_NUMBER: _ClassVar[int]
    CRON_FIELD_NUMBER: _ClassVar[int]
    TIME_ZONE_FIELD_NUMBER: _ClassVar[int]
    PAUSED_FIELD_NUMBER: _ClassVar[int]
    MISSED_FIELD_NUMBER: _ClassVar[int]
    TASK_FIELD_NUMBER: _ClassVar[int]
    KEEP_PAUSE_FIELD_NUMBER: _ClassVar[int]
    DECLARED_BY_FIELD_NUMBER: _ClassVar[int]
    name: str
    cron: str
    time_zone: str
    paused: bool
    missed: MissedTicks
    task: _corndogs_pb2.SubmitTaskRequest
    keep_pause: bool
    declared_by: str
    def __init__(self, name: _Optional[str] = ..., cron: _Optional[str] = ..., time_zone: _Optional[str] = ..., paused: bool = ..., missed: _Optional[_Union[MissedTicks, str]] = ..., task: _Optional[_Union[_corndogs_pb2.SubmitTaskRequest, _Mapping]] = ..., keep_pause: bool = ..., declared_by: _Optional[str] = ...) -> None: ...

class PutScheduleResponse(_message.Message):
    __slots__ = ("schedule",)
    SCHEDULE_FIELD_NUMBER: _ClassVar[int]
    schedule: Schedule
    def __init__(self, schedule: _Optional[_Union[Schedule, _Mapping]] = ...) -> None: ...

class Schedule(_message.Message):
    __slots__ = ("name", "cron", "time_zone", "paused", "missed", "task", "next_tick", "last_tick", "last_task_uuid", "submitted", "skipped", "next_ticks", "last_skipped", "skip_reason", "recent", "last_success", "consecutive_failures", "failed_attempts", "declared_by", "author", "is_author_denied", "is_paused_by_file", "is_taken_from_file")
    NAME_FIELD_NUMBER: _ClassVar[int]
    CRON_FIELD_NUMBER: _ClassVar[int]
    TIME_ZONE_FIELD_NUMBER: _ClassVar[int]
    PAUSED_FIELD_NUMBER: _ClassVar[int]
    MISSED_FIELD_NUMBER: _ClassVar[int]
    TASK_FIELD_NUMBER: _ClassVar[int]
    NEXT_TICK_FIELD_NUMBER: _ClassVar[int]
    LAST_TICK_FIELD_NUMBER: _ClassVar[int]
    LAST_TASK_UUID_FIELD_NUMBER: _ClassVar[int]
    SUBMITTED_FIELD_NUMBER: _ClassVar[int]
    SKIPPED_FIELD_NUMBER: _ClassVar[int]
    NEXT_TICKS_FIELD_NUMBER: _ClassVar[int]
    LAST_SKIPPED_FIELD_NUMBER: _ClassVar[int]
    SKIP_REASON_FIELD_NUMBER: _ClassVar[int]
    RECENT_FIELD_NUMBER: _ClassVar[int]
    LAST_SUCCESS_FIELD_NUMBER: _ClassVar[int]
    CONSECUTIVE_FAILURES_FIELD_NUMBER: _ClassVar[int]
    FAILED_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    DECLARED_BY_FIELD_NUMBER: _ClassVar[int]
    AUTHOR_FIELD_NUMBER: _ClassVar[int]
    IS_AUTHOR_DENIED_FIELD_NUMBER: _ClassVar[int]
    IS_PAUSED_BY_FILE_FIELD_NUMBER: _ClassVar[int]
    IS_TAKEN_FROM_FILE_FIELD_NUMBER: _ClassVar[int]
    name: str
    cron: str
    time_zone: str
    paused: bool
    missed: MissedTicks
    task: _corndogs_pb2.SubmitTaskRequest
    next_tick: int
    last_tick: int
    last_task_uuid: str
    submitted: int
    skipped: int
    next_ticks: _containers.RepeatedScalarFieldContainer[int]
    last_skipped: int
    skip_reason: str
    recent: _containers.RepeatedCompositeFieldContainer[ScheduleOutcome]
    last_success: int
    consecutive_failures: int
    failed_attempts: int
    declared_by: str
    author: str
    is_author_denied: bool
    is_paused_by_file: bool
    is_taken_from_file: bool
    def __init__(self, name: _Optional[str] = ..., cron: _Optional[str] = ..., time_zone: _Optional[str] = ..., paused: bool = ..., missed: _Optional[_Union[MissedTicks, str]] = ..., task: _Optional[_Union[_corndogs_pb2.SubmitTaskRequest, _Mapping]] = ..., next_tick: _Optional[int] = ..., last_tick: _Optional[int] = ..., last_task_uuid: _Optional[str] = ..., submitted: _Optional[int] = ..., skipped: _Optional[int] = ..., next_ticks: _Optional[_Iterable[int]] = ..., last_skipped: _Optional[int] = ..., skip_reason: _Optional[str] = ..., recent: _Optional[_Iterable[_Union[ScheduleOutcome, _Mapping]]] = ..., last_success: _Optional[int] = ..., consecutive_failures: _Optional[int] = ..., failed_attempts: _Optional[int] = ..., declared_by: _Optional[str] = ..., author: _Optional[str] = ..., is_author_denied: bool = ..., is_paused_by_file: bool = ..., is_taken_from_file: bool = ...) -> None: ...

class CheckScheduleRequest(_message.Message):
    __slots__ = ("schedule",)
    SCHEDULE_FIELD_NUMBER: _ClassVar[int]
    schedule: PutScheduleRequest
    def __init__(self, schedule: _Optional[_Union[PutScheduleRequest, _Mapping]] = ...) -> None: ...

class CheckScheduleResponse(_message.Message):
    __slots__ = ("schedule",)
    SCHEDULE_FIELD_NUMBER: _ClassVar[int]
    schedule: Schedule
    def __init__(self, schedule: _Optional[_Union[Schedule, _Mapping]] = ...) -> None: ...

class GetScheduleRequest(_message.Message):
    __slots__ = ("name", "ticks")
    NAME_FIELD_NUMBER: _ClassVar[int]
    TICKS_FIELD_NUMBER: _ClassVar[int]
    name: str
    ticks: int
    def __init__(self, name: _Optional[str] = ..., ticks: _Optional[int] = ...) -> None: ...

class GetScheduleResponse(_message.Message):
    __slots__ = ("schedule",)
    SCHEDULE_FIELD_NUMBER: _ClassVar[int]
    schedule: Schedule
    def __init__(self, schedule: _Optional[_Union[Schedule, _Mapping]] = ...) -> None: ...

class ListSchedulesRequest(_message.Message):
    __slots__ = ("after", "limit")
    AFTER_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    after: str
    limit: int
    def __init__(self, after: _Optional[str] = ..., limit: _Optional[int] = ...) -> None: ...

class ListSchedulesResponse(_message.Message):
    __slots__ = ("schedules", "more")
    SCHEDULES_FIELD_NUMBER: _ClassVar[int]
    MORE_FIELD_NUMBER: _ClassVar[int]
    schedules: _containers.RepeatedCompositeFieldContainer[Schedule]
    more: bool
    def __init__(self, schedules: _Optional[_Iterable[_Union[Schedule, _Mapping]]] = ..., more: bool = ...) -> None: ...

class DeleteScheduleRequest(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class DeleteScheduleResponse(_message.Message):
    __slots__ = ("schedule",)
    SCHEDULE_FIELD_NUMBER: _ClassVar[int]
    schedule: Schedule
    def __init__(self, schedule: _Optional[_Union[Schedule, _Mapping]] = ...) -> None: ...

class RunScheduleRequest(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class RunScheduleResponse(_message.Message):
    __slots__ = ("task",)
    TASK_FIELD_NUMBER: _ClassVar[int]
    task: _corndogs_pb2.Task
    def __init__(self, task: _Optional[_Union[_corndogs_pb2.Task, _Mapping]] = ...) -> None: ...

class ScheduleOutcome(_message.Message):
    __slots__ = ("time", "is_manual", "task_uuid", "status", "run_time_us", "last_error")
    TIME_FIELD_NUMBER: _ClassVar[int]
    IS_MANUAL_FIELD_NUMBER: _ClassVar[int]
    TASK_UUID_FIELD_NUMBER: _ClassVar[int]
    STATUS_FIELD_NUMBER: _ClassVar[int]
    RUN_TIME_US_FIELD_NUMBER: _ClassVar[int]
    LAST_ERROR_FIELD_NUMBER: _ClassVar[int]
    time: int
    is_manual: bool
    task_uuid: str
    status: str
    run_time_us: int
    last_error: str
    def __init__(self, time: _Optional[int] = ..., is_manual: bool = ..., task_uuid: _Optional[str] = ..., status: _Optional[str] = ..., run_time_us: _Optional[int] = ..., last_error: _Optional[str] = ...) -> None: ...
