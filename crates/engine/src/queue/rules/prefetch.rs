//! Which tasks automatic prefetch may put in a worker's buffer.
//!
//! A claim stops at any other task instead of skipping it, so that task keeps its position and gets the next free slot.

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::proto::durable::ClaimTasks;
use crate::queue::limits::queue_limits;
use crate::store::View;
use crate::store::rows::{HandlerStage, Task};

/// Bounds the memory of a buffer.
pub const MAX_PAYLOAD_BYTES: usize = 64 << 10;

/// Identifies a claimed task's queue and function. `None` if the task is never prefetched:
///
/// - A task would hold its limits and its ordering key while it waits, and a reserved one would gain nothing.
/// - A task would lose its start deadline if its worker crashed, because it may then have started.
/// - A task's steps can be large, and its replay compares them with the attempt just before.
pub fn function_id(task: &Task) -> Option<u32> {
    let is_plain = task.extras.handler.stage == HandlerStage::Unreported
        && !task.extras.is_in_order
        && task.extras.charged_ns == 0
        && task.extras.start_by.is_none()
        && task.step_count() == 0
        && task.payload.len() <= MAX_PAYLOAD_BYTES;
    is_plain.then(|| id_of(&task.queue, task.extras.function().unwrap_or_default()))
}

pub(crate) fn id_of(queue: &str, function: &str) -> u32 {
    xxh3_64_with_seed(function.as_bytes(), xxh3_64(queue.as_bytes())) as u32
}

/// Whether a claimed task may wait in a buffer, or have others wait behind it.
pub(crate) fn admits(view: &impl View, batch: &ClaimTasks, task: &Task) -> bool {
    let control = view.controls().get(&task.queue);
    control.is_none_or(|control| control.settings.max_claims_per_s == 0)
        && !queue_limits::has_concurrency_limit(view, task)
        && function_id(task).is_some_and(|id| batch.short_functions.contains(&id))
}
