//! Samples the pending disk operations, and applies the result to the node's health and to Raft.

use std::sync::Arc;
use std::time::Duration;

use corndogs_log::WriteStats;
use parking_lot::Mutex;

use super::detector::{Circumstances, Detector, DiskStatus, Pending};
use crate::node::health::HealthState;
use crate::raft::Raft;
use crate::raft::network::withdrawal::Withdrawal;
use crate::{clock, disk_activity, simulation};

/// An operation that calls depend on is stalled after this time, scaled by the election timeout.
const STALLED_AFTER: Duration = Duration::from_secs(2);

/// Observes a node's disk. It uses neither the disk nor any lock that is held during a disk operation.
pub struct DiskMonitor {
    health: Arc<HealthState>,
    log: Arc<WriteStats>,
    withdrawal: Withdrawal,
    state: Mutex<Observations>,
}

struct Observations {
    detector: Detector,
    sampled_at: Duration,
    node: Circumstances,
    /// The number of reports from the node's thread.
    reports: u64,
}

impl DiskMonitor {
    pub(in crate::node) fn new(raft: &Raft, health: Arc<HealthState>) -> Arc<Self> {
        Arc::new(Self {
            health,
            log: raft.log().write_stats(),
            withdrawal: raft.withdrawal().clone(),
            state: Mutex::new(Observations {
                detector: Detector::new(raft.timeout_scale().apply(STALLED_AFTER)),
                sampled_at: clock::monotonic(),
                node: Circumstances::default(),
                reports: 0,
            }),
        })
    }

    /// The status at the last sample.
    pub fn status(&self) -> DiskStatus {
        self.state.lock().detector.status()
    }

    /// Updates the circumstances, which also shows that the node's thread is running.
    pub(super) fn report(&self, update: impl FnOnce(&mut Circumstances)) {
        let mut state = self.state.lock();
        state.reports += 1;
        update(&mut state.node);
    }

    /// Takes a sample and acts on it. Call this regularly, on a thread that never uses the disk or the state.
    pub fn sample(&self) -> DiskStatus {
        let mut pending = Vec::from_iter(self.log.pending_job().map(Pending::Log));
        // Simulated nodes share their threads.
        if !simulation::is_enabled() {
            let threads = disk_activity::pending().into_iter();
            pending.extend(threads.map(|(thread, step)| Pending::File(thread, step)));
        }
        let mut state = self.state.lock();
        pending.push(Pending::NodeThread(state.reports));
        let now = clock::monotonic();
        let elapsed = now.saturating_sub(std::mem::replace(&mut state.sampled_at, now));
        let (before, node) = (state.detector.status(), state.node);
        state.detector.observe(elapsed, &pending, node);
        let status = state.detector.status();
        drop(state);
        log_changes(before, status);
        self.withdrawal.set(status.is_withdrawn);
        self.health
            .set_stalled(status.stall_message().filter(|_| status.rejects_calls));
        status
    }
}

fn log_changes(before: DiskStatus, now: DiskStatus) {
    let Some(why) = now.stall_message() else {
        if before.stalled.is_some() {
            tracing::info!("the disk has recovered");
        }
        return;
    };
    let consequence = if now.fails_liveness && !before.fails_liveness {
        "failing the liveness probe"
    } else if now.is_withdrawn && !before.is_withdrawn {
        "rejecting calls, and leaving leadership to the other nodes"
    } else if now.rejects_calls && !before.rejects_calls {
        "rejecting calls"
    } else if before.stalled.is_none() {
        "check the data directory's volume"
    } else {
        return;
    };
    tracing::error!(waited_s = now.wait.as_secs(), "{why}; {consequence}");
}
