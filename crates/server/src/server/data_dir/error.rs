//! The errors for a data directory that can't be used.

use std::io;
use std::path::{Path, PathBuf};

use crate::node::remedy::os_error_hint;

/// The newest format that this version reads. In format 2, snapshots may refer to payload segments.
pub const FORMAT_VERSION: u32 = 2;

/// The reason why a data directory can't be used.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// An I/O operation failed.
    #[error("data directory {}: {action}: {source}{}", path.display(), os_error_hint(.source, path))]
    Io {
        /// The directory.
        path: PathBuf,
        /// The operation that failed.
        action: &'static str,
        /// The operating system's error.
        source: io::Error,
    },
    /// No node has ever used it.
    #[error("{} does not contain a node's data; set --data-dir to the data directory of a node", path.display())]
    Nothing {
        /// The directory.
        path: PathBuf,
    },
    /// The directory is new, but this node's data is in another one.
    #[error("data directory {} is new, but the node's data is in the default location {}, so the node would start empty; to keep the tasks, select that directory with \
             --data-dir or an equivalent setting, or move them with `cp -a {}/. {} && mv {} {}.old`; to start without them, run `mv {} {}.old`",
            path.display(), old.display(), old.display(), path.display(), old.display(), old.display(), old.display(), old.display())]
    LeftBehind {
        /// The directory.
        path: PathBuf,
        /// The directory that contains the data.
        old: PathBuf,
    },
    /// Another process has locked it.
    #[error("data directory {} is in use by another corndogs process; stop that process, or use a different --data-dir", path.display())]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// It holds a node's data, but must be new or empty.
    #[error("data directory {} already contains a node's data; set --data-dir to an empty or new directory", path.display())]
    NotEmpty {
        /// The directory.
        path: PathBuf,
    },
    /// A restore into it was interrupted.
    #[error("data directory {} is incomplete because a restore did not finish; run the same `corndogs restore` again", path.display())]
    Unfinished {
        /// The directory.
        path: PathBuf,
    },
    /// It has an identity, but the data is missing.
    #[error("data directory {} belongs to a node, but {missing:?} is missing, so the node would start without tasks that it has acknowledged; put the data back, \
             or move the directory away and either restore a backup or, in a cluster, start the node empty and run `corndogs cluster replace-node {node_id}`", path.display())]
    Emptied {
        /// The directory.
        path: PathBuf,
        /// The path that is missing.
        missing: &'static str,
        /// The node that it belongs to.
        node_id: u64,
    },
    /// It contains files that don't belong to a node.
    #[error("{} is not a corndogs data directory: it contains {found:?} but no identity file; set --data-dir to an empty or new directory", path.display())]
    Foreign {
        /// The directory.
        path: PathBuf,
        /// The name of one such file.
        found: String,
    },
    /// A newer version wrote it.
    #[error("data directory {} has format {format}, but this version supports formats up to {FORMAT_VERSION}; run the newer version that wrote it, or restore a backup", path.display())]
    TooNew {
        /// The directory.
        path: PathBuf,
        /// Its format.
        format: u32,
    },
    /// It belongs to another node.
    #[error("data directory {} belongs to node {found}, but this is node {expected}; start each node with its own data directory", path.display())]
    OtherNode {
        /// The directory.
        path: PathBuf,
        /// The node that it was created for.
        found: u64,
        /// The node that was started.
        expected: u64,
    },
    /// Its identity file is corrupt.
    #[error("the identity file in data directory {} is corrupt ({reason}); restore it from a backup of the directory, or move the directory away to start empty", path.display())]
    Damaged {
        /// The directory.
        path: PathBuf,
        /// What is wrong with it.
        reason: &'static str,
    },
}

pub(super) fn io_error(path: &Path, action: &'static str) -> impl Fn(io::Error) -> DataDirError {
    move |source| DataDirError::Io {
        path: path.to_owned(),
        action,
        source,
    }
}
