//! The pure state machine that implements submit, claim, update, complete, cancel, extend, fail and timeout.
//!
//! It uses no clock, no randomness and no IO: timestamps and uuids come with the command, rows are read from a
//! [`crate::store::View`], and changes are written to a [`crate::store::ViewMut`].
//!
//! Queue limits are checked in the state machine, so they are enforced exactly, whichever node is the leader.

pub mod admin;
pub mod base;
pub(crate) mod cascade;
pub mod erase_errors;
pub mod handlers;
pub mod incidents;
pub mod limits;
pub mod maintenance;
pub mod record_limit;
pub mod records;
mod replay;
pub mod rules;
pub mod schedule;
pub mod schedule_outcomes;
pub mod schedule_source;
pub mod steps;
pub(crate) mod tasks;
pub mod workflows;

pub use base::outcome::{BulkProgress, Completion, Outcome, TaskRow};
pub use base::rejection::Rejection;
pub use tasks::effects::effects_of;
pub use tasks::take_over::{fence_key, fence_of};

#[cfg(test)]
mod tests;

use self::base::step::{Step, reject};
use self::limits::queue_limits::count_rejected;
use self::maintenance::run_timers;
use crate::now::Now;
use crate::proto::durable::{Command, LogEntry, WriteRecords, command::Kind};
use crate::store::rows::Position;
use crate::store::{Change, StoreError, View, ViewMut};
use crate::version;

/// Applies one log entry. First, delayed tasks that are due become claimable, tasks that missed their start deadline
/// expire, and those that have reached a `max_wait` move on. Then the commands are applied in order, and each sees the
/// changes of the previous ones.
///
/// Returns the commands' outcomes, in the same order.
///
/// # Errors
/// If the store can't read its rows, or a change is inconsistent with the state. The entry may then be partially
/// applied, so the node must stop.
pub fn apply(
    store: &mut impl ViewMut,
    mut entry: LogEntry,
    position: Position,
) -> Result<Vec<Outcome>, StoreError> {
    let commands = std::mem::take(&mut entry.commands);
    apply_each(store, &entry, commands.into_iter().map(Ok), position)
}

/// Applies one log entry whose commands are passed separately, so that each can be decoded just before it is applied.
/// Decoding all of them up front would overflow the CPU cache.
///
/// # Errors
/// As [`apply`], and the first error that `commands` yields.
pub fn apply_each(
    store: &mut impl ViewMut,
    entry: &LogEntry,
    commands: impl ExactSizeIterator<Item = Result<Command, StoreError>>,
    position: Position,
) -> Result<Vec<Outcome>, StoreError> {
    let before = store.header().now;
    let now = admin::clock_epoch::begin_entry(store, entry)?;
    for review in limits::group_review::start_after_pauses(&*store, before, now) {
        store.record(review)?;
    }
    store.release_due_capacity()?;
    let mut outcomes = Vec::with_capacity(commands.len());
    let promoted =
        base::step::due_before_commands(&*store, (before, now), maintenance::delayed::promote_due)?;
    record_promotions(store, promoted)?;
    for change in limits::set_queue::resume_due(store, now) {
        cascade::record_all(store, vec![change])?;
    }
    let expired = base::step::due_before_commands(
        &*store,
        (before, now),
        maintenance::start_deadline::expire_due,
    )?;
    cascade::record_all(store, expired)?;
    let budget = &mut base::payloads::PayloadBudget::for_step(&*store);
    maintenance::overdue_waits::move_due(store, None, now, base::step::BACKLOG_LIMIT, budget)?;
    cascade::resume(store)?;
    for (number, command) in commands.enumerate() {
        store.begin_command(number);
        let command = command?;
        let outcome = match tasks::claim_next::is_skipped(&command, outcomes.last()) {
            true => Outcome::Task(None),
            false => apply_command(store, now, command)?,
        };
        outcomes.push(match store.controls().is_empty() {
            true => outcome,
            false => limits::max_wait::refresh_outcome(&*store, outcome)?,
        });
    }
    store.end_entry(position)?;
    Ok(outcomes)
}

fn record_promotions(store: &mut impl ViewMut, promoted: Vec<Change>) -> Result<(), StoreError> {
    if promoted.is_empty() || !store.has(version::HELD_ORDERING_KEYS) {
        return promoted
            .into_iter()
            .try_for_each(|change| store.record(change));
    }
    cascade::record_all(store, promoted)
}

