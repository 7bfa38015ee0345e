//! Tests the measurements of the state's lock, and the values that need no lock.

use std::time::Duration;

use prost::Message;

use super::harness::{Entry, Harness};
use crate::proto::durable::QueueSettings;
use crate::store::reserved::SETTINGS;
use crate::store::rows::{DocumentKey, Position};
use crate::store::{Change, Store};
use crate::version;

/// More than the checkpoint thread causes during a test.
const BACKGROUND_ACQUISITIONS: u64 = 100;

fn published(store: &Store) -> (u32, u64, bool) {
    (
        store.version(),
        store.applied_index(),
        store.has_ordered_queues(),
    )
}

fn apply(store: &Store, index: u64, changes: Vec<Change>) {
    let position = Position {
        index,
        ..Position::default()
    };
    let entry = Entry {
        now_ns: 1,
        changes,
        position,
    };
    entry.apply(&mut *store.lock());
}

#[test]
fn published_values_follow_entries_restarts_and_installed_snapshots() {
    let settings = QueueSettings {
        order_by: vec!["order".into()],
        ..QueueSettings::default()
    };
    let settings = Some(bytes::Bytes::from(settings.encode_to_vec()));
    let set = |before, after| Change::Document {
        key: DocumentKey {
            kind: SETTINGS,
            name: "orders".into(),
        },
        before,
        after,
    };
    let (mut source, newest) = (Harness::new(), version::max_supported());
    let changes = vec![Change::RaiseVersion(newest), set(None, settings.clone())];
    apply(source.store(), 1, changes);
    assert_eq!(published(source.store()), (newest, 1, true));
    let snapshot = source.store().write_snapshot(true).unwrap();
    source.reopen();
    assert_eq!(published(source.store()), (newest, 1, true));

    let target = Harness::new();
    assert!(target.store().version() < newest);
    let received = target.dir.path().join("received");
    std::fs::copy(&snapshot.path, &received).unwrap();
    target.store().install_snapshot(&received).unwrap();
    assert_eq!(published(target.store()), (newest, 1, true));
    apply(target.store(), 2, vec![set(settings, None)]);
    assert_eq!(published(target.store()), (newest, 2, false));
}

#[test]
fn reads_of_every_write_take_no_lock() {
    let harness = Harness::new();
    let store = harness.store();
    store.take_lock_stats();
    for _ in 0..10 * BACKGROUND_ACQUISITIONS {
        published(store);
        futures::executor::block_on(store.wait_for_capacity());
    }
    assert!(store.take_lock_stats().acquisitions < BACKGROUND_ACQUISITIONS);
}

#[test]
fn taking_the_statistics_resets_them_but_not_the_metrics() {
    const HOLD: Duration = Duration::from_millis(20);
    let harness = Harness::new();
    let store = harness.store();
    for _ in 0..BACKGROUND_ACQUISITIONS {
        drop(store.lock());
    }
    let held = store.lock();
    std::thread::sleep(HOLD);
    drop(held);
    for stats in [store.take_lock_stats(), store.lock_metrics()] {
        assert!(stats.acquisitions > BACKGROUND_ACQUISITIONS, "{stats:?}");
        assert!(stats.longest_hold >= HOLD, "{stats:?}");
    }
    assert!(store.take_lock_stats().acquisitions < BACKGROUND_ACQUISITIONS);
}
