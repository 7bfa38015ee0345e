//! Repair with the log: finds payloads in it, and applies it again to an earlier or fetched state.

mod log_search;
mod offline;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use super::log::LogStore;
use super::state_machine::SNAPSHOT_THREAD;
use super::{Raft, replay};
use crate::blocking;
use crate::store::damage::{BlobId, Copies};
use crate::store::{ReloadFrom, StagedSnapshot, Store, StoreError, View};
pub use offline::replay_despite_damage;

/// How long a node waits for the log entries that a fetched snapshot includes.
const LOG_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl LogStore {
    /// The payloads among these blobs that this node's log still has.
    pub(crate) async fn search(&self, wanted: Vec<BlobId>) -> Copies {
        if wanted.is_empty() {
            return Copies::new();
        }
        let dir = self.dir.clone();
        blocking::run(move || log_search::search(&dir, &wanted))
            .await
            .unwrap_or_default()
    }
}

impl Raft {
    /// Lets `replace` return the store to an earlier state, and applies the log to that. The store stays suspended if
    /// this needs another damaged value. After an error, the node must stop.
    pub(crate) async fn replay_after<T: Send + 'static>(
        &self,
        replace: impl FnOnce(&Store) -> Result<T, StoreError> + Send + 'static,
    ) -> io::Result<T> {
        let (handed, store) = (self.machine.handed.lock().await, self.store.clone());
        let result = blocking::run_low_priority(SNAPSHOT_THREAD, move || replace(&store)).await??;
        let position = self.store.lock().header().position.clone();
        for index in position.index + u64::from(!position.log_id.is_empty())..=*handed {
            match replay::apply(&self.store, self.log.read_entry(index)?).await {
                Err(error) if error.is_repairable() => return Ok(result),
                applied => applied?,
            }
            tokio::task::yield_now().await;
        }
        self.machine.resume().map(|()| result)
    }

    /// Continues from a peer's snapshot, unless this node's log doesn't reach it in time. Raft must consider its entries
    /// applied, and the log must have synced them, just as for a snapshot that this node has written.
    pub(crate) async fn replay_from(&self, snapshot: Arc<StagedSnapshot>) -> io::Result<()> {
        let reached = async {
            while self
                .status()
                .applied_index
                .min(*self.log.durable_index().borrow())
                < snapshot.index
            {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        if tokio::time::timeout(LOG_TIMEOUT, reached).await.is_err() {
            return Ok(());
        }
        self.replay_after(move |store| {
            // The leader may have sent a snapshot meanwhile.
            let applied = store.lock().header().position.index;
            match applied < snapshot.index {
                true => store.install_staged(&snapshot.path).map(drop),
                false => store.reload(ReloadFrom::Checkpoint),
            }
        })
        .await
    }
}
