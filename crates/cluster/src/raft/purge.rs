//! Purges log entries that a snapshot covers.
//!
//! Some of them are retained for peers that lag slightly and would otherwise need a snapshot. Both their number and
//! their size are limited.
//!
//! The thread that syncs the log also removes its files, and the entries since the last snapshot fill dozens of files.
//! Removing them all together would delay responses by hundreds of milliseconds, so a long purge runs in steps, with
//! pauses between them.

use crate::background;
use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use corndogs_log::{LogRecord, SegmentStats};

use super::codec::{from_stored_id, to_stored_id};
use super::log::LogStore;
use super::network::peers::SnapshotProgress;
use super::types::LogId;
use super::{Member, Raft};

/// The maximum number of entries purged in one step. A step never removes more than one file.
const STEP_ENTRIES: u64 = 512;
/// The pause between two steps.
const STEP_INTERVAL: Duration = Duration::from_millis(50);

/// The maximum size of the entries that are retained after a snapshot covers them.
#[derive(Debug, Clone, Copy)]
pub struct RetainedBytes {
    /// The normal limit, for peers that lag slightly.
    pub usually: u64,
    /// The limit while a peer receives a snapshot. The peer needs all later entries, or it would have to start over
    /// with another snapshot.
    pub for_receivers: u64,
}

impl Raft {
    /// Asks Raft to purge the entries that the newest snapshot covers, except those that peers may still need.
    ///
    /// # Errors
    /// If Raft has stopped.
    pub async fn purge(&self, keep: RetainedBytes) -> Result<(), io::Error> {
        let status = self.status();
        let covered = status.snapshot_index;
        let lent = self.lent_snapshot.load(Ordering::Relaxed);
        let is_receiving = |matched: Option<u64>| matched.is_some_and(|matched| matched < lent);
        let mut others = status.members.iter().filter(|other| other.id != status.id);
        let (entries, bytes) = match others.any(|other| is_receiving(other.matched_index)) {
            true => {
                let after_lent = covered.saturating_sub(lent);
                (after_lent.max(self.keep_entries), keep.for_receivers)
            }
            false => (self.keep_entries, keep.usually),
        };
        let Some(end) = self.log.purge_end(covered, entries, bytes) else {
            return Ok(());
        };
        let asked = self.raft.trigger().purge_log(end).await;
        asked.map_err(io::Error::other)
    }

    /// Frees the space of the applied log, for the next attempt to receive a snapshot.
    pub(super) async fn purge_applied(self) {
        let applied = self.status().applied_index;
        if self.log.bytes_upto(applied) > 0 && self.snapshot().await.is_ok() {
            let nothing = RetainedBytes {
                usually: 0,
                for_receivers: 0,
            };
            // This fails only if Raft has stopped.
            drop(self.purge(nothing).await);
        }
    }

    /// The number of bytes that a member has yet to receive: the rest of the snapshot being sent, and the log after it.
    /// `None` if that is unknown.
    pub fn missing_bytes(&self, member: &Member, sent: Option<SnapshotProgress>) -> Option<u64> {
        let matched = member.matched_index?;
        let Some(sent) = sent else {
            return Some(self.log.bytes_after(matched));
        };
        let after = self
            .log
            .bytes_after(self.lent_snapshot.load(Ordering::Relaxed));
        Some(sent.file_bytes.saturating_sub(sent.sent_bytes) + after)
    }

    /// The last entry that would be purged if a snapshot were taken now.
    pub fn purged_by_snapshot(&self, keep: RetainedBytes) -> u64 {
        let covered = self.status().applied_index;
        let end = self.log.purge_end(covered, self.keep_entries, keep.usually);
        end.unwrap_or(0)
    }
}

impl LogStore {
    /// The log's files, in order. The last one is still being written.
    fn files(&self) -> Vec<SegmentStats> {
        self.log.lock().segment_stats()
    }

    /// The bytes of the files that hold only entries after `index`.
    pub fn bytes_after(&self, index: u64) -> u64 {
        let files = self.files();
        let first = self.first_index().saturating_sub(1);
        let before = [first]
            .into_iter()
            .chain(files.iter().map(|file| file.last));
        let after = files.iter().zip(before).filter(|(_, last)| *last >= index);
        after.map(|(file, _)| file.bytes).sum()
    }

    /// The bytes that a purge up to `index` frees.
    pub fn bytes_upto(&self, index: u64) -> u64 {
        let mut files = self.files();
        files.pop();
        let upto = files.iter().take_while(|file| file.last <= index);
        upto.map(|file| file.bytes).sum()
    }

    /// The last entry to purge, given a snapshot that covers the log up to `covered`. The last `entries` covered
    /// entries are retained, as far as they fit in `bytes`.
    pub(super) fn purge_end(&self, covered: u64, entries: u64, bytes: u64) -> Option<u64> {
        let mut files = self.files();
        files.pop();
        files.retain(|file| file.last <= covered);
        let mut kept = 0;
        let beyond = files.iter().rev().find(|file| {
            kept += file.bytes;
            kept > bytes
        });
        let end = covered.saturating_sub(entries);
        let end = end.max(beyond.map_or(0, |file| file.last));
        (end > 0 && end >= self.first_index()).then_some(end)
    }

    /// Purges all entries up to `log_id`: immediately if there are few, otherwise in the background.
    ///
    /// # Errors
    /// If the log can't be written.
    pub(super) async fn purge_upto(&self, log_id: LogId) -> Result<(), io::Error> {
        let is_short = log_id.index <= self.step_end();
        // New entries arrive immediately after a snapshot is installed, and no older entry may remain before them.
        let is_all = log_id.index >= self.last_index();
        if is_short || is_all {
            return self.purge_now(log_id).await;
        }
        let is_running = self.purge_to.lock().replace(log_id).is_some();
        if !is_running {
            background::spawn(self.clone().purge_in_steps());
        }
        Ok(())
    }

    pub(super) async fn purge_now(&self, log_id: LogId) -> Result<(), io::Error> {
        if log_id.index < self.first_index() {
            return Ok(());
        }
        self.remember_outline(log_id);
        self.sync(LogRecord::PurgeUpTo(to_stored_id(log_id))).await
    }

    async fn purge_in_steps(self) {
        while let Some(log_id) = self.next_purge() {
            if let Err(error) = self.purge_now(log_id).await {
                tracing::error!(%error, "cannot purge the log");
                *self.purge_to.lock() = None;
                return;
            }
            tokio::time::sleep(STEP_INTERVAL).await;
        }
    }

    /// The highest index that the next step may purge.
    fn step_end(&self) -> u64 {
        let first = self.first_index();
        let mut files = self.files();
        files.pop();
        let first_file = files.iter().find(|file| file.last >= first);
        let most = first.saturating_add(STEP_ENTRIES - 1);
        first_file.map_or(most, |file| most.min(file.last))
    }

    /// The last entry that the next step purges; none when the purge is done.
    pub(super) fn next_purge(&self) -> Option<LogId> {
        let mut target = self.purge_to.lock();
        let first = self.first_index();
        *target = target.filter(|log_id| first <= log_id.index);
        let last = (*target)?;
        let step = self.step_end();
        if step >= last.index {
            return Some(last);
        }
        let entry = self.log.lock().entry(step);
        // If that entry isn't there, this step purges all the rest.
        Some(entry.map_or(last, from_stored_id))
    }
}
