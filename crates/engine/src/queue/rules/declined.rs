//! Routes a task that one worker cannot run to other workers, as during a rolling deployment.
//!
//! A declined task is delayed, so it blocks no other task. It also gets a *class*, a hash of the reason, and its worker
//! is marked as declining that class. A claim may take a delayed task early if its worker is not marked for the class.
//! Each old worker therefore tries one task of a class early, and not each task.
//!
//! Two reasons may share a class. At worst, a task then waits for its delay, after which any worker can claim it.

use std::collections::BTreeSet;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use crate::now::Now;
use crate::proto::durable::Claim;
use crate::queue::base::{interned_names, lookup};
use crate::queue::limits::queue_limits;
use crate::store::keyed_limits::NS_PER_S;
use crate::store::rows::{
    Deadline, Declined, ExpiringKey, SharedExtras, Task, Timer, declined_class, declined_position,
};
use crate::store::{Change, StoreError, TimerRange, View, limit_capacity};

type Result<T> = std::result::Result<T, StoreError>;

/// A task with invalid arguments becomes dead once workers have declined it for this long.
const MAX_WAIT_NS: i64 = 86_400 * NS_PER_S;
/// A longer wait after a delay counts as this much, so that a pause or an outage makes no task dead.
const MAX_GAP_NS: i64 = 600 * NS_PER_S;
/// The longest delay is a second for each delayed task of the lane, within these bounds. A fixed one would let enough
/// declined tasks take all claims.
const USUAL_MAX_DELAY_S: i64 = 60;
const MAX_DELAY_S: i64 = 3600;
/// How long a worker's marks last after its latest decline in a queue.
const MARK_RETENTION_NS: i64 = MAX_DELAY_S * NS_PER_S;
/// The class of tasks that were declined for several reasons. If a malformed task kept its first class, the new
/// workers that decline it would be marked for all the valid tasks of that class.
const MIXED_CLASS: u8 = 0;
/// A claim examines this many tasks of a class, and this many classes, to find a task that limits admit.
const MAX_EXAMINED: usize = 4;

/// A worker's report that it cannot run a task.
#[derive(Clone, Copy)]
pub(crate) struct Decline<'a> {
    pub worker_id: u64,
    pub message: &'a str,
    pub has_invalid_arguments: bool,
}

impl Decline<'_> {
    /// Each cause has half of the classes, because messages about arguments may differ for each task.
    fn class(self) -> u8 {
        const HALF: u8 = Declined::CLASSES / 2;
        let [hash, ..] = xxh3_64(self.message.as_bytes()).to_le_bytes();
        1 + hash % (HALF - 1) + HALF * u8::from(self.has_invalid_arguments)
    }
}

/// Delays a task that was just released, or makes it dead. Returns the changes that mark its worker.
pub(crate) fn decline(
    view: &impl View,
    now: Now,
    task: &mut Task,
    decline: Decline<'_>,
) -> Result<Vec<Change>> {
    if task.is_dead() {
        return Ok(Vec::new());
    }
    let mut workers = BTreeSet::from([decline.worker_id]);
    let mut declined = Declined {
        attempt: task.attempt,
        class: decline.class(),
        at_ns: now.steady_ns,
        ..Declined::default()
    };
    if let Some(previous) = &task.extras.declined {
        let gap_ns = now.steady_ns.saturating_sub(previous.at_ns);
        let gap_ns = gap_ns.min(previous.delay_ns.saturating_add(MAX_GAP_NS));
        declined.waited_ns = previous.waited_ns.saturating_add(gap_ns);
        if previous.class != declined.class {
            declined.class = MIXED_CLASS;
        }
        // A worker that identifies itself differently in its claims would otherwise get the task again and again.
        workers.insert(previous.claimed_by);
    }

    if decline.has_invalid_arguments && declined.waited_ns >= MAX_WAIT_NS {
        task.auto_target_state = std::mem::replace(&mut task.current_state, interned_names::dead());
        let error = format!(
            "no worker has accepted the arguments for a day: {}",
            decline.message
        );
        task.extras = task.extras.with(|extras| {
            extras.declined = None;
            extras.last_error = error.into();
        });
        return Ok(Vec::new());
    }

    let mut changes = Vec::new();
    for worker in workers {
        changes.extend(mark(view, now, (worker, &task.queue), declined.class)?);
    }
    declined.delay_ns = delay_ns(view, task, declined.waited_ns);
    task.delay(now, now.wall_ns.saturating_add(declined.delay_ns));
    task.extras = task
        .extras
        .with(|extras| extras.declined = Some(Box::new(declined)));
    Ok(changes)
}

