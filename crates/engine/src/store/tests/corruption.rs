//! A store never opens with an incomplete checkpoint, wherever its files are corrupt.

use std::fs;
use std::ops::Bound;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::harness::{Harness, copy_dir};
use crate::store::rows::{ExpiringRow, Table};
use crate::store::{Change, Store, StoreError, StoreOptions, View, ViewMut};

const SECTOR: usize = 512;
const SEGMENT_BYTES: u64 = 512 << 10;
/// How many offsets of sled's file are tried, and how many of each other file.
const OFFSETS: (usize, usize) = (36, 2);

/// A checkpoint of many segments, written by many checkpoints, each of which leaves most earlier pages untouched.
fn many_segments() -> Harness {
    let mut harness = Harness::new();
    harness.apply_many_random(1, 150);
    harness.store().write_snapshot(true).unwrap();
    for round in 0..12 {
        let mut state = harness.store().lock();
        let mut position = state.header().position.clone();
        position.index += 1;
        for number in 0..90 {
            let row = ExpiringRow {
                request_digest: 1,
                expires_ns: i64::MAX,
                value: Bytes::from(vec![round + 1; if number == 0 { 2000 } else { 900 }]),
                payloads: Vec::new(),
            };
            state
                .record(Change::insert_expiring(
                    format!("{round} {number}").into(),
                    row,
                ))
                .unwrap();
        }
        state.end_entry(position).unwrap();
        drop(state);
        harness.checkpoint();
    }
    harness.close();
    let db = harness.path().join("checkpoint/db");
    assert!(fs::metadata(db).unwrap().len() > 4 * SEGMENT_BYTES);
    harness
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let files = entries.flat_map(|path| {
        if path.is_dir() {
            files(&path)
        } else {
            vec![path]
        }
    });
    files.collect()
}

#[test]
fn zeroed_sector_in_any_file_is_rebuilt_or_harmless() {
    let harness = many_segments();
    let (mut tried, mut rebuilt) = (0, 0);
    for file in files(&harness.path()) {
        let sound = fs::read(&file).unwrap();
        let offsets = if file.ends_with("db") {
            OFFSETS.0
        } else {
            OFFSETS.1
        };
        for offset in (0..offsets).map(|part| sound.len() * part / offsets / SECTOR * SECTOR) {
            let copy = tempfile::tempdir().unwrap();
            copy_dir(&harness.path(), copy.path());
            let mut corrupt = sound.clone();
            corrupt[offset..sound.len().min(offset + SECTOR)].fill(0);
            fs::write(
                copy.path().join(file.strip_prefix(harness.path()).unwrap()),
                corrupt,
            )
            .unwrap();
            let store = Store::open(copy.path(), StoreOptions::default()).unwrap();
            let state = store.lock();
            let checked = state.check().map_err(|error| error.to_string());
            assert_eq!(checked, Ok(()), "{} at {offset}", file.display());
            tried += 1;
            rebuilt += usize::from(state.header().position.index == 150);
        }
    }
    assert!(rebuilt > tried / 4, "{rebuilt} of {tried}");
}

/// sled can lose or revert a page of any tree, also one that the state hash doesn't cover.
#[test]
fn missing_row_of_any_table_is_noticed_at_the_start() {
    let mut harness = Harness::new();
    harness.apply_many_random(1, 200);
    harness.checkpoint();
    harness.close();
    let mut noticed = Vec::new();
    for table in Table::ALL.iter().filter(|table| **table != Table::Header) {
        let copy = tempfile::tempdir().unwrap();
        copy_dir(&harness.path(), copy.path());
        let open = || Store::open(copy.path(), StoreOptions::default()).unwrap();
        let disk = open().inner.writer.lock().disk().unwrap();
        let rows = disk
            .read_bytes(*table, Bound::Unbounded, Bound::Unbounded, 1)
            .unwrap();
        let Some((key, _)) = rows.first() else {
            continue;
        };
        disk.apply(*table, &[(key, None)]).unwrap();
        drop(disk);
        assert_eq!(open().checkpoint_index(), 0, "{table:?}");
        noticed.push(*table);
    }
    for table in [
        Table::Live,
        Table::Ready,
        Table::Deadlines,
        Table::Listed,
        Table::Labels,
        Table::Counts,
        Table::Expiries,
    ] {
        assert!(noticed.contains(&table), "{table:?}");
    }
}

#[test]
fn corruption_found_by_a_snapshot_stops_all_reads() {
    let mut harness = Harness::new();
    harness.apply_many_random(1, 100);
    harness.checkpoint();
    let lost = harness.log.model.live_tasks().next().unwrap().uuid;
    let disk = harness.store().inner.writer.lock().disk().unwrap();
    disk.apply(Table::Live, &[(lost.as_bytes(), None)]).unwrap();
    assert!(harness.store().corruption().is_none());
    harness.store().write_snapshot(true).unwrap_err();
    assert!(harness.store().corruption().is_some());
    let read = harness.store().lock().live(lost);
    assert!(matches!(read, Err(StoreError::Damaged { .. })), "{read:?}");
}
