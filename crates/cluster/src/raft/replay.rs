//! Applies a stopped node's log to a copy of its state, without Raft.
//!
//! All entries are applied, including those that the node didn't know to be committed: the other nodes can't be
//! consulted, and any of these entries may have been acknowledged.

use std::io;
use std::path::Path;

use corndogs_log::{LogRecord, RecordReader, list_segments};
use futures::executor::block_on;

use super::codec::{StoredPayload, from_stored_id};
use super::state_machine::apply_payload;
use super::step_times::EntryTimer;
use super::types::Entry;
use super::verify::LogContents;
use crate::store::{ProgressReporter, ProgressTracker, Store, StoreError, View};

/// Applies the entries of the log in `dir` that the store's state lacks. `log` is the result of scanning that log.
///
/// # Errors
/// If the log and the state are inconsistent, or files can't be read or written.
pub fn replay(
    dir: &Path,
    log: &LogContents,
    store: &Store,
    report: ProgressReporter,
) -> io::Result<()> {
    let position = store.lock().header().position.clone();
    log.check_position(&position).map_err(io::Error::other)?;
    let mut next = match position.log_id.is_empty() {
        true => 0,
        false => position.index + 1,
    };
    let (first, end) = (next, log.next_index());
    let mut eta = ProgressTracker::new("applying the log", end.saturating_sub(first), report);
    for (_, path) in list_segments(dir)? {
        let records = RecordReader::open(&path).map_err(io::Error::other)?;
        // The log has already been scanned, so only a torn tail can be unreadable.
        for record in records.map_while(Result::ok) {
            let LogRecord::Entry(id, payload) = record else {
                continue;
            };
            if id.index == next && log.contains(id) {
                let (log_id, payload) = (from_stored_id(id), StoredPayload(payload).decode()?);
                block_on(apply(store, Entry { log_id, payload }))?;
                next += 1;
                eta.update(next - first);
            }
        }
    }
    match next < end {
        true => Err(io::Error::other(format!("log entry {next} is missing"))),
        false => Ok(()),
    }
}

/// Applies an entry whose outcomes no caller waits for.
pub(super) async fn apply(store: &Store, entry: Entry) -> Result<(), StoreError> {
    store.wait_for_capacity().await;
    let mut state = store.lock();
    apply_payload(&mut state, entry, &mut EntryTimer::default())?;
    // A replay has no consumer for wakeups or spans.
    drop((state.take_wakeups(), state.take_ended_spans()));
    drop(state);
    store.freeze_if_due();
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use openraft::impls::BasicNode;
    use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
    use openraft::type_config::TypeConfigExt;

    use super::*;
    use crate::now::Now;
    use crate::raft::log::LogStore;
    use crate::raft::member_id::MemberId;
    use crate::raft::quorum::Voters;
    use crate::raft::types::{Commands, LeaderId, Membership, TypeConfig};
    use crate::raft::types::{LogId, Payload};
    use crate::raft::verify::read_log;
    use crate::raft::{last_entry_at, single_node_position};
    use crate::store::StoreOptions;

    fn log_id(term: u64, index: u64) -> LogId {
        let node_id = MemberId::founder(term);
        let leader_id = LeaderId { term, node_id };
        LogId { leader_id, index }
    }

    /// An entry without commands, which only advances the time.
    fn time_entry(term: u64, index: u64, now: i64) -> Entry {
        let payload = Commands::splice(Now::from_ns(now).into(), [].iter(), Vec::new());
        Entry {
            log_id: log_id(term, index),
            payload: Payload::Normal(payload),
        }
    }

    fn voters(ids: &[u64]) -> Voters {
        ids.iter().copied().map(MemberId::founder).collect()
    }

    /// The node stopped in the middle of a membership change. Before that, a later leader had overwritten some of its
    /// entries.
    #[test]
    fn what_was_replaced_does_not_count_and_a_begun_change_does_no_harm() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let nodes = [1, 2, 3].map(|id| (MemberId::founder(id), BasicNode::new("a:1")));
        let joint = vec![voters(&[1, 2, 3]), voters(&[1, 3])];
        let joint = Membership::new(joint, BTreeMap::from(nodes)).unwrap();
        TypeConfig::run(async {
            let mut log = LogStore::open(&path).unwrap();
            let first = (0..5).map(|index| time_entry(1, index, 10 + 100 * index as i64));
            log.blocking_append(first).await.unwrap();
            log.truncate_after(Some(log_id(1, 1))).await.unwrap();
            let change = Entry {
                log_id: log_id(2, 3),
                payload: Payload::Membership(joint),
            };
            log.blocking_append([time_entry(2, 2, 120), change])
                .await
                .unwrap();
        });
        let store = Store::open(&dir.path().join("state"), StoreOptions::default()).unwrap();
        let log = read_log(&path).unwrap();
        replay(&path, &log, &store, ProgressReporter::default()).unwrap();
        let header = store.lock().header().clone();
        assert_eq!((header.position.index, header.now), (3, Now::from_ns(120)));
        let last = last_entry_at(&header.position).unwrap().unwrap();
        assert_eq!((last.term, last.leader), (2, 2));
        assert_eq!(last.voters, voters(&[1, 2, 3]));
        // A restore makes the node the only voter.
        let alone = single_node_position(1, &header.position).unwrap();
        let alone = last_entry_at(&alone).unwrap().unwrap();
        assert_eq!(alone.voters, voters(&[1]));
    }
}