/// Applies one command: computes all its changes, then records them. A batch whose items must see the changes of
/// earlier items is applied item by item.
///
/// `now` is the replicated clock. A command's content never causes an error: a malformed command is rejected with
/// [`Rejection::Malformed`].
///
/// # Errors
/// If the store can't read its rows, or a change is inconsistent with the state.
fn apply_command<S: ViewMut>(
    store: &mut S,
    now: Now,
    command: Command,
) -> Result<Outcome, StoreError> {
    let Command {
        mut kind,
        key,
        audit_record,
    } = command;
    if let Some(kind) = &mut kind {
        replay::clear_ignored_fields(store.header().version, kind);
    }
    if let Some(change) = handlers::holds::reported_by(store, kind.as_ref()) {
        store.record(change)?;
    }
    let payloads = match (&key, &kind) {
        (Some(_), Some(kind)) => rules::stored_outcome::request_payloads(kind),
        _ => Vec::new(),
    };
    let mut is_retried_claim = matches!(kind, Some(Kind::Claim(_) | Kind::ClaimTasks(_)));
    let perform_audited = |store: &mut S| {
        is_retried_claim = false;
        match audit_record {
            None if tasks::claim_next::only_replays(kind.as_ref()) => Ok(Outcome::Task(None)),
            None => dispatch(store, now, kind),
            Some(record) => admin::audit::apply_audited(store, now, *record, kind, dispatch),
        }
    };
    let Some(key) = key else {
        return perform_audited(store);
    };
    let outcome =
        rules::idempotency_records::apply_once(store, now, key, &payloads, perform_audited)?;
    if is_retried_claim {
        tasks::unreceived_claims::count_retry(store, &outcome)?;
    }
    Ok(outcome)
}

fn may_end_other_tasks(kind: &Kind) -> bool {
    matches!(
        kind,
        Kind::Submit(_)
            | Kind::SubmitTasks(_)
            | Kind::Complete(_)
            | Kind::Fail(_)
            | Kind::Release(_)
    )
}

/// Schedules and bulk operations check `max_bytes` themselves, since they record their progress even if it is reached.
fn is_limited_by_bytes(kind: &Kind) -> bool {
    matches!(
        kind,
        Kind::Submit(_)
            | Kind::SubmitTasks(_)
            | Kind::Update(_)
            | Kind::Signal(_)
            | Kind::SendMessage(_)
    )
}

fn count_submitted(kind: Option<&Kind>) -> usize {
    match kind {
        Some(Kind::SubmitTasks(batch)) => batch.tasks.len(),
        _ => 1,
    }
}

