//! Verifies the node's state, so that the node never serves incorrect data.
//!
//! Each node periodically compares its state hash with its peers' hashes at the same log index. It also slowly scans
//! its checkpoint, because bit rot in a row on disk doesn't change any stored hash.
//!
//! A node whose state differs from that of a majority rejects all calls permanently. It still votes and replicates the
//! log: its log is intact, and the cluster may need both until the node is replaced. It doesn't exit, since a
//! supervisor would only restart it. A node with a corrupt row does exit, and the next start rebuilds the checkpoint.
//! Damaged payloads and other large values are [repaired](repair) while it runs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use metrics::{counter, gauge};

mod comparison;
mod repair;

use super::Node;
use super::health::Health;
use super::remedy::Remedy;
use crate::background;
use crate::blocking;
use crate::clock;
use crate::raft::GroupStatus;
use crate::raft::member_id::MemberId;
use crate::raft::network::state_hashes::PeerHashes;
use crate::raft::pending_batches::BatchFailure;
use crate::store::scrub::{ScrubOutcome, Scrubber};
use crate::store::{Store, StoreError};
use comparison::{Comparison, Verdict, compare_hashes};

/// How often a node compares its state with those of its peers.
const COMPARE_INTERVAL: Duration = Duration::from_secs(2);
/// The timeout for a peer's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);
/// The first checkpoint scan starts after the normal interval divided by this, since nodes may be restarted often.
const FIRST_PASS_DIVISOR: u32 = 24;

/// The results of comparing states with the peers so far.
#[derive(Clone, Debug, Default)]
pub struct StateComparison {
    /// The log index at which states were last compared; 0 if they never were.
    pub index: u64,
    /// Whether a member's state differed from this node's when they were last compared.
    pub differs: BTreeMap<MemberId, bool>,
    /// The members that have differed from a majority which included this node.
    outvoted: BTreeSet<MemberId>,
}

impl StateComparison {
    /// Returns the verdict to act on. A member that is known to be wrong casts no doubt on this node.
    fn update(&mut self, status: &GroupStatus, judged: Comparison) -> Verdict {
        if judged.index > 0 {
            self.index = judged.index;
        }
        let members = status.members.iter().map(|member| member.id);
        let known = members.filter_map(|id| {
            let differs = judged.peers.get(&id.id()).or(self.differs.get(&id));
            Some((id, *differs?))
        });
        self.differs = known.collect();
        self.outvoted
            .retain(|id| self.differs.get(id) == Some(&true));
        let members = status.members.iter().map(|member| member.id);
        let mut differing = members.filter(|id| judged.peers.get(&id.id()) == Some(&true));
        match judged.verdict {
            Verdict::Same => self.outvoted.extend(differing),
            Verdict::Split(_) if differing.all(|id| self.outvoted.contains(&id)) => {
                return Verdict::Unknown;
            }
            _ => {}
        }
        judged.verdict
    }
}

/// The hashes of this node's state, for its peers.
pub fn local_hashes(store: &Store) -> PeerHashes {
    let hashes = store.lock().hashes();
    hashes.iter().map(|at| (at.index, at.hash)).collect()
}

/// Restores the diverged status at startup, so that a diverged node keeps rejecting calls after a restart.
pub fn restore_diverged_flag(node: &Node) {
    let noted = node.store.divergence_reason().unwrap_or_else(|error| {
        Some(format!(
            "cannot read this node's divergence marker: {error}"
        ))
    });
    if let Some(why) = noted.or_else(|| node.raft.log_conflict().map(str::to_owned)) {
        stop_serving(node, why);
    }
}

/// Starts the background jobs.
pub fn start(node: &Node, scrub_every: Option<Duration>, accepts_data_loss: bool) {
    background::spawn(watch_divergence(node.clone()));
    background::spawn(repair::scan_after_start(node.clone()));
    background::spawn(repair::run(node.clone(), accepts_data_loss));
    if let Some(every) = scrub_every {
        background::spawn(scrub_periodically(node.clone(), every));
    }
}

/// Periodically compares this node's state with its peers' states.
async fn watch_divergence(node: Node) {
    loop {
        tokio::time::sleep(COMPARE_INTERVAL).await;
        if !compare_with_peers(&node).await && is_marked_diverged(&node) {
            // Only a leader that is serving proposes timeouts and other periodic work, so another node must become
            // leader.
            node.transfer_leadership().await;
        }
    }
}

