//! Enforces a queue's `max_bytes` on the changes that producers request.
//!
//! A task counts until it is archived, so whatever it needs to finish must be accepted, or a full queue could never
//! drain. The commands of workers therefore don't pass through here.

use std::collections::BTreeMap;

use crate::queue::Rejection;
use crate::queue::base::step::{Step, reject};
use crate::store::queue_sizes::StoredBytes;
use crate::store::rows::{Name, Task};
use crate::store::{Change, View};

/// Returns the step, or its rejection if it would exceed a limit.
pub(crate) fn admit(view: &impl View, step: Step) -> Step {
    check(view, &step.1).map_or_else(reject, |()| step)
}

/// Rejects changes that would together exceed the limit of a queue.
pub(crate) fn check(view: &impl View, changes: &[Change]) -> Result<(), Rejection> {
    let mut limited = BTreeMap::<&Name, (u64, u64)>::new();
    for change in changes {
        if let (before, Some(after)) = change.live_rows()
            && let Some(control) = view.controls().get(&after.queue)
            && let max_bytes @ 1.. = control.settings.max_bytes
        {
            let (_, needed) = limited.entry(&after.queue).or_insert((max_bytes, 0));
            *needed += match before {
                Some(before) => limited_growth(before, after),
                None => StoredBytes::of_task(after).live(),
            };
        }
    }
    for (queue, (max_bytes, needed)) in limited {
        let used = view.ledger().queue_sizes().get(queue).live();
        if needed > max_bytes.saturating_sub(used) {
            let queue = queue.clone();
            return Err(match needed > max_bytes {
                true => Rejection::LargerThanQueue {
                    queue,
                    needed,
                    max_bytes,
                },
                false => Rejection::QueueBytesFull {
                    queue,
                    needed,
                    used,
                    max_bytes,
                },
            });
        }
    }
    Ok(())
}

/// The bytes that a larger payload, a signal or a message adds to a task, unless the task needs it to advance.
fn limited_growth(before: &Task, after: &Task) -> u64 {
    let [old, new] = [before, after].map(StoredBytes::of_task);
    let has_larger_payload = after.payload.len() > before.payload.len();
    let has_received = new.steps + new.messages > old.steps + old.messages;
    match (has_larger_payload && !before.is_in_flight())
        || (has_received && !ends_wait(before, after))
    {
        true => new.live().saturating_sub(old.live()),
        false => 0,
    }
}

fn ends_wait(before: &Task, after: &Task) -> bool {
    let missing = |task: &Task| task.extras.steps.as_ref().map(|steps| steps.missing);
    before.is_suspended() && (!after.is_suspended() || missing(after) < missing(before))
}
