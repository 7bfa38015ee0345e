//! Blobs: large payloads, results, step values and responses, stored once in segment files instead of in sled.
//!
//! A checkpoint moves a row's blobs to a new [`segment`], and stores a [`stub`] in place of the row. Local snapshots
//! contain the same stubs. A stub and its blobs are the row's exact bytes, so hashes and backups don't depend on where
//! a node keeps them.
//!
//! Space is reclaimed by mark and sweep: a snapshot reads every stub anyway, and marks its blobs. A later checkpoint
//! only copies references from existing stubs or writes new segments, so an unmarked blob is never needed again.
//! Compaction and repair keep the numbers of a segment and its blobs, and therefore change no row.

pub mod directory;
pub mod segment;
pub mod stub;
pub mod writer;
