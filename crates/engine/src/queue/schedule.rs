//! Schedules (cron): submit a task at each tick.
//!
//! A schedule's document stores its next tick. Only that tick is accepted, and the same step stores the following one.
//! Each tick is therefore applied exactly once, however often and by whichever nodes it is proposed.

use bytes::Bytes;
use prost::Message;

use super::base::step::{Step, parse_uuid, reject};
use super::base::{document, lookup};
use super::limits::byte_limit;
use super::tasks::submit::{self, SubmitPlan};
use super::{Outcome, Rejection, TaskRow, schedule_outcomes, schedule_source};
use crate::now::Now;
use crate::proto::durable::{
    DeleteSchedule, PlanTick, PutSchedule, RunSchedule, Schedule, Submit, Tick,
};
use crate::store::keyed_limits::NS_PER_S;
use crate::store::reserved::SCHEDULES;
use crate::store::rows::DEAD;
use crate::store::{Change, StoreError, View};
use crate::version;

/// The maximum number of schedules.
pub const MAX_SCHEDULES: u64 = 10_000;
/// The metadata key for the schedule that submitted a task.
pub const NAME_KEY: &str = "corndogs.schedule";
/// The metadata key for the tick at which a task was submitted.
pub const TICK_KEY: &str = "corndogs.tick";
/// The metadata key for the program that manages a schedule. It is not copied to tasks.
const OWNER_KEY: &str = "corndogs.owner";

/// Decodes a schedule's document.
///
/// # Errors
/// If the document is malformed: the state is corrupt, or was written by a newer version.
pub fn decode(value: &Bytes) -> Result<Schedule, StoreError> {
    document::decode(SCHEDULES, value)
}

/// Returns the schedule with the given name.
///
/// # Errors
/// If the document can't be read.
pub fn find(view: &(impl View + ?Sized), name: &str) -> Result<Option<Schedule>, StoreError> {
    document::read(view, SCHEDULES, name)
}

pub(super) fn put(view: &impl View, now: Now, mut put: PutSchedule) -> Result<Step, StoreError> {
    let Some(mut schedule) = put.schedule else {
        return Ok(reject(Rejection::Malformed {
            reason: "it contains no schedule",
        }));
    };
    let generation = now.wall_ns.max(0).unsigned_abs();
    let before = find(view, &put.name)?;
    if view.has(version::PROTECTED_PAUSES) {
        schedule_source::protect_pause(before.as_ref(), &mut schedule, &mut put.keeps_pause);
    }
    if view.has(version::SCHEDULE_SOURCES) {
        schedule_source::resolve(before.as_ref(), &mut schedule, put.keeps_pause);
    }
    match before {
        Some(before) => {
            if view.has(version::SCHEDULE_CHANGES) {
                schedule.is_paused |= put.keeps_pause && before.is_paused;
                continue_ticks(&before, &mut schedule, now);
            }
            carry_over_state(before, &mut schedule, generation);
        }
        None if view.documents().of_kind(SCHEDULES).count() as u64 >= MAX_SCHEDULES => {
            return Ok(reject(Rejection::TooManySchedules {
                limit: MAX_SCHEDULES,
            }));
        }
        None => schedule.generation = generation,
    }
    let after = Bytes::from(schedule.encode_to_vec());
    let change = document::replace(view, SCHEDULES, put.name, Some(after.clone()));
    Ok((Outcome::Schedule(Some(after)), vec![change]))
}

/// The new schedule's next tick was computed before this command was committed. Since then, a tick of the replaced one may have
/// become due, or may have been executed.
fn continue_ticks(before: &Schedule, schedule: &mut Schedule, now: Now) {
    let has_come = |tick_ns| (1..=now.wall_ns).contains(&tick_ns);
    if schedule.is_paused {
        schedule.next_ns = 0;
    } else if has_come(before.next_ns) {
        (schedule.next_ns, schedule.era) = (before.next_ns, before.era);
    } else if has_come(schedule.next_ns) && has_come(before.last_ns) {
        // The last tick is not executed again, but lets the leader compute the following one.
        schedule.next_ns = schedule.next_ns.max(before.last_ns);
    }
}

/// Copies the statistics of the replaced schedule to its successor. If both have the same ticks, the next tick is
/// copied too, so that a tick that is already due isn't lost.
fn carry_over_state(before: Schedule, schedule: &mut Schedule, generation: u64) {
    let has_same_ticks = before.cron == schedule.cron
        && before.time_zone == schedule.time_zone
        && !before.is_paused
        && !schedule.is_paused;
    if has_same_ticks {
        schedule.next_ns = before.next_ns;
        schedule.era = before.era;
    }
    schedule.generation = generation.max(before.generation.saturating_add(1));
    schedule.last_ns = before.last_ns;
    schedule.last_uuid = before.last_uuid;
    schedule.submitted = before.submitted;
    schedule.skipped = before.skipped;
    schedule.last_skipped_ns = before.last_skipped_ns;
    schedule.skip_reason = before.skip_reason;
}

