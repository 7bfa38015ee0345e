//! Rejects features that an older binary would silently ignore, until the cluster version shows that all members
//! support them.

use super::schedules::interval;
use super::{Node, NodeError};
use crate::proto::durable::{
    CancelRun, CaughtError, Command, Complete, OnCancel, OrderBy, Submit, Wait, bulk, command::Kind,
};
use crate::queue::base::queue_scope;
use crate::queue::effects_of;
use crate::store::rows::group_key;
use corndogs_protocol::queue_settings::SCALARS;
use corndogs_protocol::version;

/// A test for commands that older binaries don't support, the behaviour that they need, and the error message.
type Requirement = (fn(&Kind) -> bool, version::Gate, &'static str);

const REQUIREMENTS: [Requirement; 22] = [
    (
        |kind| matches!(kind, Kind::EraseErrors(_)),
        version::ERROR_DELETION,
        "the logs are deleted, but erasing the tasks' errors requires cluster version 11; finish the upgrade of all nodes and retry",
    ),
    (
        names_missing_key,
        version::SHARED_MISSING_KEYS,
        "the key of tasks without a key requires cluster version 11; finish the upgrade of all nodes and retry",
    ),
    (
        uses_stages,
        version::STAGES,
        "clear_steps, and changing tasks by stage, require cluster version 10; finish the upgrade of all nodes and retry",
    ),
    (
        |kind| matches!(kind, Kind::SetQueue(set) if set.pause_state.is_some()),
        version::STATE_PAUSES,
        "pause_state requires cluster version 10; finish the upgrade of all nodes and retry",
    ),
    (
        uses_strict_cancel,
        version::STRICT_CANCEL,
        "ON_CANCEL_STRICT requires cluster version 8; finish the upgrade of all nodes and retry",
    ),
    (
        moves_or_reschedules,
        version::TASK_MOVES,
        "due_time and new_queue require cluster version 7; finish the upgrade of all nodes and retry",
    ),
    (
        |kind| matches!(kind, Kind::SetQueue(set) if set.pause_function.is_some()),
        version::FUNCTION_PAUSES,
        "pause_function requires cluster version 7; finish the upgrade of all nodes and retry",
    ),
    (
        uses_step_order,
        version::STEP_ORDER,
        "this feature of durable steps requires cluster version 7; finish the upgrade of all nodes and retry",
    ),
    (
        uses_attempt_effects,
        version::ATTEMPT_EFFECTS,
        "FinishAttempt, unless_total, and a failure's payload and retry_at require cluster version 7; finish the upgrade of all nodes and retry",
    ),
    (
        uses_interval,
        version::SCHEDULE_OUTCOMES,
        "@every requires cluster version 6; finish the upgrade of all nodes and retry",
    ),
    (
        |kind| matches!(kind, Kind::Release(_)),
        version::RELEASES,
        "releasing a task requires cluster version 6; finish the upgrade of all nodes and retry",
    ),
    (
        |kind| matches!(kind, Kind::WriteRecords(_)),
        version::RECORDS,
        "records require cluster version 6; finish the upgrade of all nodes and retry",
    ),
    (
        selects_by_status_or_key,
        version::TASK_STATUSES,
        "changing tasks by status or unique key requires cluster version 6; finish the upgrade of all nodes and retry",
    ),
    (
        uses_step_recovery,
        version::STEP_RECOVERY,
        "this feature of durable steps requires cluster version 6; finish the upgrade of all nodes and retry",
    ),
    (
        uses_retry_fallback,
        version::RETRY_FALLBACKS,
        "fallback_backoff and fallback_max_attempts require cluster version 6; finish the upgrade of all nodes and retry",
    ),
    (
        |kind| matches!(kind, Kind::SetQueue(set) if set.rate_limit.is_some()),
        version::QUEUE_RATE_LIMITS,
        "rate_limit requires cluster version 6; finish the upgrade of all nodes and retry",
    ),
    (
        uses_limit_options,
        version::LIMIT_OPTIONS,
        "smooth, count_from_end, tiers and indefinite pauses require cluster version 5; finish the upgrade of all nodes and retry",
    ),
    (
        uses_steps,
        version::STEPS,
        "durable steps require cluster version 5; finish the upgrade of all nodes and retry",
    ),
    (
        uses_result_features,
        version::WORKFLOWS,
        "keep_result, expires_in, unique_mode, after, before, runs and default_retry_backoff require the same version on all nodes; finish the upgrade and retry",
    ),
    (
        is_scoped_or_undo_cancel,
        version::RUN_SCOPES,
        "undoing the cancellation of a run, or canceling it in only some queues, requires the same version on all nodes; finish the upgrade and retry",
    ),
    (
        has_further_tasks,
        version::FURTHER_TASKS,
        "further_tasks requires the same version on all nodes; finish the upgrade and retry",
    ),
    (
        uses_keyed_limits,
        version::LIMITS,
        "limits, costs, weights, order_by, pause_for and pause_reason require the same version on all nodes; finish the upgrade and retry",
    ),
];

impl Node {
    /// Whether the cluster's version has this behaviour.
    pub fn has(&self, gate: version::Gate) -> bool {
        gate.is_in(self.version())
    }

    /// Rejects commands that some members may not support.
    ///
    /// # Errors
    /// If a command needs a later cluster version.
    pub fn check_version(&self, commands: &[Command]) -> Result<(), NodeError> {
        self.check_known_version(commands)
            .map_err(|error| self.unavailable_if_outdated(error))
    }

    /// Gives an update the priority that it should keep, as long as the cluster's version would reset it.
    pub fn supply_kept_priority(&self, kind: &mut Kind) {
        if let Kind::Update(update) = kind
            && update.keeps_priority
            && !self.has(version::KEPT_FIELDS)
            && let Some(target) = &update.target
            && let Ok(uuid) = uuid::Uuid::from_slice(&target.uuid)
            && let Ok(Some(task)) = self.read_local(|view| view.live(uuid))
        {
            update.priority = task.priority;
        }
    }

    /// A node that serves no reads may not know the cluster's version, so the client should try another one.
    pub(super) fn unavailable_if_outdated(&self, error: NodeError) -> NodeError {
        match (error, self.health.get().read_rejection()) {
            (NodeError::TooEarly(_), Some(why)) => NodeError::Unavailable(why),
            (error, _) => error,
        }
    }

    pub(super) fn check_known_version(&self, commands: &[Command]) -> Result<(), NodeError> {
        if self.version() >= version::NEWEST {
            return Ok(());
        }
        for (is_meant, gate, why) in REQUIREMENTS {
            let mut kinds = commands.iter().filter_map(|command| command.kind.as_ref());
            if kinds.any(is_meant) && !self.has(gate) {
                return Err(NodeError::TooEarly(why.into()));
            }
        }
        commands
            .iter()
            .try_for_each(|command| self.check_settings(command))
    }

    fn check_settings(&self, command: &Command) -> Result<(), NodeError> {
        let Some(Kind::SetQueue(set)) = &command.kind else {
            return Ok(());
        };
        let mut used = SCALARS
            .iter()
            .filter(|setting| setting.command.get(set).unwrap_or(0) != 0);
        match used.find(|setting| !self.has(setting.gate)) {
            None => Ok(()),
            Some(setting) => {
                let (name, version) = (setting.name, setting.gate.since);
                let why = format!(
                    "{name} requires cluster version {version}; finish the upgrade of all nodes and retry"
                );
                Err(NodeError::TooEarly(why))
            }
        }
    }
}

fn uses_attempt_effects(kind: &Kind) -> bool {
    match kind {
        Kind::Fail(fail) if fail.retry_at_ns != 0 || !fail.payload.is_empty() => true,
        Kind::WriteRecords(batch) => batch.writes.iter().any(|write| write.unless_total != 0),
        _ => effects_of(kind).is_some(),
    }
}

fn moves_or_reschedules(kind: &Kind) -> bool {
    let Kind::Bulk(step) = kind else { return false };
    matches!(&step.act, Some(bulk::Act::Change(change)) if change.due_ns.is_some() || !change.new_queue.is_empty())
}

fn uses_interval(kind: &Kind) -> bool {
    matches!(kind, Kind::PutSchedule(put) if put.schedule.iter().any(|schedule| schedule.cron.starts_with(interval::PREFIX)))
}

fn uses_limit_options(kind: &Kind) -> bool {
    match kind {
        Kind::SetLimit(set) => {
            set.is_smooth == Some(true)
                || set.counts_from_end == Some(true)
                || !set.tiers.is_empty()
        }
        Kind::PauseLimit(pause) => pause.pause_s == i64::MAX,
        _ => false,
    }
}

fn names_missing_key(kind: &Kind) -> bool {
    let is_missing = |key: &String| group_key::for_display(key) != *key;
    match kind {
        Kind::SetLimit(set) => set.amounts.keys().chain(set.tiers.keys()).any(is_missing),
        Kind::PauseLimit(pause) => is_missing(&pause.key),
        _ => false,
    }
}

fn uses_stages(kind: &Kind) -> bool {
    match kind {
        Kind::Update(update) => update.clear_steps,
        Kind::Bulk(step) => step.filter.iter().any(|filter| !filter.stage.is_empty()),
        _ => false,
    }
}

fn selects_by_status_or_key(kind: &Kind) -> bool {
    let Kind::Bulk(step) = kind else { return false };
    let filter = step.filter.as_ref();
    filter.is_some_and(|filter| filter.statuses != 0 || !filter.unique_key.is_empty())
}

fn uses_retry_fallback(kind: &Kind) -> bool {
    matches!(kind, Kind::Fail(fail) if fail.fallback_backoff.is_some() || fail.fallback_max_attempts > 0)
}

/// `force`, `failed_step` and `read_signals` are ignored instead of rejected, because a task must be able to end.
fn uses_step_recovery(kind: &Kind) -> bool {
    let is_new = |wait: &Wait| {
        wait.timeout_s < 0
            || wait.on_cancel != 0
            || !wait.topic.is_empty()
            || !wait.cancel_child.is_empty()
    };
    match kind {
        Kind::BeginStep(_) | Kind::SendMessage(_) => true,
        Kind::SaveStep(save) => {
            save.failure.is_some()
                || save.is_marker
                || save.has_diverged
                || save.retention.is_some()
        }
        Kind::Signal(signal) => signal.ends_wait,
        Kind::Suspend(suspend) => {
            suspend.keeps_lease
                || suspend.progress.is_some()
                || !suspend.caught.is_empty()
                || suspend.waits.iter().any(is_new)
        }
        _ => false,
    }
}

fn uses_strict_cancel(kind: &Kind) -> bool {
    let strict = i32::from(OnCancel::Strict);
    match kind {
        Kind::BeginStep(begin) => begin.on_cancel == strict,
        Kind::Suspend(suspend) => suspend.waits.iter().any(|wait| wait.on_cancel == strict),
        _ => false,
    }
}

fn uses_step_order(kind: &Kind) -> bool {
    let always = i32::from(OnCancel::Always);
    let protects = |caught: &[CaughtError]| caught.iter().any(|error| error.is_protected);
    match kind {
        Kind::BeginStep(begin) => begin.on_cancel == always || protects(&begin.caught),
        Kind::SaveStep(save) => save.order != 0,
        Kind::Suspend(suspend) => {
            suspend.order != 0
                || !suspend.race.is_empty()
                || suspend.poll_from.is_some()
                || protects(&suspend.caught)
                || suspend.waits.iter().any(|wait| wait.on_cancel == always)
        }
        _ => false,
    }
}

fn uses_steps(kind: &Kind) -> bool {
    match kind {
        Kind::SaveStep(_) | Kind::Signal(_) | Kind::Suspend(_) => true,
        Kind::Bulk(step) => {
            matches!(&step.act, Some(bulk::Act::Requeue(requeue)) if !requeue.from_step.is_empty())
        }
        _ => false,
    }
}

/// Whether a command needs limits, or a setting that was introduced with them. A task's reported usage and the limits
/// that it pauses are ignored instead of rejected, because a worker must be able to finish its task.
fn uses_keyed_limits(kind: &Kind) -> bool {
    match kind {
        Kind::SetLimit(_) | Kind::PauseLimit(_) => true,
        Kind::SetQueue(set) => {
            let orders = |order: &OrderBy| !order.keys.is_empty();
            set.pause_s > 0
                || set.pause_reason.as_ref().is_some_and(|why| !why.is_empty())
                || !set.weights.is_empty()
                || set.order_by.as_ref().is_some_and(orders)
        }
        _ => any_submit(kind, |submit| !submit.costs.is_empty()),
    }
}

/// Whether any task that a command submits, now or later, satisfies `asks`.
fn any_submit(kind: &Kind, asks: impl Fn(&Submit) -> bool) -> bool {
    let next_asks = |complete: &Complete| {
        let mut submits = complete.further_tasks.iter().chain(&complete.next_task);
        submits.any(&asks)
    };
    match kind {
        Kind::Submit(submit) => asks(submit),
        Kind::SubmitTasks(batch) => batch.tasks.iter().any(asks),
        Kind::Complete(complete) => next_asks(complete),
        Kind::CompleteTasks(batch) => batch.tasks.iter().any(next_asks),
        Kind::PutSchedule(put) => {
            let schedule = put.schedule.as_ref();
            let task = schedule.and_then(|schedule| schedule.task.as_ref());
            task.is_some_and(asks)
        }
        _ => false,
    }
}

/// Whether an older binary would drop tasks that a completion submits.
fn has_further_tasks(kind: &Kind) -> bool {
    matches!(kind, Kind::Complete(complete) if !complete.further_tasks.is_empty())
}

/// Whether an older binary would cancel more than it should.
fn is_scoped_or_undo_cancel(kind: &Kind) -> bool {
    let is_some =
        |run: &CancelRun| !run.queues.is_empty() && !queue_scope::is_unrestricted(&run.queues);
    matches!(kind, Kind::CancelRun(run) if run.undo || is_some(run))
}

/// Whether a command needs a feature that was introduced with results.
fn uses_result_features(kind: &Kind) -> bool {
    let asks = |submit: &Submit| {
        submit.keeps_result
            || submit.expires_s > 0
            || submit.unique_mode != 0
            || !submit.after.is_empty()
            || !submit.before.is_empty()
            || !submit.run.is_empty()
    };
    match kind {
        Kind::CancelRun(_) => true,
        Kind::SetQueue(set) => set.default_backoff.is_some(),
        _ => any_submit(kind, asks),
    }
}
