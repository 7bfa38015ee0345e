//! Detects a leader that lacks or contradicts entries that this node knows to be committed.
//!
//! Raft rules this out unless a majority loses data, for example because its volumes were rolled back. This node may
//! then have the only copy, and openraft would overwrite it. So every message of a leader is checked before openraft
//! sees it.
//!
//! A leader whose log has grown past the lost entries doesn't send them first, and after a purge it never does. Its
//! streams therefore begin with an *outline* of its log: the first and last entry of each leadership. The outline of
//! purged entries is kept only in memory.

use corndogs_log::Log;

use super::Raft;
use super::codec::{from_stored_id, from_stored_vote};
use super::log::LogStore;
use super::types::{LeaderId, LogId};

/// The maximum length of an outline. Its oldest entries are omitted.
const MAX_OUTLINE_ENTRIES: usize = 1024;

/// What one message reveals about a leader's log.
pub(super) struct LeaderLog {
    pub leader: LeaderId,
    /// Empty, or ends with the leader's last entry.
    pub outline: Vec<LogId>,
    /// Any other entries.
    pub entries: Vec<LogId>,
}

impl Raft {
    /// Why this node no longer participates, if a leader's log has conflicted with its committed entries.
    pub fn log_conflict(&self) -> Option<&str> {
        self.log_conflict.get().map(String::as_str)
    }

    /// Compares a leader's log with the committed entries. At the first conflict, this node stops campaigning, and the
    /// message for operators is returned.
    pub(super) fn detect_log_conflict(&self, theirs: &LeaderLog) -> Option<&str> {
        let applied = self.batches.last_applied();
        let lost = self
            .log
            .find_conflict(theirs, applied, self.applied_at_start)?;
        self.raft.runtime_config().elect(false);
        let why = format!(
            "the other nodes have lost committed entries, for example because their volumes were rolled back: node {} has \
             committed the log up to entry {} (term {}), but the log of leader {} (term {}) lacks or contradicts it; keep \
             this node's volume, which may hold the only copy of acknowledged tasks, and do not replace the node; stop it, \
             run `corndogs backup --data-dir`, and see \"Rolled-back majority\" in the manual",
            self.me().id(),
            lost.index,
            lost.leader_id.term,
            theirs.leader.node_id.id(),
            theirs.leader.term,
        );
        self.log_conflict.set(why).ok()?;
        self.log_conflict()
    }
}

impl LogStore {
    /// The last committed entry, if the leader's log cannot contain it.
    fn find_conflict(
        &self,
        theirs: &LeaderLog,
        applied: Option<LogId>,
        applied_at_start: Option<LogId>,
    ) -> Option<LogId> {
        let log = self.log.lock();
        let state = log.state();
        // A deposed leader may lack entries that were committed after its term. Raft rejects its messages.
        if theirs.leader < from_stored_vote(state.vote?).leader_id {
            return None;
        }
        let committed = applied.max(state.committed.map(from_stored_id))?;
        // While a snapshot is installed, the log may still hold entries that were never committed.
        let is_log_current = id_at(&log, committed.index) == Some(committed);
        let conflicts = |id: &LogId| {
            let is_comparable = is_log_current && id.index <= committed.index;
            !can_share_log(*id, committed)
                || is_comparable && id_at(&log, id.index).is_some_and(|own| own != *id)
        };
        // A delayed message may predate entries that this process has received, but not those that it started with.
        let ends = theirs.outline.last().zip(applied_at_start);
        let is_short = ends.is_some_and(|(last, own)| last.index < own.index);
        (is_short || theirs.outline.iter().chain(&theirs.entries).any(conflicts))
            .then_some(committed)
    }

    /// The first and last entry of each leadership, in order.
    pub(super) fn outline(&self) -> Vec<LogId> {
        let log = self.log.lock();
        let mut outline = self.purged_outline.lock().clone();
        let last = log.state().last.map_or(0, |last| last.index);
        extend_outline(&mut outline, &log, last);
        outline
    }

    /// Keeps the outline of the entries that are about to be purged.
    pub(super) fn remember_outline(&self, upto: LogId) {
        let log = self.log.lock();
        // Otherwise a peer's snapshot replaces these entries, which may never have been committed.
        if id_at(&log, upto.index) == Some(upto) {
            extend_outline(&mut self.purged_outline.lock(), &log, upto.index);
        }
    }
}

/// Whether one log can contain both entries: leaderships never decrease along a log.
fn can_share_log(a: LogId, b: LogId) -> bool {
    a.leader_id == b.leader_id || a.leader_id.cmp(&b.leader_id) == a.index.cmp(&b.index)
}

fn id_at(log: &Log, index: u64) -> Option<LogId> {
    log.entry(index).map(from_stored_id)
}

