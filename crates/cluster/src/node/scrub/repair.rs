//! Repairs damaged payloads and other large values, from the first source that has them:
//!
//! 1. a peer, or this node's log;
//! 2. a replay of the log, if that wrote the value;
//! 3. for a value that a log entry needs, but that the peers have deleted since: a peer's newer state.
//!
//! A value is given up only after every member has reported that it has no copy.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use metrics::{counter, gauge};

use crate::node::health::Health;
use crate::node::{Node, NodeError};
use crate::proto::durable::{Command, DiscardValues, LostValue, command::Kind};
use crate::proto::peer::FetchBlobsRequest;
use crate::queue::Outcome;
use crate::queue::maintenance::lost_values;
use crate::raft::member_id::MemberId;
use crate::raft::network::peers::format_status;
use crate::raft::pending_batches::BatchFailure;
use crate::store::damage::{Copies, Survey};
use crate::store::{ReloadFrom, Store, StoreError};
use crate::{blocking, clock};
use corndogs_protocol::version;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The pause after a round that left damage doubles up to this.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(10);
/// How long a call waits for the repair of a payload.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// A missing file or an I/O error must last this long before its values are given up.
const IO_ERROR_PATIENCE: Duration = Duration::from_secs(10);
const VALUES_PER_COMMAND: usize = 100;

/// Reads all blobs once, since damage is most likely while a node is stopped.
pub(super) async fn scan_after_start(node: Node) {
    loop {
        let scrubber = node.store.scrubber();
        match blocking::run_low_priority("scrub", move || scrubber.scan_blobs()).await {
            Ok(Err(StoreError::Suspended)) => tokio::time::sleep(POLL_INTERVAL).await,
            // The store reports corrupt rows itself.
            _ => return node.has_scanned_blobs.store(true, Ordering::Relaxed),
        }
    }
}

/// Runs until the node stops.
pub(super) async fn run(node: Node, accepts_data_loss: bool) {
    // Registered at startup, because alerts detect a counter that increases, not one that appears.
    counter!("corndogs_repaired_values_total").increment(0);
    counter!("corndogs_lost_values_total").increment(0);
    counter!("corndogs_fetched_value_bytes_total").increment(0);
    let damaged = gauge!("corndogs_damaged_values");
    let mut repair = Repair {
        node: node.clone(),
        accepts_data_loss,
        removed: Vec::new(),
        unrepaired: 0,
        failing_since: BTreeMap::new(),
    };
    let (mut delay, mut due, mut was_suspended) = (POLL_INTERVAL, Duration::ZERO, false);
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let is_suspended = node.store.is_suspended();
        if !is_suspended && !node.store.has_damage() && repair.removed.is_empty() {
            (delay, due) = (POLL_INTERVAL, Duration::ZERO);
            damaged.set(0);
            continue;
        }
        if clock::monotonic() < due && is_suspended == was_suspended {
            continue;
        }
        if let Err(error) = repair.round().await {
            if matches!(node.health.get(), Health::Failed(_)) {
                return;
            }
            tracing::warn!("cannot repair damaged values yet: {error}; will retry");
        } else if repair.unrepaired == 0 && !node.store.is_suspended() {
            delay = POLL_INTERVAL;
        }
        damaged.set(repair.unrepaired as f64);
        (due, was_suspended) = (clock::monotonic() + delay, node.store.is_suspended());
        delay = (delay * 2).min(MAX_RETRY_DELAY);
    }
}

struct Repair {
    node: Node,
    accepts_data_loss: bool,
    /// Rows that this single node has removed, and whose tasks are not dead yet.
    removed: Vec<LostValue>,
    /// The values that the last round found no copy of.
    unrepaired: usize,
    /// Since when each segment has been missing or failing, on the monotonic clock.
    failing_since: BTreeMap<u64, Duration>,
}

