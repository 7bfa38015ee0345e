//! A data directory that this process has locked.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use super::error::{DataDirError, io_error};
use super::identity::{
    GROUP_DIR, IDENTITY_FILE, IDENTITY_TMP_FILE, Identity, RESTORING_FILE, has_unfinished_restore,
    read_identity, write_identity,
};
use super::lock::{LOCK_FILE, lock};
use super::permissions;

const BEGUN_MARKER: &str = "begun";
pub(super) const ASIDE_PREFIX: &str = "before-restore-";
pub(super) const LEGACY_MARKER_PREFIX: &str = "restore-started-";
pub(super) const DOWNLOAD_FILE: &str = "restore-download";
pub(super) const STAGED_DIR: &str = "restore-staged";
pub(super) const STATE_FILE: &str = "restore-state";
pub(super) const STATE_TMP_FILE: &str = "restore-state.tmp";
/// A node's data. The identity is moved last, so that a partly moved directory is never mistaken for an empty one.
pub(super) const DATA_ENTRIES: [&str; 4] = [GROUP_DIR, BEGUN_MARKER, RESTORING_FILE, IDENTITY_FILE];
const LOG_DIR: &str = "log";
/// Files that are ignored when a directory must be empty.
const IGNORED_FILES: [&str; 7] = [
    LOCK_FILE,
    IDENTITY_TMP_FILE,
    DOWNLOAD_FILE,
    STAGED_DIR,
    STATE_FILE,
    STATE_TMP_FILE,
    "lost+found",
];

/// A data directory that this process has locked, until this is dropped.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    identity: Option<Identity>,
    _lock: File,
}

impl DataDir {
    /// Locks the directory for this process. A new or empty directory has no identity yet.
    ///
    /// # Errors
    /// If it is in use, contains foreign files, has a newer format, belongs to another node, or is corrupt.
    pub fn open(path: &Path, node_id: u64) -> Result<Self, DataDirError> {
        let mut directory = Self::lock_allowing(path, &[])?;
        directory.load(node_id)?;
        Ok(directory)
    }

    /// Locks the directory without reading its data, which a restore may replace even if it is corrupt.
    ///
    /// # Errors
    /// If it is in use, or contains foreign files.
    pub fn lock(path: &Path) -> Result<Self, DataDirError> {
        Self::lock_allowing(path, &DATA_ENTRIES)
    }

    fn lock_allowing(path: &Path, allowed: &[&str]) -> Result<Self, DataDirError> {
        permissions::create_private_dir(path).map_err(io_error(path, "cannot create it"))?;
        // A restore may have moved the identity aside.
        if !has_identity(path)? && !path.join(STATE_FILE).exists() {
            check_no_foreign_files(path, allowed)?;
        }
        Ok(Self::new(path, lock(path)?))
    }

    /// Reads and checks the identity, unless that is already known.
    ///
    /// # Errors
    /// As [`DataDir::open`].
    pub fn load(&mut self, node_id: u64) -> Result<(), DataDirError> {
        let path = &self.path.clone();
        if self.identity.is_some() {
            return Ok(());
        }
        let exists = has_identity(path)?;
        if !exists {
            check_no_foreign_files(path, &[])?;
        }
        if has_unfinished_restore(path) {
            return Err(DataDirError::Unfinished {
                path: path.to_owned(),
            });
        }
        if exists {
            let identity = read_identity(path)?;
            if identity.node_id != node_id {
                return Err(DataDirError::OtherNode {
                    path: path.to_owned(),
                    found: identity.node_id,
                    expected: node_id,
                });
            }
            self.identity = Some(identity);
            self.check_data_present(node_id)?;
        }
        if permissions::is_world_accessible(path, &self.group_dir(0)) {
            let path = path.display();
            tracing::warn!(
                "data directory {path} contains all payloads and is accessible to all users of this machine; restrict it with `chmod 700 {path}`"
            );
        }
        Ok(())
    }

    /// A directory without an identity.
    pub(super) fn new(path: &Path, lock: File) -> Self {
        Self {
            path: path.to_owned(),
            identity: None,
            _lock: lock,
        }
    }

    /// The directory's path.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// The node that it belongs to; `None` while it is new.
    pub fn identity(&self) -> Option<Identity> {
        self.identity
    }

    /// Writes its identity, durably.
    ///
    /// # Errors
    /// If it can't be written.
    pub fn set_identity(&mut self, identity: Identity) -> Result<(), DataDirError> {
        let written = write_identity(&self.path, IDENTITY_FILE, &identity);
        written.map_err(|source| DataDirError::Io {
            path: self.path.clone(),
            action: "cannot write the identity file",
            source,
        })?;
        self.identity = Some(identity);
        Ok(())
    }

    /// Records durably that the node has a log, because starting without that log would lose the node's votes and
    /// acknowledgements.
    ///
    /// # Errors
    /// If the marker file can't be written.
    pub fn mark_log_created(&self) -> Result<(), DataDirError> {
        let path = self.path.join(BEGUN_MARKER);
        if path.exists() {
            return Ok(());
        }
        let noted = File::create(path).and_then(|_| File::open(&self.path)?.sync_all());
        noted.map_err(|source| DataDirError::Io {
            path: self.path.clone(),
            action: "cannot mark it as used",
            source,
        })
    }

    /// Rejects a directory whose data was moved, deleted, or omitted from a copy.
    fn check_data_present(&self, node_id: u64) -> Result<(), DataDirError> {
        let group = self.group_dir(0);
        let missing = if !group.is_dir() {
            GROUP_DIR
        } else if self.path.join(BEGUN_MARKER).exists() && is_empty_dir(&group.join(LOG_DIR)) {
            "group-0/log"
        } else {
            return Ok(());
        };
        Err(DataDirError::Emptied {
            path: self.path.clone(),
            missing,
            node_id,
        })
    }

