//! A task's durable steps and suspension.

use super::Task;
use crate::store::rows::steps::OpenWait;

impl Task {
    /// Whether the latest attempt ended by suspending the task, which may have been resumed since.
    pub fn last_attempt_suspended(&self) -> bool {
        let steps = self.extras.steps.as_ref();
        steps.is_some_and(|steps| self.attempt > 0 && steps.suspended_attempt == self.attempt)
    }

    /// Whether the task waits for a signal, a child task or a timeout.
    pub fn is_suspended(&self) -> bool {
        self.is_delayed && self.last_attempt_suspended()
    }

    /// Whether the task is suspended on this one of its waits.
    pub fn awaits(&self, wait: &OpenWait) -> bool {
        self.is_suspended() && wait.attempt == self.attempt
    }

    /// The number of its named values.
    pub fn step_count(&self) -> u32 {
        self.extras.steps.as_ref().map_or(0, |steps| steps.values)
    }
}
