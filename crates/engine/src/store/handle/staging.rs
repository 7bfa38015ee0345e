//! Turns a peer's snapshot or a backup into a local snapshot, with the blobs that this node already has.
//!
//! The disk may be too small for the blobs of both the old and the new state. In that case, the ones that the new state
//! no longer uses are deleted first. That state is committed, so no acknowledged task needs them, and the node can
//! still apply its log if the transfer fails.

use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::Store;
use crate::store::blobs::directory::SegmentPin;
use crate::store::blobs::segment::TARGET_BYTES;
use crate::store::blobs::stub::{BlobId, Stub};
use crate::store::blobs::writer::BlobWriter;
use crate::store::disk_space::{check_space, fits_beside_old_state};
use crate::store::durable_fs;
use crate::store::error::{Result, StoreError, check_version};
use crate::store::recovery::check_space_without_checkpoint;
use crate::store::rows::{BlobRef, HashedBytes, RowSizes, Table};
use crate::store::snapshot::check::check_snapshot;
use crate::store::snapshot::file::{
    SnapshotFile, SnapshotReader, SnapshotRow, SnapshotWriter, TEMP_EXTENSION, read_local_snapshot,
    read_snapshot,
};
use crate::store::snapshot::repeated::RepeatedPayloads;
use crate::store::view::View;
use crate::version;

/// This many blobs may be left to a later repair. The sender's copies are damaged, and the cluster may need this node for
/// its quorum while the node with the intact ones is down.
const MAX_UNAVAILABLE_BLOBS: usize = 1024;

/// A local snapshot that is ready for [`Store::install_staged`]. Dropping it deletes the file, and releases its blobs.
#[derive(Debug)]
pub struct StagedSnapshot {
    /// The file.
    pub path: PathBuf,
    /// The last log entry in it.
    pub index: u64,
    _pin: SegmentPin,
}

impl Drop for StagedSnapshot {
    fn drop(&mut self) {
        // If this fails, the next start removes the file.
        drop(durable_fs::remove_file(&self.path));
    }
}

/// A conversion in progress. Its methods block.
#[derive(Debug)]
pub struct Staging {
    store: Store,
    source: PathBuf,
    source_bytes: u64,
    reader: SnapshotReader,
    writer: SnapshotWriter,
    blobs: BlobWriter,
    repeated: RepeatedPayloads,
    /// The rows that have been read, but not written.
    pending: Vec<PendingRow>,
    missing_bytes: u64,
    unavailable: usize,
    checkpoint_bytes: u64,
    staged: StagedSnapshot,
}

#[derive(Debug)]
struct PendingRow {
    table: Table,
    key: Bytes,
    value: Bytes,
    stub: Option<Stub>,
    /// The positions of the stub's blobs that must be fetched.
    missing: Vec<(usize, BlobId)>,
}

impl Store {
    /// Replaces the whole state with a self-contained snapshot, as [`Self::install_staged`] does.
    ///
    /// # Errors
    /// As that function.
    pub fn install_snapshot(&self, path: &Path) -> Result<SnapshotFile> {
        if self.newest_snapshot()?.is_some_and(|own| own.path == path) {
            return self.install_staged(path);
        }
        let mut staging = self.begin_staging(path, read_snapshot(path)?.header().position.index)?;
        while staging.advance(Vec::new())?.is_some() {}
        self.install_staged(&staging.finish()?.path)
    }

