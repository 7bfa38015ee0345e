//! Finds tasks that keep returning to a stage, and so occupy its workers.

use uuid::Uuid;

use super::history::QueueHistory;
use crate::queue::base::payloads::PayloadBudget;
use crate::store::rows::{Direction, Name, Task, TaskList, TransitionKind};
use crate::store::stats::{Event, StatsCell};
use crate::store::{StoreError, View};

/// How many of a stage's oldest tasks are examined. A task in an endless loop soon is one of them.
const SAMPLE_SIZE: usize = 10;
/// Fewer returns may be ordinary rework.
const MIN_RETURNS: usize = 5;
const RECENT_NS: i64 = 600_000_000_000;

/// The task that has returned to a stage most often, and how often, if the stage's workers lately did more work than the
/// queue's new tasks explain.
///
/// # Errors
/// If the view can't be read.
pub fn find(
    view: &dyn View,
    history: &QueueHistory,
    state: &Name,
) -> Result<Option<(Uuid, usize)>, StoreError> {
    let (queue, recent) = (history.queue, history.now_ns - RECENT_NS..i64::MAX);
    let mut all = StatsCell::default();
    for lane in history.lanes.keys() {
        all.merge(&history.sum(lane, &recent));
    }
    let claims = history.sum(state, &recent).count(Event::Claimed);
    if claims <= all.count(Event::Submitted) {
        return Ok(None);
    }
    let list = TaskList::State { queue, state };
    let page = view.list_page(list, None, Direction::Forward, SAMPLE_SIZE)?;
    let (mut found, mut budget) = (Vec::new(), PayloadBudget::for_read());
    for uuid in page.uuids {
        if budget.is_spent() {
            break;
        }
        let task = view.live(uuid)?.inspect(|task| budget.charge(task));
        found.extend(task.map(|task| (uuid, returns(&task, state))));
    }
    let most = found.into_iter().max_by_key(|(_, returns)| *returns);
    Ok(most.filter(|(_, returns)| *returns >= MIN_RETURNS))
}

/// Counts the claims from a stage that ended with a move. Retries are no loop.
fn returns(task: &Task, stage: &Name) -> usize {
    let history = || task.history.newest_first();
    let pairs = history().zip(history().skip(1));
    let moves = pairs.filter(|(end, claim)| {
        (claim.kind, end.kind) == (TransitionKind::Claimed, TransitionKind::Updated)
            && claim.from == *stage
    });
    moves.count()
}
