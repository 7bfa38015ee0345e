//! Replaces the state of a running store, with a received snapshot or from the store's own files.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Store;
use crate::store::checkpoint::sled_trees::corruption_marker;
use crate::store::disk_space::fits_beside_old_state;
use crate::store::durable_fs;
use crate::store::error::{Result, StoreError, check_version};
use crate::store::memtable::state::StoreState;
use crate::store::progress::ProgressReporter;
use crate::store::recovery::{self, BLOAT_FACTOR, Verified};
use crate::store::snapshot::check::check_snapshot;
use crate::store::snapshot::file::{
    SnapshotFile, TEMP_EXTENSION, read_snapshot, remove_all_except, snapshot_path,
};
use crate::store::view::View;

/// An earlier state of this node, from which its log can be replayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReloadFrom {
    /// The last finished checkpoint.
    Checkpoint,
    /// The newest snapshot.
    Snapshot,
    /// The empty state.
    Start,
}

impl Store {
    /// Marks the state as unfit to be served or saved, until [`Self::resume`].
    pub fn suspend(&self) {
        self.inner.is_suspended.store(true, Ordering::SeqCst);
        // Wakes the callers that wait for a checkpoint.
        self.inner.progress.send_modify(|_| {});
    }

    /// Ends a suspension. The state must include every entry that the node has ever applied.
    pub fn resume(&self) {
        self.inner.is_suspended.store(false, Ordering::SeqCst);
    }

    /// Whether the state is half applied or behind. Readers must check this while they hold its lock.
    pub fn is_suspended(&self) -> bool {
        self.inner.is_suspended.load(Ordering::SeqCst)
    }

    /// As [`Self::is_suspended`].
    ///
    /// # Errors
    /// If it is suspended.
    pub fn check_not_suspended(&self) -> Result<()> {
        match self.is_suspended() {
            true => Err(StoreError::Suspended),
            false => Ok(()),
        }
    }

    /// Suspends the store, and returns to an earlier state. Blocks. No log entries may be applied meanwhile.
    ///
    /// # Errors
    /// As [`Self::open`]. The store is then unreadable.
    pub fn reload(&self, from: ReloadFrom) -> Result<()> {
        self.suspend();
        let _one = self.inner.lock_snapshots();
        let (paths, blobs) = (&self.inner.paths, &self.inner.blobs);
        self.replace_state(|| {
            match from {
                ReloadFrom::Checkpoint => {}
                ReloadFrom::Snapshot => {
                    durable_fs::create_marker(&corruption_marker(&paths.checkpoint))?
                }
                ReloadFrom::Start => return recovery::reset(paths, blobs),
            }
            recovery::open_checkpoint(paths, blobs, &ProgressReporter::default())
        })
    }

    /// Replaces the whole state with a snapshot whose blobs, if it refers to any, are this store's. Consumes the file,
    /// and blocks. No log entries may be applied meanwhile. A corrupt file leaves the state unchanged.
    ///
    /// # Errors
    /// If the file is corrupt, or files can't be read or written. After an error partway through, the store is
    /// unreadable, and is rebuilt when it is reopened.
    pub fn install_staged(&self, source: &Path) -> Result<SnapshotFile> {
        let _one = self.inner.lock_snapshots();
        let (paths, blobs) = (&self.inner.paths, &self.inner.blobs);
        let header = read_snapshot(source)?.header().clone();
        check_version(header.version, self.inner.options.known_version)?;
        let (index, bytes) = (header.position.index, durable_fs::tree_bytes(source)?);
        let path = snapshot_path(&paths.snapshots, index);

        let build = |file: &Path| recovery::build(paths, blobs, file, &ProgressReporter::default());
        let fits = |bytes| fits_beside_old_state(&paths.directory, bytes, index);
        let fits_twice = fits(2 * BLOAT_FACTOR * bytes)
            || fits(check_snapshot(source, index)?.sizes.checkpoint_bytes());
        let built = fits_twice.then(|| build(source)).transpose()?;
        let near = path.with_extension(TEMP_EXTENSION);
        if source != path {
            durable_fs::sync_file(source)?;
            durable_fs::move_file(source, &near)?;
        }

        self.replace_state(|| {
            // From here on the old checkpoint is invalid: after a crash, the next startup rebuilds it from the newest
            // snapshot.
            durable_fs::create_marker(&corruption_marker(&paths.checkpoint))?;
            if source != path {
                durable_fs::publish(&near, &path)?;
            }
            remove_all_except(&paths.snapshots, index)?;
            durable_fs::remove_file(&paths.diverged)?;
            let sizes = match built {
                Some(sizes) => sizes,
                None => recovery::remove_checkpoint(paths).and_then(|()| build(&path))?,
            };
            Ok((recovery::swap(paths, blobs)?, sizes))
        })?;
        Ok(SnapshotFile { path, index, bytes })
    }

    /// Closes the checkpoint, drops all changes, and continues with the checkpoint that `open` returns. That may take
    /// long, so reads fail meanwhile instead of waiting.
    fn replace_state(&self, open: impl FnOnce() -> Result<Verified>) -> Result<()> {
        let inner = &self.inner;
        let mut writer = inner.writer.lock();
        self.lock().close();
        writer.disk = None;

        let (disk, sizes) = open()?;
        let (disk_bytes, disk) = (disk.size()?, Arc::new(disk));
        writer.epoch += 1;
        writer.published = false;
        let mut opened = StoreState::new(
            disk.clone(),
            sizes,
            writer.epoch,
            inner.options.known_version,
        )?;
        opened.last_snapshot_bytes = opened.snapshot_bytes();
        writer.header = opened.header().clone();
        writer.disk = Some(disk);

        let mut state = self.lock();
        *state = opened;
        *inner.job.lock() = None;
        inner
            .signal
            .send_modify(|signal| signal.epoch = writer.epoch);
        inner.progress.send_modify(|progress| {
            progress.index = writer.header.position.index;
            progress.error = None;
            progress.refusals = 0;
            progress.disk_bytes = disk_bytes;
        });
        Ok(())
    }
}
