from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class RetryBackoff(_message.Message):
    __slots__ = ("initial", "cap", "factor_percent", "jitter_percent")
    INITIAL_FIELD_NUMBER: _ClassVar[int]
    CAP_FIELD_NUMBER: _ClassVar[int]
    FACTOR_PERCENT_FIELD_NUMBER: _ClassVar[int]
    JITTER_PERCENT_FIELD_NUMBER: _ClassVar[int]
    initial: int
    cap: int
    factor_percent: int
    jitter_percent: int
    def __init__(self, initial: _Optional[int] = ..., cap: _Optional[int] = ..., factor_percent: _Optional[int] = ..., jitter_percent: _Optional[int] = ...) -> None: ...

class RateLimit(_message.Message):
    __slots__ = ("amount", "per")
    AMOUNT_FIELD_NUMBER: _ClassVar[int]
    PER_FIELD_NUMBER: _ClassVar[int]
    amount: int
    per: int
    def __init__(self, amount: _Optional[int] = ..., per: _Optional[int] = ...) -> None: ...

class QueueSettings(_message.Message):
    __slots__ = ("queue", "paused", "max_in_flight", "group_by", "max_in_flight_per_group", "max_claims_per_s", "max_waiting", "default_timeout", "default_claim_timeout", "retention", "default_max_attempts", "default_retry_backoff", "fair", "weights", "order_by", "dead_stops_order", "paused_until", "pause_reason", "max_waiting_per_group", "rate_limit", "payload_retention", "max_bytes", "dead_retention", "paused_functions", "due_order", "acceptable_wait", "time_limit", "paused_states", "stages")
    class WeightsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    PAUSED_FIELD_NUMBER: _ClassVar[int]
    MAX_IN_FLIGHT_FIELD_NUMBER: _ClassVar[int]
    GROUP_BY_FIELD_NUMBER: _ClassVar[int]
    MAX_IN_FLIGHT_PER_GROUP_FIELD_NUMBER: _ClassVar[int]
    MAX_CLAIMS_PER_S_FIELD_NUMBER: _ClassVar[int]
    MAX_WAITING_FIELD_NUMBER: _ClassVar[int]
    DEFAULT_TIMEOUT_FIELD_NUMBER: _ClassVar[int]
    DEFAULT_CLAIM_TIMEOUT_FIELD_NUMBER: _ClassVar[int]
    RETENTION_FIELD_NUMBER: _ClassVar[int]
    DEFAULT_MAX_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    DEFAULT_RETRY_BACKOFF_FIELD_NUMBER: _ClassVar[int]
    FAIR_FIELD_NUMBER: _ClassVar[int]
    WEIGHTS_FIELD_NUMBER: _ClassVar[int]
    ORDER_BY_FIELD_NUMBER: _ClassVar[int]
    DEAD_STOPS_ORDER_FIELD_NUMBER: _ClassVar[int]
    PAUSED_UNTIL_FIELD_NUMBER: _ClassVar[int]
    PAUSE_REASON_FIELD_NUMBER: _ClassVar[int]
    MAX_WAITING_PER_GROUP_FIELD_NUMBER: _ClassVar[int]
    RATE_LIMIT_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_RETENTION_FIELD_NUMBER: _ClassVar[int]
    MAX_BYTES_FIELD_NUMBER: _ClassVar[int]
    DEAD_RETENTION_FIELD_NUMBER: _ClassVar[int]
    PAUSED_FUNCTIONS_FIELD_NUMBER: _ClassVar[int]
    DUE_ORDER_FIELD_NUMBER: _ClassVar[int]
    ACCEPTABLE_WAIT_FIELD_NUMBER: _ClassVar[int]
    TIME_LIMIT_FIELD_NUMBER: _ClassVar[int]
    PAUSED_STATES_FIELD_NUMBER: _ClassVar[int]
    STAGES_FIELD_NUMBER: _ClassVar[int]
    queue: str
    paused: bool
    max_in_flight: int
    group_by: str
    max_in_flight_per_group: int
    max_claims_per_s: int
    max_waiting: int
    default_timeout: int
    default_claim_timeout: int
    retention: int
    default_max_attempts: int
    default_retry_backoff: RetryBackoff
    fair: bool
    weights: _containers.ScalarMap[str, int]
    order_by: _containers.RepeatedScalarFieldContainer[str]
    dead_stops_order: bool
    paused_until: int
    pause_reason: str
    max_waiting_per_group: int
    rate_limit: RateLimit
    payload_retention: int
    max_bytes: int
    dead_retention: int
    paused_functions: _containers.RepeatedCompositeFieldContainer[PausedFunction]
    due_order: bool
    acceptable_wait: int
    time_limit: int
    paused_states: _containers.RepeatedCompositeFieldContainer[PausedState]
    stages: _containers.RepeatedCompositeFieldContainer[StageSettings]
    def __init__(self, queue: _Optional[str] = ..., paused: bool = ..., max_in_flight: _Optional[int] = ..., group_by: _Optional[str] = ..., max_in_flight_per_group: _Optional[int] = ..., max_claims_per_s: _Optional[int] = ..., max_waiting: _Optional[int] = ..., default_timeout: _Optional[int] = ..., default_claim_timeout: _Optional[int] = ..., retention: _Optional[int] = ..., default_max_attempts: _Optional[int] = ..., default_retry_backoff: _Optional[_Union[RetryBackoff, _Mapping]] = ..., fair: bool = ..., weights: _Optional[_Mapping[str, int]] = ..., order_by: _Optional[_Iterable[str]] = ..., dead_stops_order: bool = ..., paused_until: _Optional[int] = ..., pause_reason: _Optional[str] = ..., max_waiting_per_group: _Optional[int] = ..., rate_limit: _Optional[_Union[RateLimit, _Mapping]] = ..., payload_retention: _Optional[int] = ..., max_bytes: _Optional[int] = ..., dead_retention: _Optional[int] = ..., paused_functions: _Optional[_Iterable[_Union[PausedFunction, _Mapping]]] = ..., due_order: bool = ..., acceptable_wait: _Optional[int] = ..., time_limit: _Optional[int] = ..., paused_states: _Optional[_Iterable[_Union[PausedState, _Mapping]]] = ..., stages: _Optional[_Iterable[_Union[StageSettings, _Mapping]]] = ...) -> None: ...

