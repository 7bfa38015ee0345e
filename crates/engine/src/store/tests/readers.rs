//! Tests readers of an index while checkpoints split and merge its chunks.

use std::ops::Bound;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use uuid::Uuid;

use crate::store::blobs::directory::BlobDirectory;
use crate::store::checkpoint::database::Checkpoint;
use crate::store::checkpoint::packed_index::PackedLane;
use crate::store::checkpoint::raw_rows::ByteChange;
use crate::store::layers::Base;
use crate::store::rows::{Deadline, Table};

const ROUNDS: u32 = 60;
const KEYS: u32 = 1_000;
/// One in this many keys is permanent; all others are repeatedly inserted and removed.
const STAYS: u32 = 10;

fn entry(key: u32) -> (Deadline, Uuid) {
    let deadline = Deadline {
        at_ns: i64::from(key),
        seq: u64::from(key),
    };
    (deadline, Uuid::from_u128(u128::from(key)))
}

/// Inserts or removes all non-permanent entries.
fn turn(disk: &Checkpoint, put: bool) {
    let comes_and_goes = (0..KEYS).filter(|key| key % STAYS != 0).map(entry);
    let changes = comes_and_goes.map(|(key, uuid)| (key, put.then_some(uuid)));
    apply(disk, changes);
}

/// The only lane of an index.
fn lane(disk: &Checkpoint) -> PackedLane<'_, Deadline> {
    PackedLane::lane(disk, vec![0, 0])
}

fn apply(disk: &Checkpoint, changes: impl Iterator<Item = (Deadline, Option<Uuid>)>) {
    let write = |rows: &[ByteChange]| {
        let rows = rows.iter().map(|(key, value)| (&key[..], value.as_deref()));
        disk.apply(Table::Deadlines, &rows.collect::<Vec<_>>())
    };
    lane(disk).repack(changes, write).unwrap();
}

#[test]
fn see_every_entry_that_stays() {
    let dir = tempfile::tempdir().unwrap();
    let blobs = BlobDirectory::open(dir.path()).unwrap();
    let disk = Checkpoint::create(&dir.path().join("checkpoint"), &blobs).unwrap();
    let index = lane(&disk);
    let stays: Vec<_> = (0..KEYS).step_by(STAYS as usize).map(entry).collect();
    let puts = stays.iter().map(|(key, uuid)| (*key, Some(*uuid)));
    apply(&disk, puts);
    let done = AtomicBool::new(false);
    thread::scope(|scope| {
        let reader = || {
            let mut reads = 0u32;
            while !done.load(Ordering::Relaxed) {
                let all = index.read(Bound::Unbounded, usize::MAX).unwrap();
                assert!(
                    all.is_sorted_by(|(a, _), (b, _)| a < b),
                    "duplicate or misplaced entry"
                );
                let seen = all
                    .iter()
                    .filter(|(key, _)| key.seq % u64::from(STAYS) == 0);
                assert!(seen.eq(&stays), "a retained entry was hidden");
                let (key, uuid) = stays[reads as usize % stays.len()];
                assert_eq!(index.get(&key).unwrap(), Some(uuid));
                reads += 1;
            }
            reads
        };
        let readers = [scope.spawn(reader), scope.spawn(reader)];
        for round in 0..ROUNDS {
            turn(&disk, round % 2 == 0);
        }
        done.store(true, Ordering::Relaxed);
        for reader in readers {
            assert!(reader.join().unwrap() > 0);
        }
    });
}
