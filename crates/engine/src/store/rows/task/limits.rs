//! A task's group, costs and ordering key.

use super::{DEAD, Task};
use crate::store::rows::extras::Costs;
use crate::store::rows::group_key;
use crate::store::rows::name::Name;

impl Task {
    /// Its group, if it has one.
    pub fn group(&self) -> Option<&Name> {
        Some(&self.extras.group).filter(|group| !group.is_empty())
    }

    /// The task's costs against limits that count units, if any.
    pub fn costs(&self) -> Option<&Costs> {
        self.extras.costs.as_deref()
    }

    /// The stage whose limits apply to the task: the state in which it waits, or the stage that counts its running attempt.
    /// Empty if none counts it.
    pub fn limited_stage(&self) -> &str {
        match self.is_in_flight() {
            true => &self.extras.limited_stage,
            false => &self.current_state,
        }
    }

    /// Whether others with the same key must wait for its next attempt.
    pub fn waits_for_retry(&self) -> bool {
        let waits = self.extras.is_in_order && self.attempt > 0 && !self.extras.has_released_key;
        waits && self.delay_reason().is_some() && *self.current_state != *DEAD
    }

    /// Whether the task has been claimed before, and so precedes all others of its ordering key.
    pub fn is_in_holder_lane(&self) -> bool {
        group_key::is_holder_lane(&self.extras.group)
    }
}
