//! Corrupts the files of a node, mostly in ways that no checksum detects.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use corndogs::store::rows::{Record, Table};

use super::TEST_TIMEOUT;

/// Opens the checkpoint. Removes the note about its last write first: a changed header must not look like an unfinished write.
fn open_checkpoint(data_dir: &Path) -> sled::Db {
    let group = data_dir.join("group-0");
    let done = group.join("redo.done");
    if done.exists() {
        fs::remove_file(done).unwrap();
    }
    let deadline = Instant::now() + TEST_TIMEOUT;
    loop {
        match sled::open(group.join("checkpoint")) {
            // sled's background threads hold the lock for a while after the previous handle is dropped.
            Err(error)
                if error.to_string().contains("acquire lock") && Instant::now() < deadline =>
            {
                std::thread::sleep(Duration::from_millis(10));
            }
            result => return result.unwrap(),
        }
    }
}

/// Removes the first row of a keyspace, and nothing else.
pub fn remove_first_row(data_dir: &Path, keyspace: &str) {
    let db = open_checkpoint(data_dir);
    let tree = db.open_tree(keyspace).unwrap();
    let lost = tree.pop_min().unwrap();
    assert!(lost.is_some(), "{keyspace} has no row");
    db.flush().unwrap();
}

/// Changes the payload of a live task that contains these bytes, without updating hashes and indexes.
pub fn corrupt_payload(data_dir: &Path, bytes: &[u8]) {
    let db = open_checkpoint(data_dir);
    let live = db.open_tree("live").unwrap();
    let holds = |value: &[u8]| value.windows(bytes.len()).position(|found| found == bytes);
    let mut rows = live.iter().map(Result::unwrap);
    let (key, value, at) = rows
        .find_map(|(key, value)| holds(&value).map(|at| (key, value, at)))
        .expect("a live task with that payload");
    let mut changed = value.to_vec();
    changed[at] ^= 1;
    live.insert(key, changed).unwrap();
    db.flush().unwrap();
}

/// A value that is stored in a segment.
pub fn large_value(byte: u8) -> bytes::Bytes {
    vec![byte; 5000].into()
}

/// Flips a bit in the segments' copies of a [`large_value`]. The node may be running.
pub fn corrupt_value(data_dir: &Path, byte: u8) {
    let mut copies = 0;
    for entry in fs::read_dir(data_dir.join("group-0/payloads")).unwrap() {
        let path = entry.unwrap().path();
        let bytes = fs::read(&path).unwrap();
        if let Some(at) = bytes.windows(100).position(|found| found == [byte; 100]) {
            let file = fs::File::options().write(true).open(path).unwrap();
            file.write_all_at(&[byte ^ 1], at as u64 + 50).unwrap();
            copies += 1;
        }
    }
    assert!(copies > 0, "no segment has the value {byte}");
}

/// The sum of the hashes of all live tasks. sled holds them in bundles of rows.
fn live_hash(data_dir: &Path) -> u64 {
    let live = open_checkpoint(data_dir).open_tree("live").unwrap();
    let mut sum = 0u64;
    for bundle in live.iter().values().map(Result::unwrap) {
        let mut rest = &bundle[..];
        while let Some((lengths, row)) = rest.split_first_chunk::<8>() {
            let length = |at: usize| u32::from_le_bytes(lengths[at..at + 4].try_into().unwrap());
            let (key, row) = row.split_at(length(0) as usize);
            let (value, next) = row.split_at(length(4) as usize - 1);
            sum = sum.wrapping_add(Record::decode(Table::Live, key, value).unwrap().hash());
            rest = next;
        }
    }
    sum
}

/// Changes a payload and the state hash with it, as a wrong computation would: only a comparison with other nodes can detect that.
pub fn diverge_state(data_dir: &Path, bytes: &[u8], hash: u64) {
    let other_rows = hash.wrapping_sub(live_hash(data_dir));
    corrupt_payload(data_dir, bytes);
    let changed = other_rows.wrapping_add(live_hash(data_dir));
    let db = open_checkpoint(data_dir);
    let header = db.open_tree("header").unwrap();
    // The header is the only row.
    let key = [0];
    let mut value = header.get(key).unwrap().unwrap().to_vec();
    let bytes = hash.to_le_bytes();
    let at = value.windows(8).position(|found| found == bytes);
    value[at.expect("the state hash in the header")..][..8].copy_from_slice(&changed.to_le_bytes());
    header.insert(key, value).unwrap();
    db.flush().unwrap();
}

/// Cuts off the zeros that a killed server leaves at the end of its log.
pub fn trim_log(data_dir: &Path) {
    let files = corndogs_log::list_segments(&data_dir.join("group-0/log")).unwrap();
    let (_, newest) = files.last().unwrap();
    let file = fs::File::options().write(true).open(newest).unwrap();
    file.set_len(records_end(newest)).unwrap();
}

/// How many bytes of a log's file are records.
pub fn records_end(path: &Path) -> u64 {
    let mut records = corndogs_log::RecordReader::open(path).unwrap();
    while records.next().is_some() {}
    records.offset()
}

/// Flips a bit in the middle of the largest file of the log.
pub fn corrupt_log(data_dir: &Path) {
    trim_log(data_dir);
    let path = largest_file(&data_dir.join("group-0/log"));
    let middle = fs::metadata(&path).unwrap().len() / 2;
    flip_bit(&path, middle as usize);
}

/// Flips a bit in the snapshot: in its header, or in the middle of its rows.
pub fn corrupt_snapshot(data_dir: &Path, in_header: bool) {
    let path = largest_file(&data_dir.join("group-0/snapshot"));
    let middle = fs::metadata(&path).unwrap().len() as usize / 2;
    flip_bit(&path, if in_header { 40 } else { middle });
}

fn largest_file(directory: &Path) -> PathBuf {
    let files = fs::read_dir(directory).unwrap();
    let files = files.map(|entry| entry.unwrap().path());
    files
        .max_by_key(|path| fs::metadata(path).unwrap().len())
        .unwrap()
}

fn flip_bit(path: &Path, at: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[at] ^= 0x10;
    fs::write(path, bytes).unwrap();
}
