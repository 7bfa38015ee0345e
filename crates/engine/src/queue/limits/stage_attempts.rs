//! Marks the attempts that a stage's limits count.
//!
//! Usage is rebuilt from the counts, which know only the working state of a running task, and stages may share that. An
//! attempt in a stage with limits therefore stores its stage, and has counts of its own. The mark is independent of any one
//! limit, so creating and removing limits can't leak capacity. Tasks of other stages don't pay for it.

use std::sync::Arc;

use uuid::Uuid;

use crate::proto::durable;
use crate::queue::base::payloads::PayloadBudget;
use crate::store::keyed_limits::Limit;
use crate::store::rows::{Direction, Name, Task, TaskList};
use crate::store::{Change, StoreError, View};

/// The maximum number of tasks that a change of a limit examines.
const MAX_EXAMINED: usize = 10_000;

/// The mark of the attempt that a claim of this task begins.
pub(crate) fn stage_of_claim(view: &impl View, task: &Task) -> Name {
    let limits = view.controls().limits();
    let mut own = limits.only_for_stage(&task.queue, &task.current_state);
    match own.next() {
        Some(_) => task.current_state.clone(),
        None => Name::default(),
    }
}

/// Returns the changes that mark the running attempts that a new or changed limit starts to count.
pub(super) fn mark_for_limit(
    view: &impl View,
    known: Option<&Limit>,
    after: &durable::Limit,
) -> Result<Vec<Change>, StoreError> {
    if after.stage.is_empty() || Limit::new(Name::default(), after.clone()).charges_on_claim() {
        return Ok(Vec::new());
    }
    let was_counted =
        |queue: &&str| known.is_some_and(|known| known.covers(queue) && !known.charges_on_claim());
    let queues = after.queues.iter().map(String::as_str);
    let queues: Vec<&str> = queues.filter(|queue| !was_counted(queue)).collect();
    mark_running(view, &queues, &after.stage)
}

/// Returns the changes that mark a stage's running attempts. Those beyond the budget of one step stay uncounted until they end.
pub(super) fn mark_running(
    view: &impl View,
    queues: &[&str],
    stage: &str,
) -> Result<Vec<Change>, StoreError> {
    let (mut uuids, mut changes) = (Vec::new(), Vec::new());
    for queue in queues {
        list_working_states(view, queue, &mut uuids)?;
    }
    let mut budget = PayloadBudget::for_step(view);
    for uuid in uuids {
        if budget.is_spent() {
            break;
        }
        if let Some(task) = view.live(uuid)? {
            budget.charge(&task);
            changes.extend(mark(view, task, stage));
        }
    }
    Ok(changes)
}

/// Adds the tasks of the states that have running tasks, up to [`MAX_EXAMINED`] in all.
fn list_working_states(
    view: &impl View,
    queue: &str,
    uuids: &mut Vec<Uuid>,
) -> Result<(), StoreError> {
    let counts = view.counts().queue(queue).into_iter();
    let states = counts.flat_map(|counts| counts.states.iter());
    for (state, _) in states.filter(|(_, lane)| lane.in_flight > 0) {
        let (state, mut after) = (&**state, None);
        while uuids.len() < MAX_EXAMINED {
            let list = TaskList::State { queue, state };
            let page = view.list_page(list, after, Direction::Forward, MAX_EXAMINED)?;
            uuids.extend(page.uuids);
            after = page.resume;
            if after.is_none() {
                break;
            }
        }
    }
    // The size of a page differs between nodes.
    uuids.truncate(MAX_EXAMINED);
    Ok(())
}

fn mark(view: &impl View, before: Arc<Task>, stage: &str) -> Option<Change> {
    if !before.is_in_flight()
        || !before.extras.limited_stage.is_empty()
        || **before.waited_in(view.header().version) != *stage
    {
        return None;
    }
    let after = Arc::new(Task {
        extras: before
            .extras
            .with(|extras| extras.limited_stage = stage.into()),
        ..Task::clone(&before)
    });
    Some(Change::Amend { before, after })
}
