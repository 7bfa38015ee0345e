//! The cluster version, which determines how commands behave, how rows are encoded, and what a snapshot contains.
//!
//! The version is part of the replicated state, so all nodes switch to a new one at the same log entry. The leader
//! raises it once every member supports a higher one, so that no node writes data that another member can't read. A
//! change that adds a version must preserve the behaviour of the earlier ones.
//!
//! A node rejects a state, a snapshot or a log entry of a version that it doesn't support.

/// The version of an empty state, at which every log begins.
pub const FIRST: u32 = 1;
/// The oldest version at which this binary serves calls. It only replays the logs of earlier ones.
pub const OLDEST_SERVED: u32 = 10;
/// The newest version that this binary supports.
pub const NEWEST: u32 = 11;
/// A version for tests, which no release will use. Only debug builds support it.
#[cfg(debug_assertions)]
pub const TEST_VERSION: u32 = 1_000_000;

/// A behaviour that earlier cluster versions lack. Test for it with `has` of a view or node, or with [`Gate::is_in`].
#[derive(Clone, Copy, Debug)]
pub struct Gate {
    /// The first version with this behaviour.
    pub since: u32,
}

impl Gate {
    /// Whether a cluster version has this behaviour.
    #[inline]
    pub const fn is_in(self, version: u32) -> bool {
        version >= self.since
    }
}

