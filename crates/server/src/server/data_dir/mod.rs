//! The data directory: the node that it belongs to, and the process that has locked it.
//!
//! ```text
//! LOCK                        held by one process at a time
//! identity                    magic, format version, cluster id, node id, incarnation, checksum
//! restoring                   the same, until a restore is complete: its last step renames this file to `identity`
//! begun                       marks that the node has opened its log; from then on, the log must exist
//! restore-state               the phase of `--restore-from`, and the clusters that restores have superseded
//! restore-staged/             the restored data directory, until the members have committed to it
//! before-restore-KEY/         the data directory as it was before a restore
//! restore-started-KEY         written by version 0.2.0 when it began a restore
//! restore-download            a temporary copy of a backup from a bucket
//! group-0/log/                the Raft log, in files of 8 MiB, with a checksum for each record
//! group-0/log-synced          the position up to which the log is known to be synced
//! group-0/checkpoint/         sled
//! group-0/payloads/           large payloads and values, shared by the checkpoint and the snapshot
//! group-0/redo                the checkpoint that is being written
//! group-0/snapshot/           the newest snapshot
//! group-0/snapshot-installed  the last index of the newest snapshot from a peer; the log may end before it
//! group-0/spare.1 and so on   reserved space, so that the node can start on a full disk
//! group-0/issuer-keys-HASH    the downloaded public keys of a JWT issuer
//! group-0/diverged            only on a node whose state was found to be wrong; contains the reason
//! group-0/lost                only on a node that has lost entries; records which ones
//! ```

mod directory;
mod error;
#[cfg(test)]
mod fuzz;
mod identity;
mod lock;
mod misplaced_data;
mod permissions;
mod restore_dir;
mod restore_files;

pub use directory::{DataDir, is_data_dir_entry};
pub use error::DataDirError;
pub use identity::{Identity, has_unfinished_restore, is_initialized, raise_format, read_identity};
pub use lock::lock_existing;
pub use misplaced_data::check_no_misplaced_data;
pub use restore_dir::{RestoreDir, check_restore_target};
pub use restore_files::RestoreFiles;
