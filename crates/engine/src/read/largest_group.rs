//! Finds the group that most of a queue's tasks belong to. One tenant that floods a queue explains why the others wait.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use super::intended_waits::IntendedWaits;
use super::lane_heads::SAMPLED_STATES;
use crate::queue::base::payloads::PayloadBudget;
use crate::store::rows::{DEAD, Direction, Task, TaskList, is_custom_state};
use crate::store::{StoreError, View};
use crate::traces::context;

/// How many tasks are sampled from each end of the queue.
const SAMPLE_SIZE: usize = 100;
/// Smaller samples are not significant.
const MIN_SAMPLE_SIZE: usize = 20;
/// The percentage of the sample that the largest group must reach.
const MIN_SHARE_PERCENT: usize = 80;

/// Returns the metadata key and value that most, but not all, of a queue's live tasks have. Resting tasks don't count.
/// A queue with many states is not sampled, because a page of its list reads every state.
///
/// # Errors
/// If the view can't be read.
pub fn find(view: &dyn View, queue: &str) -> Result<Option<(String, String)>, StoreError> {
    let counts = view.counts().queue(queue);
    if counts.is_some_and(|counts| counts.states.len() > SAMPLED_STATES) {
        return Ok(None);
    }
    let mut sample: BTreeSet<Uuid> = BTreeSet::new();
    for direction in [Direction::Forward, Direction::Backward] {
        let page = view.list_page(TaskList::Queue { queue }, None, direction, SAMPLE_SIZE)?;
        sample.extend(page.uuids);
    }
    let intended = IntendedWaits::new(view);
    let rests = |task: &Task| {
        let state = &task.current_state;
        is_custom_state(state) && !task.is_in_flight() && !intended.is_claimed(queue, state)
    };
    let mut tasks = 0;
    let mut values: BTreeMap<(String, String), usize> = BTreeMap::new();
    let mut budget = PayloadBudget::for_read();
    // Alternates between the ends, so that a sample that is cut short covers both.
    while !budget.is_spent()
        && let Some(uuid) = match sample.len() % 2 {
            0 => sample.pop_first(),
            _ => sample.pop_last(),
        }
    {
        let task = view.live(uuid)?.inspect(|task| budget.charge(task));
        let Some(task) = task.filter(|task| *task.current_state != *DEAD && !rests(task)) else {
            continue;
        };
        tasks += 1;
        for (key, value) in &task.extras.metadata {
            *values.entry((key.clone(), value.clone())).or_default() += 1;
        }
    }
    let most = values.iter().filter(|((key, _), count)| {
        let is_most = **count * 100 >= tasks * MIN_SHARE_PERCENT && **count < tasks;
        is_most && ![context::TRACEPARENT, context::TRACESTATE].contains(&&**key)
    });
    let most = most.max_by_key(|(_, count)| **count);
    Ok(most
        .filter(|_| tasks >= MIN_SAMPLE_SIZE)
        .map(|(most, _)| most.clone()))
}