/// Counts a tick that submitted no task. The reason is part of the replicated state, so it must be identical in every
/// binary that supports this cluster version.
fn record_skip(view: &impl View, schedule: &mut Schedule, tick_ns: i64, reason: &str) {
    schedule.skipped += 1;
    if view.has(version::SKIP_REASONS) {
        schedule.last_skipped_ns = tick_ns;
        reason.clone_into(&mut schedule.skip_reason);
    }
}

fn skip_reason(refusal: &Rejection) -> &'static str {
    match refusal {
        Rejection::QueueFull { .. }
        | Rejection::GroupFull { .. }
        | Rejection::QueueBytesFull { .. } => "its queue was full",
        _ => "its task was refused",
    }
}

pub(super) fn delete(view: &impl View, delete: DeleteSchedule) -> Result<Step, StoreError> {
    let Some(value) = view.documents().get(SCHEDULES, &delete.name).cloned() else {
        return Ok((Outcome::Schedule(None), Vec::new()));
    };
    let mut changes = Vec::from_iter(schedule_outcomes::delete(view, &delete.name));
    changes.push(document::replace(view, SCHEDULES, delete.name, None));
    Ok((Outcome::Schedule(Some(value)), changes))
}

pub(super) fn tick(view: &impl View, now: Now, tick: Tick) -> Result<Step, StoreError> {
    let schedule = find(view, &tick.name)?;
    let is_due = |schedule: &Schedule| {
        let is_next = schedule.next_ns != 0 && schedule.next_ns == tick.tick_ns;
        // The tick may come from an earlier leader, whose clock was ahead.
        let has_come = tick.tick_ns <= now.wall_ns;
        is_next && has_come && schedule.generation == tick.generation && !schedule.is_paused
    };
    let Some(mut schedule) = schedule.filter(is_due) else {
        return Ok((Outcome::Task(None), Vec::new()));
    };
    schedule.next_ns = tick.next_ns;
    if tick.tick_ns == schedule.last_ns && view.has(version::SCHEDULE_CHANGES) {
        return Ok((
            Outcome::Task(None),
            vec![document::write(view, SCHEDULES, tick.name, &schedule)],
        ));
    }
    let mut submit = build_submit(&tick.name, &schedule, &tick.uuid, tick.tick_time);
    submit.take_if(|_| tick.is_skipped);
    let expired = submit.take_if(|submit| !deduct_lateness(view, now, tick.tick_ns, submit));
    let plan = submit.map(|it| plan_submit(view, now, it)).transpose()?;
    let (outcome, mut changes) = match plan {
        Some(SubmitPlan::New(new)) => {
            schedule.last_ns = tick.tick_ns;
            schedule.last_uuid = tick.uuid;
            schedule.submitted += 1;
            let outcome = Outcome::Task(Some(TaskRow::Live(new.task.clone())));
            (outcome, new.into_changes())
        }
        Some(SubmitPlan::Replaced(task, change)) => {
            schedule.last_ns = tick.tick_ns;
            schedule.last_uuid = Bytes::copy_from_slice(task.uuid.as_bytes());
            schedule.submitted += 1;
            (Outcome::Task(Some(TaskRow::Live(task))), vec![change])
        }
        // A tick whose task can't be submitted must not block the following ticks.
        Some(SubmitPlan::Refused(refusal)) => {
            record_skip(view, &mut schedule, tick.tick_ns, skip_reason(&refusal));
            reject(refusal)
        }
        Some(SubmitPlan::Existing(_) | SubmitPlan::Held(_)) => {
            let reason = "a task with its unique key was still there";
            record_skip(view, &mut schedule, tick.tick_ns, reason);
            (Outcome::Task(None), Vec::new())
        }
        None => {
            let reason = match tick.is_author_denied {
                true => "its author was no longer authorized to submit to its queue",
                false if expired.is_some() => "its task's time to live had already passed",
                false => "no node could handle it in time",
            };
            record_skip(view, &mut schedule, tick.tick_ns, reason);
            (Outcome::Task(None), Vec::new())
        }
    };
    let source = (&*tick.name, schedule.generation);
    schedule_outcomes::track(view, source, tick.tick_ns, false, &mut changes)?;
    changes.push(document::write(view, SCHEDULES, tick.name, &schedule));
    Ok((outcome, changes))
}