class StageSettings(_message.Message):
    __slots__ = ("stage", "max_attempts", "retry_backoff", "claim_timeout", "time_limit", "max_in_flight", "rate_limit", "acceptable_wait", "max_wait", "after_max_wait", "releases_key")
    STAGE_FIELD_NUMBER: _ClassVar[int]
    MAX_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    RETRY_BACKOFF_FIELD_NUMBER: _ClassVar[int]
    CLAIM_TIMEOUT_FIELD_NUMBER: _ClassVar[int]
    TIME_LIMIT_FIELD_NUMBER: _ClassVar[int]
    MAX_IN_FLIGHT_FIELD_NUMBER: _ClassVar[int]
    RATE_LIMIT_FIELD_NUMBER: _ClassVar[int]
    ACCEPTABLE_WAIT_FIELD_NUMBER: _ClassVar[int]
    MAX_WAIT_FIELD_NUMBER: _ClassVar[int]
    AFTER_MAX_WAIT_FIELD_NUMBER: _ClassVar[int]
    RELEASES_KEY_FIELD_NUMBER: _ClassVar[int]
    stage: str
    max_attempts: int
    retry_backoff: RetryBackoff
    claim_timeout: int
    time_limit: int
    max_in_flight: int
    rate_limit: RateLimit
    acceptable_wait: int
    max_wait: int
    after_max_wait: str
    releases_key: bool
    def __init__(self, stage: _Optional[str] = ..., max_attempts: _Optional[int] = ..., retry_backoff: _Optional[_Union[RetryBackoff, _Mapping]] = ..., claim_timeout: _Optional[int] = ..., time_limit: _Optional[int] = ..., max_in_flight: _Optional[int] = ..., rate_limit: _Optional[_Union[RateLimit, _Mapping]] = ..., acceptable_wait: _Optional[int] = ..., max_wait: _Optional[int] = ..., after_max_wait: _Optional[str] = ..., releases_key: bool = ...) -> None: ...