/// The delay equals the wait so far, so it doubles however many workers decline the task.
fn delay_ns(view: &impl View, task: &Task, waited_ns: i64) -> i64 {
    let delayed = view.counts().lane(&task.queue, &task.current_state).delayed;
    let longest_s = delayed.cast_signed().clamp(USUAL_MAX_DELAY_S, MAX_DELAY_S);
    waited_ns.clamp(NS_PER_S, longest_s * NS_PER_S)
}

fn marks(view: &(impl View + ?Sized), (worker, queue): (u64, &str)) -> Result<Vec<u8>> {
    limit_capacity::load_row(view, &ExpiringKey::Declines(worker, queue).name())
}

fn mark(
    view: &impl View,
    now: Now,
    (worker, queue): (u64, &str),
    class: u8,
) -> Result<Vec<Change>> {
    let mut classes = marks(view, (worker, queue))?;
    if let Err(at) = classes.binary_search(&class) {
        classes.insert(at, class);
    }
    let name = ExpiringKey::Declines(worker, queue).name();
    let expires_ns = now.steady_ns.saturating_add(MARK_RETENTION_NS);
    limit_capacity::replace_row(view, name, expires_ns, &classes)
}

/// Returns a delayed task of a queue that this claim may take early. Costs nothing if no task is delayed.
pub(crate) fn find_for(
    view: &(impl View + ?Sized),
    now: Now,
    claim: &Claim,
    queue: &str,
) -> Result<Option<Arc<Task>>> {
    let state = claim.current_state.as_str();
    if !view.counts().any_delayed() || view.counts().lane(queue, state).delayed == 0 {
        return Ok(None);
    }
    let start_of = |class| declined_position(state, class, i64::MAX);
    let entries = |from, to, limit| {
        let range = TimerRange {
            queue: Some(queue),
            after: Some(Deadline {
                at_ns: start_of(from) - 1,
                seq: u64::MAX,
            }),
            until_ns: start_of(to) - 1,
            limit,
        };
        view.timers(Timer::Declined, range)
    };
    let next_class = |from| -> Result<Option<u8>> {
        let first = entries(from, Declined::CLASSES, 1)?.pop();
        Ok(first.map(|(place, _)| declined_class(place.at_ns)))
    };
    let mut next = next_class(0)?;
    if next.is_none() || !queue_limits::allows_claim(view, queue, state, now) {
        return Ok(None);
    }

    let now = now.at_least(view.header().now);
    let marks = marks(view, (claim.worker_id, queue))?;
    let mut examined = 0;
    while let Some(class) = next.filter(|_| examined < MAX_EXAMINED) {
        if !marks.contains(&class) {
            examined += 1;
            for (_, uuid) in entries(class, class + 1, MAX_EXAMINED)? {
                let task = lookup::load_indexed(view, "timers", uuid)?;
                if *task.current_state == *state
                    && !task.is_expired(now)
                    && view.controls().function_pause(&task).is_none()
                    && limit_capacity::admits_early(view, &task, now.steady_ns)?
                    && super::skipped::admits(view, claim, &task)?
                {
                    return Ok(Some(task));
                }
            }
        }
        next = next_class(class + 1)?;
    }
    Ok(None)
}

/// Ends the delay of a task that is claimed early. Returns its claimable row, and the change to record before the claim.
pub(crate) fn end_delay(before: Arc<Task>) -> (Arc<Task>, Option<Change>) {
    let Some(declined) = before
        .extras
        .declined
        .as_ref()
        .filter(|_| before.is_delayed)
    else {
        return (before, None);
    };
    let after = Arc::new(Task {
        is_delayed: false,
        not_before_ns: before.not_before_ns.saturating_sub(declined.delay_ns),
        ..Task::clone(&before)
    });
    (after.clone(), Some(Change::Replace { before, after }))
}

/// Forgets the declines of a task whose payload has changed, and ends their delay: any worker may accept the new one.
pub(crate) fn reset_if_corrected(before: &Task, mut after: Task, now: Now) -> Task {
    if after.extras.declined.is_none() || after.payload == before.payload {
        return after;
    }
    if after.declined_place().is_some() {
        after.delay(now, 0);
    }
    after.extras = after.extras.with(|extras| extras.declined = None);
    after
}

/// Records which worker claims a task after `attempt`, or forgets the declines if that attempt was not declined.
pub(crate) fn with_claimer(extras: SharedExtras, attempt: i64, worker_id: u64) -> SharedExtras {
    if extras.declined.is_none() {
        return extras;
    }
    extras.with(|extras| match &mut extras.declined {
        Some(declined) if declined.attempt == attempt && declined.class != Declined::SKIPPED => {
            declined.claimed_by = worker_id;
        }
        declined => *declined = None,
    })
}
