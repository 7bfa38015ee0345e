//! The waits in each stage of a pipeline, and whether they are intended. Unless a stage declares its acceptable wait,
//! the statistics show whether it has workers, and how those usually behave.

mod batches;
mod diversions;
mod history;
pub mod loops;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::acceptable_wait::AcceptableWait;
use super::intended_waits::IntendedWaits;
use super::lane_heads::{self, MAX_PRIORITIES};
use super::longest_wait;
use super::overview::QueueSummary;
use crate::store::rows::{DEAD, Name};
use crate::store::{StoreError, View};
pub use history::QueueHistory;

/// The maximum number of a queue's stages that are examined.
const MAX_STAGES: usize = 50;

/// A stage and its waiting tasks.
#[derive(Clone, Debug)]
pub struct StageWait {
    /// The state in which its tasks wait.
    pub state: Name,
    /// The claimable tasks.
    pub tasks: u64,
    /// When the longest wait began, in nanoseconds since 1970.
    pub since_ns: Option<i64>,
    /// Why that wait is expected, if it is.
    pub intent: Option<Intent>,
    /// How long its tasks may wait.
    pub acceptable: AcceptableWait,
}

impl StageWait {
    /// Whether its longest wait exceeds a declared acceptable wait; `None` if none is declared.
    pub fn is_exceeded(&self, now_ns: i64) -> Option<bool> {
        let waited_ns = self.since_ns.map_or(0, |at_ns| now_ns - at_ns);
        self.acceptable.is_exceeded_by(waited_ns)
    }
}

/// A reason why tasks wait on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Intent {
    /// No worker has ever claimed from the state.
    Resting,
    /// An operator has paused the stage.
    Paused,
    /// Its workers run periodically, and their next run is not overdue.
    Batch,
}

/// The stages of a queue. If there are too many, those with workers or their own acceptable wait come first, and then the largest.
///
/// # Errors
/// If the view can't be read.
pub fn of_queue(
    view: &dyn View,
    intended: &IntendedWaits,
    (summary, history): (&QueueSummary, &QueueHistory),
    now_ns: i64,
) -> Result<Vec<StageWait>, StoreError> {
    let queue = &*summary.name;
    let claimable = |state: &Name| view.counts().claimable(queue, state);
    let counts = view.counts().queue(queue).into_iter();
    let examined = counts.flat_map(lane_heads::examined_states);
    let waiting = examined
        .map(|(state, _)| state)
        .chain(&summary.waiting_states);
    let waiting = waiting.map(|state| (state, claimable(state)));
    let mut states: BTreeMap<&Name, u64> = waiting.filter(|(_, tasks)| *tasks > 0).collect();
    for state in history.claimed_states() {
        states.insert(state, claimable(state));
    }
    states.retain(|state, _| ***state != *DEAD);
    let settings = view.controls().get(queue).map(|it| &it.settings);
    let declares = |state: &str| AcceptableWait::of_stage_alone(settings, state).is_declared();
    let mut states = Vec::from_iter(states);
    states.sort_by_cached_key(|(state, tasks)| {
        let is_stage = intended.is_claimed(queue, state) || declares(state);
        let has_backlog = *tasks > 0 && is_stage;
        (!has_backlog, !is_stage, Reverse(*tasks))
    });
    let mut looks = MAX_PRIORITIES;
    let stages = states.into_iter().take(MAX_STAGES).map(|(state, tasks)| {
        let first = lane_heads::waiting_tasks(view, queue, state)(None)?;
        let since_ns = longest_wait::of_lane(view, (queue, state), &mut looks, |_| true)?;
        let intent = if view.controls().is_state_paused(queue, state) {
            Some(Intent::Paused)
        } else if declares(state) {
            None
        } else if first.is_some_and(|task| intended.includes(&task, state)) {
            Some(Intent::Resting)
        } else {
            let longest_ns = history.batch_wait_ns(state);
            let is_early = |at_ns: &i64| longest_ns.is_some_and(|it| now_ns - at_ns <= it);
            since_ns.filter(is_early).map(|_| Intent::Batch)
        };
        Ok(StageWait {
            state: state.clone(),
            tasks,
            since_ns,
            intent,
            acceptable: AcceptableWait::of(settings, state),
        })
    });
    stages.collect()
}
