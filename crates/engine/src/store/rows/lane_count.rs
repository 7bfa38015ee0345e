//! The task counts of a lane.

use serde::{Deserialize, Serialize};

use super::task::{DEAD, Task};

/// The counts of one queue and state, or of one group in it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LaneCount {
    /// Live tasks.
    pub live: u64,
    /// Live tasks that can't be claimed yet.
    pub delayed: u64,
    /// Live tasks that a worker holds.
    pub in_flight: u64,
}

impl LaneCount {
    /// The counts of a single task.
    pub fn of(task: &Task) -> Self {
        Self {
            live: 1,
            delayed: task.is_delayed.into(),
            in_flight: task.is_in_flight().into(),
        }
    }

    /// The tasks that a claim may take.
    pub fn claimable(self) -> u64 {
        self.live.saturating_sub(self.delayed + self.in_flight)
    }

    /// The counts that users see. A dead task is reported as dead even if a delay hides it from claims.
    #[must_use]
    pub fn reported(self, state: &str) -> Self {
        let delayed = if state == DEAD { 0 } else { self.delayed };
        Self { delayed, ..self }
    }

    /// Adds other counts.
    pub fn increase(&mut self, more: Self) {
        self.live += more.live;
        self.delayed += more.delayed;
        self.in_flight += more.in_flight;
    }

    /// Subtracts other counts; `None` if they are higher.
    pub fn checked_sub(self, other: Self) -> Option<Self> {
        Some(Self {
            live: self.live.checked_sub(other.live)?,
            delayed: self.delayed.checked_sub(other.delayed)?,
            in_flight: self.in_flight.checked_sub(other.in_flight)?,
        })
    }
}
