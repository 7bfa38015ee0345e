//! Tests snapshots that are taken while the store keeps applying entries.

use super::harness::Harness;
use crate::store::{Store, StoreError, StoreOptions};

#[test]
#[ignore = "slow"]
fn a_scan_sees_the_state_of_its_beginning() {
    let mut harness = Harness::new();
    harness.apply_many_random(1, 1500);
    harness.checkpoint();
    let started = harness.index();
    let disk = harness.store().inner.writer.lock().disk().unwrap();
    disk.begin_scan().unwrap();
    let mut rows = Vec::new();
    let mut seed = 2;
    while let Some((table, piece)) = disk.next_rows().unwrap() {
        rows.extend(piece.into_iter().map(|(key, value)| (table, key, value)));
        harness.apply_many_random(seed, 60);
        harness.checkpoint();
        seed += 1;
    }
    disk.end_scan();
    assert!(seed > 5);
    // A store that stopped where the scan began has the same rows.
    let other = tempfile::tempdir().unwrap();
    let other = Store::open(other.path(), StoreOptions::default()).unwrap();
    for entry in &harness.log.entries[..started as usize] {
        entry.apply(&mut *other.lock());
    }
    futures::executor::block_on(other.checkpoint_now()).unwrap();
    let disk = other.inner.writer.lock().disk().unwrap();
    disk.begin_scan().unwrap();
    let mut wanted = Vec::new();
    while let Some((table, piece)) = disk.next_rows().unwrap() {
        wanted.extend(piece.into_iter().map(|(key, value)| (table, key, value)));
    }
    assert_eq!(rows.len(), wanted.len());
    assert!(rows == wanted);
}

#[test]
#[ignore = "slow"]
fn one_is_written_while_checkpoints_go_on() {
    let mut harness = Harness::new();
    harness.apply_many_random(1, 1000);
    harness.checkpoint();
    let store = harness.store().clone();
    let writer = std::thread::spawn(move || {
        for _ in 0..4 {
            store.write_snapshot(false).unwrap();
        }
        store.write_snapshot(false).unwrap()
    });
    for seed in 2..30 {
        harness.apply_many_random(seed, 40);
        harness.freeze();
    }
    let snapshot = writer.join().unwrap();
    assert_eq!(
        harness.store().newest_snapshot().unwrap(),
        Some(snapshot.clone())
    );
    let other = tempfile::tempdir().unwrap();
    let store = Store::open(other.path(), StoreOptions::default()).unwrap();
    let received = other.path().join("received");
    std::fs::copy(&snapshot.path, &received).unwrap();
    let installed = store.install_snapshot(&received).unwrap();
    assert_eq!(installed.index, snapshot.index);
    assert_eq!(installed.bytes, snapshot.bytes);
    harness.log.check(&store);
}

#[test]
fn installing_replaces_everything() {
    let mut harness = Harness::new();
    harness.apply_many_random(1, 400);
    let snapshot = harness.store().write_snapshot(true).unwrap();
    let mut other = Harness::new();
    other.apply_many_random(9, 300);
    other.checkpoint();
    other.apply_many_random(8, 20);
    other.freeze();
    let received = other.dir.path().join("received");
    std::fs::copy(&snapshot.path, &received).unwrap();
    other.store().install_snapshot(&received).unwrap();
    harness.log.check(other.store());
    assert!(!received.exists());
    other.checkpoint();
    other.reopen();
    assert_eq!(other.index(), 400);
    harness.log.check(other.store());
    // A rebuild starts from the received snapshot.
    other.close();
    std::fs::remove_dir_all(other.path().join("checkpoint")).unwrap();
    other.reopen();
    harness.log.check(other.store());
}

#[test]
fn a_damaged_one_changes_nothing() {
    let mut harness = Harness::new();
    harness.apply_many_random(1, 100);
    let snapshot = harness.store().write_snapshot(true).unwrap();
    let whole = std::fs::read(&snapshot.path).unwrap();
    harness.apply_many_random(2, 10);
    let received = harness.dir.path().join("received");
    for at in [0, 3, 11, 20, whole.len() / 2, whole.len() - 1] {
        let mut flipped = whole.clone();
        flipped[at] ^= 4;
        for bytes in [&whole[..at], &flipped] {
            std::fs::write(&received, bytes).unwrap();
            let error = harness.store().install_snapshot(&received).unwrap_err();
            assert!(matches!(error, StoreError::Damaged { .. }), "{error}");
            assert!(error.to_string().contains("received"), "{error}");
        }
    }
    harness.log.check(harness.store());
}

#[test]
fn an_empty_state_has_one_too() {
    let mut harness = Harness::new();
    let snapshot = harness.store().write_snapshot(true).unwrap();
    assert_eq!(snapshot.index, 0);
    harness.close();
    std::fs::remove_dir_all(harness.path().join("checkpoint")).unwrap();
    harness.reopen();
    harness.log.check(harness.store());
}