impl Repair {
    async fn round(&mut self) -> io::Result<()> {
        let node = self.node.clone();
        if node.store.is_suspended() {
            self.stop_serving().await;
        } else if node.raft.is_receiving_snapshot() {
            // The old state lacks the blobs that made space for the new one.
            return Ok(());
        } else if node.store.checkpoint_error().is_none() {
            // A survey sees only the checkpoint.
            node.store.wait_until_durable().await?;
            node.store.checkpoint_now().await?;
        }

        let (mut left, mut next, mut asked) = (Survey::default(), Some(0), Ok(()));
        while let Some(from) = next {
            let survey = self.on_disk(move |store| store.survey(from)).await?;
            next = survey.next;
            left.append(self.restore_copies(survey, &mut asked).await?);
        }
        self.unrepaired = left.damaged.len();
        let failing = left
            .damaged
            .iter()
            .filter(|value| !value.error.is_corrupt_value());
        let since = |segment| {
            self.failing_since
                .get(&segment)
                .copied()
                .unwrap_or_else(clock::monotonic)
        };
        self.failing_since = failing
            .map(|value| (value.id.blob.segment, since(value.id.blob.segment)))
            .collect();

        if node.store.is_suspended() {
            self.end_suspension(left).await?;
        } else if !left.damaged.is_empty() {
            asked.map_err(io::Error::other)?;
            self.handle_unrepaired(left).await?;
        }
        if !node.store.is_suspended() && !self.removed.is_empty() {
            self.discard(&self.removed).await?;
            self.removed.clear();
            // A later rebuild must not start before the removal, which is not in the log.
            node.raft.snapshot().await?;
        }
        Ok(())
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Store) -> Result<T, StoreError> + Send + 'static,
    ) -> io::Result<T> {
        let store = self.node.store.clone();
        Ok(blocking::run(move || work(&store)).await??)
    }

    /// The other members. The leader is first, since it is known to be reachable.
    fn peers(&self) -> Vec<MemberId> {
        let status = self.node.raft.status();
        let members = status.members.iter().map(|member| member.id);
        let mut peers: Vec<MemberId> = members.filter(|id| id.id() != status.id.id()).collect();
        peers.sort_by_key(|id| Some(*id) != status.leader && !self.node.raft.is_responsive(*id));
        peers
    }

    async fn stop_serving(&self) {
        self.node
            .health
            .set(Health::Starting("repairing a damaged value".into()));
        self.node.raft.batches().fail_all(BatchFailure::Unknown);
        self.node.transfer_leadership().await;
    }

    fn stop_node(&self, why: String) -> io::Error {
        tracing::error!("{why}; stopping the node");
        self.node.health.set(Health::Failed(why.clone()));
        io::Error::other(why)
    }

    /// Repairs the values of which a copy exists. Sets `asked` to an error if a member or file that may have one is unavailable.
    async fn restore_copies(
        &self,
        mut survey: Survey,
        asked: &mut Result<(), String>,
    ) -> io::Result<Survey> {
        let mut copies = Copies::new();
        let wanted = survey.wanted(&copies);
        let options = FetchBlobsRequest {
            min_index: self.node.store.checkpoint_index(),
            ..FetchBlobsRequest::default()
        };
        if let Err(why) = self
            .node
            .peers
            .fetch_blobs(&self.peers(), &wanted, &mut copies, &options)
            .await
        {
            *asked = Err(why);
        }
        copies.extend(self.node.raft.log().search(survey.wanted(&copies)).await);
        // Rewriting its segment would destroy such a value.
        let may_return = survey.damaged.iter().find(|value| {
            let since = self.failing_since.get(&value.id.blob.segment);
            value.error.is_device_error()
                && !copies.contains_key(&value.id.blob.fingerprint())
                && since.is_none_or(|since| clock::monotonic() < *since + IO_ERROR_PATIENCE)
        });
        if let Some(value) = may_return {
            *asked = Err(value.error.to_string());
            return Ok(survey);
        }
        let (repaired, survey) = self
            .on_disk(move |store| Ok((store.repair(&mut survey, &copies)?, survey)))
            .await?;
        if let Some(first) = repaired.first() {
            tracing::warn!(values = repaired.len(), error = %first.error, "repaired damaged values, such as {}; check the disk", lost_values::describe(&first.lost));
        }
        counter!("corndogs_repaired_values_total").increment(repaired.len() as u64);
        Ok(survey)
    }

    /// Replays the log if that writes a damaged value again. Otherwise, returns the survey.
    async fn rewrite_from_log(&self, left: Survey) -> io::Result<Option<Survey>> {
        let first_index = self.node.raft.log().first_index();
        let (origin, left) = self
            .on_disk(move |store| Ok((store.origin_of(&left, first_index)?, left)))
            .await?;
        let Some(origin) = origin.filter(|_| {
            left.damaged
                .iter()
                .any(|value| value.error.is_destroyed_value())
        }) else {
            return Ok(Some(left));
        };
        tracing::warn!(
            values = left.damaged.len(),
            "rebuilding the state from the log to repair damaged values; check the disk"
        );
        self.node.store.suspend();
        self.stop_serving().await;
        // The log is not purged during a suspension, but it may have been just before.
        let is_complete = self.node.raft.log().first_index() == first_index;
        let origin = if is_complete {
            origin
        } else {
            ReloadFrom::Checkpoint
        };
        self.replay_after(move |store| store.reload(origin)).await?;
        counter!("corndogs_repaired_values_total").increment(1);
        Ok(None)
    }

    async fn replay_after<T: Send + 'static>(
        &self,
        replace: impl FnOnce(&Store) -> Result<T, StoreError> + Send + 'static,
    ) -> io::Result<T> {
        let replayed = self.node.raft.replay_after(replace).await;
        replayed.map_err(|error| self.stop_node(format!("cannot reload the state: {error}")))
    }

    async fn handle_unrepaired(&mut self, left: Survey) -> io::Result<()> {
        // A node that is behind may have values that the cluster has deleted.
        if !self.node.health.is_ready() && !self.node.raft.is_single_node() {
            return Ok(());
        }
        let Some(left) = self.rewrite_from_log(left).await? else {
            return Ok(());
        };
        let left = self.require_local_damage(left).await?;
        let losses = self.on_disk(move |store| store.losses(&left)).await?;
        let discarded = self.discard(&losses).await?;
        self.unrepaired = self.unrepaired.saturating_sub(discarded);
        Ok(())
    }

    async fn end_suspension(&mut self, mut left: Survey) -> io::Result<()> {
        if self.node.has(version::VALUE_REPAIR) {
            // No entry of this version reads a payload.
            left.damaged.retain(|value| value.id.task.is_none());
        }
        if left.damaged.is_empty() {
            return self
                .replay_after(|store| store.reload(ReloadFrom::Checkpoint))
                .await;
        }
        let Some(left) = self.rewrite_from_log(left).await? else {
            return Ok(());
        };
        if !self.node.raft.is_single_node() {
            return self.continue_from_peer().await;
        }
        let left = self.require_local_damage(left).await?;
        let values = self.replay_after(move |store| {
            store.reload(ReloadFrom::Checkpoint)?;
            let mut values = store.losses(&left)?;
            lost_values::remove_rows(&mut *store.lock(), &mut values)?;
            for value in values.iter().filter(|value| value.is_removed) {
                tracing::error!(
                    "replaying the log without {}, which is corrupt",
                    lost_values::describe(value)
                );
            }
            Ok(values)
        });
        let mut values = values.await?;
        values.retain(|value| value.is_removed && !self.removed.contains(value));
        self.removed.extend(values);
        match self.node.store.is_suspended() {
            true => Err(io::Error::other(
                "the log needs a further damaged value; if this repeats, restore a backup",
            )),
            false => Ok(()),
        }
    }

    async fn continue_from_peer(&self) -> io::Result<()> {
        let (peers, mut failures) = (self.peers(), Vec::new());
        for &peer in &peers {
            match self.node.raft.fetch_snapshot(peer, &peers).await {
                Ok(snapshot) => {
                    tracing::warn!(
                        peer = peer.id(),
                        "replacing the state with a peer's to repair damaged values; check the disk"
                    );
                    counter!("corndogs_repaired_values_total").increment(1);
                    let replayed = self.node.raft.replay_from(snapshot).await;
                    return replayed.map_err(|error| {
                        self.stop_node(format!("cannot replace the state: {error}"))
                    });
                }
                Err(status) => {
                    failures.push(format!("node {}: {}", peer.id(), format_status(&status)))
                }
            }
        }
        Err(io::Error::other(format!(
            "no peer has a copy or a newer state ({}); if all nodes report this, stop them, and restore the output of `corndogs backup --data-dir`",
            failures.join("; ")
        )))
    }

    /// Fails if the volume is at fault rather than some values, which would then return with it.
    async fn require_local_damage(&self, left: Survey) -> io::Result<Survey> {
        let (is_widespread, left) = self
            .on_disk(move |store| Ok((store.is_damage_widespread(&left), left)))
            .await?;
        let cause = left
            .damaged
            .first()
            .map_or_else(String::new, |value| value.error.to_string());
        let is_destroyed = left
            .damaged
            .iter()
            .any(|value| value.error.is_destroyed_value());
        if is_widespread && !(self.accepts_data_loss && is_destroyed) {
            let why = format!(
                "most payloads are unreadable ({cause}); repair the volume or put the files back, restore a backup, or start with --accept-data-loss=true to move their tasks to the dead-letter queue"
            );
            return Err(match self.node.raft.is_single_node() {
                true => self.stop_node(why),
                false => io::Error::other(why),
            });
        }
        let may_recover = self
            .failing_since
            .values()
            .any(|since| clock::monotonic() < *since + IO_ERROR_PATIENCE);
        match is_destroyed && (self.accepts_data_loss || !may_recover) {
            true => Ok(left),
            false => Err(io::Error::other(cause)),
        }
    }

    /// Returns how many of the values were still in use.
    async fn discard(&self, values: &[LostValue]) -> io::Result<usize> {
        if !self.node.has(version::VALUE_REPAIR) {
            return Err(io::Error::other(
                "no copy is available, and giving up a value requires cluster version 7",
            ));
        }
        let mut discarded = 0;
        for values in values.chunks(VALUES_PER_COMMAND) {
            let kind = Some(Kind::DiscardValues(DiscardValues {
                values: values.to_vec(),
            }));
            let outcome = self
                .node
                .proposer
                .propose(&Command {
                    kind,
                    ..Command::default()
                })
                .await;
            if let Outcome::Forgotten {
                answers: lost @ 1..,
                ..
            } = outcome.map_err(io::Error::other)?
            {
                counter!("corndogs_lost_values_total").increment(lost);
                discarded += lost as usize;
                for value in values {
                    tracing::error!(
                        "data loss: {} is corrupt, and no intact copy exists",
                        lost_values::describe(value)
                    );
                }
            }
        }
        Ok(discarded)
    }
}