    /// Creates the Raft group's directory if it doesn't exist. This keeps the data private even if the data directory
    /// itself isn't.
    pub(super) fn create_group_dir(&self) -> Result<(), DataDirError> {
        let created = permissions::create_private_dir(&self.group_dir(0));
        created.map_err(|source| DataDirError::Io {
            path: self.path.clone(),
            action: "cannot create the subdirectory for the data",
            source,
        })
    }

    /// Where a Raft group keeps its files.
    pub fn group_dir(&self, group: u32) -> PathBuf {
        self.path.join(format!("group-{group}"))
    }
}

fn has_identity(path: &Path) -> Result<bool, DataDirError> {
    let exists = path.join(IDENTITY_FILE).try_exists();
    exists.map_err(io_error(path, "cannot check for the identity file"))
}

/// Whether a directory is empty or doesn't exist.
fn is_empty_dir(path: &Path) -> bool {
    match fs::read_dir(path) {
        Ok(mut entries) => entries.next().is_none(),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    }
}

/// Whether this is the name of one of a node's own files or subdirectories in its data directory.
pub fn is_data_dir_entry(name: &Path) -> bool {
    let own = [IDENTITY_FILE, IDENTITY_TMP_FILE, LOCK_FILE, BEGUN_MARKER];
    let restored = [RESTORING_FILE, GROUP_DIR, STAGED_DIR, STATE_FILE];
    own.iter()
        .chain(&restored)
        .any(|own| name == Path::new(own))
}

/// Rejects a directory that contains files that don't belong to a node.
///
/// # Errors
/// If it contains such files, or can't be read.
pub fn check_no_foreign_files(path: &Path, allowed: &[&str]) -> Result<(), DataDirError> {
    let io = |source| DataDirError::Io {
        path: path.to_owned(),
        action: "cannot list its contents",
        source,
    };
    // Files of an unfinished restore are ours.
    let restored: &[&str] = match has_unfinished_restore(path) {
        true => &[RESTORING_FILE, GROUP_DIR],
        false => &[],
    };
    for entry in fs::read_dir(path).map_err(io)? {
        let name = entry.map_err(io)?.file_name();
        let found = name.to_string_lossy();
        let is_unused = found == GROUP_DIR
            && path.join(IDENTITY_TMP_FILE).exists()
            && is_empty_dir(&path.join(GROUP_DIR));
        let is_set_aside =
            found.starts_with(ASIDE_PREFIX) || found.starts_with(LEGACY_MARKER_PREFIX);
        if !is_unused
            && !is_set_aside
            && ![&IGNORED_FILES, restored, allowed]
                .concat()
                .contains(&found.as_ref())
        {
            return Err(DataDirError::Foreign {
                path: path.to_owned(),
                found: found.into_owned(),
            });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    const FRESH: Identity = Identity {
        cluster_id: Uuid::from_u128(7),
        node_id: 1,
        incarnation: 0,
    };

    fn open(path: &Path) -> Result<Identity, DataDirError> {
        let mut directory = DataDir::open(path, FRESH.node_id)?;
        if directory.identity().is_none() {
            directory.set_identity(FRESH)?;
        }
        read_identity(path)
    }

    #[test]
    fn an_identity_is_written_once() -> Result<(), Box<dyn std::error::Error>> {
        let dir = tempfile::tempdir()?;
        let path = dir.path().join("new");
        assert_eq!(open(&path)?, FRESH);
        assert_eq!(DataDir::open(&path, 1)?.identity(), Some(FRESH));
        Ok(())
    }

    #[test]
    fn one_process_at_a_time() -> Result<(), Box<dyn std::error::Error>> {
        let dir = tempfile::tempdir()?;
        let held = DataDir::open(dir.path(), 1)?;
        assert!(matches!(open(dir.path()), Err(DataDirError::InUse { .. })));
        drop(held);
        assert_eq!(open(dir.path())?, FRESH);
        Ok(())
    }

    #[test]
    fn what_is_not_ours_is_left_alone() -> Result<(), Box<dyn std::error::Error>> {
        let dir = tempfile::tempdir()?;
        fs::write(dir.path().join("photo.jpg"), "x")?;
        assert!(matches!(
            open(dir.path()),
            Err(DataDirError::Foreign { .. })
        ));
        assert_eq!(fs::read_dir(dir.path())?.count(), 1);
        Ok(())
    }

    #[test]
    fn newer_damaged_and_other_nodes_are_refused() -> Result<(), Box<dyn std::error::Error>> {
        let dir = tempfile::tempdir()?;
        open(dir.path())?;
        let identity = dir.path().join(IDENTITY_FILE);
        let good = fs::read_to_string(&identity)?;
        fs::write(&identity, good.replace("format = 1", "format = 3"))?;
        assert!(matches!(
            open(dir.path()),
            Err(DataDirError::TooNew { format: 3, .. })
        ));
        fs::write(&identity, good.replace("node-id = 1", "node-id = 2"))?;
        assert!(matches!(
            open(dir.path()),
            Err(DataDirError::Damaged { .. })
        ));
        fs::write(&identity, "")?;
        assert!(matches!(
            open(dir.path()),
            Err(DataDirError::Damaged { .. })
        ));
        fs::write(&identity, good)?;
        let refused = DataDir::open(dir.path(), 2);
        assert!(matches!(
            refused,
            Err(DataDirError::OtherNode { found: 1, .. })
        ));
        Ok(())
    }
}
