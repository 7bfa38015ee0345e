//! Openraft's state machine: decodes entries, applies them with [`crate::queue`] to the store.
//!
//! If an entry needs a value that is damaged, the store is suspended, and entries are skipped until `repair` has
//! reloaded the state and applied them from the log. Raft doesn't notice, so the node keeps voting and replicating.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::{Stream, TryStreamExt};
use openraft::OptionalSend;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use parking_lot::Mutex;
use prost::Message;

use super::claimable_hook::ClaimableHook;
use super::codec;
use super::log::LogStore;
use super::pending_batches::{AppliedEntry, PendingBatches};
use super::step_times::{EntryTimer, StepTimes};
use super::types::{Entry, LogId, Payload, StoredMembership, TypeConfig};
use crate::blocking;
use crate::proto::durable::{Command, Origin};
use crate::queue::{self, Outcome};
use crate::store::claim_wakeups::ClaimWakeups;
use crate::store::rows::{Header, Position};
use crate::store::{SnapshotFile, Store, StoreError, StoreState, View, ViewMut, read_snapshot};
use crate::traces;

/// The name of the threads that work on snapshots.
pub(super) const SNAPSHOT_THREAD: &str = "snapshot";
/// The number of entries applied before yielding to other async tasks.
const ENTRIES_PER_YIELD: u64 = 64;

/// A snapshot as openraft passes it around: a file.
#[derive(Debug, Clone)]
pub struct SnapshotData {
    /// The file's path.
    pub path: PathBuf,
}

/// The state machine of a node; clones share the store.
#[derive(Clone)]
pub struct StateMachine {
    log: LogStore,
    store: Store,
    batches: Arc<PendingBatches>,
    news: Arc<ClaimableHook>,
    /// The index of the last snapshot that `build_snapshot` gave to Raft.
    given: Arc<AtomicU64>,
    /// The index of the last snapshot that Raft fetched to send to a peer.
    lent: Arc<AtomicU64>,
    step_times: Arc<Mutex<StepTimes>>,
    /// The last entry that Raft considers applied. Locked while the state is changed.
    pub(super) handed: Arc<tokio::sync::Mutex<u64>>,
}

impl StateMachine {
    /// Applies entries of `log` to `store`, and reports outcomes to `batches` and claimable tasks to `news`.
    ///
    /// # Errors
    /// If the store's position can't be read.
    pub fn new(
        log: LogStore,
        store: Store,
        batches: Arc<PendingBatches>,
        news: Arc<ClaimableHook>,
    ) -> Result<Self, io::Error> {
        let applied = store.lock().header().position.index;
        let machine = Self {
            handed: Arc::new(applied.into()),
            log,
            store,
            batches,
            news,
            given: Arc::default(),
            lent: Arc::default(),
            step_times: Arc::default(),
        };
        machine.publish_position()?;
        Ok(machine)
    }

    /// The index of the last snapshot that Raft fetched to send to a peer. The peer needs the log from that index on.
    pub(super) fn sent_snapshot_index(&self) -> Arc<AtomicU64> {
        self.lent.clone()
    }

    pub(super) fn given_snapshot_index(&self) -> Arc<AtomicU64> {
        self.given.clone()
    }

    pub(super) fn step_times(&self) -> Arc<Mutex<StepTimes>> {
        self.step_times.clone()
    }

    /// Reports the position of a newly opened or installed state to `batches`.
    fn publish_position(&self) -> Result<(), io::Error> {
        let (log_id, _) = decode_position(self.store.lock().header())?;
        if let Some(log_id) = log_id {
            self.batches.on_snapshot_installed(applied_at(&log_id));
        }
        Ok(())
    }

    /// Ends a suspension, once the state includes all entries that Raft considers applied.
    pub(super) fn resume(&self) -> Result<(), io::Error> {
        self.store.resume();
        self.publish_position()?;
        self.news.call(ClaimWakeups {
            everywhere: true,
            ..ClaimWakeups::default()
        });
        Ok(())
    }

    fn apply_entry(&self, entry: Entry) -> Result<(), io::Error> {
        let entry = match &entry.payload {
            Payload::Normal(commands) if commands.is_deferred() => {
                self.log.read_entry(entry.log_id.index)?
            }
            _ => entry,
        };
        let entry_applied = applied_at(&entry.log_id);
        let (origins, outcomes, news, ended) = {
            let mut state = self.store.lock();
            let mut stopwatch = EntryTimer::default();
            let (origins, outcomes) = match apply_payload(&mut state, entry, &mut stopwatch) {
                Err(error) if error.is_repairable() => {
                    tracing::error!(%error, index = entry_applied.index, "a log entry needs a damaged value; rejecting calls until it is repaired");
                    self.store.suspend();
                    return Ok(());
                }
                applied => applied?,
            };
            stopwatch.add_to(&self.step_times);
            (
                origins,
                outcomes,
                state.take_wakeups(),
                state.take_ended_spans(),
            )
        };
        if !ended.is_empty() {
            // Every node applies the entry, but only the node that proposed a command exports its spans.
            let is_own = |command| self.batches.is_own(&origins, command);
            let own = ended.into_iter().filter(|(command, _)| is_own(*command));
            traces::export(own.map(|(_, ended)| ended));
        }
        self.batches
            .on_entry_applied(entry_applied, &origins, outcomes);
        self.news.call(news);
        Ok(())
    }
}

