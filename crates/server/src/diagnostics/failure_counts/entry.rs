//! A task's contribution to the failure table.

use std::collections::HashMap;

use uuid::Uuid;

use crate::diagnostics::error_causes;
use crate::store::failed_tasks::FailedTask;
use crate::store::rows::{Name, SharedExtras};

/// The maximum number of errors with a cached cause. Tasks that fail together usually have the same error.
const MAX_CACHED_ERRORS: usize = 4096;
/// A task keeps failing once this many attempts have failed, over at least this time.
const PERSISTENT_FAILURES: i64 = 3;
const PERSISTENT_NS: i64 = 60_000_000_000;

/// A cache of the causes of recent errors.
#[derive(Default)]
pub struct CauseCache(HashMap<Name, Name>);

impl CauseCache {
    fn cause_of(&mut self, extras: &SharedExtras) -> Name {
        let masked = self.get_or_compute(&extras.last_error);
        match extras.error_details {
            Some(_) => error_causes::with_location(extras, &masked).into(),
            None => masked,
        }
    }

    fn get_or_compute(&mut self, error: &Name) -> Name {
        if let Some(cause) = self.0.get(error) {
            return cause.clone();
        }
        let cause = Name::from(error_causes::extract_cause(error));
        if self.0.len() >= MAX_CACHED_ERRORS {
            self.0.clear();
        }
        self.0.insert(error.clone(), cause.clone());
        cause
    }
}

/// A task as the failure table counts it. The same row always produces the same entry, so that the entry can be
/// subtracted later.
#[derive(Clone)]
pub struct FailureEntry {
    pub uuid: Uuid,
    pub queue: Name,
    pub stage: Name,
    /// The cause extracted from the last error; `None` if the task is neither dead nor being retried.
    pub cause: Option<Name>,
    pub is_dead: bool,
    /// Whether the task is dead and joins may be waiting for it.
    pub is_part: bool,
    /// When the last attempt failed, in nanoseconds since 1970. For a dead task without a failed attempt, the time of
    /// its last update.
    pub failed_ns: i64,
    /// When it last failed before its latest move.
    pub failed_before_move_ns: Option<i64>,
    /// Whether it is retried because its handler asked for that, without an error.
    pub is_requested: bool,
    /// Whether its retries have kept failing.
    pub is_persistent: bool,
    /// How long workers have been declining it.
    pub declined_for_ns: i64,
    /// The worker of the last failed attempt.
    pub worker: Name,
    /// The number of its most recent attempts that all ended with an expired lease.
    pub expired_leases: u64,
    /// When the first of those expired.
    pub first_expiry_ns: i64,
    pub extras: SharedExtras,
    /// The time and operator of each requeue.
    pub requeued: Vec<(i64, Name)>,
}

impl FailureEntry {
    pub fn from_task(task: FailedTask, causes: &mut CauseCache) -> Self {
        let is_counted = task.is_dead || task.is_retried();
        let (expired_leases, first_expiry_ns) = task
            .expired_leases()
            .fold((0, 0), |(count, _), one| (count + 1, one.at_ns));
        let failure = task.last_failure();
        let failed_ns = failure.map_or(task.update_time_ns, |failure| failure.at_ns);
        let first_ns = task.first_failure().map_or(failed_ns, |first| first.at_ns);
        let failures = task.extras.failures;
        // Immediate retries overflow a task's history.
        let has_failed_for_long = failures >= PERSISTENT_FAILURES
            && failed_ns - first_ns >= PERSISTENT_NS
            || failures >= 3 * PERSISTENT_FAILURES;
        let is_requested = !task.is_dead
            && match &task.extras.error_details {
                Some(details) => {
                    matches!(
                        &*details.error_type,
                        "Retry" | "RetryAfter" | "celery.exceptions.Retry"
                    )
                }
                None => *task.extras.last_error == *"the handler requested a retry",
            };
        let requeues = task
            .requeues()
            .map(|(operator, at_ns)| (at_ns, operator.clone()));
        Self {
            cause: is_counted.then(|| causes.cause_of(&task.extras)),
            expired_leases,
            first_expiry_ns,
            failed_ns,
            failed_before_move_ns: task.failure_before_move().map(|it| it.at_ns),
            is_requested,
            declined_for_ns: task.declined_for_ns,
            is_persistent: !task.is_dead && !is_requested && has_failed_for_long,
            worker: failure.map_or_else(Name::default, |failure| failure.worker.clone()),
            requeued: requeues.collect(),
            is_part: task.is_dead && task.extras.joins > 0,
            uuid: task.uuid,
            is_dead: task.is_dead,
            queue: task.queue,
            stage: task.stage,
            extras: task.extras,
        }
    }
}