/// Shortens the time to live of a late tick's task, because it counts from the tick. Returns whether any of it remains.
fn deduct_lateness(view: &impl View, now: Now, tick_ns: i64, submit: &mut Submit) -> bool {
    if submit.expires_s <= 0 || !view.has(version::TICK_DEADLINES) {
        return true;
    }
    submit.expires_s -= now.wall_ns.saturating_sub(tick_ns) / NS_PER_S;
    submit.expires_s > 0
}

/// Sets the next tick after an operator has set the wall time. Ticks in the repeated period belong to a new generation,
/// so their tasks get different uuids.
pub(super) fn plan_tick(view: &impl View, now: Now, plan: PlanTick) -> Result<Step, StoreError> {
    let schedule = find(view, &plan.name)?;
    let schedule = schedule
        .filter(|schedule| schedule.generation == plan.generation && schedule.era < plan.era);
    let Some(before) = schedule else {
        return Ok((Outcome::Schedule(None), Vec::new()));
    };
    let schedule = Schedule {
        next_ns: plan.next_ns,
        era: plan.era,
        generation: before.generation.saturating_add(1),
        last_ns: before.last_ns.min(now.wall_ns),
        ..before
    };
    let after = Bytes::from(schedule.encode_to_vec());
    let change = document::replace(view, SCHEDULES, plan.name, Some(after.clone()));
    Ok((Outcome::Schedule(Some(after)), vec![change]))
}

pub(super) fn run(view: &impl View, now: Now, run: RunSchedule) -> Result<Step, StoreError> {
    let Some(mut schedule) = find(view, &run.name)? else {
        return Ok((Outcome::Task(None), Vec::new()));
    };
    let Some(submit) = build_submit(&run.name, &schedule, &run.uuid, run.run_time) else {
        return Ok((Outcome::Task(None), Vec::new()));
    };
    Ok(match plan_submit(view, now, submit)? {
        SubmitPlan::New(new) => {
            schedule.last_ns = run.run_ns;
            schedule.last_uuid = run.uuid;
            schedule.submitted += 1;
            let outcome = Outcome::Task(Some(TaskRow::Live(new.task.clone())));
            let mut changes = new.into_changes();
            let source = (&*run.name, schedule.generation);
            schedule_outcomes::track(view, source, run.run_ns, true, &mut changes)?;
            changes.push(document::write(view, SCHEDULES, run.name, &schedule));
            (outcome, changes)
        }
        SubmitPlan::Existing(task) => (Outcome::Task(Some(task)), Vec::new()),
        SubmitPlan::Held(task) => (submit::duplicate_outcome(view, task), Vec::new()),
        SubmitPlan::Replaced(task, change) => (submit::duplicate_outcome(view, task), vec![change]),
        SubmitPlan::Refused(refusal) => reject(refusal),
    })
}

/// Builds the submit command for a tick of the schedule.
fn build_submit(name: &str, schedule: &Schedule, uuid: &Bytes, time: String) -> Option<Submit> {
    let mut submit = schedule.task.clone()?;
    submit.uuid = uuid.clone();
    submit.metadata.insert(NAME_KEY.into(), name.into());
    submit.metadata.insert(TICK_KEY.into(), time);
    Some(submit)
}

/// Rejects a uuid that already exists: a schedule that was deleted and recreated may repeat a tick.
fn plan_submit(view: &impl View, now: Now, mut submit: Submit) -> Result<SubmitPlan, StoreError> {
    if view.has(version::SCHEDULE_OUTCOMES) {
        submit.metadata.remove(OWNER_KEY);
    }
    // A template from before version 11 has this flag for any target that its author named.
    if view.has(version::LEASE_ONLY_TIMEOUTS) {
        submit.times_out_waiting &= submit.auto_target_state == DEAD;
    }
    match parse_uuid(&submit.uuid) {
        Ok(uuid) if lookup::find_by_uuid(view, uuid)?.is_some() => {
            Ok(SubmitPlan::Refused(Rejection::UuidTaken { uuid }))
        }
        _ => Ok(check_bytes(view, submit::plan(view, now, submit, None)?)),
    }
}

fn check_bytes(view: &impl View, plan: SubmitPlan) -> SubmitPlan {
    let change = match &plan {
        SubmitPlan::New(new) => Change::Submit(new.task.clone()),
        SubmitPlan::Replaced(_, change) => change.clone(),
        _ => return plan,
    };
    byte_limit::check(view, &[change]).map_or_else(SubmitPlan::Refused, |()| plan)
}
