//! Store errors.

use std::io;
use std::path::PathBuf;

/// The result of a call to the store.
pub type Result<T> = std::result::Result<T, StoreError>;

/// An error from the store. Unless it [is repairable](Self::is_repairable), an error in applying or reading stops the node.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// An I/O operation failed.
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        /// What failed, such as "write".
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// An I/O operation failed inside sled, which keeps failing until it is reopened.
    #[error("cannot access {}: {source}", path.display())]
    Sled {
        /// The location of sled's files.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// Stored data is corrupt.
    #[error("corruption in {what}: {detail}")]
    Damaged {
        /// The file or table.
        what: String,
        /// A description of the corruption.
        detail: String,
    },
    /// A large value can't be read. Its row and the rest of the state are intact, so this doesn't stop the node.
    #[error("cannot read a stored value from {}: {source}", path.display())]
    Unreadable {
        /// Its segment file.
        path: PathBuf,
        /// The system's error, or the kind of corruption.
        source: io::Error,
    },
    /// The state is unavailable until it has been replaced.
    #[error("this node is reloading its state")]
    Suspended,
    /// Another node or binary wrote a state with a cluster version that this binary does not support.
    #[error("the state has cluster version {version}, but this binary ({}) supports only versions up to {known}; the data is intact, so start this node with the same binary as the other nodes", env!("CARGO_PKG_VERSION"))]
    TooNew {
        /// The state's version.
        version: u32,
        /// The newest supported version.
        known: u32,
    },
    /// An operation was not attempted or was abandoned, because the disk lacks space for it.
    #[error("the disk is full: {} has {} MiB free, and needs at least {} MiB more", path.display(), free >> 20, missing.div_ceil(1 << 20))]
    NoSpace {
        /// A directory on the disk.
        path: PathBuf,
        /// The free bytes.
        free: u64,
        /// The additional bytes that are needed.
        missing: u64,
    },
    /// The embedded store failed.
    #[error("checkpoint: {0}")]
    Checkpoint(String),
}

impl From<StoreError> for io::Error {
    fn from(error: StoreError) -> Self {
        Self::other(error)
    }
}

/// Rejects a state whose version this binary does not support.
pub fn check_version(version: u32, known: u32) -> Result<()> {
    match version > known {
        true => Err(StoreError::TooNew { version, known }),
        false => Ok(()),
    }
}

impl StoreError {
    /// Whether the disk was full or a quota was exceeded. This does not imply corruption.
    pub fn is_disk_full(&self) -> bool {
        let source = match self {
            Self::Io { source, .. } | Self::Sled { source, .. } => source,
            Self::NoSpace { .. } => return true,
            _ => return false,
        };
        matches!(
            source.kind(),
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
        )
    }

    /// Whether the running node can recover from it.
    pub fn is_repairable(&self) -> bool {
        matches!(self, Self::Unreadable { .. } | Self::Suspended)
    }

    /// Whether a value's file is readable, but has the wrong contents.
    pub fn is_corrupt_value(&self) -> bool {
        matches!(self, Self::Unreadable { source, .. } if source.kind() == io::ErrorKind::InvalidData)
    }

    /// Whether a value's copy is destroyed. After other errors, such as a denied permission, it may be intact.
    pub fn is_destroyed_value(&self) -> bool {
        let Self::Unreadable { source, .. } = self else {
            return false;
        };
        matches!(
            source.kind(),
            io::ErrorKind::InvalidData | io::ErrorKind::NotFound
        ) || self.is_device_error()
    }

    /// Whether the device failed to read a value. That may be temporary.
    pub fn is_device_error(&self) -> bool {
        let code = Some(rustix::io::Errno::IO.raw_os_error());
        matches!(self, Self::Unreadable { source, .. } if source.raw_os_error() == code)
    }

    /// Builds the error for corrupt data, or for a change that contradicts the stored state.
    pub fn corrupt(what: impl Into<String>, detail: impl Into<String>) -> Self {
        Self::Damaged {
            what: what.into(),
            detail: detail.into(),
        }
    }
}
