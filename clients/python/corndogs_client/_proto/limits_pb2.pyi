from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Limit(_message.Message):
    __slots__ = ("name", "queues", "by", "unit", "amount", "per", "amounts", "smooth", "count_from_end", "tiers", "unlimited_keys", "unlimited_tiers", "stage")
    class AmountsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    class TiersEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    NAME_FIELD_NUMBER: _ClassVar[int]
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    BY_FIELD_NUMBER: _ClassVar[int]
    UNIT_FIELD_NUMBER: _ClassVar[int]
    AMOUNT_FIELD_NUMBER: _ClassVar[int]
    PER_FIELD_NUMBER: _ClassVar[int]
    AMOUNTS_FIELD_NUMBER: _ClassVar[int]
    SMOOTH_FIELD_NUMBER: _ClassVar[int]
    COUNT_FROM_END_FIELD_NUMBER: _ClassVar[int]
    TIERS_FIELD_NUMBER: _ClassVar[int]
    UNLIMITED_KEYS_FIELD_NUMBER: _ClassVar[int]
    UNLIMITED_TIERS_FIELD_NUMBER: _ClassVar[int]
    STAGE_FIELD_NUMBER: _ClassVar[int]
    name: str
    queues: _containers.RepeatedScalarFieldContainer[str]
    by: _containers.RepeatedScalarFieldContainer[str]
    unit: str
    amount: int
    per: int
    amounts: _containers.ScalarMap[str, int]
    smooth: bool
    count_from_end: bool
    tiers: _containers.ScalarMap[str, int]
    unlimited_keys: _containers.RepeatedScalarFieldContainer[str]
    unlimited_tiers: _containers.RepeatedScalarFieldContainer[str]
    stage: str
    def __init__(self, name: _Optional[str] = ..., queues: _Optional[_Iterable[str]] = ..., by: _Optional[_Iterable[str]] = ..., unit: _Optional[str] = ..., amount: _Optional[int] = ..., per: _Optional[int] = ..., amounts: _Optional[_Mapping[str, int]] = ..., smooth: bool = ..., count_from_end: bool = ..., tiers: _Optional[_Mapping[str, int]] = ..., unlimited_keys: _Optional[_Iterable[str]] = ..., unlimited_tiers: _Optional[_Iterable[str]] = ..., stage: _Optional[str] = ...) -> None: ...

class SetLimitRequest(_message.Message):
    __slots__ = ("limit", "remove")
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    REMOVE_FIELD_NUMBER: _ClassVar[int]
    limit: Limit
    remove: bool
    def __init__(self, limit: _Optional[_Union[Limit, _Mapping]] = ..., remove: bool = ...) -> None: ...

class GetLimitsRequest(_message.Message):
    __slots__ = ("name", "max_keys", "find", "key")
    NAME_FIELD_NUMBER: _ClassVar[int]
    MAX_KEYS_FIELD_NUMBER: _ClassVar[int]
    FIND_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    name: str
    max_keys: int
    find: str
    key: str
    def __init__(self, name: _Optional[str] = ..., max_keys: _Optional[int] = ..., find: _Optional[str] = ..., key: _Optional[str] = ...) -> None: ...

class PauseLimitRequest(_message.Message):
    __slots__ = ("name", "key", "pause_for", "reason", "all_keys")
    NAME_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    PAUSE_FOR_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    ALL_KEYS_FIELD_NUMBER: _ClassVar[int]
    name: str
    key: str
    pause_for: int
    reason: str
    all_keys: bool
    def __init__(self, name: _Optional[str] = ..., key: _Optional[str] = ..., pause_for: _Optional[int] = ..., reason: _Optional[str] = ..., all_keys: bool = ...) -> None: ...

class GetLimitsResponse(_message.Message):
    __slots__ = ("limits", "uses", "preparing", "uncounted", "is_name_taken")
    LIMITS_FIELD_NUMBER: _ClassVar[int]
    USES_FIELD_NUMBER: _ClassVar[int]
    PREPARING_FIELD_NUMBER: _ClassVar[int]
    UNCOUNTED_FIELD_NUMBER: _ClassVar[int]
    IS_NAME_TAKEN_FIELD_NUMBER: _ClassVar[int]
    limits: _containers.RepeatedCompositeFieldContainer[Limit]
    uses: _containers.RepeatedCompositeFieldContainer[LimitUse]
    preparing: _containers.RepeatedScalarFieldContainer[str]
    uncounted: _containers.RepeatedCompositeFieldContainer[UncountedClaims]
    is_name_taken: bool
    def __init__(self, limits: _Optional[_Iterable[_Union[Limit, _Mapping]]] = ..., uses: _Optional[_Iterable[_Union[LimitUse, _Mapping]]] = ..., preparing: _Optional[_Iterable[str]] = ..., uncounted: _Optional[_Iterable[_Union[UncountedClaims, _Mapping]]] = ..., is_name_taken: bool = ...) -> None: ...

class UncountedClaims(_message.Message):
    __slots__ = ("limit", "missing_key", "missing_cost", "last_uuid")
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    MISSING_KEY_FIELD_NUMBER: _ClassVar[int]
    MISSING_COST_FIELD_NUMBER: _ClassVar[int]
    LAST_UUID_FIELD_NUMBER: _ClassVar[int]
    limit: str
    missing_key: int
    missing_cost: int
    last_uuid: str
    def __init__(self, limit: _Optional[str] = ..., missing_key: _Optional[int] = ..., missing_cost: _Optional[int] = ..., last_uuid: _Optional[str] = ...) -> None: ...

class LimitUse(_message.Message):
    __slots__ = ("limit", "key", "amount", "reserved", "spent", "waiting", "paused_until", "pause_reason", "next_back", "first_uuid", "first_needs", "queue", "oversized_uuid", "oversized_needs")
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    AMOUNT_FIELD_NUMBER: _ClassVar[int]
    RESERVED_FIELD_NUMBER: _ClassVar[int]
    SPENT_FIELD_NUMBER: _ClassVar[int]
    WAITING_FIELD_NUMBER: _ClassVar[int]
    PAUSED_UNTIL_FIELD_NUMBER: _ClassVar[int]
    PAUSE_REASON_FIELD_NUMBER: _ClassVar[int]
    NEXT_BACK_FIELD_NUMBER: _ClassVar[int]
    FIRST_UUID_FIELD_NUMBER: _ClassVar[int]
    FIRST_NEEDS_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    OVERSIZED_UUID_FIELD_NUMBER: _ClassVar[int]
    OVERSIZED_NEEDS_FIELD_NUMBER: _ClassVar[int]
    limit: str
    key: str
    amount: int
    reserved: int
    spent: int
    waiting: int
    paused_until: int
    pause_reason: str
    next_back: int
    first_uuid: str
    first_needs: int
    queue: str
    oversized_uuid: str
    oversized_needs: int
    def __init__(self, limit: _Optional[str] = ..., key: _Optional[str] = ..., amount: _Optional[int] = ..., reserved: _Optional[int] = ..., spent: _Optional[int] = ..., waiting: _Optional[int] = ..., paused_until: _Optional[int] = ..., pause_reason: _Optional[str] = ..., next_back: _Optional[int] = ..., first_uuid: _Optional[str] = ..., first_needs: _Optional[int] = ..., queue: _Optional[str] = ..., oversized_uuid: _Optional[str] = ..., oversized_needs: _Optional[int] = ...) -> None: ...
