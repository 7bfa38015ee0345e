//! The availability check: while a minority has a fault, every node of the majority accepts writes within a bound.

use std::time::{Duration, Instant};

use super::{Cluster, RECOVERY_TIMEOUT, processes};
use crate::RunError;
use crate::api::{NodeAddrs, NodeClient, http_get};
use crate::online_checks::OnlineCheck;

/// Ten times what a failover needs. Time counts only while the machine lets the majority run.
const BOUND: Duration = Duration::from_secs(30);
/// The most that one attempt counts, in case this process was not running either.
const MAX_COUNTED_ATTEMPT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

impl Cluster {
    /// Waits until each node other than the faulty ones has acknowledged a write, if those nodes are a majority.
    ///
    /// # Errors
    /// An availability violation if one does not.
    pub async fn check_availability(&mut self, faulty: &[u64]) -> Result<(), RunError> {
        let majority = self.majority_without(faulty);
        for place in &majority {
            let client = NodeClient::new(place)?;
            let what = format!(
                "node {} has acknowledged no write during a fault of {faulty:?}",
                place.node
            );
            self.wait_within_bound(&majority, &what, async || client.probe_write().await)
                .await?;
        }
        Ok(())
    }

    /// Waits until a node whose disk hangs is unready and does not lead. Its buffers would hide the fault from writes for long.
    ///
    /// # Errors
    /// An availability violation if it carries on although the other nodes are a majority.
    pub async fn check_withdrawal(&mut self, id: u64) -> Result<(), RunError> {
        let (majority, http) = (self.majority_without(&[id]), self.node(id)?.place.http);
        // An earlier version may not detect stalls.
        let is_current = self.node(id)?.binary.clone() == self.binary;
        let Some(other) = majority.first().filter(|_| is_current) else {
            return Ok(());
        };
        let client = NodeClient::new(other)?;
        let has_withdrawn = async || {
            // The workloads may have ended, and a node notices a stall only when it uses its disk.
            client.probe_write().await;
            let page = http_get(http, "/metrics").await.unwrap_or_default().1;
            !page
                .lines()
                .any(|line| matches!(line, "corndogs_ready 1" | "corndogs_raft_is_leader 1"))
        };
        let what = format!("node {id} has remained ready or the leader with a hung disk");
        self.wait_within_bound(&majority, &what, has_withdrawn)
            .await
    }

    /// The other nodes; empty unless they are a majority.
    fn majority_without(&self, faulty: &[u64]) -> Vec<NodeAddrs> {
        let mut others = self.client_addresses();
        others.retain(|place| !faulty.contains(&place.node));
        if others.len() <= faulty.len() {
            others.clear();
        }
        others
    }

    async fn wait_within_bound(
        &mut self,
        majority: &[NodeAddrs],
        what: &str,
        is_done: impl AsyncFn() -> bool,
    ) -> Result<(), RunError> {
        let (began, mut counted) = (Instant::now(), Duration::ZERO);
        while counted < BOUND {
            let attempt = Instant::now();
            if is_done().await {
                OnlineCheck::Availability
                    .counters(&mut self.verdict)
                    .looked_at += 1;
                return Ok(());
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
            let mut is_healthy = true;
            for place in majority {
                let node = self.node(place.node)?;
                if !node.is_running() {
                    // An earlier disk fault may end a node. The check after the repair reports any other exit.
                    return Ok(());
                }
                is_healthy &= !processes::is_waiting_for_disk(node.pid()?)
                    && http_get(place.http, "/livez").await.is_ok();
            }
            if is_healthy {
                counted += attempt.elapsed().min(MAX_COUNTED_ATTEMPT);
            } else if began.elapsed() > RECOVERY_TIMEOUT {
                return Err(format!("{what}, but the majority was not healthy either").into());
            }
        }
        let message =
            format!("{what}, although a majority was healthy and connected for {BOUND:?}");
        Err(OnlineCheck::Availability.violation(message))
    }
}