class SetStage(_message.Message):
    __slots__ = ("stage", "max_attempts", "retry_backoff", "claim_timeout", "time_limit", "max_in_flight", "rate_limit", "acceptable_wait", "max_wait", "after_max_wait", "releases_key", "clear")
    STAGE_FIELD_NUMBER: _ClassVar[int]
    MAX_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    RETRY_BACKOFF_FIELD_NUMBER: _ClassVar[int]
    CLAIM_TIMEOUT_FIELD_NUMBER: _ClassVar[int]
    TIME_LIMIT_FIELD_NUMBER: _ClassVar[int]
    MAX_IN_FLIGHT_FIELD_NUMBER: _ClassVar[int]
    RATE_LIMIT_FIELD_NUMBER: _ClassVar[int]
    ACCEPTABLE_WAIT_FIELD_NUMBER: _ClassVar[int]
    MAX_WAIT_FIELD_NUMBER: _ClassVar[int]
    AFTER_MAX_WAIT_FIELD_NUMBER: _ClassVar[int]
    RELEASES_KEY_FIELD_NUMBER: _ClassVar[int]
    CLEAR_FIELD_NUMBER: _ClassVar[int]
    stage: str
    max_attempts: int
    retry_backoff: RetryBackoff
    claim_timeout: int
    time_limit: int
    max_in_flight: int
    rate_limit: RateLimit
    acceptable_wait: int
    max_wait: int
    after_max_wait: str
    releases_key: bool
    clear: bool
    def __init__(self, stage: _Optional[str] = ..., max_attempts: _Optional[int] = ..., retry_backoff: _Optional[_Union[RetryBackoff, _Mapping]] = ..., claim_timeout: _Optional[int] = ..., time_limit: _Optional[int] = ..., max_in_flight: _Optional[int] = ..., rate_limit: _Optional[_Union[RateLimit, _Mapping]] = ..., acceptable_wait: _Optional[int] = ..., max_wait: _Optional[int] = ..., after_max_wait: _Optional[str] = ..., releases_key: bool = ..., clear: bool = ...) -> None: ...

class PausedState(_message.Message):
    __slots__ = ("state", "since", "paused_until", "reason")
    STATE_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    PAUSED_UNTIL_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    state: str
    since: int
    paused_until: int
    reason: str
    def __init__(self, state: _Optional[str] = ..., since: _Optional[int] = ..., paused_until: _Optional[int] = ..., reason: _Optional[str] = ...) -> None: ...

class PauseState(_message.Message):
    __slots__ = ("state", "paused", "pause_for", "reason")
    STATE_FIELD_NUMBER: _ClassVar[int]
    PAUSED_FIELD_NUMBER: _ClassVar[int]
    PAUSE_FOR_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    state: str
    paused: bool
    pause_for: int
    reason: str
    def __init__(self, state: _Optional[str] = ..., paused: bool = ..., pause_for: _Optional[int] = ..., reason: _Optional[str] = ...) -> None: ...

class PausedFunction(_message.Message):
    __slots__ = ("function", "since", "paused_until", "reason")
    FUNCTION_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    PAUSED_UNTIL_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    function: str
    since: int
    paused_until: int
    reason: str
    def __init__(self, function: _Optional[str] = ..., since: _Optional[int] = ..., paused_until: _Optional[int] = ..., reason: _Optional[str] = ...) -> None: ...

