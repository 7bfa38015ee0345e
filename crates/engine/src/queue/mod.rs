//! The pure state machine: what submit, claim, update, complete, cancel, extend, fail and time out do.
//!
//! It uses no clock, no randomness and no IO: time and uuids come in the command,
//! rows come from a [`crate::store::View`], and changes go to a [`crate::store::Changes`].
//!
//! The state machine itself checks the limits of queues, so they hold exactly, whichever node leads.

mod archive;
pub mod audit;
mod backoff;
pub mod backups;
mod bulk;
mod cancel;
pub mod cancel_run;
mod claim;
mod claim_tasks;
mod complete;
mod complete_tasks;
mod consequences;
mod delayed;
mod document;
pub mod era;
mod extend;
mod fail;
pub mod filter;
pub mod forget;
mod give_back;
mod group_review;
mod grouping;
mod joins;
pub mod limits;
pub mod lineage;
mod links;
#[cfg(debug_assertions)]
mod made_up;
mod named_tasks;
mod names;
pub mod outcome;
mod pause_limit;
mod planned;
mod purge_archive;
mod raise_version;
pub mod read;
mod regroup;
pub mod remember;
pub mod results;
mod run_timers;
pub mod runs;
pub mod schedule;
mod set_limit;
mod set_queue;
pub mod size;
mod spend;
mod start_deadline;
mod step;
mod submit;
mod submit_tasks;
mod take_over;
pub mod target;
mod timeout;
pub mod transition;
pub mod trim_archive;
mod unique;
mod update;
pub mod within;

pub use outcome::{Completion, Cursor, Outcome, Refusal, TaskRow};

#[cfg(test)]
mod tests;

use crate::now::Now;
use crate::proto::durable::{Command, LogEntry, command::Kind};
use crate::store::rows::Position;
use crate::store::{Changes, StoreError};

/// Applies one log entry: first delayed tasks that are due become claimable, and tasks end that nobody has started in time. Then
/// the commands are applied in order, each on the changes of those before it.
///
/// Returns the commands' outcomes, in the same order.
///
/// # Errors
/// If the store can't read its rows, or a change doesn't fit the state. The entry may then be half applied: the node
/// must stop.
pub fn apply(
    store: &mut impl Changes,
    mut entry: LogEntry,
    position: Position,
) -> Result<Vec<Outcome>, StoreError> {
    let commands = std::mem::take(&mut entry.commands);
    apply_each(store, &entry, commands.into_iter().map(Ok), position)
}

/// The same, with the entry's commands beside it, so that each can be decoded at its turn: together they would overflow the processor's cache.
///
/// # Errors
/// As [`apply`], and the first among the commands.
pub fn apply_each(
    store: &mut impl Changes,
    entry: &LogEntry,
    commands: impl ExactSizeIterator<Item = Result<Command, StoreError>>,
    position: Position,
) -> Result<Vec<Outcome>, StoreError> {
    let before = store.header().now;
    let now = era::begin(store, entry)?;
    store.pass_time()?;
    let mut outcomes = Vec::with_capacity(commands.len());
    for change in step::before_commands(&*store, (before, now), delayed::due)? {
        store.record(change)?;
    }
    for change in set_queue::resume_due(store, now) {
        store.record(change)?;
    }
    let expired = step::before_commands(&*store, (before, now), start_deadline::due)?;
    consequences::record_all(store, expired)?;
    consequences::resume(store)?;
    for (number, command) in commands.enumerate() {
        store.begin_command(number);
        outcomes.push(perform(store, now, command?)?);
    }
    store.end_entry(position)?;
    Ok(outcomes)
}

/// Applies one command: decides all its changes, then records them. If the items of a batch must see the changes of
/// those before them, this is done item by item.
///
/// `now` is the replicated clock. No command can cause an error by its content: a malformed one is refused as
/// [`Refusal::Malformed`].
///
/// # Errors
/// If the store can't read its rows, or a change doesn't fit the state.
fn perform<S: Changes>(store: &mut S, now: Now, command: Command) -> Result<Outcome, StoreError> {
    let Command {
        kind,
        key,
        audit_record,
    } = command;
    let perform_audited = |store: &mut S| match audit_record {
        None => perform_once(store, now, kind),
        Some(record) => audit::perform(store, now, *record, kind, perform_once),
    };
    match key {
        None => perform_audited(store),
        Some(key) => remember::perform(store, now, key, perform_audited),
    }
}