impl Node {
    /// Whether the log may be needed for a repair. A single node has no other source, so it first looks for damage.
    pub(in crate::node) fn keeps_log_for_repair(&self) -> bool {
        let is_unsure = self.store.has_damage() || !self.has_scanned_blobs.load(Ordering::Relaxed);
        is_unsure && self.raft.is_single_node()
    }

    /// Waits until no damage is known, but no longer than `limit`.
    pub(in crate::node) async fn wait_for_repair(&self, limit: Duration) {
        let until = clock::monotonic() + limit;
        while (self.store.has_damage() || self.store.is_suspended()) && clock::monotonic() < until {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Loads the payloads of an outcome's tasks, and waits briefly for the repair of damaged ones.
    ///
    /// # Errors
    /// If any is still unreadable. The others are loaded.
    pub async fn load_payloads(&self, outcome: &mut Outcome) -> Result<(), NodeError> {
        self.load_payloads_up_to(outcome, usize::MAX).await
    }

    /// Like [`Self::load_payloads`], but skips payloads of more than `max_bytes`.
    ///
    /// # Errors
    /// If any other payload is still unreadable.
    pub async fn load_payloads_up_to(
        &self,
        outcome: &mut Outcome,
        max_bytes: usize,
    ) -> Result<(), NodeError> {
        if outcome.load_payloads_up_to(max_bytes).is_ok() {
            return Ok(());
        }
        // Boxed, to keep the future of every call small.
        Box::pin(self.wait_for_repair(CALL_TIMEOUT)).await;
        outcome
            .load_payloads_up_to(max_bytes)
            .map_err(|error| NodeError::Unknown(format!("cannot return a task's payload: {error}")))
    }
}
