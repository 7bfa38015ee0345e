//! The parts of responses that a caller with only the role `monitor` gets.
//!
//! Each function copies the permitted fields, so a new field is omitted until it is added here. Uuids are omitted too,
//! because they would let a caller who also has `submit` or `work` read the tasks.

use crate::proto::v1alpha1::{
    LimitUse, RunningTask, Schedule, ScheduleOutcome, SubmitTaskRequest, UncountedClaims,
};
use crate::store::keyed_limits::Limit;

/// The only metadata entry that is a name, and not content.
const FUNCTION_KEY: &str = "function";

pub fn running_task(task: &RunningTask) -> RunningTask {
    RunningTask {
        queue: task.queue.clone(),
        function: task.function.clone(),
        attempt: task.attempt,
        claim_time: task.claim_time,
        usual_us: task.usual_us,
        is_overdue: task.is_overdue,
        ..RunningTask::default()
    }
}

/// Whether a limit's keys are omitted. A run's name would let a caller who also has `submit` or `work` find its tasks.
pub fn hides_keys(limit: &Limit) -> bool {
    limit.kept.by.iter().any(|key| key == "run")
}

/// Omits the reason of a pause, which is a task's error if a worker has paused the key.
pub fn limit_use(usage: LimitUse) -> LimitUse {
    LimitUse {
        limit: usage.limit,
        key: usage.key,
        queue: usage.queue,
        amount: usage.amount,
        reserved: usage.reserved,
        spent: usage.spent,
        waiting: usage.waiting,
        paused_until: usage.paused_until,
        next_back: usage.next_back,
        first_needs: usage.first_needs,
        oversized_needs: usage.oversized_needs,
        ..LimitUse::default()
    }
}

pub fn uncounted_claims(claims: UncountedClaims) -> UncountedClaims {
    UncountedClaims {
        limit: claims.limit,
        missing_key: claims.missing_key,
        missing_cost: claims.missing_cost,
        ..UncountedClaims::default()
    }
}

/// Keeps the whole template if the caller may read its queue. Earlier tasks may be in other queues, so their outcomes
/// are always reduced.
pub fn schedule(schedule: Schedule, may_read: impl Fn(&str) -> bool) -> Schedule {
    Schedule {
        name: schedule.name,
        cron: schedule.cron,
        time_zone: schedule.time_zone,
        paused: schedule.paused,
        missed: schedule.missed,
        task: schedule.task.map(|task| match may_read(&task.queue) {
            true => task,
            false => template(task),
        }),
        next_tick: schedule.next_tick,
        next_ticks: schedule.next_ticks,
        last_tick: schedule.last_tick,
        submitted: schedule.submitted,
        skipped: schedule.skipped,
        last_skipped: schedule.last_skipped,
        skip_reason: schedule.skip_reason,
        recent: schedule.recent.into_iter().map(outcome).collect(),
        last_success: schedule.last_success,
        consecutive_failures: schedule.consecutive_failures,
        failed_attempts: schedule.failed_attempts,
        declared_by: schedule.declared_by,
        author: schedule.author,
        is_author_denied: schedule.is_author_denied,
        is_paused_by_file: schedule.is_paused_by_file,
        is_taken_from_file: schedule.is_taken_from_file,
        ..Schedule::default()
    }
}

fn template(mut task: SubmitTaskRequest) -> SubmitTaskRequest {
    let function = task.metadata.remove_entry(FUNCTION_KEY);
    SubmitTaskRequest {
        queue: task.queue,
        current_state: task.current_state,
        metadata: function.into_iter().collect(),
        ..SubmitTaskRequest::default()
    }
}

fn outcome(outcome: ScheduleOutcome) -> ScheduleOutcome {
    ScheduleOutcome {
        time: outcome.time,
        is_manual: outcome.is_manual,
        status: outcome.status,
        run_time_us: outcome.run_time_us,
        ..ScheduleOutcome::default()
    }
}