/// Applies a command without regard to its idempotency key.
fn perform_once(
    store: &mut impl Changes,
    now: Now,
    kind: Option<Kind>,
) -> Result<Outcome, StoreError> {
    let view = &*store;
    let may_end_more = matches!(
        kind,
        Some(Kind::Submit(_) | Kind::SubmitTasks(_) | Kind::Complete(_) | Kind::Fail(_))
    );
    let submitted = match &kind {
        Some(Kind::SubmitTasks(batch)) => batch.tasks.len(),
        _ => 1,
    };
    let step = match kind {
        Some(Kind::Submit(submit)) => submit::step(view, now, submit),
        Some(Kind::Claim(claim)) => claim::step(view, now, claim),
        Some(Kind::Update(update)) => update::step(view, now, update),
        Some(Kind::Complete(complete)) => complete::step(view, now, complete),
        Some(Kind::Cancel(cancel)) => cancel::step(view, now, cancel),
        Some(Kind::TimeOut(time_out)) => timeout::step(view, now, time_out),
        Some(Kind::PurgeArchive(purge)) => purge_archive::step(view, purge),
        Some(Kind::Extend(extend)) => extend::step(view, now, extend),
        Some(Kind::SubmitTasks(batch)) => submit_tasks::step(view, now, batch),
        Some(Kind::ClaimTasks(batch)) => return claim_tasks::perform(store, now, batch),
        Some(Kind::CompleteTasks(batch)) => return complete_tasks::perform(store, now, batch),
        Some(Kind::Ripen(ripen)) => return run_timers::in_due_order(store, now, ripen),
        Some(Kind::RunTimers(run)) => return run_timers::by_queue(store, now, run),
        Some(Kind::TrimArchive(trim)) => trim_archive::step(view, now, trim),
        Some(Kind::ForgetEarly(forget)) => forget::early(view, forget),
        Some(Kind::Fail(fail)) => fail::step(view, now, fail),
        Some(Kind::PutSchedule(put)) => schedule::put(view, now, put),
        Some(Kind::DeleteSchedule(delete)) => schedule::delete(view, delete),
        Some(Kind::Tick(tick)) => schedule::tick(view, now, tick),
        Some(Kind::PlanTick(plan)) => schedule::plan_tick(view, now, plan),
        Some(Kind::RunSchedule(run)) => schedule::run(view, now, run),
        Some(Kind::Forget(forget)) => forget::step(view, now, forget),
        Some(Kind::Bulk(bulk)) => bulk::step(view, now, bulk),
        Some(Kind::SetQueue(set)) => set_queue::step(view, now, set),
        Some(Kind::Regroup(regroup)) => regroup::step(view, regroup),
        Some(Kind::RaiseVersion(raise)) => raise_version::step(view, raise),
        Some(Kind::TakeOver(take_over)) => Ok(take_over::step(take_over)),
        Some(Kind::Audit(audit)) => Ok(audit::step(view, now, audit)),
        Some(Kind::CancelRun(run)) => cancel_run::step(view, run),
        Some(Kind::NoteBackup(note)) => backups::step(view, note),
        Some(Kind::SetLimit(set)) => set_limit::step(view, set),
        Some(Kind::PauseLimit(pause)) => pause_limit::step(view, now, pause),
        None => Ok(step::refused(Refusal::Malformed {
            reason: "it is of a kind that this version does not know",
        })),
    };
    let (outcome, mut changes) = step?;
    changes.extend(limits::turned_away(view, &outcome, submitted));
    consequences::record_all(store, changes)?;
    match may_end_more {
        true => cancel_run::told(store, outcome),
        false => Ok(outcome),
    }
}
