//! Snapshots: the whole state in one file, from which a checkpoint can be rebuilt. A backup is also a snapshot.
//!
//! From cluster version 6, a node's own snapshot shares the checkpoint's blobs, and [`export`] adds them for backups.
//! A peer fetches the ones that it lacks. Before that, it is self-contained, so that an earlier binary can read it after a rollback.
//!
//! A snapshot is valid once it has its final name: it is then fully durable, and its rows match its hash.
//!
//! Snapshots are written, sent and read as streams, so their memory use does not grow with the state. They are written
//! from a point-in-time view of the checkpoint ([`scan`](super::checkpoint::scan)), and block neither commands nor
//! later checkpoints. The Raft log is purged only up to a durable snapshot.

pub mod check;
pub mod export;
pub mod file;
pub mod repeated;