    /// Verifies the snapshot of a committed log entry, and makes space for it. The file is consumed.
    ///
    /// # Errors
    /// If it is corrupt, the disk is too small, or files can't be read or written.
    pub fn begin_staging(&self, source: &Path, index: u64) -> Result<Staging> {
        let reader = read_local_snapshot(source)?;
        check_version(reader.header().version, self.inner.options.known_version)?;
        let sizes = check_snapshot(source, index)?.sizes;
        let checkpoint_bytes = match version::SHARED_PAYLOADS.is_in(reader.header().version) {
            true => RowSizes::without_blobs(sizes.inline).checkpoint_bytes(),
            false => sizes.checkpoint_bytes(),
        };

        let _one = self.inner.lock_snapshots();
        let source_bytes = durable_fs::tree_bytes(source)?;
        let missing_bytes = self.make_space_for(source, source_bytes + checkpoint_bytes)?;
        let name = source.with_extension(format!("staged.{TEMP_EXTENSION}"));
        let staged = StagedSnapshot {
            path: self
                .inner
                .paths
                .snapshots
                .join(name.file_name().unwrap_or_default()),
            index,
            _pin: self.inner.blobs.pin_all(),
        };
        Ok(Staging {
            store: self.clone(),
            source: source.to_owned(),
            source_bytes,
            writer: SnapshotWriter::create(&staged.path, reader.header())?,
            reader,
            blobs: BlobWriter::new(&self.inner.blobs),
            repeated: RepeatedPayloads::default(),
            pending: Vec::new(),
            missing_bytes,
            unavailable: 0,
            checkpoint_bytes,
            staged,
        })
    }

    /// Returns the size of the blobs that must be fetched.
    fn make_space_for(&self, source: &Path, row_bytes: u64) -> Result<u64> {
        let blobs = &self.inner.blobs;
        let mut kept = {
            let _no_checkpoint = self.inner.writer.lock();
            blobs.begin_marks()
        };
        let (mut missing, mut missing_bytes) = (blobs.begin_marks(), 0);
        let mut reader = read_local_snapshot(source)?;
        for row in reader.by_ref() {
            let row = row?;
            let Some((stub, contents)) = row.outline.to_stub()? else {
                continue;
            };
            for id in stub.ids(row.table, &row.key) {
                match self.find_reusable(&id)? {
                    Some(blob) => kept.add([blob]),
                    None if !contents.is_empty() || missing.contains(&id.blob) => {}
                    None => {
                        missing.add([id.blob]);
                        missing_bytes += u64::from(id.blob.bytes);
                    }
                }
            }
        }

        let index = reader.header().position.index;
        let is_newer = index > self.lock().header().position.index;
        if is_newer && !fits_beside_old_state(self.directory(), missing_bytes + row_bytes, index) {
            tracing::info!("deleting the payloads that the received snapshot no longer needs");
            blobs.sweep_completely(&kept)?;
        }
        check_space(self.directory(), missing_bytes).map(|()| missing_bytes)
    }

    fn find_reusable(&self, id: &BlobId) -> Result<Option<BlobRef>> {
        let mut found = self.find_in_checkpoint(id)?.into_iter();
        Ok(found.find(|blob| self.inner.blobs.contains(blob)))
    }

    /// The checkpoint's references to the same contents, in the same row or in the row of the same task.
    pub(in crate::store) fn find_in_checkpoint(&self, id: &BlobId) -> Result<Vec<BlobRef>> {
        let state = self.lock();
        let disk = state.disk()?;
        let mut stubs = vec![disk.get_stub(id.table, &id.key)?];
        if let Some(task) = id.task.filter(|_| id.table != Table::Live) {
            stubs.push(disk.get_stub(Table::Live, task.as_bytes())?);
        }
        let blobs = stubs.iter().flatten().flat_map(Stub::blobs);
        Ok(blobs
            .filter(|blob| blob.fingerprint() == id.blob.fingerprint())
            .collect())
    }
}

impl Staging {
    /// The size of the blobs that [`Self::advance`] has yet to ask for.
    pub fn missing_bytes(&self) -> u64 {
        self.missing_bytes
    }

