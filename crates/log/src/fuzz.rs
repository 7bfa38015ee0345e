//! Fuzz tests of a whole log whose files are truncated, zero-filled, or have flipped bits.
//!
//! Such a log must be rejected, or be read as it was after one of its records. If the synced position is known, it must be
//! rejected, or be read as it was after its last record.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use bytes::Bytes;
use corndogs_fuzzing::{Input, InputBuilder, fuzz_target, scratch_dir};

use crate::legacy_log;
use crate::reader::{RecordReader, list_segments};
use crate::record::LogRecord;
use crate::state::LogState;
use crate::tests::{entries, entry, id, open_with, vote, write};
use crate::{Log, LogOptions};

fuzz_target!(
    /// A log of several files, some of them corrupt, written by this version or an earlier one.
    log_directory,
    800,
    seeds,
    run
);
fuzz_target!(
    /// A record of the log.
    stored_record,
    20_000,
    record_seeds,
    run_record
);

/// A log's contents, as it was read.
#[derive(Debug, Clone, PartialEq)]
struct Observed {
    state: LogState,
    entries: Vec<LogRecord>,
}

impl Observed {
    /// The contents that a process resumes from; it rewrites the rest.
    fn of(log: &Log) -> Self {
        let state = LogState {
            marks_writes: true,
            ..log.state().clone()
        };
        Self {
            state,
            entries: entries(log),
        }
    }
}

/// A log as it was written: its files, and its contents after each record.
struct WrittenLog {
    files: Vec<(PathBuf, Vec<u8>)>,
    said: Vec<Observed>,
}

const SIZES: LogOptions = LogOptions {
    file_bytes: 600,
    fill_bytes: 300,
    cache_bytes: 1 << 20,
};

/// All kinds of records.
fn records() -> Vec<LogRecord> {
    let mut records = vec![vote(false)];
    records.extend((0..4).map(entry));
    records.extend([vote(true), LogRecord::Committed(id(2))]);
    records.extend((4..9).map(entry));
    records.push(LogRecord::TruncateAfter(Some(id(7))));
    records.extend((8..12).map(entry));
    records.extend([LogRecord::PurgeUpTo(id(1)), LogRecord::Committed(id(10))]);
    records
}

fn written_log(is_earlier: bool) -> &'static WrittenLog {
    static WRITTEN: [OnceLock<WrittenLog>; 2] = [const { OnceLock::new() }; 2];
    WRITTEN[usize::from(is_earlier)].get_or_init(|| {
        let dir = scratch_dir().join(if is_earlier { "earlier" } else { "written" });
        fs::create_dir_all(&dir).unwrap();
        match is_earlier {
            true => legacy_log::write(&mut legacy_log::open(&dir, Some(6)).unwrap(), &records()),
            false => {
                let mut log = open_with(&dir, 0, SIZES).unwrap();
                records()
                    .into_iter()
                    .for_each(|record| write(&mut log, [record]).unwrap());
            }
        }
        let listed = list_segments(&dir).unwrap();
        assert!(listed.len() > 2, "{listed:?}");
        let name = |path: &Path| PathBuf::from(path.file_name().unwrap());
        let files: Vec<_> = listed
            .iter()
            .map(|(_, path)| (name(path), fs::read(path).unwrap()))
            .collect();
        let mut said = Vec::new();
        for (number, (_, path)) in listed.iter().enumerate() {
            let mut records = RecordReader::open(path).unwrap();
            loop {
                let mut cut: Vec<_> = files[..=number].to_vec();
                cut[number].1.truncate(records.offset() as usize);
                said.extend(open(&write_files("cut", &cut), 0));
                if records.next().is_none() {
                    break;
                }
            }
        }
        WrittenLog { files, said }
    })
}

/// Puts a log's files into a directory of that name.
fn write_files(name: &str, files: &[(PathBuf, Vec<u8>)]) -> PathBuf {
    let dir = scratch_dir().join(name);
    let _ = fs::remove_dir_all(&dir);
    fs::create_dir_all(&dir).unwrap();
    for (file, bytes) in files {
        fs::write(dir.join(file), bytes).unwrap();
    }
    dir
}

/// The log's contents; `None` if the log is rejected.
fn open(dir: &Path, synced: u64) -> Option<Observed> {
    open_with(dir, synced, SIZES)
        .ok()
        .map(|log| Observed::of(&log))
}

fn run(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let first = input.byte();
    let written = written_log(first & 2 == 2);
    let mut files = written.files.clone();
    while !input.is_empty() && !files.is_empty() {
        corrupt_file(&mut files, &mut input);
    }
    let lengths = written.files.iter().map(|(_, bytes)| bytes.len() as u64);
    let is_known = first & 1 == 1;
    let synced = if is_known { lengths.sum() } else { 0 };
    let dir = write_files("changed", &files);
    let Some(said) = open(&dir, synced) else {
        // A rejected log must be left unchanged.
        for (file, bytes) in &files {
            assert_eq!(&fs::read(dir.join(file)).unwrap(), bytes, "{file:?}");
        }
        return;
    };
    match is_known {
        true => assert_eq!(Some(&said), written.said.last()),
        false => assert!(written.said.contains(&said), "{said:?}"),
    }
    assert_eq!(open(&dir, synced), Some(said), "on the second open");
}

/// Corrupts one file. Whole records are not removed or inserted: each has its own checksum, so only the known synced position
/// would reveal that, and disks don't corrupt files that way.
fn corrupt_file(files: &mut Vec<(PathBuf, Vec<u8>)>, input: &mut Input<'_>) {
    let (which, kind, arg) = (input.byte(), input.byte(), input.byte());
    let number = usize::from(which) % files.len();
    let bytes = &mut files[number].1;
    let at = usize::from(u16::from_le_bytes([input.byte(), input.byte()])) % (bytes.len() + 1);
    let end = (at + usize::from(arg)).min(bytes.len());
    match kind % 8 {
        0 => bytes.truncate(at),
        1 => bytes[at..end].fill(0),
        3 => bytes.extend(std::iter::repeat_n(0, arg.into())),
        5 => drop(files.remove(number)),
        _ => {
            if let Some(byte) = bytes.get_mut(at) {
                *byte ^= arg;
            }
        }
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let change = |first: u8, which: u8, kind: u8, arg: u8, at: u16| {
        let mut seed = InputBuilder::default();
        seed.byte(first).byte(which).byte(kind).byte(arg);
        seed.rest(&at.to_le_bytes());
        seed.bytes()
    };
    let mut seeds: Vec<Vec<u8>> = (0..4).map(|first| vec![first]).collect();
    for first in 0..4 {
        for kind in 0..7 {
            seeds.push(change(first, 2, kind, 1, 40));
            seeds.push(change(first, 0, kind, 16, 90));
        }
    }
    seeds
}

fn run_record(bytes: &[u8]) {
    let Ok((record, length)) = LogRecord::decode(&Bytes::copy_from_slice(bytes)) else {
        return;
    };
    let mut again = Vec::new();
    record.encode(&mut again);
    assert_eq!(again, bytes[..length]);
}

fn record_seeds() -> Vec<Vec<u8>> {
    let state = LogState {
        last: Some(id(7)),
        marks_writes: true,
        ..LogState::default()
    };
    let all = records().into_iter().chain([LogRecord::State(state)]);
    all.map(|record| {
        let mut bytes = Vec::new();
        record.encode(&mut bytes);
        bytes
    })
    .collect()
}
