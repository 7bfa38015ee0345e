//! The write-ahead log: records in files, which are synced before they are acknowledged.
//!
//! # Files
//!
//! A log is a sequence of bytes that is split into segment files, each named after its starting offset. Every file
//! starts with the log's state, so older files can be removed. Only the newest file grows. A sync is faster if a file's
//! size and disk allocation don't change, so the newest file is preallocated with zeros a little ahead, and records
//! overwrite them. Large writes are appended without zeros.
//!
//! # Crash recovery
//!
//! Each write is synced before the next one starts, so a crash can damage only the last write: any of its blocks may be
//! missing while the others are present. Unreadable data at the end of the log is either such a torn write, or
//! corruption of data that was acknowledged. Two things distinguish them. First, each write starts with a state record,
//! so a readable one proves that all bytes before it were synced. Second, the caller that opens the log may know how
//! far it was synced.
//!
//! The format is that of the library `raft-log` 0.4, which earlier versions use. They can read what this version
//! writes, because a repeated state record changes nothing, and trailing zeros are truncated.

mod entry_index;
mod log;
mod reader;
mod record;
mod segment_writer;
mod state;

pub use entry_index::{EntryIndex, FoundEntry, RecordLocation};
pub use log::{Log, LogOptions, SegmentStats};
pub use reader::{LogCorruption, LogScan, RecordReader, SegmentSummary, list_segments, read_log};
pub use record::{LogRecord, RecordDecodeError};
pub use segment_writer::{
    DiskJob, JobSender, OnSynced, QueuedWrite, SegmentWriter, WriteStats, spawn_writer_thread,
};
pub use state::{EntryId, LogState, Vote};

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod legacy_log;
#[cfg(test)]
mod tests;
