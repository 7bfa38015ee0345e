//! Makes a command mean what it meant at the cluster version of its log entry.
//!
//! Versions before 10 are never served, but their logs are replayed, and must produce the same state on every node. During a
//! rolling upgrade, the newer nodes proposed fields that the older ones ignored. Those are cleared here, so that no rule has to
//! know when its field was added. Commands and fields that the newer nodes rejected are in no such log, and need nothing.
//!
//! A rule that has changed still checks its own gate, and any longer code for its old form is in a `replay` module next to it.

use corndogs_protocol::queue_settings::SCALARS;

use crate::proto::durable::{
    Claim, Complete, Extend, Fail, Release, SetQueue, command::Kind, fenced::Action,
};
use crate::version::{self, Gate};

/// The cluster version of a command.
#[derive(Clone, Copy)]
struct Version(u32);

/// Clears the fields of a command that this cluster version ignored.
pub(super) fn clear_ignored_fields(version: u32, kind: &mut Kind) {
    let at = Version(version);
    match kind {
        Kind::Claim(claim) => at.claim(claim),
        Kind::ClaimTasks(batch) => batch.next.iter_mut().for_each(|it| at.claim(it)),
        Kind::Fenced(fenced) => match &mut fenced.action {
            Some(Action::Claim(batch)) => batch.next.iter_mut().for_each(|it| at.claim(it)),
            Some(Action::Release(release)) => at.release(release),
            Some(Action::Withdraw(_)) | None => {}
        },
        Kind::Complete(complete) => at.complete(complete),
        Kind::CompleteTasks(batch) => batch.tasks.iter_mut().for_each(|it| at.complete(it)),
        Kind::Extend(extend) => at.extend(extend),
        Kind::Fail(fail) => at.fail(fail),
        Kind::Release(release) => at.release(release),
        Kind::SetQueue(set) => at.set_queue(set),
        Kind::Cancel(cancel) => at.clear(version::OPERATOR_HISTORY, &mut cancel.operator),
        Kind::Bulk(bulk) => at.clear(version::OPERATOR_HISTORY, &mut bulk.operator),
        Kind::CancelRun(cancel) => at.clear(version::STEP_RECOVERY, &mut cancel.force),
        Kind::SetLimit(set) => at.clear(version::LIMIT_QUEUE_CHANGES, &mut set.checked_queues),
        Kind::PauseLimit(pause) => {
            at.clear(version::LIMIT_QUEUE_CHANGES, &mut pause.checked_queues);
            pause.all_keys |= !version::SEPARATE_KEY_PAUSES.is_in(version);
        }
        Kind::PutSchedule(put) => {
            if let Some(schedule) = &mut put.schedule {
                at.clear(version::SCHEDULE_SOURCES, &mut schedule.declared_by);
                if let Some(submit) = &mut schedule.task {
                    at.clear(version::RETRY_DEFAULTS, &mut submit.queue_max_attempts);
                    at.clear(version::RETRY_DEFAULTS, &mut submit.queue_backoff);
                }
            }
        }
        Kind::Tick(tick) => at.clear(version::SCHEDULE_SOURCES, &mut tick.is_author_denied),
        _ => {}
    }
}

impl Version {
    fn clear<T: Default>(self, added_by: Gate, field: &mut T) {
        if !added_by.is_in(self.0) {
            *field = T::default();
        }
    }

    fn claim(self, claim: &mut Claim) {
        self.clear(version::QUEUE_WEIGHTS, &mut claim.queue_weights);
        self.clear(
            version::LOST_ATTEMPT_REPORTS,
            &mut claim.reports_lost_attempts,
        );
        self.clear(version::STRICT_ORDER, &mut claim.strict_order);
        self.clear(version::UNCONFIRMED_KEYS, &mut claim.confirms_late_tasks);
    }

    fn complete(self, complete: &mut Complete) {
        self.clear(version::LIMITS, &mut complete.used);
        self.clear(version::COMPLETION_OPERATORS, &mut complete.operator);
        self.clear(version::STEP_RECOVERY, &mut complete.child_result);
    }

    fn extend(self, extend: &mut Extend) {
        self.clear(version::PROGRESS, &mut extend.progress);
        self.clear(version::HANDLER_REPORTS, &mut extend.only_handler);
        if let Some(report) = extend.target.as_mut().and_then(|it| it.handler.as_mut()) {
            self.clear(version::CRASH_COUNTS, &mut report.is_stopping);
        }
    }

    fn fail(self, fail: &mut Fail) {
        self.clear(version::OPERATOR_HISTORY, &mut fail.operator);
        self.clear(version::UNTRIED_FAILURES, &mut fail.not_tried);
        self.clear(version::LIMITS, &mut fail.used);
        self.clear(version::FAILURE_CAUSES, &mut fail.error_details);
        self.clear(version::STEP_RECOVERY, &mut fail.failed_step);
    }

    fn release(self, release: &mut Release) {
        self.clear(version::RETURN_STATES, &mut release.is_undelivered);
    }

    /// A queue's settings were rejected only if they had an effect, so their defaults reached the log.
    fn set_queue(self, set: &mut SetQueue) {
        for setting in SCALARS.iter().filter(|it| !it.gate.is_in(self.0)) {
            setting.command.set(set, None);
        }
        self.clear(version::LIMITS, &mut set.pause_s);
        self.clear(version::LIMITS, &mut set.pause_reason);
        self.clear(version::LIMITS, &mut set.order_by);
        self.clear(version::STAGE_SETTINGS, &mut set.stage);
    }
}
