//! Handles disk operations that do not return.
//!
//! A stalled node withdraws only if the other voters have a quorum with much faster disks. If all disks are slow, an
//! election would only add syncs, and rejecting calls would turn a slow cluster into an unavailable one.

mod detector;
mod monitor;

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;

use super::Node;
use crate::raft::pending_batches::BatchFailure;
use crate::raft::quorum::ResponsiveMembers;
use crate::{background, disk_activity, simulation};
pub use detector::{DiskStatus, SAMPLE_INTERVAL};
pub use monitor::DiskMonitor;

/// Another disk is much faster if its recent waits are shorter by this factor.
const FASTER_FACTOR: u32 = 3;
/// The pause between two comparisons with the other voters during a stall.
const COMPARE_INTERVAL: Duration = Duration::from_millis(400);

/// Starts the jobs that run on the node's thread.
pub(super) fn start(node: &Node) {
    background::spawn(report(node.clone()));
    background::spawn(compare_with_voters(node.clone()));
}

async fn report(node: Node) {
    loop {
        disk_activity::wait_for_call_reads();
        let (awaits_checkpoint, is_alone) =
            (!node.store.has_capacity(), node.status().is_only_voter());
        node.disk.report(|known| {
            (known.awaits_checkpoint, known.is_alone) = (awaits_checkpoint, is_alone);
        });
        if simulation::is_enabled() {
            // A simulation has no watchdog thread.
            node.disk.sample();
        }
        if node.disk.status().rejects_calls {
            node.raft.batches().fail_all(BatchFailure::DiskStalled);
        }
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }
}

async fn compare_with_voters(node: Node) {
    loop {
        let disk = node.disk.status();
        let is_dispensable = disk.is_overdue && has_faster_quorum(&node, disk.wait).await;
        node.disk
            .report(|known| known.is_dispensable = is_dispensable);
        let pause = if disk.is_overdue {
            COMPARE_INTERVAL
        } else {
            SAMPLE_INTERVAL
        };
        tokio::time::sleep(pause).await;
    }
}

async fn has_faster_quorum(node: &Node, wait: Duration) -> bool {
    let status = node.status();
    let mut responses = FuturesUnordered::new();
    for member in status
        .members
        .iter()
        .filter(|member| member.is_voter && member.id != status.id)
    {
        node.peers.record_address(member.id, &member.address);
        let id = member.id;
        responses.push(async move { (id, node.peers.describe(id).await) });
    }
    let mut faster = ResponsiveMembers::default();
    while let Some((id, response)) = responses.next().await {
        if response.is_ok_and(|peer| {
            !peer.has_log_conflict
                && Duration::from_millis(peer.disk_wait_ms) < wait / FASTER_FACTOR
        }) {
            faster.ready.insert(id);
        }
        if status.voters.iter().all(|voters| faster.has_quorum(voters)) {
            return true;
        }
    }
    false
}
