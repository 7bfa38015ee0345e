//! Tasks that a claim skips: suspects, and those that wait for an earlier handler.
//!
//! A skipped task is delayed like a declined one, so it blocks no other task, and the first claim that admits it takes
//! it early.

use std::sync::Arc;

use super::release::worker_id;
use super::suspects;
use crate::now::Now;
use crate::proto::durable::{Claim, Hold};
use crate::store::keyed_limits::NS_PER_S;
use crate::store::lease_events::canonical_name;
use crate::store::rows::{Declined, Task};
use crate::store::{Change, StoreError, View};

/// A claim skips at most this many tasks.
pub(crate) const MAX_SKIPPED: usize = 100;
/// Holds end in any order, and claims examine only the first few delayed tasks.
const HELD_KEY_DELAY_NS: i64 = 5 * NS_PER_S;
/// How long a retry waits for a handler of the same task that its worker has failed to stop. Time limits and requeues
/// exist to retry hung handlers, and there may be no other worker.
pub(crate) const MAX_WAIT_FOR_STOPPED_NS: i64 = 30 * NS_PER_S;

/// Identifies the worker of a hold. A reconnecting worker may get another alias of its session.
pub(crate) fn holder_id(session: &str, worker: &str) -> u64 {
    worker_id([canonical_name(session), worker])
}

/// Whether a claim must leave this task alone, because of an earlier handler of the task or of its unique key.
fn awaits_handler(view: &(impl View + ?Sized), claim: &Claim, task: &Task) -> bool {
    let (holds, now_ns) = (view.controls().holds(), view.header().now.steady_ns);
    let runs_in_claimer = |hold: &Hold| {
        hold.worker_id != 0 && hold.worker_id == holder_id(&claim.session, &claim.worker)
    };
    let delays_retry = |hold: &Hold| {
        (hold.is_overrun || runs_in_claimer(hold))
            && now_ns.saturating_sub(hold.since_ns) < MAX_WAIT_FOR_STOPPED_NS
    };
    // With a delay, a resumed task would appear to be suspended again.
    holds.has_unique_key(&task.queue, &task.extras.unique_key)
        || holds.of_task(task.uuid).any(|(_, hold)| delays_retry(hold))
            && !task.last_attempt_suspended()
}

/// Whether a claim may take this task.
pub(crate) fn admits(
    view: &(impl View + ?Sized),
    claim: &Claim,
    task: &Task,
) -> Result<bool, StoreError> {
    Ok(!awaits_handler(view, claim, task) && suspects::admits(view, claim, task)?)
}

/// Moves a task out of a claim's way.
pub(crate) fn set_aside(view: &impl View, now: Now, claim: &Claim, before: Arc<Task>) -> Change {
    let delay_ns = match awaits_handler(view, claim, &before) {
        true => HELD_KEY_DELAY_NS,
        false => Declined::SUSPECT_DELAY_NS,
    };
    let declined = Declined {
        attempt: before.attempt,
        class: Declined::SKIPPED,
        at_ns: now.steady_ns,
        delay_ns,
        ..Declined::default()
    };
    let mut after = Task::clone(&before);
    after.delay(now, now.wall_ns.saturating_add(delay_ns));
    after
        .extras
        .edit(|extras| extras.declined = Some(Box::new(declined)));
    Change::Amend {
        before,
        after: Arc::new(after),
    }
}