macro_rules! gates {
    ($($since:literal $name:ident $doc:literal)+) => {
        $(#[doc = $doc] pub const $name: Gate = Gate { since: $since };)+
    };
}

// Old logs are replayed with these versions, so a released row never changes. Queue settings have theirs in `queue_settings`.
gates! {
    2 CALLER_SCOPES "Idempotency keys and sessions are scoped to their callers."
    2 OPERATOR_HISTORY "Tasks record the operators who changed them."
    2 DEAD_TASKS_LOSE_KEYS "A submit takes the unique key of a dead task."
    2 DUPLICATE_OUTCOME "A submit reports that its unique key was held."

    3 WORKFLOWS "Tasks have results, start deadlines, dependencies and runs."
    3 RETRY_DEFAULTS "Queues have defaults for attempts and backoff."
    3 UNTRIED_FAILURES "A worker can release a task without using an attempt."
    3 PROGRESS "Extending a lease records the task's progress."
    3 BULK_LIST_SCANS "Bulk operations scan only the lists that contain the matching tasks."
    3 STATISTICS_SUMS "The statistics include sums over all queues."

    4 LIMITS "Limits, costs, fair scheduling, ordering and timed pauses are available."
    4 GROUPS_BY_RUN "The group key `run` defaults to the task's run."
    4 RUN_SCOPES "Runs are counted and canceled by queue, and a cancellation can be undone."
    4 QUEUE_SCOPES "A uuid refers only to a task in a queue for which the caller was authorized."
    4 BATCH_REFERENCES "A completion can refer to the next tasks of earlier ones in its batch."
    4 COMPLETION_OPERATORS "Tasks record the operators who completed them."
    4 REFRESHED_OUTCOMES "An outcome shows a task as archived if the same command archived it."
    4 SUPERSEDED_FAILURES "A newer payload for a unique key supersedes one that has failed."
    4 EXACT_WAITING_COUNTS "Dead tasks use no `max_waiting` slot, and blocked joins free none."
    4 DEAD_TASKS_LOSE_DELAYS "Moving a task to `dead` clears its delay."
    4 DEADLINES_FOLLOW_DELAYS "A start deadline moves if a clock jump moves the end of the delay."
    4 SMALL_BACKLOG_STEPS "A log entry processes only a few timers while they have a backlog."
    4 CLOCK_RESETS "The wall time can be reset."
    4 CLUSTER_ID "The state records the cluster that it belongs to."
    4 MERGED_AUDIT_RECORDS "The calls of a bulk operation share one audit record."
    4 SKIP_REASONS "Schedules record when and why they skipped a tick."
    4 REJECTION_COUNTS "The statistics count the tasks that a full queue rejected."
    4 FIRST_FAILURE_COUNTS "The statistics count the first failures of tasks."
    4 ADDED_FIELD_SIZES "The size of a claim includes the task fields that were added up to version 4."

    5 STEPS "Tasks have durable steps and signals."
    5 STEP_FIELD_SIZES "The size of a claim includes the task fields that were added with steps."
    5 FAILURE_CAUSES "Every failed attempt records its cause."
    5 THROTTLED_COUNTS "A release that uses no attempt counts as throttled instead of failed."
    5 BOUNDED_HISTORY "History is bounded by size."
    5 CLAIMS_SKIP_EXPIRED "Claims skip expired tasks that are not archived yet."
    5 GROUP_REVIEWS "Groups are re-evaluated in steps after a change to settings or limits."
    5 FAIR_QUEUES "Fair queues alternate with each other, and are weighted by cost."
    5 OVERSIZED_TASKS_YIELD "Oversized tasks don't block others."
    5 LIMIT_QUEUE_CHANGES "A limit's queues can change, so commands recheck their authorization."
    5 SEPARATE_KEY_PAUSES "Resuming a limit resumes its keys only on request."
    5 DEFAULT_RUNS "A task gets a run if a limit by `run` needs one."
    5 UNCOUNTED_CLAIMS "Limits record the claims that lack their key or cost."

    6 RETAINED_PARTS "The parts of a live join stay in the archive."
    6 ANCESTRY "The state records the restores that led to the cluster, and the clusters that they superseded."
    6 REMOVALS "The state records removed nodes, so that they cannot add themselves again."
    6 PAYLOAD_BUDGETS "A step that handles many tasks ends early if their payloads are large."
    6 SHARED_PAYLOADS "Idempotency records and snapshots refer to large payloads instead of containing them."
    6 RETRY_FALLBACKS "A failure can supply the backoff and the maximum attempts of a task that has none."
    6 DECLINED_TASKS "A task that one worker cannot run is offered to other workers."
    6 QUEUE_WEIGHTS "A claim can weight its queues."
    6 RECORDS "Keyed records are available."
    6 LOST_ATTEMPT_REPORTS "A task whose last lease has expired can be delivered again, so that a worker reports its failure."
    6 QUEUE_RATE_LIMITS "A queue's settings include a rate limit with a sliding window."
    6 STEP_RECOVERY "Steps have retry policies and saved failures, handlers can handle cancellation, and tasks have inboxes."
    6 RESUMED_COSTS "A resumed task reserves its costs again, and reported usage replaces them."
    6 HELD_ORDERING_KEYS "A task holds its ordering key while it waits for its next claim."
    6 KEPT_PAYLOADS "The archive can keep payloads and step values."
    6 ACTIVITY_DETAILS "Tasks record when they advance, and the statistics when workers appear and tasks are delayed."
    6 FUNCTION_STATISTICS "The statistics count attempts by function."
    6 SCHEDULE_OUTCOMES "Schedules record the outcomes of their tasks, and can have intervals."
    6 DELEGATED_CLAIMS "Sessions have fences, so the leader can claim for the worker streams of followers."

    7 RECORD_EVICTION "The state counts evicted records, and eviction spares a record that has gained an entry."
    7 ENTRY_BUDGETS "An entry that finishes many tasks leaves their steps to later entries once it has written many values."
    7 HANDLER_REPORTS "Workers report when their handlers start and end, and a task that never began uses no limit."
    7 AUTOMATIC_PREFETCH "A claim can take further short tasks for its worker's buffer."
    7 STRICT_ORDER "A claim can serve its queues in strict order."
    7 FRAMEWORK_TASKS "Tasks are indexed by their framework's id, and record when they were requeued."
    7 STEP_ORDER "A task's events have one order, the server decides races, and several branches can receive a cancellation."
    7 STEP_HANDOVERS "A dead task passes on its messages, a signal by uuid stays after a lost race, and saved steps are not superseded."
    7 VALUE_REPAIR "A value that has no intact copy can be given up. Stored suspensions and backups refer to payloads instead of repeating them."
    7 INCIDENTS "The state stores incidents, and the leader submits their notifications."
    7 OPERATOR_SIGNALS "The audit log retains an operator's signals and messages as operations."

    8 KEYLESS_HOLDS "Every handler that outlives its attempt has a hold, and its worker's claims skip the retry."
    8 HOLD_ENDS "A forced cancellation ends a task's holds, and a heartbeat's timeout applies to its hold."
    8 CRASH_COUNTS "A lease that expires during a shutdown is no crash, and a saved step resets the count of crashes."
    8 UNCONFIRMED_KEYS "A task with an ordering key or a concurrency limit starts without a confirmation, if its worker detects late deliveries."
    8 UNREPORTED_EXPIRIES "A task whose lease expires before its reported start has no backoff, and obeys a missed cancellation."
    8 DUE_ORDER "A framework's task joins its queue when it becomes due, and so does any task if its queue has that setting."
    8 EXPIRY_FIELD_SIZE "The size of a claim includes the field `is_lease_expired`."
    8 IMPORTED_DEATHS "A task that is submitted as dead can bring the error and the time of its death."
    8 RETRY_TIMESTAMPS "A retry that a worker has requested for a timestamp follows the wall clock."
    8 STRICT_CANCEL "A handler can have every new operation receive its cancellation, and caught failures keep their error's state."
    8 FUNCTION_KEYS "A task that holds a unique key neither gets another function's payload nor becomes its child."
    8 DEFAULT_RETRY_CAPS "A backoff without a cap gets the default one, if the task has a client library's default attempts."
    8 FAIR_SIGNAL_RECORDS "The audit log drops the most common signals first, and no signal evicts an operation."

    9 WAIT_TIMEOUT_COUNTS "The statistics distinguish the timeouts of waiting tasks from failed attempts."
    9 RETURN_STATES "A task returns to the state that it was claimed from, unless a call names another."
    9 UNRECEIVED_CLAIMS "A unary claim whose caller never received its tasks can be undone."
    9 CANCELED_HOLDERS "A submit waits behind a canceled task that holds its unique key, instead of merging into it."
    9 CANCEL_AFTER_FAILURE "After a strict cancellation, a step whose attempt has failed doesn't run again."
    9 ALIASED_KEYS "A submit replaces the payload of a task that has another name of its function."
    9 EXACT_JITTER "The default cap of a backoff adds no jitter."
    9 RESTORED_INCIDENTS "A cluster's restore separates the incidents from those of the backed-up cluster."
    9 RESERVED_FIELD_SIZES "The size of a claim has a fixed reserve for each task's numbers, so a new field needs no gate."
    9 SCHEDULE_CHANGES "A schedule with new times neither loses nor repeats a tick, and a replacement can keep its pause."

    10 STAGES "A task stores its stage, and a move to another one ends its backoff, clears its error and can delete its steps."
    10 MOVE_COUNTS "The statistics count the attempts that end with a move to another stage."
    10 BULK_CLAIM_TIMEOUTS "A bulk update's timeout replaces a task's claim timeout."
    10 OVERRUNS "A task stores the attempt that exceeded its queue's time limit, whose retry waits for the handler's end."
    10 LOG_OWNERS "A page of a task log stores its task's uuid and its retention, and can mark the log's deletion."
    10 SCHEDULE_SOURCES "A schedule stores who declared it, a pause keeps its author, and a denied author is a reason to skip a tick."

    11 LEASE_ONLY_TIMEOUTS "A heartbeat, bulk update or schedule starts the timeout of a waiting task only if its target is `dead`."
    11 JOINS_WAIT "A join that names no policy waits for a dead part, and a requeue of many tasks skips one that a part has made dead."
    11 LEASE_FENCING "A call with an attempt needs that attempt's lease, except for an outcome after the lease has only expired."
    11 MISMATCH_ERRORS "A call is rejected if its queue or state differs from the live task's."
    11 KEPT_FIELDS "An update with an attempt keeps the state and the priority that it omits."
    11 WALL_DEADLINES "A start deadline also passes by the wall time, so downtime doesn't extend it."
    11 SHARED_MISSING_KEYS "Tasks that lack a key of one of their queue's own limits share one amount."
    11 STRICT_BULK "Every node rejects a bulk operation that has no condition, or an unknown field."
    11 RESULT_MARKS "A completed task records that it had a result, so that its expiry can be reported."
    11 ERROR_DELETION "Deleting a task's logs also erases its errors."
    11 PROTECTED_PAUSES "A declaration of a schedule that names no source keeps the pause of an operator or a file."
    11 READ_MARKS "A move that keeps the steps marks the signals that its handler has read, so that they never count as unread."
    11 TICK_DEADLINES "The start deadline of a schedule's task counts from its tick, and a tick that has missed it is skipped."
    11 DISTINCT_PAYLOADS "An idempotency record has the payload of a task once, however often its outcome returns that task."
    11 MORE_GROUP_REVIEWS "Many groups are also re-evaluated in steps after a limit's pause expires, or a quota's override changes."
    11 STAGE_SETTINGS "A stage can have its own retry policy, lease, time limit, acceptable wait and deadline."
    11 STAGE_RETRIES "A retry policy is resolved at each submit, move and claim, a move resets the failures, and every failure backs off."
    11 STAGE_LIMITS "A limit can apply to one stage."
    11 ONE_RATE_LIMIT "A queue's `max_claims_per_s` is stored as its rate limit."
    11 KEYS_UNTIL_FINISHED "A task holds its ordering key from its first claim until it is archived, unless its stage releases the key."
}

/// Enables the test version in debug builds.
#[cfg(debug_assertions)]
const TEST_VERSION_ENV_VAR: &str = "CORNDOGS_MADE_UP_VERSION";

/// The newest version that this binary supports, or the test version if it is enabled.
pub fn max_supported() -> u32 {
    #[cfg(debug_assertions)]
    if std::env::var_os(TEST_VERSION_ENV_VAR).is_some() {
        return TEST_VERSION;
    }
    NEWEST
}