class PauseFunction(_message.Message):
    __slots__ = ("function", "paused", "pause_for", "reason")
    FUNCTION_FIELD_NUMBER: _ClassVar[int]
    PAUSED_FIELD_NUMBER: _ClassVar[int]
    PAUSE_FOR_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    function: str
    paused: bool
    pause_for: int
    reason: str
    def __init__(self, function: _Optional[str] = ..., paused: bool = ..., pause_for: _Optional[int] = ..., reason: _Optional[str] = ...) -> None: ...

class SetQueueRequest(_message.Message):
    __slots__ = ("queue", "paused", "max_in_flight", "group_by", "max_in_flight_per_group", "max_claims_per_s", "max_waiting", "default_timeout", "default_claim_timeout", "retention", "default_max_attempts", "default_retry_backoff", "fair", "weights", "order_by", "dead_stops_order", "pause_for", "pause_reason", "max_waiting_per_group", "rate_limit", "payload_retention", "max_bytes", "dead_retention", "pause_function", "due_order", "acceptable_wait", "time_limit", "pause_state", "stage")
    class WeightsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    PAUSED_FIELD_NUMBER: _ClassVar[int]
    MAX_IN_FLIGHT_FIELD_NUMBER: _ClassVar[int]
    GROUP_BY_FIELD_NUMBER: _ClassVar[int]
    MAX_IN_FLIGHT_PER_GROUP_FIELD_NUMBER: _ClassVar[int]
    MAX_CLAIMS_PER_S_FIELD_NUMBER: _ClassVar[int]
    MAX_WAITING_FIELD_NUMBER: _ClassVar[int]
    DEFAULT_TIMEOUT_FIELD_NUMBER: _ClassVar[int]
    DEFAULT_CLAIM_TIMEOUT_FIELD_NUMBER: _ClassVar[int]
    RETENTION_FIELD_NUMBER: _ClassVar[int]
    DEFAULT_MAX_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    DEFAULT_RETRY_BACKOFF_FIELD_NUMBER: _ClassVar[int]
    FAIR_FIELD_NUMBER: _ClassVar[int]
    WEIGHTS_FIELD_NUMBER: _ClassVar[int]
    ORDER_BY_FIELD_NUMBER: _ClassVar[int]
    DEAD_STOPS_ORDER_FIELD_NUMBER: _ClassVar[int]
    PAUSE_FOR_FIELD_NUMBER: _ClassVar[int]
    PAUSE_REASON_FIELD_NUMBER: _ClassVar[int]
    MAX_WAITING_PER_GROUP_FIELD_NUMBER: _ClassVar[int]
    RATE_LIMIT_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_RETENTION_FIELD_NUMBER: _ClassVar[int]
    MAX_BYTES_FIELD_NUMBER: _ClassVar[int]
    DEAD_RETENTION_FIELD_NUMBER: _ClassVar[int]
    PAUSE_FUNCTION_FIELD_NUMBER: _ClassVar[int]
    DUE_ORDER_FIELD_NUMBER: _ClassVar[int]
    ACCEPTABLE_WAIT_FIELD_NUMBER: _ClassVar[int]
    TIME_LIMIT_FIELD_NUMBER: _ClassVar[int]
    PAUSE_STATE_FIELD_NUMBER: _ClassVar[int]
    STAGE_FIELD_NUMBER: _ClassVar[int]
    queue: str
    paused: bool
    max_in_flight: int
    group_by: str
    max_in_flight_per_group: int
    max_claims_per_s: int
    max_waiting: int
    default_timeout: int
    default_claim_timeout: int
    retention: int
    default_max_attempts: int
    default_retry_backoff: RetryBackoff
    fair: bool
    weights: _containers.ScalarMap[str, int]
    order_by: _containers.RepeatedScalarFieldContainer[str]
    dead_stops_order: bool
    pause_for: int
    pause_reason: str
    max_waiting_per_group: int
    rate_limit: RateLimit
    payload_retention: int
    max_bytes: int
    dead_retention: int
    pause_function: PauseFunction
    due_order: bool
    acceptable_wait: int
    time_limit: int
    pause_state: PauseState
    stage: SetStage
    def __init__(self, queue: _Optional[str] = ..., paused: bool = ..., max_in_flight: _Optional[int] = ..., group_by: _Optional[str] = ..., max_in_flight_per_group: _Optional[int] = ..., max_claims_per_s: _Optional[int] = ..., max_waiting: _Optional[int] = ..., default_timeout: _Optional[int] = ..., default_claim_timeout: _Optional[int] = ..., retention: _Optional[int] = ..., default_max_attempts: _Optional[int] = ..., default_retry_backoff: _Optional[_Union[RetryBackoff, _Mapping]] = ..., fair: bool = ..., weights: _Optional[_Mapping[str, int]] = ..., order_by: _Optional[_Iterable[str]] = ..., dead_stops_order: bool = ..., pause_for: _Optional[int] = ..., pause_reason: _Optional[str] = ..., max_waiting_per_group: _Optional[int] = ..., rate_limit: _Optional[_Union[RateLimit, _Mapping]] = ..., payload_retention: _Optional[int] = ..., max_bytes: _Optional[int] = ..., dead_retention: _Optional[int] = ..., pause_function: _Optional[_Union[PauseFunction, _Mapping]] = ..., due_order: bool = ..., acceptable_wait: _Optional[int] = ..., time_limit: _Optional[int] = ..., pause_state: _Optional[_Union[PauseState, _Mapping]] = ..., stage: _Optional[_Union[SetStage, _Mapping]] = ...) -> None: ...

