//! Wakes up waiting claims when a task may have become available.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::store::ledger::keyed_limits::Limit;
use crate::store::rows::Name;

/// A queue and a state.
pub type Lane = (Name, Name);

/// Where claims that found nothing before may now find a task.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ClaimWakeups {
    /// The lanes that got new tasks.
    pub lanes: BTreeSet<Lane>,
    /// The queues that may now admit more claims.
    pub queues: BTreeSet<Name>,
    /// The limits whose queues may now admit more claims.
    pub limits: Vec<Arc<Limit>>,
    /// Whether any lane may have got tasks that were not reported.
    pub everywhere: bool,
}

impl ClaimWakeups {
    /// Whether there are no wakeups.
    pub fn is_empty(&self) -> bool {
        self.lanes.is_empty()
            && self.queues.is_empty()
            && self.limits.is_empty()
            && !self.everywhere
    }
}

/// While enabled, collects the lanes that receive new tasks and the queues that may admit more claims, without
/// duplicates. Costs nothing while disabled.
#[derive(Debug, Default)]
pub struct WakeupCollector {
    is_watched: bool,
    noted: ClaimWakeups,
}

impl WakeupCollector {
    /// Enables or disables collection.
    pub fn set_enabled(&mut self, is_watched: bool) {
        self.is_watched = is_watched;
        if !is_watched {
            self.noted = ClaimWakeups::default();
        }
    }

    /// Records that a lane received a new task.
    pub fn wake_lane(&mut self, queue: &Name, state: &Name) {
        if self.is_watched {
            self.noted.lanes.insert((queue.clone(), state.clone()));
        }
    }

    /// Records that a queue may admit more claims.
    pub fn wake_queue(&mut self, queue: &Name) {
        if self.is_watched {
            self.noted.queues.insert(queue.clone());
        }
    }

    /// Records that all queues of a limit may admit more claims.
    pub fn wake_limit_queues(&mut self, limit: &Arc<Limit>) {
        let limits = &mut self.noted.limits;
        if self.is_watched && !limits.iter().any(|noted| Arc::ptr_eq(noted, limit)) {
            limits.push(limit.clone());
        }
    }

    /// Returns the wakeups collected since the last call.
    pub fn take(&mut self) -> ClaimWakeups {
        std::mem::take(&mut self.noted)
    }
}
