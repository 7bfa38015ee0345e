//! Runs openraft's test suite against our log and state machine.

use std::sync::Arc;
use std::time::Duration;

use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{StorageError, type_config::TypeConfigExt};
use tempfile::TempDir;

use super::log::LogStore;
use super::member_id::MemberId;
use super::state_machine::StateMachine;
use super::types::{Entry, LeaderId, LogId, Payload, TypeConfig, Vote};
use crate::clock;
use crate::now::Now;
use crate::store::{Store, StoreOptions};

struct Builder;

impl StoreBuilder<TypeConfig, LogStore, StateMachine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError<TypeConfig>> {
        let dir = tempfile::tempdir().unwrap();
        let log = LogStore::open(&dir.path().join("log")).unwrap();
        let store = Store::open(dir.path(), StoreOptions::default()).unwrap();
        let machine =
            StateMachine::new(log.clone(), store, Arc::default(), Arc::default()).unwrap();
        Ok((dir, log, machine))
    }
}

fn log_id(index: u64) -> LogId {
    let leader_id = LeaderId {
        term: 3,
        node_id: MemberId::founder(1),
    };
    LogId { leader_id, index }
}

fn blank_entry(index: u64) -> Entry {
    Entry {
        log_id: log_id(index),
        payload: Payload::Blank,
    }
}

#[tokio::test]
async fn who_waits_for_news_of_a_raft_that_has_stopped_does_not_spin() {
    let (news, watched) = TypeConfig::watch_channel(());
    drop(news);
    let (began, at_most) = (clock::monotonic(), Duration::from_millis(20));
    super::wait_for_change(watched, at_most).await;
    assert!(clock::monotonic() - began >= at_most);
}

#[test]
#[ignore = "slow"]
fn openraft_suite_passes() {
    TypeConfig::run(async { Suite::test_all(Builder).await }).unwrap();
}

#[test]
fn a_log_comes_back_after_it_was_dropped() {
    use super::types::{Commands, Vote};
    use openraft::RaftLogReader;
    use openraft::storage::{RaftLogStorage, RaftLogStorageExt};

    let dir = tempfile::tempdir().unwrap();
    let entry = |index| Entry {
        log_id: log_id(index),
        payload: Payload::Normal(Commands::splice(
            Now::from_ns(index as i64).into(),
            [].iter(),
            Vec::new(),
        )),
    };
    let vote = Vote {
        leader_id: log_id(0).leader_id,
        committed: true,
    };
    TypeConfig::run(async {
        let mut log = LogStore::open(&dir.path().join("log")).unwrap();
        log.save_vote(&vote).await.unwrap();
        log.blocking_append((0..100).map(entry)).await.unwrap();
        assert_eq!(*log.durable_index().borrow(), 99);
        log.purge(log_id(9)).await.unwrap();
        log.truncate_after(Some(log_id(49))).await.unwrap();
        assert_eq!(*log.durable_index().borrow(), 49);
    });
    TypeConfig::run(async {
        let mut log = LogStore::open(&dir.path().join("log")).unwrap();
        assert_eq!(log.read_vote().await.unwrap(), Some(vote));
        assert_eq!((log.first_index(), log.last_index()), (10, 49));
        let read = log.try_get_log_entries(10..50).await.unwrap();
        assert_eq!(read, (10..50).map(entry).collect::<Vec<_>>());
        assert_eq!(*log.durable_index().borrow(), 49);
    });
}

#[test]
fn a_vote_is_given_once_it_is_synced() {
    use openraft::storage::RaftLogStorage;

    let dir = tempfile::tempdir().unwrap();
    TypeConfig::run(async {
        let mut log = LogStore::open(&dir.path().join("log")).unwrap();
        for term in 1..10 {
            let before = log.stats().syncs;
            log.save_vote(&Vote::new(term, MemberId::founder(2)))
                .await
                .unwrap();
            assert!(log.stats().syncs > before);
        }
    });
}