class SetQueueResponse(_message.Message):
    __slots__ = ("settings", "retries")
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    RETRIES_FIELD_NUMBER: _ClassVar[int]
    settings: QueueSettings
    retries: str
    def __init__(self, settings: _Optional[_Union[QueueSettings, _Mapping]] = ..., retries: _Optional[str] = ...) -> None: ...

class GetQueueRequest(_message.Message):
    __slots__ = ("queue", "max_groups", "after_group", "largest_first")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    MAX_GROUPS_FIELD_NUMBER: _ClassVar[int]
    AFTER_GROUP_FIELD_NUMBER: _ClassVar[int]
    LARGEST_FIRST_FIELD_NUMBER: _ClassVar[int]
    queue: str
    max_groups: int
    after_group: str
    largest_first: bool
    def __init__(self, queue: _Optional[str] = ..., max_groups: _Optional[int] = ..., after_group: _Optional[str] = ..., largest_first: bool = ...) -> None: ...

class GetQueueResponse(_message.Message):
    __slots__ = ("settings", "figures", "groups", "has_more_groups", "retention", "trimmed_retention", "accepts_rate_limit", "payload_retention", "max_payload", "retries", "default_retention", "read_at")
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    FIGURES_FIELD_NUMBER: _ClassVar[int]
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    HAS_MORE_GROUPS_FIELD_NUMBER: _ClassVar[int]
    RETENTION_FIELD_NUMBER: _ClassVar[int]
    TRIMMED_RETENTION_FIELD_NUMBER: _ClassVar[int]
    ACCEPTS_RATE_LIMIT_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_RETENTION_FIELD_NUMBER: _ClassVar[int]
    MAX_PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    RETRIES_FIELD_NUMBER: _ClassVar[int]
    DEFAULT_RETENTION_FIELD_NUMBER: _ClassVar[int]
    READ_AT_FIELD_NUMBER: _ClassVar[int]
    settings: QueueSettings
    figures: QueueFigures
    groups: _containers.RepeatedCompositeFieldContainer[GroupFigures]
    has_more_groups: bool
    retention: int
    trimmed_retention: int
    accepts_rate_limit: bool
    payload_retention: int
    max_payload: int
    retries: str
    default_retention: DefaultRetention
    read_at: int
    def __init__(self, settings: _Optional[_Union[QueueSettings, _Mapping]] = ..., figures: _Optional[_Union[QueueFigures, _Mapping]] = ..., groups: _Optional[_Iterable[_Union[GroupFigures, _Mapping]]] = ..., has_more_groups: bool = ..., retention: _Optional[int] = ..., trimmed_retention: _Optional[int] = ..., accepts_rate_limit: bool = ..., payload_retention: _Optional[int] = ..., max_payload: _Optional[int] = ..., retries: _Optional[str] = ..., default_retention: _Optional[_Union[DefaultRetention, _Mapping]] = ..., read_at: _Optional[int] = ...) -> None: ...

