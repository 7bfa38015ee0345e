//! Fuzzes redo files, snapshots and segments: a file must be rejected, or its contents must round-trip.

use std::fs;
use std::sync::Arc;

use bytes::Bytes;

use super::{inputs_of, tasks, write_input_file};
use crate::now::Now;
use crate::store::blobs::segment;
use crate::store::checkpoint::raw_rows::Sink;
use crate::store::checkpoint::redo::{self, RedoWriter};
use crate::store::error::Result;
use crate::store::read_snapshot;
use crate::store::reserved;
use crate::store::rows::BlobRef;
use crate::store::rows::Record;
use crate::store::rows::Table;
use crate::store::rows::{Bucket, BucketKey, DocumentKey, Header, Position};
use crate::store::snapshot::file::SnapshotWriter;
use crate::store::stats::{Resolution, SlotKey, StatsCell, StatsKey, Subject, SubjectKind};
use crate::testing::expiring_row;
use corndogs_fuzzing::{fuzz_target, scratch_dir};

const REDO_HEADER: &[u8] = b"cdogredo\x01\0\0\0";
const SEGMENT_HEADER: &[u8] = b"cdogblob\x01\0\0\0";
const BLOBS: [&[u8]; 3] = [b"first", b"", b"third"];
const SNAPSHOT_HEADER: &[u8] = b"cdogsnap\x01\0\0\0";

fuzz_target!(
    /// The changes of a checkpoint.
    redo_file,
    4000,
    redo_seeds,
    redo_file_run
);
fuzz_target!(
    /// A whole state, from disk or from a peer.
    snapshot_file,
    6000,
    snapshot_seeds,
    snapshot_file_run
);
fuzz_target!(
    /// A segment of payloads.
    segment_file,
    1000,
    segment_seeds,
    segment_file_run
);

type Changes = Vec<(Table, Vec<u8>, Option<Vec<u8>>)>;

fn read_redo(path: &std::path::Path) -> Result<Changes> {
    let mut changes = Changes::new();
    redo::read(path, |table, piece| {
        let owned = piece
            .iter()
            .map(|(key, value)| (table, key.to_vec(), value.map(<[u8]>::to_vec)));
        changes.extend(owned);
        Ok(())
    })?;
    Ok(changes)
}

fn write_redo(changes: &Changes) -> Vec<u8> {
    let path = scratch_dir().join("redo-again");
    let mut redo = RedoWriter::create(&path, Vec::new()).unwrap();
    for (table, key, value) in changes {
        redo.push(*table, key, value.as_deref()).unwrap();
    }
    redo.finish().unwrap();
    fs::read(&path).unwrap()
}

fn redo_seeds() -> Vec<Vec<u8>> {
    let row =
        |table, key: &[u8], value: Option<&[u8]>| (table, key.to_vec(), value.map(Into::into));
    let some = vec![
        row(Table::Live, b"0123456789abcdef", Some(b"value")),
        row(Table::Live, b"0123456789abcdeg", None),
        row(Table::Header, b"header", Some(b"")),
    ];
    let files = [write_redo(&Changes::new()), write_redo(&some)];
    files
        .iter()
        .flat_map(|file| inputs_of(file, REDO_HEADER))
        .collect()
}

fn redo_file_run(bytes: &[u8]) {
    let path = write_input_file("redo", REDO_HEADER, bytes);
    let Ok(changes) = read_redo(&path) else {
        return;
    };
    let length = |value: &Option<Vec<u8>>| value.as_ref().map_or(0, Vec::len);
    let held: usize = changes
        .iter()
        .map(|(_, key, value)| key.len() + length(value))
        .sum();
    assert!(held as u64 <= fs::metadata(&path).unwrap().len());
    write_redo(&changes);
    assert_eq!(
        read_redo(&scratch_dir().join("redo-again")).unwrap(),
        changes
    );
}

/// A row of each kind.
fn records() -> Vec<Record> {
    let mut records: Vec<Record> = tasks()
        .into_iter()
        .map(|task| Record::Live(Arc::new(task)))
        .collect();
    records.extend(tasks().pop().map(|task| Record::Archived(Arc::new(task))));
    let bucket = Bucket {
        archived_ns: 5,
        hash_sum: 6,
        uuids: vec![uuid::Uuid::from_u128(7)],
        extra_bytes: 0,
    };
    let key = BucketKey {
        queue: "queue".into(),
        index: 3,
    };
    records.push(Record::Bucket(key, bucket));
    records.push(Record::Expiring("key".into(), expiring_row(7)));
    let kind = reserved::SETTINGS;
    let name = "queue".into();
    records.push(Record::Document(
        DocumentKey { kind, name },
        Bytes::from_static(&[8, 1]),
    ));
    let (key, cell) = stats_row();
    records.push(Record::Figure(key, Box::new(cell)));
    records
}

