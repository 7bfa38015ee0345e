//! Finds the limits that block a queue, meaning those that its first task waits for. Used to explain why a queue is
//! late, and for metrics.
//!
//! This costs a few lookups, regardless of how many tasks and keys are waiting.

use std::sync::Arc;

use uuid::Uuid;

use crate::now::Now;
use crate::store::keyed_limits::Limit;
use crate::store::rows::{DEAD, Name, Task, group_key};
use crate::store::{StoreError, View, limit_capacity};

/// A limit that blocks a queue.
#[derive(Clone, Debug)]
pub struct BlockingLimit {
    /// The limit.
    pub limit: Arc<Limit>,
    /// The first task's key in that limit.
    pub key: Name,
    /// Whether the limit is paused for that key.
    pub is_paused: bool,
    /// The task, if it costs more than the key's whole amount.
    pub oversized: Option<Uuid>,
    /// When the task started waiting, in nanoseconds since 1970.
    pub since_ns: i64,
}

/// Returns the limits that have no capacity for a queue's first waiting task. The list is empty if the task waits for
/// another reason.
///
/// # Errors
/// If the view can't be read.
pub fn for_queue(view: &dyn View, queue: &str, now: Now) -> Result<Vec<BlockingLimit>, StoreError> {
    let controls = view.controls();
    let is_paused = controls
        .get(queue)
        .is_some_and(|control| control.settings.is_paused);
    let (Some(counts), false) = (view.counts().queue(queue), is_paused) else {
        return Ok(Vec::new());
    };
    let now_ns = now.at_least(view.header().now).steady_ns;
    let mut found = Vec::new();
    if controls.limits().for_queue(queue).next().is_none() {
        return Ok(found);
    }
    for (state, _) in counts.states.iter().filter(|(state, _)| ***state != *DEAD) {
        let Some(first) = first_waiting(view, queue, state)? else {
            continue;
        };
        for limit in controls
            .limits()
            .for_queue(queue)
            .filter(|limit| limit.is_enforced())
        {
            let Some(key) = group_key::prefix(&first.extras.group, limit.depth()) else {
                continue;
            };
            if !limit_capacity::of_limit(view, limit, key, first.costs(), now_ns)?.is_available() {
                let kept = limit_capacity::load_key_state(view, limit, key)?;
                found.push(BlockingLimit {
                    limit: limit.clone(),
                    key: key.into(),
                    is_paused: limit_capacity::active_pause(limit, &kept, now_ns).is_some(),
                    oversized: first
                        .costs()
                        .filter(|costs| limit_capacity::exceeds_amount(limit, key, costs))
                        .map(|_| first.uuid),
                    since_ns: first.waiting_since_ns(),
                });
            }
        }
    }
    Ok(found)
}

fn first_waiting(
    view: &dyn View,
    queue: &str,
    state: &str,
) -> Result<Option<Arc<Task>>, StoreError> {
    match view.has_many_groups(queue, state) {
        true => view.next_group_head(queue, state, None),
        false => view.next_waiting(queue, state, None),
    }
}
