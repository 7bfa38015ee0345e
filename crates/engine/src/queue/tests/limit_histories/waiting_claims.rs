//! Checks that a waiting claim is woken whenever it could get a task.

use std::collections::{BTreeMap, BTreeSet};

use crate::now::Now;
use crate::queue::tasks::claim::next_claimable_in;
use crate::read::claims::claimable;
use crate::store::claim_wakeups::Lane;
use crate::store::leaky_bucket::TOLERANCE_NS;
use crate::store::{MemoryStore, Store, View};

/// The queues and states with a waiting claim, and when a task may become claimable there through time alone.
#[derive(Default)]
pub struct WaitingClaims {
    lanes: BTreeMap<Lane, Option<i64>>,
    /// The lanes that had no claimable task at their last check. The leader ignores them until they get one.
    empty: BTreeSet<Lane>,
}

impl WaitingClaims {
    /// Registers a claim that found no task.
    pub fn wait(&mut self, store: &Store, lane: Lane, now: Now) {
        let found = claimable(&*store.lock(), &lane.0, &lane.1, now).unwrap();
        match store.lock().claimable(&lane.0, &lane.1) {
            0 => self.empty.insert(lane.clone()),
            _ => self.empty.remove(&lane),
        };
        self.lanes.insert(lane, found.next_claim_ns);
    }

    /// After a log entry, woken claims check again. No task may be available to any other waiting claim.
    pub fn follow(&mut self, store: &Store, memory: &MemoryStore, now: Now) {
        let news = store.lock().take_wakeups();
        for (lane, next_ns) in &mut self.lanes {
            let has_tasks = memory.claimable(&lane.0, &lane.1) > 0;
            if !has_tasks {
                let found = claimable(&*store.lock(), &lane.0, &lane.1, now).unwrap();
                assert_eq!(found.tasks, 0, "{lane:?} is empty");
                self.empty.insert(lane.clone());
                continue;
            }
            if self.empty.remove(lane) {
                assert!(news.lanes.contains(lane), "{lane:?} got a task unnoticed");
            }
            let is_told = news.lanes.contains(lane)
                || news.queues.contains(&lane.0)
                || news.limits.iter().any(|limit| limit.covers(&lane.0));
            if is_told || next_ns.is_some_and(|next_ns| next_ns <= now.steady_ns) {
                let found = claimable(&*store.lock(), &lane.0, &lane.1, now).unwrap();
                *next_ns = found.next_claim_ns;
                if found.tasks > 0 && found.claims != Some(0) {
                    *next_ns = Some(0);
                }
                continue;
            }
            // A queue that yields to another one checks again shortly, instead of watching that queue.
            let is_fair = memory.controls().fair_queues().contains(&lane.0);
            if is_fair && next_ns.is_some_and(|next_ns| next_ns <= now.steady_ns + TOLERANCE_NS) {
                continue;
            }
            let missed = next_claimable_in(memory, now, &lane.0, &lane.1).unwrap();
            let uuid = missed.map(|task| task.uuid);
            assert_eq!(uuid, None, "the claims waiting at {lane:?} were not woken");
        }
    }

    /// Drops all waiting claims, which then retry.
    pub fn forget(&mut self) {
        *self = Self::default();
    }
}
