//! Tests logs after normal writes, crashes and disk corruption.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, mpsc};

use proptest::prelude::*;
use tempfile::TempDir;

use crate::legacy_log;
use crate::reader::{RecordReader, list_segments, read_log, segment_name};
use crate::record::LogRecord;
use crate::segment_writer::{JobSender, SegmentWriter, spawn_writer_thread};
use crate::{EntryId, Log, LogOptions, Vote};

const ENTRIES: u64 = 12;

const SMALL: LogOptions = LogOptions {
    file_bytes: 2000,
    fill_bytes: 500,
    cache_bytes: 300,
};
const LARGE: LogOptions = LogOptions {
    file_bytes: 1 << 20,
    fill_bytes: 10_000,
    cache_bytes: 1 << 20,
};

pub fn id(index: u64) -> EntryId {
    EntryId {
        term: 3,
        leader: 1,
        index,
    }
}

pub fn entry(index: u64) -> LogRecord {
    let payload = format!("the payload of entry {index}, which has {index} bytes more: ");
    let payload = payload + &"x".repeat(index as usize);
    LogRecord::Entry(id(index), payload.into())
}

pub fn vote(committed: bool) -> LogRecord {
    LogRecord::Vote(Vote {
        term: 3,
        leader: 1,
        committed,
    })
}

/// Adds the records as one write, and waits until it is synced.
pub fn write(log: &mut Log, records: impl IntoIterator<Item = LogRecord>) -> io::Result<()> {
    for record in records {
        log.add(record)?;
    }
    let (sender, synced) = mpsc::channel();
    log.flush(Some(Box::new(move |result| sender.send(result).unwrap())))?;
    synced.recv().unwrap()
}

pub fn open_with(dir: &Path, synced: u64, options: LogOptions) -> Result<Log, String> {
    fs::create_dir_all(dir).unwrap();
    Log::open(dir, synced, options, spawn_writer_thread).map_err(|error| error.to_string())
}

pub fn entries(log: &Log) -> Vec<LogRecord> {
    let found = log.find(0, u64::MAX, usize::MAX).into_iter();
    found
        .map(|found| LogRecord::Entry(found.id, found.payload().unwrap()))
        .collect()
}

/// Opens the log and returns its entries, or the reason why it is rejected.
fn read(dir: &TempDir, synced: u64) -> Result<Vec<LogRecord>, String> {
    open_with(dir.path(), synced, LARGE).map(|log| entries(&log))
}

/// A log of a few writes, as a killed process leaves it, and its end position.
fn crashed_log() -> (TempDir, u64) {
    static KILLED: LazyLock<(String, Vec<u8>, u64)> = LazyLock::new(build_crashed_log);
    let (name, bytes, end) = &*KILLED;
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join(name), bytes).unwrap();
    (dir, *end)
}

fn build_crashed_log() -> (String, Vec<u8>, u64) {
    let dir = tempfile::tempdir().unwrap();
    let mut log = open_with(dir.path(), 0, LARGE).unwrap();
    write(&mut log, (0..ENTRIES / 2).map(entry)).unwrap();
    write(&mut log, [vote(true)]).unwrap();
    log.commit(id(3)).unwrap();
    write(&mut log, [entry(ENTRIES / 2)]).unwrap();
    write(&mut log, (ENTRIES / 2 + 1..ENTRIES).map(entry)).unwrap();
    (
        segment_name(0),
        fs::read(newest_segment(&dir)).unwrap(),
        log.end(),
    )
}

fn all_entries() -> Vec<LogRecord> {
    (0..ENTRIES).map(entry).collect()
}

fn newest_segment(dir: &TempDir) -> PathBuf {
    list_segments(dir.path()).unwrap().pop().unwrap().1
}

/// The byte offset of each record in a file, followed by the end offset.
fn record_offsets(path: &Path) -> Vec<usize> {
    let mut records = RecordReader::open(path).unwrap();
    let mut edges = vec![0];
    while let Some(Ok(_)) = records.next() {
        edges.push(records.offset() as usize);
    }
    edges
}

/// The byte offset of each write in a file.
fn write_offsets(path: &Path) -> Vec<usize> {
    let mut records = RecordReader::open(path).unwrap();
    let mut writes = Vec::new();
    loop {
        let at = records.offset() as usize;
        match records.next() {
            Some(Ok(LogRecord::State(_))) => writes.push(at),
            Some(Ok(_)) => {}
            _ => return writes,
        }
    }
}

