//! Counts the running tasks of a stage. The counts know only working states, which several stages may share, so the stages
//! come from a sample of each.

use super::lane_heads;
use crate::queue::base::payloads::PayloadBudget;
use crate::store::rows::{Direction, TaskList, is_custom_state};
use crate::store::{StoreError, View};

/// The maximum number of working states that are sampled, and of tasks in each.
const MAX_LANES: usize = 32;
const SAMPLE_SIZE: usize = 100;

/// Shares one budget between the queues of a read.
pub struct StageAttempts {
    lanes_left: usize,
    budget: PayloadBudget,
}

impl Default for StageAttempts {
    fn default() -> Self {
        Self {
            lanes_left: MAX_LANES,
            budget: PayloadBudget::for_read(),
        }
    }
}

impl StageAttempts {
    /// The running tasks that were claimed from a stage. Those of an unknown stage count too, so that an autoscaler doesn't
    /// stop busy workers.
    pub(super) fn count(
        &mut self,
        view: &dyn View,
        queue: &str,
        stage: &str,
    ) -> Result<u64, StoreError> {
        let Some(counts) = view.counts().queue(queue).filter(|it| it.in_flight > 0) else {
            return Ok(0);
        };
        let mut states = counts.states.iter();
        if !is_custom_state(stage) && !states.any(|(state, _)| is_custom_state(state)) {
            return Ok(counts.in_flight);
        }
        let mut own = counts.in_flight;
        for (state, lane) in lane_heads::examined_states(counts) {
            if lane.in_flight == 0 {
                continue;
            }
            let claimed_from = state.strip_suffix("-working");
            own -= match self.sample(view, (queue, state), stage)? {
                (_, 0) if claimed_from.is_some_and(|from| from != stage) => lane.in_flight,
                (_, 0) => 0,
                (others, seen) => lane.in_flight * others / seen,
            };
        }
        Ok(own)
    }

    /// A stage's share of the running tasks in a working state; all of them if that is unknown.
    ///
    /// # Errors
    /// If the view can't be read.
    pub fn share(
        &mut self,
        view: &dyn View,
        (queue, state): (&str, &str),
        stage: &str,
    ) -> Result<u64, StoreError> {
        let in_flight = view.counts().lane(queue, state).in_flight;
        if in_flight == 0 {
            return Ok(0);
        }
        let (others, seen) = self.sample(view, (queue, state), stage)?;
        Ok(in_flight - in_flight * others / seen.max(1))
    }

    /// How many of a working state's sampled tasks belong to other stages, and how many were sampled.
    fn sample(
        &mut self,
        view: &dyn View,
        (queue, state): (&str, &str),
        stage: &str,
    ) -> Result<(u64, u64), StoreError> {
        let (mut others, mut seen) = (0, 0);
        if self.lanes_left == 0 {
            return Ok((others, seen));
        }
        self.lanes_left -= 1;
        let list = TaskList::State { queue, state };
        let page = view.list_page(list, None, Direction::Forward, SAMPLE_SIZE)?;
        for uuid in page.uuids {
            let task = view.live(uuid)?.inspect(|task| self.budget.charge(task));
            if let Some(task) = task.filter(|task| task.is_in_flight()) {
                seen += 1;
                others += u64::from(**task.stage() != *stage);
            }
            if self.budget.is_spent() {
                break;
            }
        }
        Ok((others, seen))
    }
}