/// A sample statistics row.
pub(super) fn stats_row() -> (StatsKey, StatsCell) {
    let key = StatsKey {
        slot: SlotKey {
            resolution: Resolution::ALL[0],
            number: 7,
        },
        subject: Subject {
            kind: SubjectKind::Worker,
            queue: "queue".into(),
            state: "state".into(),
            worker: "worker".into(),
        },
    };
    let mut cell = StatsCell {
        counts: [1; _],
        last_seen_ns: 5,
        ..StatsCell::default()
    };
    cell.waited.record(1000);
    cell.worked.record(3);
    cell.flows.add(&"queue".into(), &"completed".into(), 2);
    (key, cell)
}

fn header() -> Header {
    Header {
        position: Position {
            index: 7,
            log_id: Bytes::from_static(b"\x06\x08\x01\x10\x02\x18\x07"),
            membership: Bytes::new(),
        },
        now: Now::from_ns(8),
        next_seq: 9,
        state_hash: 10,
        ..Header::default()
    }
}

fn write_snapshot(header: &Header, records: &[Record]) -> Vec<u8> {
    let path = scratch_dir().join("snapshot-again");
    let mut snapshot = SnapshotWriter::create(&path, header).unwrap();
    for record in records {
        let (table, key, value) = record.encode().unwrap();
        snapshot.push(table, &key, &value).unwrap();
    }
    snapshot.finish().unwrap();
    fs::read(&path).unwrap()
}

fn snapshot_seeds() -> Vec<Vec<u8>> {
    let files = [
        write_snapshot(&Header::default(), &[]),
        write_snapshot(&header(), &records()),
    ];
    files
        .iter()
        .flat_map(|file| inputs_of(file, SNAPSHOT_HEADER))
        .collect()
}

fn read(path: &std::path::Path) -> Result<(Header, Vec<Record>)> {
    let mut reader = read_snapshot(path)?;
    let records: Result<Vec<Record>> = reader.by_ref().map(|row| Ok(row?.outline.record)).collect();
    assert!(reader.next().is_none(), "data follows the end of the file");
    Ok((reader.header().clone(), records?))
}

fn snapshot_file_run(bytes: &[u8]) {
    let path = write_input_file("snapshot", SNAPSHOT_HEADER, bytes);
    let Ok((header, records)) = read(&path) else {
        return;
    };
    write_snapshot(&header, &records);
    let again = read(&scratch_dir().join("snapshot-again")).unwrap();
    assert_eq!(again, (header, records));
}

fn segment_seeds() -> Vec<Vec<u8>> {
    let path = scratch_dir().join("segment-seed");
    segment::write(&path, &BLOBS).unwrap();
    let file = fs::read(&path).unwrap();
    let offsets_bytes = (BLOBS.len() + 1) * size_of::<u32>();
    let (block, rest) = file.split_at(file.len() - BLOBS.concat().len() - offsets_bytes);
    let mut seeds = inputs_of(block, SEGMENT_HEADER);
    seeds[0].extend(rest);
    seeds
}

/// A blob is read correctly or not at all.
fn segment_file_run(bytes: &[u8]) {
    let path = write_input_file("segment", SEGMENT_HEADER, bytes);
    if let Ok(blobs) = segment::read_live(&path, |_| true) {
        assert!(blobs.concat().len() as u64 <= fs::metadata(&path).unwrap().len());
    }
    for (number, blob) in (0..).zip(BLOBS) {
        let reference = BlobRef {
            segment: 0,
            number,
            bytes: blob.len() as u32,
            checksum: xxhash_rust::xxh3::xxh3_128(blob),
        };
        assert!(segment::recover(&path, &reference).is_none_or(|read| read == blob));
        assert!(
            segment::read(&path, &reference)
                .ok()
                .is_none_or(|read| read == blob)
        );
    }
    assert!(segment::salvage(&path).concat().len() as u64 <= fs::metadata(&path).unwrap().len());
}