fn extend_outline(outline: &mut Vec<LogId>, log: &Log, last_index: u64) {
    let mut push = |id: LogId| match &mut outline[..] {
        [.., last] if last.index >= id.index => {}
        [.., first, last] if first.leader_id == id.leader_id => *last = id,
        _ => outline.push(id),
    };
    if let Some(purged) = log.state().purged {
        push(from_stored_id(purged));
    }
    let mut next = log.state().first_index();
    while let Some(first) = id_at(log, next).filter(|first| first.index <= last_index) {
        let last = last_of_leadership(log, first, last_index);
        push(first);
        push(last);
        next = last.index + 1;
    }
    outline.drain(..outline.len().saturating_sub(MAX_OUTLINE_ENTRIES));
}

/// Finds the last entry of `known`'s leadership up to index `end`, by binary search.
fn last_of_leadership(log: &Log, mut known: LogId, mut end: u64) -> LogId {
    while known.index < end {
        let middle = known.index + (end - known.index).div_ceil(2);
        match id_at(log, middle) {
            Some(id) if id.leader_id == known.leader_id => known = id,
            _ => end = middle - 1,
        }
    }
    known
}

#[cfg(test)]
mod tests {
    use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
    use tempfile::TempDir;

    use super::*;
    use crate::raft::member_id::MemberId;
    use crate::raft::types::{Entry, Payload, Vote};

    fn id(term: u64, index: u64) -> LogId {
        let node_id = MemberId::founder(1);
        LogId::new(LeaderId { term, node_id }, index)
    }

    /// A log with one entry for each of these terms, and a vote in term 5.
    async fn log_of(terms: &[u64]) -> (TempDir, LogStore) {
        let dir = tempfile::tempdir().unwrap();
        let mut log = LogStore::open(&dir.path().join("log")).unwrap();
        let entry = |(term, index): (&u64, u64)| Entry {
            log_id: id(*term, index),
            payload: Payload::Blank,
        };
        let entries: Vec<Entry> = terms.iter().zip(0..).map(entry).collect();
        log.save_vote(&Vote::new(5, MemberId::founder(1)))
            .await
            .unwrap();
        log.blocking_append(entries).await.unwrap();
        (dir, log)
    }

    fn leader_log(term: u64, outline: Vec<LogId>) -> LeaderLog {
        LeaderLog {
            leader: id(term, 0).leader_id,
            outline,
            entries: Vec::new(),
        }
    }

    #[tokio::test]
    async fn only_current_leader_without_a_committed_entry_conflicts() {
        let (_dir, own) = log_of(&[1, 1, 3, 3, 3]).await;
        let committed = Some(id(3, 3));
        let cases: [(&str, &[u64], bool); 7] = [
            ("longer", &[1, 1, 3, 3, 3, 3, 6], false),
            ("lacks an uncommitted entry", &[1, 1, 3, 3, 6], false),
            ("deposed", &[1, 1, 4], false),
            ("shorter", &[1, 1, 6], true),
            ("grown past", &[1, 1, 3, 6, 6, 6, 7, 7], true),
            ("earlier term continues", &[1, 1, 1, 1, 1, 6], true),
            ("term reused", &[1, 3, 3, 3, 3, 6], true),
        ];
        for (name, terms, expected) in cases {
            let (_dir, log) = log_of(terms).await;
            let outline = log.outline();
            for (term, index) in terms.iter().zip(0..) {
                log.purge_now(id(*term, index)).await.unwrap();
                assert_eq!(log.outline(), outline, "{name}");
            }
            let theirs = leader_log(*terms.last().unwrap(), outline);
            let found = own.find_conflict(&theirs, committed, committed);
            assert_eq!(found.is_some(), expected, "{name}");
        }
    }

    #[tokio::test]
    async fn shorter_log_of_the_same_leader_conflicts_unless_the_message_may_be_delayed() {
        let (_dir, own) = log_of(&[5, 5, 5]).await;
        let (theirs, applied) = (leader_log(5, vec![id(5, 0), id(5, 1)]), Some(id(5, 2)));
        assert_eq!(own.find_conflict(&theirs, applied, applied), applied);
        assert_eq!(own.find_conflict(&theirs, applied, Some(id(5, 1))), None);
    }

    #[tokio::test]
    async fn entries_that_a_snapshot_replaces_are_ignored() {
        let (_dir, own) = log_of(&[1, 2, 2]).await;
        let theirs = leader_log(5, vec![id(1, 0), id(5, 1), id(5, 9)]);
        assert_eq!(own.find_conflict(&theirs, Some(id(5, 8)), None), None);
        own.purge_now(id(5, 8)).await.unwrap();
        assert_eq!(own.outline(), [id(5, 8)]);
    }
}