#[test]
fn a_log_of_many_files_comes_back() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = open_with(dir.path(), 0, SMALL).unwrap();
    write(&mut log, [vote(false)]).unwrap();
    for index in 0..50 {
        write(&mut log, [entry(index)]).unwrap();
    }
    write(&mut log, [LogRecord::TruncateAfter(Some(id(39)))]).unwrap();
    log.commit(id(30)).unwrap();
    let before = list_segments(dir.path()).unwrap().len();
    write(&mut log, [LogRecord::PurgeUpTo(id(29))]).unwrap();
    let expected: Vec<_> = (30..40).map(entry).collect();
    assert_eq!(entries(&log), expected);
    let files = log.segment_stats();
    drop(log);
    assert!(before - list_segments(dir.path()).unwrap().len() > 1);
    let log = open_with(dir.path(), 0, SMALL).unwrap();
    assert_eq!(log.segment_stats().len(), files.len());
    assert_eq!(entries(&log), expected);
    let state = log.state();
    assert_eq!(
        (state.committed, state.purged),
        (Some(id(30)), Some(id(29)))
    );
    assert_eq!(state.vote.unwrap().term, 3);
    let found = log.find(32, 35, 1);
    assert_eq!((found.len(), found[0].id), (1, id(32)));
}

#[test]
fn only_one_process_may_open_it() {
    let dir = tempfile::tempdir().unwrap();
    let _log = open_with(dir.path(), 0, LARGE).unwrap();
    let refused = open_with(dir.path(), 0, LARGE).unwrap_err();
    assert!(refused.contains("locked by another process"), "{refused}");
}

#[test]
fn a_file_that_was_closed_ends_with_its_last_record() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = open_with(dir.path(), 0, SMALL).unwrap();
    for index in 0..50 {
        write(&mut log, [entry(index)]).unwrap();
    }
    let length = |path: &Path| fs::metadata(path).unwrap().len() as usize;
    let files = list_segments(dir.path()).unwrap();
    let (newest, older) = files.split_last().unwrap();
    for (_, path) in older {
        assert_eq!(record_offsets(path).last(), Some(&length(path)));
    }
    assert!(length(&newest.1) > *record_offsets(&newest.1).last().unwrap());
    drop(log);
    assert_eq!(record_offsets(&newest.1).last(), Some(&length(&newest.1)));
}

#[test]
fn after_a_failed_write_the_log_has_stopped() {
    let dir = tempfile::tempdir().unwrap();
    let begin = |mut disk: SegmentWriter| -> io::Result<JobSender> {
        // The disk rejects all writes after the one that starts the file.
        let left = std::sync::Mutex::new((1, move |job| disk.start_job(job)));
        Ok(Box::new(move |job| {
            let mut left = left.lock().unwrap();
            if left.0 == 0 {
                return Err(io::Error::other("no space left"));
            }
            left.0 -= 1;
            (left.1)(job).map(drop)
        }))
    };
    let mut log = Log::open(dir.path(), 0, LARGE, begin).unwrap();
    assert!(write(&mut log, [entry(0)]).is_err());
}

/// An oversized length resembles a record that was truncated by a crash.
#[test]
fn a_damaged_length_is_no_torn_end() {
    let (dir, _) = crashed_log();
    let path = newest_segment(&dir);
    let mut bytes = fs::read(&path).unwrap();
    let record = record_offsets(&path)[2];
    let length = record + 4 + 24;
    bytes[length + 1] ^= 0x10;
    fs::write(&path, bytes).unwrap();
    let refused = read(&dir, 0).unwrap_err();
    let said =
        format!("the record at byte {record} is unreadable, but a valid record follows at byte");
    assert!(refused.contains(&said), "{refused}");
}

/// A corrupt first record doesn't mean that the file was never written.
#[test]
fn a_file_with_a_damaged_begin_is_not_removed() {
    let (dir, _) = crashed_log();
    let path = newest_segment(&dir);
    let mut bytes = fs::read(&path).unwrap();
    bytes[3] = 1;
    fs::write(&path, &bytes).unwrap();
    let refused = read(&dir, 0).unwrap_err();
    assert!(refused.contains("the record at byte 0"), "{refused}");
    assert_eq!(fs::read(&path).unwrap(), bytes);
}

#[test]
fn what_was_synced_is_missed_if_that_is_known() {
    let (dir, end) = crashed_log();
    let path = newest_segment(&dir);
    let whole = fs::read(&path).unwrap();
    for at in (0..end as usize).step_by(5) {
        fs::write(&path, &whole[..at]).unwrap();
        let refused = read(&dir, end).unwrap_err();
        assert!(
            refused.contains("the log was synced up to byte"),
            "{refused}"
        );
        assert_eq!(fs::read(&path).unwrap(), &whole[..at]);
    }
    fs::remove_file(&path).unwrap();
    assert!(
        read(&dir, end)
            .unwrap_err()
            .contains("the log was synced up to byte")
    );
}

#[test]
fn a_killed_process_leaves_no_torn_bytes() {
    let (dir, end) = crashed_log();
    let log = read_log(dir.path(), end, |_, _| Ok(())).unwrap();
    assert_eq!((log.end(), log.files[0].torn_bytes), (end, 0));
    assert!(fs::metadata(newest_segment(&dir)).unwrap().len() > end);
    assert_eq!(read(&dir, end).unwrap(), all_entries());
}

