//! The files with which `--restore-from` replaces a node's data. Every operation can be repeated after a crash.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use prost::Message;

use super::directory::{
    ASIDE_PREFIX, DATA_ENTRIES, DOWNLOAD_FILE, LEGACY_MARKER_PREFIX, STAGED_DIR, STATE_FILE,
    STATE_TMP_FILE,
};
use super::error::{DataDirError, io_error};
use super::identity::{
    GROUP_DIR, IDENTITY_FILE, has_unfinished_restore, is_initialized, read_identity,
};
use super::permissions;
use super::restore_dir::sync;
use crate::proto::durable::RestoreState;
use crate::proto::durable::restore_state::Phase;

/// The restore's files in a data directory that this process has locked.
#[derive(Clone)]
pub struct RestoreFiles {
    path: PathBuf,
}

impl RestoreFiles {
    /// The files in this data directory.
    pub fn new(path: &Path) -> Self {
        Self {
            path: path.to_owned(),
        }
    }

    /// Whether the node was ever involved in a restore.
    pub fn has_state(&self) -> bool {
        self.path.join(STATE_FILE).exists()
    }

    /// Reads the state.
    ///
    /// # Errors
    /// If the file is unreadable or corrupt.
    pub fn read_state(&self) -> Result<RestoreState, DataDirError> {
        let read = match fs::read(self.path.join(STATE_FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.legacy_state(),
            read => read.and_then(|bytes| decode(&bytes)),
        };
        let mut state = read.map_err(io_error(&self.path, "cannot read the file restore-state"))?;
        // The identity may be corrupt, which a restore repairs, or an operator may have put other data in place.
        let cluster_id = match read_identity(&self.path) {
            Ok(identity) => identity.cluster_id.to_string(),
            Err(_) if self.has_data()? => return Ok(state),
            Err(_) => String::new(),
        };
        if state.cluster_id != cluster_id {
            (state.cluster_id, state.ancestry) = (cluster_id, None);
            state.superseded_by.clear();
        }
        Ok(state)
    }

    /// Version 0.2.0 moved the data aside and left a marker before it restored anything.
    fn legacy_state(&self) -> io::Result<RestoreState> {
        let mut state = RestoreState::default();
        if !is_initialized(&self.path) && self.path.is_dir() {
            for entry in fs::read_dir(&self.path)? {
                if entry?
                    .file_name()
                    .to_string_lossy()
                    .starts_with(LEGACY_MARKER_PREFIX)
                {
                    state.set_phase(Phase::Abandoned);
                }
            }
        }
        Ok(state)
    }

    /// Whether version 0.2.0 has completed this restore here.
    pub fn has_legacy_marker(&self, restore_id: &str) -> bool {
        let key = crc32fast::hash(restore_id.as_bytes());
        let marker = self.path.join(format!("{LEGACY_MARKER_PREFIX}{key:08x}"));
        is_initialized(&self.path) && marker.exists()
    }

    /// Makes the state durable, in case the process that wrote it was killed before its sync.
    ///
    /// # Errors
    /// If the sync fails.
    pub fn sync_state(&self) -> Result<(), DataDirError> {
        sync(&self.path).map_err(io_error(&self.path, "cannot sync it"))
    }

    /// Replaces the state atomically and durably.
    ///
    /// # Errors
    /// If it can't be written.
    pub fn write_state(&self, state: &RestoreState) -> Result<(), DataDirError> {
        let mut bytes = state.encode_to_vec();
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        let tmp = self.path.join(STATE_TMP_FILE);
        let written = File::create(&tmp).and_then(|mut file| {
            file.write_all(&bytes)?;
            file.sync_all()?;
            fs::rename(&tmp, self.path.join(STATE_FILE))?;
            sync(&self.path)
        });
        written.map_err(io_error(&self.path, "cannot write the file restore-state"))
    }

    /// Whether the directory has a node's data, even if that is corrupt.
    ///
    /// # Errors
    /// If that can't be determined.
    pub fn has_data(&self) -> Result<bool, DataDirError> {
        let has_rows = match fs::read_dir(self.path.join(GROUP_DIR)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => false,
            entries => entries
                .map_err(io_error(&self.path, "cannot list its contents"))?
                .next()
                .is_some(),
        };
        Ok(has_rows || is_initialized(&self.path) || has_unfinished_restore(&self.path))
    }

    /// A path for a temporary copy of the backup.
    pub fn download_path(&self) -> PathBuf {
        self.path.join(DOWNLOAD_FILE)
    }

    /// The data directory in which the restored data is prepared.
    pub fn staged_path(&self) -> PathBuf {
        self.path.join(STAGED_DIR)
    }

    /// Deletes the staged data and the copy of the backup.
    ///
    /// # Errors
    /// If they can't be deleted.
    pub fn discard_staged(&self) -> Result<(), DataDirError> {
        ignore_missing(fs::remove_file(self.download_path()))
            .and_then(|()| ignore_missing(fs::remove_dir_all(self.staged_path())))
            .map_err(io_error(
                &self.path,
                "cannot remove the files of an earlier restore",
            ))
    }

    /// Moves the data aside, and the staged data into its place. Returns the new location of the earlier data, if there
    /// was any.
    ///
    /// # Errors
    /// If the directory can't be written.
    pub fn switch(&self, attempt: u64, has_staged: bool) -> Result<Option<PathBuf>, DataDirError> {
        let aside = self.path.join(format!("{ASIDE_PREFIX}{attempt:016x}"));
        let staged = self.staged_path();
        let switched = (|| {
            // Once the staged data has begun to move, the data in place is the restored data.
            if !has_staged || staged.join(GROUP_DIR).try_exists()? {
                move_entries(&self.path, &aside, &DATA_ENTRIES)?;
            }
            if has_staged {
                move_entries(&staged, &self.path, &[GROUP_DIR, IDENTITY_FILE])?;
            }
            aside.try_exists()
        })();
        let has_moved = switched.map_err(io_error(
            &self.path,
            "cannot move the restored data into place",
        ))?;
        Ok(has_moved.then_some(aside))
    }
}

fn move_entries(from: &Path, to: &Path, names: &[&str]) -> io::Result<()> {
    for name in names {
        if from.join(name).try_exists()? {
            permissions::create_private_dir(to)?;
            fs::rename(from.join(name), to.join(name))?;
        }
        // A killed process may have left its rename unsynced.
        ignore_missing(sync(to))?;
        ignore_missing(sync(from))?;
    }
    Ok(())
}

fn decode(bytes: &[u8]) -> io::Result<RestoreState> {
    bytes
        .split_last_chunk()
        .filter(|(body, checksum)| crc32fast::hash(body).to_le_bytes() == **checksum)
        .and_then(|(body, _)| RestoreState::decode(body).ok())
        .ok_or_else(|| io::Error::other("it is corrupt; if no restore is in progress, delete it and start the node without --restore-from"))
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::super::{DataDir, Identity};
    use super::*;

    fn identity(cluster: u128) -> Identity {
        Identity {
            cluster_id: Uuid::from_u128(cluster),
            node_id: 1,
            incarnation: 0,
        }
    }

    fn populate(path: &Path, cluster: u128) {
        let mut directory = DataDir::open(path, 1).unwrap();
        directory.set_identity(identity(cluster)).unwrap();
        fs::write(directory.group_dir(0).join("rows"), cluster.to_string()).unwrap();
    }

    fn assert_holds(path: &Path, cluster: u128) {
        assert_eq!(read_identity(path).unwrap(), identity(cluster));
        let rows = fs::read_to_string(path.join(GROUP_DIR).join("rows"));
        assert_eq!(rows.unwrap(), cluster.to_string());
    }

    #[test]
    fn switch_resumes_after_each_rename_and_deletes_nothing() {
        for renames in 0..=4 {
            let dir = tempfile::tempdir().unwrap();
            let (path, files) = (dir.path().to_owned(), RestoreFiles::new(dir.path()));
            let (aside, staged) = (
                path.join("before-restore-0000000000000007"),
                files.staged_path(),
            );
            populate(&path, 1);
            populate(&staged, 2);
            fs::create_dir(&aside).unwrap();
            let moves = [(&path, &aside), (&staged, &path)].into_iter();
            let moves = moves.flat_map(|(from, to)| {
                [GROUP_DIR, IDENTITY_FILE].map(|name| (from.join(name), to.join(name)))
            });
            for (from, to) in moves.take(renames) {
                fs::rename(from, to).unwrap();
            }
            assert_eq!(files.switch(7, true).unwrap().as_ref(), Some(&aside));
            assert_holds(&aside, 1);
            assert_holds(&path, 2);
        }
    }

    #[test]
    fn legacy_marker_means_done_with_data_and_unfinished_without() {
        let dir = tempfile::tempdir().unwrap();
        let files = RestoreFiles::new(dir.path());
        fs::write(dir.path().join("restore-started-e8b7be43"), "").unwrap();
        assert_eq!(files.read_state().unwrap().phase(), Phase::Abandoned);
        assert!(!files.has_legacy_marker("a"));
        populate(dir.path(), 1);
        assert_eq!(files.read_state().unwrap().phase(), Phase::Idle);
        assert!(files.has_legacy_marker("a") && !files.has_legacy_marker("b"));
    }

    #[test]
    fn corrupt_or_truncated_state_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let files = RestoreFiles::new(dir.path());
        let state = RestoreState {
            nonce: 7,
            ..RestoreState::default()
        };
        files.write_state(&state).unwrap();
        assert_eq!(files.read_state().unwrap(), state);
        let bytes = fs::read(dir.path().join(STATE_FILE)).unwrap();
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1;
            assert!(decode(&flipped).is_err() && decode(&bytes[..at]).is_err());
        }
    }
}