fn applied_at(log_id: &LogId) -> AppliedEntry {
    AppliedEntry {
        index: log_id.index,
        leader: Some(log_id.leader_id),
    }
}

pub(super) fn apply_payload(
    state: &mut StoreState,
    entry: Entry,
    stopwatch: &mut EntryTimer,
) -> Result<(Vec<Origin>, Vec<Outcome>), StoreError> {
    let mut position = Position {
        index: entry.log_id.index,
        log_id: codec::log_id_to_bytes(Some(entry.log_id)),
        membership: state.header().position.membership.clone(),
    };
    match entry.payload {
        Payload::Normal(commands) => {
            let index = position.index;
            let malformed = |error| StoreError::Damaged {
                what: format!("log entry {index}"),
                detail: format!("cannot decode it: {error}"),
            };
            let (entry, commands) = commands.split().map_err(malformed)?;
            let commands = commands.into_iter();
            let commands = commands.map(|command| {
                let command = Command::decode(command).map_err(malformed)?;
                stopwatch.begin(&command);
                Ok(command)
            });
            let outcomes = queue::apply_each(state, &entry, commands, position)?;
            Ok((entry.origins, outcomes))
        }
        Payload::Membership(membership) => {
            let stored = StoredMembership::new(Some(entry.log_id), membership);
            position.membership = codec::membership_to_bytes(&stored);
            state.end_entry(position)?;
            Ok((Vec::new(), Vec::new()))
        }
        Payload::Blank => {
            state.end_entry(position)?;
            Ok((Vec::new(), Vec::new()))
        }
    }
}

fn decode_position(header: &Header) -> Result<(Option<LogId>, StoredMembership), io::Error> {
    let log_id = codec::log_id_from_bytes(&header.position.log_id)?;
    let membership = codec::membership_from_bytes(&header.position.membership)?;
    Ok((log_id, membership))
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        decode_position(self.store.lock().header())
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let (mut handed, mut applied) = (self.handed.lock().await, 0);
        while let Some((entry, responder)) = entries.try_next().await? {
            applied += 1;
            if applied % ENTRIES_PER_YIELD == 0 {
                // A long replay must not block probes and progress reports.
                tokio::task::yield_now().await;
            }
            *handed = entry.log_id.index;
            if !self.store.is_suspended() {
                self.store.wait_for_capacity().await;
                self.apply_entry(entry)?;
            }
            if let Some(responder) = responder {
                responder.send(());
            }
            self.store.freeze_if_due();
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        _meta: &SnapshotMetaOf<TypeConfig>,
        snapshot: SnapshotData,
    ) -> Result<(), io::Error> {
        let (mut handed, store) = (self.handed.lock().await, self.store.clone());
        let install = move || store.install_staged(&snapshot.path);
        *handed = blocking::run_low_priority(SNAPSHOT_THREAD, install)
            .await??
            .index;
        self.resume()
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<SnapshotOf<TypeConfig, SnapshotData>>, io::Error> {
        let Some(newest) = self.store.newest_snapshot()? else {
            return Ok(None);
        };
        let snapshot = match open_snapshot(newest.path) {
            Ok(snapshot) => snapshot,
            Err(error) => {
                // Returning an error would stop Raft, although the state is intact and can produce a new snapshot.
                tracing::error!(%error, "snapshot is corrupt; writing a new one");
                open_snapshot(write_snapshot(&self.store).await?.path)?
            }
        };
        let index = snapshot.meta.last_log_id.map_or(0, |log_id| log_id.index);
        self.lent.store(index, Ordering::Relaxed);
        Ok(Some(snapshot))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<SnapshotOf<TypeConfig, SnapshotData>, io::Error> {
        let newest = self.store.newest_snapshot()?;
        let given = self.given.load(Ordering::Relaxed);
        // Use the snapshot that `Raft::snapshot` wrote for this call. If Raft has already received it, write a new one.
        let snapshot = match newest.filter(|newest| newest.index > given) {
            Some(newest) => newest,
            None => write_snapshot(&self.store).await?,
        };
        self.given.store(snapshot.index, Ordering::Relaxed);
        open_snapshot(snapshot.path)
    }
}

/// Takes a checkpoint and writes a snapshot of it. The log can then be purged up to that point.
pub(super) async fn write_snapshot(store: &Store) -> Result<SnapshotFile, io::Error> {
    store.wait_until_durable().await?;
    // If the disk is too full for a checkpoint, a snapshot of the previous one may free the space.
    let fresh = store.checkpoint_error().is_none();
    let store = store.clone();
    Ok(blocking::run_low_priority(SNAPSHOT_THREAD, move || store.write_snapshot(fresh)).await??)
}

fn open_snapshot(path: PathBuf) -> Result<SnapshotOf<TypeConfig, SnapshotData>, io::Error> {
    let (last_log_id, last_membership) = decode_position(read_snapshot(&path)?.header())?;
    Ok(SnapshotOf::<TypeConfig, SnapshotData> {
        meta: SnapshotMetaOf::<TypeConfig> {
            last_log_id,
            last_membership,
        },
        snapshot: SnapshotData { path },
    })
}