/// Until the cluster version is raised, earlier versions may reopen the log after a downgrade.
#[test]
fn earlier_programs_read_it_and_go_on() {
    let (dir, _) = crashed_log();
    let payload = |record: &LogRecord| match record {
        LogRecord::Entry(id, payload) => (id.index, payload.to_vec()),
        other => panic!("{other:?}"),
    };
    let mut expected = all_entries();
    for round in 0..2 {
        let mut log = legacy_log::open(dir.path(), Some(3)).unwrap();
        let found: Vec<_> = expected.iter().map(payload).collect();
        assert_eq!(legacy_log::entries(&log), found, "round {round}");
        assert_eq!(log.log_state().vote(), Some(&((3, 1), true)));
        let next = expected.len() as u64;
        legacy_log::write(&mut log, &[entry(next), entry(next + 1)]);
        drop(log);
        let mut log = open_with(dir.path(), 0, LARGE).unwrap();
        write(&mut log, [entry(next + 2)]).unwrap();
        expected.extend((next..next + 3).map(entry));
        assert_eq!(entries(&log), expected);
    }
}

#[test]
fn names_have_twenty_digits() {
    assert_eq!(segment_name(1_200_000), "r-00_000_000_000_001_200_000.wal");
    let dir = tempfile::tempdir().unwrap();
    for name in [
        "r-1.wal",
        "r-00_000_000_000_000_000_001.wall",
        &segment_name(7),
        "LOCK",
    ] {
        fs::write(dir.path().join(name), "").unwrap();
    }
    let listed = list_segments(dir.path()).unwrap();
    assert_eq!(listed, [(7, dir.path().join(segment_name(7)))]);
    assert_eq!(list_segments(&dir.path().join("none")).unwrap(), []);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 512, failure_persistence: None, ..ProptestConfig::default() })]

    /// A power loss keeps any subset of the last write's blocks. All earlier writes survive, as does the last one up to its first
    /// gap.
    #[test]
    fn the_last_write_may_be_torn_anywhere(kept in proptest::collection::vec(any::<bool>(), 64), block in 1_usize..200) {
        let (dir, end) = crashed_log();
        let path = newest_segment(&dir);
        let mut bytes = fs::read(&path).unwrap();
        let last = *write_offsets(&path).last().unwrap();
        for (number, at) in (last..end as usize).step_by(block).enumerate() {
            if !kept[number % kept.len()] {
                bytes[at..(at + block).min(end as usize)].fill(0);
            }
        }
        fs::write(&path, bytes).unwrap();
        let found = read(&dir, last as u64).unwrap();
        prop_assert!(found.len() as u64 > ENTRIES / 2);
        prop_assert_eq!(&found[..], &all_entries()[..found.len()]);
        prop_assert_eq!(read(&dir, last as u64).unwrap(), found, "on the second read");
    }

    /// Whichever bits flip, the log is either read in full, or rejected and left unchanged.
    #[test]
    fn rotten_bits_never_shorten_a_log(flips in proptest::collection::vec((0.0..1.0, 0..8_u8), 1..3)) {
        let (dir, end) = crashed_log();
        let path = newest_segment(&dir);
        let mut bytes = fs::read(&path).unwrap();
        for (place, bit) in flips {
            bytes[(place * end as f64) as usize] ^= 1 << bit;
        }
        fs::write(&path, &bytes).unwrap();
        match read(&dir, end) {
            Ok(entries) => prop_assert_eq!(entries, all_entries()),
            Err(_) => prop_assert_eq!(fs::read(&path).unwrap(), bytes),
        }
    }
}

#[test]
fn zeros_are_written_only_while_most_writes_are_small() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = open_with(dir.path(), 0, LARGE).unwrap();
    let (_, path) = list_segments(dir.path()).unwrap().remove(0);
    let zeros = |log: &Log| fs::metadata(&path).unwrap().len() - log.end();
    write(&mut log, [LogRecord::Entry(id(0), vec![7; 400_000].into())]).unwrap();
    write(&mut log, [entry(1)]).unwrap();
    assert_eq!(zeros(&log), 0);
    for index in 2..20 {
        write(&mut log, [entry(index)]).unwrap();
    }
    assert!(zeros(&log) > 0);
}

#[test]
fn entries_that_wait_for_the_disk_share_one_write() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = open_with(dir.path(), 0, LARGE).unwrap();
    let ((report, synced), (resume, blocked)) = (mpsc::channel(), mpsc::channel::<()>());
    let mut blocked = Some(blocked);
    for index in 0..4 {
        log.add(entry(index)).unwrap();
        let (report, blocked) = (report.clone(), blocked.take());
        log.flush(Some(Box::new(move |result| {
            report.send(result.map(|()| index).unwrap()).unwrap();
            // The first callback keeps the writer busy.
            blocked.map(|blocked| blocked.recv());
        })))
        .unwrap();
        if index == 0 {
            synced.recv().unwrap();
        }
    }
    let syncs = log.syncs();
    drop(resume);
    assert_eq!(Vec::from_iter(synced.iter().take(3)), [1, 2, 3]);
    assert_eq!(log.syncs(), syncs + 1);

    // A state record between them would make a torn write look like corruption.
    let records = RecordReader::open(&newest_segment(&dir)).unwrap();
    let records = Vec::from_iter(records.map_while(Result::ok));
    assert!(records.ends_with(&[1, 2, 3].map(entry)));
}