#[test]
fn a_long_purge_ends_while_the_log_grows() {
    use openraft::storage::{RaftLogStorage, RaftLogStorageExt};

    let dir = tempfile::tempdir().unwrap();
    TypeConfig::run(async {
        let mut log = LogStore::open(&dir.path().join("log")).unwrap();
        log.blocking_append((0..3000).map(blank_entry))
            .await
            .unwrap();
        log.purge(log_id(2000)).await.unwrap();
        log.purge(log_id(2499)).await.unwrap();
        let mut next = 3000;
        while log.first_index() < 2500 {
            log.blocking_append([blank_entry(next)]).await.unwrap();
            next += 1;
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        assert_eq!((log.first_index(), log.last_index()), (2500, next - 1));
    });
}

#[test]
fn a_long_purge_goes_in_steps() {
    use openraft::storage::RaftLogStorageExt;

    let dir = tempfile::tempdir().unwrap();
    TypeConfig::run(async {
        let mut log = LogStore::open(&dir.path().join("log")).unwrap();
        log.blocking_append((0..3000).map(blank_entry))
            .await
            .unwrap();
        *log.purge_to.lock() = Some(log_id(1200));
        let mut steps = Vec::new();
        while let Some(step) = log.next_purge() {
            log.purge_now(step).await.unwrap();
            steps.push((step.index, log.first_index()));
        }
        assert_eq!(steps, [(511, 512), (1023, 1024), (1200, 1201)]);
    });
}

/// An entry of 3 MiB: three of them fill a file.
fn large_entry(index: u64) -> Entry {
    let bytes = bytes::Bytes::from(vec![0; 3 << 20]);
    let commands =
        super::types::Commands::splice(Now::default().into(), [&bytes].into_iter(), Vec::new());
    Entry {
        log_id: log_id(index),
        payload: Payload::Normal(commands),
    }
}

/// Large entries fill a file quickly, and removing several files in one step would delay a sync.
#[test]
fn a_step_of_a_purge_removes_at_most_one_file() {
    use openraft::storage::RaftLogStorageExt;

    let dir = tempfile::tempdir().unwrap();
    TypeConfig::run(async {
        let mut log = LogStore::open(&dir.path().join("log")).unwrap();
        for index in 0..12 {
            log.blocking_append([large_entry(index)]).await.unwrap();
        }
        *log.purge_to.lock() = Some(log_id(10));
        let files = |log: &LogStore| log.log.lock().segment_stats().len();
        let mut before = files(&log);
        assert!(before > 2);
        while let Some(step) = log.next_purge() {
            log.purge_now(step).await.unwrap();
            let left = files(&log);
            assert!(before - left <= 1, "{before} files, then {left}");
            before = left;
        }
        assert_eq!(log.first_index(), 11);
    });
}

/// Entries that peers may need are retained, up to a byte limit.
#[test]
fn what_stays_of_a_covered_log_is_counted_in_bytes() {
    use openraft::storage::RaftLogStorageExt;

    const MIB: u64 = 1 << 20;
    let dir = tempfile::tempdir().unwrap();
    TypeConfig::run(async {
        let mut log = LogStore::open(&dir.path().join("log")).unwrap();
        log.blocking_append((0..14).map(large_entry)).await.unwrap();
        assert_eq!(log.bytes_upto(7) / MIB, 18);
        assert_eq!(log.bytes_after(7) / MIB, 15);
        assert_eq!(log.bytes_after(13), 0);
        let end = |entries, mib| log.purge_end(12, entries, mib * MIB);
        assert_eq!(end(0, 0), Some(12));
        assert_eq!(end(7, 1000), Some(5));
        assert_eq!(end(7, 28), Some(5));
        assert_eq!(end(7, 19), Some(5));
        assert_eq!(end(7, 17), Some(8));
        assert_eq!(end(7, 0), Some(11));
        assert_eq!(end(12, 1000), None);
        assert_eq!(log.purge_end(0, 0, 0), None);
    });
}

#[test]
fn a_damaged_log_is_refused() {
    use openraft::storage::RaftLogStorageExt;

    let dir = tempfile::tempdir().unwrap();
    TypeConfig::run(async {
        let mut log = LogStore::open(&dir.path().join("log")).unwrap();
        log.blocking_append((0..100).map(blank_entry))
            .await
            .unwrap();
    });
    let mut files = std::fs::read_dir(dir.path().join("log")).unwrap();
    let chunk = files.find_map(|file| {
        let path = file.unwrap().path();
        path.extension()
            .is_some_and(|extension| extension == "wal")
            .then_some(path)
    });
    let chunk = chunk.unwrap();
    let mut bytes = std::fs::read(&chunk).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 0xff;
    std::fs::write(&chunk, bytes).unwrap();
    assert!(LogStore::open(&dir.path().join("log")).is_err());
}

/// Commands that raise the cluster version beyond what this binary supports.
fn newer_commands() -> super::types::Commands {
    use crate::proto::durable::{Command, RaiseVersion, command::Kind};

    let version = corndogs_protocol::version::max_supported() + 1;
    let command = Command {
        kind: Some(Kind::RaiseVersion(RaiseVersion {
            version,
            ..RaiseVersion::default()
        })),
        key: None,
        audit_record: None,
    };
    let command = super::types::Commands::encode_one(&command);
    super::types::Commands::splice(Default::default(), [&command].into_iter(), Vec::new())
}

#[test]
fn a_node_stops_at_an_entry_of_a_later_version() {
    use openraft::storage::RaftStateMachine;

    TypeConfig::run(async {
        let (_dir, _log, mut machine) = Builder.build().await.unwrap();
        let entry = Entry {
            log_id: log_id(1),
            payload: Payload::Normal(newer_commands()),
        };
        let entries = futures::stream::iter([Ok((entry, None))]);
        let stopped = machine.apply(entries).await.unwrap_err();
        let version = corndogs_protocol::version::max_supported() + 1;
        let named = format!("cluster version {version}");
        assert!(stopped.to_string().contains(&named), "{stopped}");
        // No part of the entry was applied.
        assert_eq!(machine.applied_state().await.unwrap().0, None);
    });
}

#[test]
fn large_entries_are_not_read_ahead_of_the_state_machine() {
    use futures::TryStreamExt;
    use openraft::RaftLogReader;
    use openraft::storage::RaftLogStorageExt;

    use super::types::Commands;

    TypeConfig::run(async {
        let (_dir, mut log, _machine) = Builder.build().await.unwrap();
        let large = Entry {
            log_id: log_id(1),
            payload: Payload::Normal(Commands::from_tagged(vec![Commands::TAG; 1 << 20].into())),
        };
        log.blocking_append([blank_entry(0), large.clone()])
            .await
            .unwrap();
        let ahead: Vec<Entry> = log.entries_stream(0..2).await.try_collect().await.unwrap();
        assert_eq!(ahead[0], blank_entry(0));
        assert_eq!(ahead[1].payload, Payload::Normal(Commands::deferred()));
        assert_eq!(log.read_entry(1).unwrap(), large);
    });
}

#[test]
fn read_proceeds_once_a_later_leader_has_replaced_its_entry() {
    use super::pending_batches::{AppliedEntry, ReadIndex};

    let applied = |term, index| AppliedEntry {
        index,
        leader: Some(LeaderId {
            term,
            node_id: MemberId::founder(1),
        }),
    };
    let read = ReadIndex(log_id(10));
    assert!(!read.is_reached_by(applied(3, 9)));
    assert!(!read.is_reached_by(applied(2, 11)));
    assert!(read.is_reached_by(applied(3, 10)));
    assert!(read.is_reached_by(applied(4, 8)));
}
