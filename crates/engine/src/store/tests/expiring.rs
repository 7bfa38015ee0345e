//! Tests the memory and disk usage of expiring rows, and how they are read.

use bytes::Bytes;

use super::harness::Harness;
use crate::now::Now;
use crate::store::checkpoint::scan::BATCH_BYTES;
use crate::store::rows::ExpiringRow;
use crate::store::rows::Position;
use crate::store::rows::Table;
use crate::store::{Change, Store, StoreError, View, ViewMut};

const VALUE_BYTES: usize = 100_000;
const ROWS: usize = 30;

/// Applies a log entry that the harness's log doesn't have.
pub(super) fn entry(store: &Store, changes: impl IntoIterator<Item = Change>) {
    let mut state = store.lock();
    let index = state.header().position.index + 1;
    state.begin_entry(Now::from_ns(1));
    for change in changes {
        state.record(change).unwrap();
    }
    let position = Position {
        index,
        ..Position::default()
    };
    state.end_entry(position).unwrap();
}

fn remember(number: usize) -> Change {
    let row = ExpiringRow {
        request_digest: number as u128,
        expires_ns: number as i64,
        value: Bytes::from(vec![1; VALUE_BYTES]),
        payloads: Vec::new(),
    };
    Change::insert_expiring(format!("{number:04}").into(), row)
}

fn forget_first(store: &Store) -> Change {
    let next = store.lock().next_expiry(None).unwrap();
    let (expiry, footprint) = next.unwrap();
    Change::Forget { expiry, footprint }
}

/// The state's own estimates of its memory and its disk space.
fn sizes(store: &Store) -> (usize, u64) {
    let state = store.lock();
    (state.active_bytes(), state.sizes.total())
}

#[test]
fn they_count_in_memory_and_on_disk_until_they_are_forgotten() {
    let mut harness = Harness::new();
    let store = harness.store().clone();
    let empty = sizes(&store);
    entry(&store, (0..ROWS).map(remember));
    let (memory, held) = sizes(&store);
    let outcomes = ROWS * VALUE_BYTES;
    assert!((outcomes..outcomes + 50_000).contains(&memory), "{memory}");
    assert!(
        (outcomes..outcomes + 50_000).contains(&(held as usize)),
        "{held}"
    );
    // A row that is deleted before a checkpoint leaves no trace.
    entry(&store, [forget_first(&store)]);
    let (less, _) = sizes(&store);
    assert!((VALUE_BYTES..VALUE_BYTES + 2000).contains(&(memory - less)));

    // A checkpoint rebuilt from the snapshot has the same size as the one built incrementally.
    let grown = sizes(&store).1;
    store.write_snapshot(true).unwrap();
    drop(store);
    harness.close();
    std::fs::remove_dir_all(harness.path().join("checkpoint")).unwrap();
    harness.reopen();
    let store = harness.store();
    assert_eq!(sizes(store), (0, grown));
    store.lock().check().unwrap();

    for _ in 1..ROWS {
        entry(store, [forget_first(store)]);
    }
    let (memory, held) = sizes(store);
    assert!(memory < 20_000, "{memory}");
    assert_eq!(held, empty.1);
    assert_eq!(store.lock().header().state_hash, 0);
    harness.checkpoint();
    let disk = harness.store().inner.writer.lock().disk().unwrap();
    for table in [Table::Expiring, Table::Expiries] {
        assert_eq!(disk.last_key(table).unwrap(), None, "{table:?}");
    }
}

#[test]
fn a_snapshot_reads_a_few_large_ones_at_a_time() {
    let harness = Harness::new();
    entry(harness.store(), (0..ROWS).map(remember));
    harness.checkpoint();
    let disk = harness.store().inner.writer.lock().disk().unwrap();
    disk.begin_scan().unwrap();
    let (mut rows, mut pieces) = (0, 0);
    while let Some((_, piece)) = disk.next_rows().unwrap() {
        let bytes: usize = piece.iter().map(|(_, value)| value.len()).sum();
        assert!(bytes <= BATCH_BYTES + 2 * VALUE_BYTES, "{bytes}");
        rows += piece.len();
        pieces += 1;
    }
    disk.end_scan();
    assert_eq!((rows, pieces), (ROWS, 3));
}

#[test]
fn a_change_that_does_not_follow_is_damage() {
    let harness = Harness::new();
    let store = harness.store();
    entry(store, [remember(1)]);
    let Change::Forget { expiry, footprint } = forget_first(store) else {
        unreachable!("the change is a deletion");
    };
    for checkpointed in [false, true] {
        if checkpointed {
            harness.checkpoint();
        }
        let mut other = footprint;
        other.hash ^= 1;
        let mut later = expiry.clone();
        later.expires_ns += 1;
        let wrong = [
            remember(1),
            Change::Forget {
                expiry: expiry.clone(),
                footprint: other,
            },
            Change::Forget {
                expiry: later,
                footprint,
            },
        ];
        for change in wrong {
            let result = store.lock().record(change.clone());
            assert!(
                matches!(result, Err(StoreError::Damaged { .. })),
                "{change:?}: {result:?}"
            );
        }
    }
    store.lock().check().unwrap();
}