class DefaultRetention(_message.Message):
    __slots__ = ("retention", "payload_retention", "is_archive_full")
    RETENTION_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_RETENTION_FIELD_NUMBER: _ClassVar[int]
    IS_ARCHIVE_FULL_FIELD_NUMBER: _ClassVar[int]
    retention: int
    payload_retention: int
    is_archive_full: bool
    def __init__(self, retention: _Optional[int] = ..., payload_retention: _Optional[int] = ..., is_archive_full: bool = ...) -> None: ...

class GroupFigures(_message.Message):
    __slots__ = ("group", "waiting", "in_flight", "delayed")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    WAITING_FIELD_NUMBER: _ClassVar[int]
    IN_FLIGHT_FIELD_NUMBER: _ClassVar[int]
    DELAYED_FIELD_NUMBER: _ClassVar[int]
    group: str
    waiting: int
    in_flight: int
    delayed: int
    def __init__(self, group: _Optional[str] = ..., waiting: _Optional[int] = ..., in_flight: _Optional[int] = ..., delayed: _Optional[int] = ...) -> None: ...

class QueueFigures(_message.Message):
    __slots__ = ("waiting", "in_flight", "delayed", "claims_used", "paused_since", "regrouping", "statuses", "stored_bytes", "live_bytes")
    class StatusesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    class StoredBytesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    WAITING_FIELD_NUMBER: _ClassVar[int]
    IN_FLIGHT_FIELD_NUMBER: _ClassVar[int]
    DELAYED_FIELD_NUMBER: _ClassVar[int]
    CLAIMS_USED_FIELD_NUMBER: _ClassVar[int]
    PAUSED_SINCE_FIELD_NUMBER: _ClassVar[int]
    REGROUPING_FIELD_NUMBER: _ClassVar[int]
    STATUSES_FIELD_NUMBER: _ClassVar[int]
    STORED_BYTES_FIELD_NUMBER: _ClassVar[int]
    LIVE_BYTES_FIELD_NUMBER: _ClassVar[int]
    waiting: int
    in_flight: int
    delayed: int
    claims_used: int
    paused_since: int
    regrouping: bool
    statuses: _containers.ScalarMap[str, int]
    stored_bytes: _containers.ScalarMap[str, int]
    live_bytes: int
    def __init__(self, waiting: _Optional[int] = ..., in_flight: _Optional[int] = ..., delayed: _Optional[int] = ..., claims_used: _Optional[int] = ..., paused_since: _Optional[int] = ..., regrouping: bool = ..., statuses: _Optional[_Mapping[str, int]] = ..., stored_bytes: _Optional[_Mapping[str, int]] = ..., live_bytes: _Optional[int] = ...) -> None: ...

class ListQueueSettingsRequest(_message.Message):
    __slots__ = ("after_queue", "limit")
    AFTER_QUEUE_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    after_queue: str
    limit: int
    def __init__(self, after_queue: _Optional[str] = ..., limit: _Optional[int] = ...) -> None: ...

class ListQueueSettingsResponse(_message.Message):
    __slots__ = ("queues", "more")
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    MORE_FIELD_NUMBER: _ClassVar[int]
    queues: _containers.RepeatedCompositeFieldContainer[QueueSettings]
    more: bool
    def __init__(self, queues: _Optional[_Iterable[_Union[QueueSettings, _Mapping]]] = ..., more: bool = ...) -> None: ...