    /// Takes the blobs that the previous call asked for, and returns the next ones to fetch; `None` after the last row.
    ///
    /// # Errors
    /// If too many of them are empty or wrong, or files can't be read or written.
    pub fn advance(&mut self, fetched: Vec<Bytes>) -> Result<Option<Vec<BlobId>>> {
        self.write_pending(fetched)?;
        // The disk may not hold the rows twice. If this frees nothing, the check notices.
        durable_fs::discard_start(
            &self.source,
            self.source_bytes - self.reader.remaining_bytes(),
        );
        check_space(self.store.directory(), 0)?;

        let (mut wanted, mut bytes) = (Vec::new(), 0);
        while bytes < TARGET_BYTES
            && let Some(row) = self.reader.next()
        {
            let row = self.locate_blobs(row?)?;
            bytes += row.key.len() + row.value.len();
            for (_, id) in &row.missing {
                bytes += id.blob.bytes as usize;
                self.missing_bytes = self.missing_bytes.saturating_sub(id.blob.bytes.into());
                wanted.push(id.clone());
            }
            self.pending.push(row);
        }
        Ok((!self.pending.is_empty()).then_some(wanted))
    }

    fn locate_blobs(&mut self, row: SnapshotRow) -> Result<PendingRow> {
        let shares_blobs = version::SHARED_PAYLOADS.is_in(self.reader.header().version);
        let (mut split, mut missing) =
            (row.outline.to_stub()?.filter(|_| shares_blobs), Vec::new());
        if let Some((stub, _)) = &mut split
            && let Some(repeated) = self.repeated.resolve(row.table, stub)
        {
            *stub = repeated;
        } else if let Some((stub, contents)) = &mut split {
            let ids: Vec<BlobId> = stub.ids(row.table, &row.key).collect();
            for (position, id) in ids.into_iter().enumerate() {
                let added = self.blobs.find(id.task, id.blob.fingerprint());
                match (
                    added.or(self.store.find_reusable(&id)?),
                    contents.get(position),
                ) {
                    (Some(blob), _) => stub.parts[position].1 = blob,
                    (None, Some(bytes)) => {
                        stub.parts[position].1 = self.blobs.add(id.task, bytes)?
                    }
                    (None, None) => missing.push((position, id)),
                }
            }
            if !contents.is_empty() {
                self.repeated.add(row.table, stub);
            }
        }
        Ok(PendingRow {
            table: row.table,
            key: row.key,
            value: row.value,
            stub: split.map(|(stub, _)| stub),
            missing,
        })
    }

    fn write_pending(&mut self, fetched: Vec<Bytes>) -> Result<()> {
        let mut fetched = fetched.into_iter().map(HashedBytes::from);
        for row in std::mem::take(&mut self.pending) {
            let Some(mut stub) = row.stub else {
                self.writer.push(row.table, &row.key, &row.value)?;
                continue;
            };
            for (position, id) in row.missing {
                stub.parts[position].1 = match fetched.next() {
                    Some(bytes) if bytes.fingerprint() == id.blob.fingerprint() => {
                        self.blobs.add(id.task, &bytes)?
                    }
                    Some(_) if self.unavailable < MAX_UNAVAILABLE_BLOBS => {
                        self.unavailable += 1;
                        self.blobs.reserve(id.blob)
                    }
                    _ => {
                        return Err(self.reader.corruption_error(
                            "it refers to values of which no copy is available",
                        ));
                    }
                };
            }
            self.writer
                .push(row.table, &row.key, &stub.encode(&row.key)?)?;
        }
        Ok(())
    }

    /// Makes the snapshot and its blobs durable, and checks that the disk has space to install it.
    ///
    /// # Errors
    /// If it hasn't, or files can't be written.
    pub fn finish(mut self) -> Result<StagedSnapshot> {
        self.blobs.flush()?;
        self.writer.finish()?;
        drop(self.reader);
        durable_fs::remove_file(&self.source)?;
        if let Err(StoreError::NoSpace { missing, .. }) =
            check_space(self.store.directory(), self.checkpoint_bytes)
        {
            let replaced = self.store.newest_snapshot()?.map_or(0, |old| old.bytes);
            check_space_without_checkpoint(
                &self.store.inner.paths,
                missing.saturating_sub(replaced),
            )?;
        }
        self.blobs.finish()?;
        Ok(self.staged)
    }
}