/// Compares once, and acts on the verdict. Returns whether the node's state allows it to serve.
pub async fn compare_with_peers(node: &Node) -> bool {
    let status = node.raft.status();
    let others = status
        .members
        .iter()
        .filter(|member| member.id != status.id);
    let answers = join_all(others.map(async |member| {
        let answer = node.peers.state_hashes(member.id);
        let answer = tokio::time::timeout(RESPONSE_TIMEOUT, answer).await.ok()?;
        Some((member.id.id(), answer.ok()?))
    }));
    let others: BTreeMap<u64, PeerHashes> = answers.await.into_iter().flatten().collect();
    let voters = status.members.iter().filter(|member| member.is_voter);
    let voters: BTreeSet<u64> = voters.map(|member| member.id.id()).collect();
    let judged = compare_hashes(status.id.id(), &voters, &local_hashes(&node.store), &others);
    let verdict = node.compared.lock().update(&status, judged);
    apply_verdict(node, verdict).await;
    !matches!(node.health.get(), Health::Diverged(_))
}

/// Acts on a verdict.
async fn apply_verdict(node: &Node, verdict: Verdict) {
    let node_id = node.peers.me().id();
    let remedy = Remedy::Replace { node_id };
    match verdict {
        Verdict::Unknown => {}
        _ if node.raft.log_conflict().is_some() || is_marked_diverged(node) => {}
        Verdict::Same => {
            if node.health.clear_diverged() {
                tracing::info!("this node's state matches a majority; it can serve calls again");
            }
        }
        Verdict::Split(why) => {
            let why = format!(
                "{why}; all of them reject calls until one is replaced; run `corndogs verify` to check a node's data for corruption, and \
                 if this node is the faulty one, {remedy}"
            );
            stop_serving(node, why);
        }
        Verdict::Odd(why) => {
            let why = format!("{why}, so this node rejects all calls; {remedy}");
            let (store, note) = (node.store.clone(), why.clone());
            let marked = blocking::run(move || store.mark_diverged(&note)).await;
            if let Ok(Err(error)) = marked {
                tracing::error!(%error, "cannot record on disk that this node's state has diverged");
            }
            stop_serving(node, why);
        }
    }
}

/// Whether a marker on disk records that this node's state has diverged. No later comparison clears it.
pub fn is_marked_diverged(node: &Node) -> bool {
    // An unreadable marker counts as set.
    !matches!(node.store.divergence_reason(), Ok(None))
}

/// Rejects all calls, because this node's state differs from that of the others.
pub(super) fn stop_serving(node: &Node, why: String) {
    // A log conflict explains any other difference, and the usual remedy would destroy the only copy of its entries.
    let why = node.raft.log_conflict().map_or(why, str::to_owned);
    if node.health.get() == Health::Diverged(why.clone()) {
        return;
    }
    tracing::error!("{why}");
    node.health.set(Health::Diverged(why));
    // Commands in flight would otherwise get outcomes computed from the diverged state.
    node.raft.batches().fail_all(BatchFailure::Unknown);
}

/// Periodically scans the checkpoint in the background.
async fn scrub_periodically(node: Node, every: Duration) {
    // Registered at startup, because alerts detect a counter that increases, not one that appears.
    let passes = counter!("corndogs_scrub_passes_total");
    let failures = counter!("corndogs_scrub_failures_total");
    let mut pause = every / FIRST_PASS_DIVISOR;
    loop {
        tokio::time::sleep(pause).await;
        let began = clock::monotonic();
        match scrub_once(node.store.scrubber()).await {
            Ok(ScrubOutcome::Sound { rows, index }) => {
                let took = clock::monotonic().saturating_sub(began);
                tracing::info!(rows, index, ?took, "checkpoint scrub found no corruption");
                passes.increment(1);
                gauge!("corndogs_scrub_rows").set(rows as f64);
            }
            // The scan yielded to a snapshot, which reads and verifies the same data.
            Ok(ScrubOutcome::GaveWay) | Err(StoreError::Suspended) => {}
            Err(error @ StoreError::Damaged { .. }) => {
                failures.increment(1);
                tracing::error!(%error, "checkpoint scrub found corruption; stopping the node");
                let why = format!(
                    "{error}; restart the node to rebuild the checkpoint from the snapshot and the log; if that is impossible, it reports the remedy"
                );
                node.health.set(Health::Failed(why));
                return;
            }
            Err(error) => {
                failures.increment(1);
                tracing::warn!(%error, "checkpoint scrub failed; will retry");
            }
        }
        pause = every;
    }
}

/// Runs one scan on a dedicated thread, since it takes a long time.
async fn scrub_once(scrubber: Scrubber) -> Result<ScrubOutcome, StoreError> {
    let done = blocking::run_low_priority("scrub", move || scrubber.run()).await;
    let failed = |why| StoreError::Checkpoint(format!("scrub failed: {why}"));
    done.unwrap_or_else(|error| Err(failed(error)))
}
