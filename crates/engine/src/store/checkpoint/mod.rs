//! The on-disk state: a sled database that is written in the background, and rebuilt if it is corrupt.
//!
//! A checkpoint holds the whole state at one log index. It is atomic, because all of its changes are in the redo file
//! before the first one is written to sled. The log has every later entry, so an interrupted checkpoint loses nothing.
//!
//! sled's cost is per key, regardless of the value. Many rows therefore share one key ([`bundles`]), as do many index
//! entries ([`packed_index`]). sled rewrites a page after every few changes, so large values are stored outside it, as
//! [`blobs`](super::blobs).

mod bundle_cache;
pub mod bundles;
pub mod chunk;
pub mod database;
pub mod frozen;
pub mod label_trie;
pub mod legacy_rows;
pub mod packed_index;
pub mod raw_rows;
pub mod redo;
pub mod repack;
pub mod scan;
pub mod sled_trees;
