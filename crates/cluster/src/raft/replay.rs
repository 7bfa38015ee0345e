//! Applies a stopped node's log to a copy of its state, without Raft.
//!
//! All entries are applied, also those that the node didn't know to be committed: it can't ask the others, and any of these entries
//! may have been acknowledged.

use std::io;
use std::path::Path;

use corndogs_log::{LogRecord, Records, list};
use futures::executor::block_on;

use super::codec::{StoredPayload, from_stored_id};
use super::machine::apply_payload;
use super::step_times::Stopwatch;
use super::types::{Entry, LogId, Payload};
use super::verify::LogContents;
use crate::store::{Eta, ReportProgress, Store, View};

/// Applies what the log in `dir` holds beyond the store's state. `log` is what was found in it.
///
/// # Errors
/// If log and state don't fit together, or files can't be read or written.
pub fn replay(
    dir: &Path,
    log: &LogContents,
    store: &Store,
    report: ReportProgress,
) -> io::Result<()> {
    let position = store.lock().header().position.clone();
    log.check_position(&position).map_err(io::Error::other)?;
    let mut next = match position.log_id.is_empty() {
        true => 0,
        false => position.index + 1,
    };
    let (first, end) = (next, log.next_index());
    let mut eta = Eta::new("applying the log", end.saturating_sub(first), report);
    for (_, path) in list(dir)? {
        let records = Records::open(&path).map_err(io::Error::other)?;
        // The log was read before: only a torn end can't be read.
        for record in records.map_while(Result::ok) {
            let LogRecord::Entry(id, payload) = record else {
                continue;
            };
            if id.index == next && log.holds(id) {
                apply(store, from_stored_id(id), StoredPayload(payload).payload()?)?;
                next += 1;
                eta.at(next - first);
            }
        }
    }
    match next < end {
        true => Err(io::Error::other(format!(
            "the log's entry {next} is missing"
        ))),
        false => Ok(()),
    }
}

fn apply(store: &Store, log_id: LogId, payload: Payload) -> io::Result<()> {
    block_on(store.wait_for_room());
    let mut state = store.lock();
    let entry = Entry { log_id, payload };
    apply_payload(&mut state, entry, &mut Stopwatch::default())?;
    // Nobody waits for these.
    drop((state.take_news(), state.take_ended()));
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
    use crate::raft::majority::Voters;
    use crate::raft::member_id::MemberId;
    use crate::raft::types::{Commands, LeaderId, Membership, TypeConfig};
    use crate::raft::verify::read_log;
    use crate::raft::{last_entry_at, position_alone};
    use crate::store::StoreOptions;

    fn log_id(term: u64, index: u64) -> LogId {
        let node_id = MemberId::founder(term);
        let leader_id = LeaderId { term, node_id };
        LogId { leader_id, index }
    }

    /// An entry without commands, which only brings the time.
    fn time(term: u64, index: u64, now: i64) -> Entry {
        let payload = Commands::splice(Now::both(now).into(), [].iter(), Vec::new());
        Entry {
            log_id: log_id(term, index),
            payload: Payload::Normal(payload),
        }
    }

    fn voters(ids: &[u64]) -> Voters {
        ids.iter().copied().map(MemberId::founder).collect()
    }

    /// The node was stopped in the middle of a change of the voters. Before, a later leader had replaced some of its entries.
    #[test]
    fn what_was_replaced_does_not_count_and_a_begun_change_does_no_harm() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let nodes = [1, 2, 3].map(|id| (MemberId::founder(id), BasicNode::new("a:1")));
        let joint = vec![voters(&[1, 2, 3]), voters(&[1, 3])];
        let joint = Membership::new(joint, BTreeMap::from(nodes)).unwrap();
        TypeConfig::run(async {
            let mut log = LogStore::open(&path).unwrap();
            let first = (0..5).map(|index| time(1, index, 10 + 100 * index as i64));
            log.blocking_append(first).await.unwrap();
            log.truncate_after(Some(log_id(1, 1))).await.unwrap();
            let change = Entry {
                log_id: log_id(2, 3),
                payload: Payload::Membership(joint),
            };
            log.blocking_append([time(2, 2, 120), change])
                .await
                .unwrap();
        });
        let store = Store::open(&dir.path().join("state"), StoreOptions::default()).unwrap();
        let log = read_log(&path).unwrap();
        replay(&path, &log, &store, ReportProgress::default()).unwrap();
        let header = store.lock().header().clone();
        assert_eq!((header.position.index, header.now), (3, Now::both(120)));
        let last = last_entry_at(&header.position).unwrap().unwrap();
        assert_eq!((last.term, last.leader), (2, 2));
        assert_eq!(last.voters, voters(&[1, 2, 3]));
        // A restore makes the node the only voter.
        let alone = position_alone(1, &header.position).unwrap();
        let alone = last_entry_at(&alone).unwrap().unwrap();
        assert_eq!(alone.voters, voters(&[1]));
    }
}