/// Applies a command, ignoring its idempotency key.
fn dispatch(store: &mut impl ViewMut, now: Now, kind: Option<Kind>) -> Result<Outcome, StoreError> {
    if let Some(Kind::Claim(claim)) = &kind {
        tasks::claim_obstacles::set_aside(store, now, claim)?;
    }
    let (view, may_erase) = (&*store, store.has(version::ERROR_DELETION));
    let mut rest = Aftermath::of(view, kind.as_ref())?;
    let (operations, notices) = (&mut rest.operations, &mut rest.notices);
    let step = match kind {
        Some(Kind::Submit(submit)) => tasks::submit::step(view, now, submit),
        Some(Kind::Claim(claim)) => tasks::claim::step(view, now, claim),
        Some(Kind::Update(update)) => tasks::update::step(view, now, update),
        Some(Kind::Complete(complete)) => tasks::complete::step(view, now, complete),
        Some(Kind::Cancel(cancel)) => tasks::cancel::step(view, cancel),
        Some(Kind::TimeOut(time_out)) => maintenance::timeout::step(view, now, time_out),
        Some(Kind::PurgeArchive(purge)) => maintenance::purge_archive::step(view, purge),
        Some(Kind::Extend(extend)) => tasks::extend::step(view, now, extend),
        Some(Kind::SubmitTasks(batch)) => tasks::submit_tasks::step(view, now, batch),
        Some(Kind::ClaimTasks(batch)) => return tasks::claim_tasks::apply(store, now, batch),
        Some(Kind::CompleteTasks(all)) => return tasks::complete_tasks::apply(store, now, all),
        Some(Kind::Ripen(ripen)) => return run_timers::apply_in_due_order(store, now, ripen),
        Some(Kind::RunTimers(run)) => return run_timers::apply_by_queue(store, now, run),
        Some(Kind::TrimArchive(trim)) => maintenance::trim_archive::step(view, now, trim),
        Some(Kind::ForgetEarly(forget)) => maintenance::purge_expired::purge_early(view, forget),
        Some(Kind::Fail(fail)) => tasks::fail::step(view, now, fail),
        Some(Kind::PutSchedule(put)) => schedule::put(view, now, put),
        Some(Kind::DeleteSchedule(delete)) => schedule::delete(view, delete),
        Some(Kind::Tick(tick)) => schedule::tick(view, now, tick),
        Some(Kind::PlanTick(plan)) => schedule::plan_tick(view, now, plan),
        Some(Kind::RunSchedule(run)) => schedule::run(view, now, run),
        Some(Kind::Forget(forget)) => maintenance::purge_expired::step(view, now, forget),
        Some(Kind::Bulk(bulk)) => tasks::bulk::step(view, now, bulk, operations, notices),
        Some(Kind::SetQueue(set)) => limits::set_queue::step(view, now, set),
        Some(Kind::Regroup(regroup)) => limits::regroup::step(view, regroup),
        Some(Kind::RaiseVersion(raise)) => admin::raise_version::step(view, raise),
        Some(Kind::TakeOver(take_over)) => tasks::take_over::step(view, now, take_over),
        Some(Kind::Fenced(fenced)) => return tasks::take_over::apply_fenced(store, now, fenced),
        Some(Kind::Audit(audit)) => Ok(admin::audit::step(view, now, audit)),
        Some(Kind::CancelRun(run)) => workflows::cancel_run::step(view, run),
        Some(Kind::SetRemovals(set)) => admin::lineage::set_removals(view, set),
        Some(Kind::NoteBackup(note)) => admin::backup_status::step(view, note),
        Some(Kind::WriteRecords(write)) => return records::apply(store, now, write),
        Some(Kind::SetLimit(set)) => limits::set_limit::step(view, set),
        Some(Kind::PauseLimit(pause)) => limits::pause_limit::step(view, now, pause),
        Some(Kind::SaveStep(save)) => steps::save::save(view, &save),
        Some(Kind::BeginStep(begin)) => steps::save::begin(view, &begin),
        Some(Kind::Signal(signal)) => steps::save::signal(view, &signal),
        Some(Kind::Suspend(suspend)) => tasks::suspend::step(view, &suspend, operations),
        Some(Kind::SendMessage(send)) => tasks::send_message::step(view, now, send),
        Some(Kind::Release(release)) => tasks::release::step(view, now, release),
        Some(Kind::UndoClaim(undo)) => return tasks::unreceived_claims::apply(store, now, undo),
        Some(Kind::FailOverdue(overdue)) => rules::time_limit::step(view, now, &overdue),
        Some(Kind::SetPayloadRetention(it)) => Ok(rules::kept_payloads::set_default(view, it)),
        Some(Kind::PurgePayloads(purge)) => rules::kept_payloads::purge(view, &purge),
        Some(Kind::PurgeDead(purge)) => maintenance::purge_dead::step(view, now, &purge),
        Some(Kind::RecordIncidents(record)) => incidents::step(view, now, record),
        Some(Kind::DiscardValues(it)) => return maintenance::lost_values::apply(store, &it),
        Some(Kind::EraseErrors(it)) if may_erase => return erase_errors::apply(store, &it),
        Some(Kind::EraseErrors(_)) | None => Ok(reject(Rejection::Malformed {
            reason: "this version does not support its kind",
        })),
    };
    rest.record(store, now, step?)
}

/// What remains to be done once a command's step is planned.
struct Aftermath {
    effects: Option<tasks::effects::Pending>,
    operations: Vec<steps::children::ChildOperation>,
    notices: Vec<WriteRecords>,
    may_end_more: bool,
    is_limited: bool,
    submitted: usize,
}

impl Aftermath {
    fn of(view: &impl View, kind: Option<&Kind>) -> Result<Self, StoreError> {
        Ok(Self {
            effects: tasks::effects::pending(view, kind)?,
            operations: Vec::new(),
            notices: Vec::new(),
            may_end_more: kind.is_some_and(may_end_other_tasks),
            is_limited: kind.is_some_and(is_limited_by_bytes),
            submitted: count_submitted(kind),
        })
    }

    fn record(self, store: &mut impl ViewMut, now: Now, step: Step) -> Result<Outcome, StoreError> {
        if let Some(effects) = self.effects {
            return tasks::effects::apply(store, now, step, effects);
        }
        let (outcome, mut changes) = match self.is_limited {
            true => limits::byte_limit::admit(&*store, step),
            false => step,
        };
        changes.extend(count_rejected(&*store, &outcome, self.submitted));
        cascade::record_all(store, changes)?;
        cascade::change_children(store, self.operations)?;
        for notice in self.notices {
            records::write_all(store, now, notice)?;
        }
        match self.may_end_more {
            true => workflows::cancel_run::refresh_outcome(store, outcome),
            false => Ok(outcome),
        }
    }
}
