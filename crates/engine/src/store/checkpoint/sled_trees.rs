//! Byte-level access to sled's trees and the accompanying files. Converts sled's errors and panics into store errors.

use std::collections::HashSet;
use std::fs;
use std::io::ErrorKind;
use std::ops::Bound;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::bundle_cache::BundleCache;
use super::bundles::{Bundles, valid_rows};
use super::legacy_rows;
use super::raw_rows::{ByteBound, ByteRow};
use crate::disk_activity;
use crate::store::blobs::stub;
use crate::store::durable_fs::{self, io_error};
use crate::store::error::{Result, StoreError};
use crate::store::incremental_sync::SYNC_INTERVAL_BYTES;
use crate::store::row_block::RowRef;
use crate::store::rows::Table;

/// sled uses several times this much memory. A cache of 64 MB needs 80 MB more memory for 3% more submits per second.
const CACHE_BYTES: u64 = 24 * 1024 * 1024;
const FORMAT_KEY: &[u8] = b"format";
/// Older binaries don't recognize this layout, and rebuild their own from the snapshot and the log.
const FORMAT: &[u8] = b"corndogs checkpoint 5";
/// Layouts whose rows can be migrated.
const LEGACY_FORMATS: [&[u8]; 3] = [
    b"corndogs checkpoint 2",
    b"corndogs checkpoint 3",
    b"corndogs checkpoint 4",
];
/// A process that was just killed, or a handle that was just dropped, may hold the lock for a moment.
const LOCK_RETRIES: u32 = 100;
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(50);

/// The trees of an open checkpoint: one for each table.
pub struct Trees {
    path: PathBuf,
    /// `None` only during drop.
    db: Option<sled::Db>,
    trees: Vec<sled::Tree>,
    /// Blob files that are known to be durable: sled does not sync them.
    blobs: Mutex<HashSet<std::ffi::OsString>>,
    has_earlier_layout: bool,
    /// The first corruption found. Once it is set, the state reads nothing more from this checkpoint.
    corruption: OnceLock<(String, String)>,
    /// Bytes of keys and values that were written since sled's last flush.
    unflushed: AtomicUsize,
    /// By table number; only bundled tables use theirs.
    caches: Vec<BundleCache>,
}

impl std::fmt::Debug for Trees {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // sled would print the whole database.
        f.debug_struct("Trees")
            .field("path", &self.path)
            .finish_non_exhaustive()
    }
}

/// sled syncs once more when it is closed, and panics if that fails. The panic is caught because the caller may be in
/// the middle of reporting that same disk failure.
impl Drop for Trees {
    fn drop(&mut self) {
        let open = (self.db.take(), std::mem::take(&mut self.trees));
        if catch_unwind(AssertUnwindSafe(|| drop(open))).is_err() {
            let path = self.path.display();
            tracing::warn!(%path, "cannot sync the checkpoint while closing it");
        }
    }
}

impl Trees {
    /// Creates empty trees.
    pub fn create(path: &Path) -> Result<Self> {
        durable_fs::create_dir(path)?;
        let trees = Self::open_or_create(path)?;
        trees.with_sled(|| trees.tree(Table::Header).insert(FORMAT_KEY, FORMAT))?;
        Ok(trees)
    }

    /// Opens existing trees.
    pub fn open(path: &Path) -> Result<Self> {
        let mut trees = Self::open_or_create(path)?;
        let format = trees.with_sled(|| trees.tree(Table::Header).get(FORMAT_KEY))?;
        match format.as_deref() {
            Some(FORMAT) => Ok(trees),
            Some(format) if LEGACY_FORMATS.contains(&format) => {
                trees.has_earlier_layout = true;
                Ok(trees)
            }
            _ => Err(trees.corruption_error("unknown format")),
        }
    }

    /// Whether an older binary wrote the checkpoint. Its rows can be read, but its indexes cannot.
    pub fn has_legacy_layout(&self) -> bool {
        self.has_earlier_layout
    }

    /// Builds a corruption error that names the checkpoint.
    pub fn corruption_error(&self, detail: &str) -> StoreError {
        StoreError::corrupt(self.path.display().to_string(), detail)
    }

    fn open_or_create(path: &Path) -> Result<Self> {
        let config = sled::Config::new().path(path).cache_capacity(CACHE_BYTES);
        let config = config.flush_every_ms(None);
        let mut tries = 0;
        let db = loop {
            match catch_sled_errors(path, || config.open()) {
                Err(error)
                    if tries < LOCK_RETRIES && error.to_string().contains("acquire lock") =>
                {
                    tries += 1;
                    std::thread::sleep(LOCK_RETRY_DELAY);
                }
                result => break result?,
            }
        };
        let mut opened = Self {
            path: path.to_owned(),
            db: Some(db),
            trees: Vec::new(),
            blobs: Mutex::default(),
            has_earlier_layout: false,
            corruption: OnceLock::new(),
            unflushed: AtomicUsize::new(0),
            caches: Table::ALL.iter().map(|_| BundleCache::default()).collect(),
        };
        for table in Table::ALL {
            let tree = catch_sled_errors(path, || opened.db()?.open_tree(table.name()))?;
            opened.trees.push(tree);
        }
        Ok(opened)
    }

    fn db(&self) -> sled::Result<&sled::Db> {
        let closed = || sled::Error::Unsupported("the checkpoint is closed".to_owned());
        self.db.as_ref().ok_or_else(closed)
    }

    /// Passes all rows of a table to `visit`, in key order and without copying them. The table must not change meanwhile.
    pub fn for_each_row(
        &self,
        table: Table,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<()>,
    ) -> Result<()> {
        let mut rows = self.with_sled(|| Ok(self.tree(table).iter()))?;
        let mut next = self.with_sled(|| rows.next().transpose())?;
        while let Some((key, value)) = next {
            next = self.with_sled(|| rows.next().transpose())?;
            if !table.is_bundled() {
                visit(&key, &value)?;
                continue;
            }
            let end = next.as_ref().map(|(key, _)| &key[..]);
            for (key, value) in self.with_sled(|| valid_rows(&value, end))? {
                match value.filter(|value| !value.is_empty()) {
                    Some(value) => visit(key, value)?,
                    None => visit(key, &legacy_rows::read(&self.path, table, key)?)?,
                }
            }
        }
        Ok(())
    }

    /// Up to `limit` rows between two bounds.
    pub fn read_bytes(
        &self,
        table: Table,
        from: ByteBound<'_>,
        to: ByteBound<'_>,
        limit: usize,
    ) -> Result<Vec<ByteRow>> {
        self.with_sled(|| self.rows(table, from, to)?.take(limit).collect())
    }

    /// Up to `limit` rows between two bounds, stopping once their values reach `bytes` bytes. Also returns whether the
    /// range is exhausted.
    pub fn read_page(
        &self,
        table: Table,
        from: ByteBound<'_>,
        to: ByteBound<'_>,
        limit: usize,
        bytes: usize,
    ) -> Result<(Vec<ByteRow>, bool)> {
        self.with_sled(|| collect_page(table, self.rows(table, from, to)?, limit, bytes))
    }

    /// Like `read_page`, for the rows before a key or all rows, in descending order.
    pub fn read_page_rev(
        &self,
        table: Table,
        before: Option<&[u8]>,
        limit: usize,
        bytes: usize,
    ) -> Result<(Vec<ByteRow>, bool)> {
        self.with_sled(|| {
            let tree = self.tree(table);
            if table.is_bundled() {
                let rows = Bundles(tree).iter_rev(before);
                return collect_page(table, rows, limit, bytes);
            }
            let before = before.map_or(Bound::Unbounded, Bound::Excluded);
            let rows = tree.range::<&[u8], _>((Bound::Unbounded, before));
            collect_page(table, rows.rev(), limit, bytes)
        })
    }

    /// The last row between two bounds.
    pub fn last_row(
        &self,
        table: Table,
        from: ByteBound<'_>,
        to: ByteBound<'_>,
    ) -> Result<Option<ByteRow>> {
        self.with_sled(|| {
            let mut rows = self.tree(table).range::<&[u8], _>((from, to));
            rows.next_back().transpose()
        })
    }

    /// One value as bytes.
    pub fn get_bytes(&self, table: Table, key: &[u8]) -> Result<Option<sled::IVec>> {
        if !table.is_bundled() {
            return self.with_sled(|| self.tree(table).get(key));
        }
        self.with_sled(|| self.cache(table).get(&Bundles(self.tree(table)), key))
    }

    /// The last key of a table.
    pub fn last_key(&self, table: Table) -> Result<Option<sled::IVec>> {
        self.with_sled(|| match table.is_bundled() {
            true => Bundles(self.tree(table)).last_key(),
            false => Ok(self.tree(table).last()?.map(|(key, _)| key)),
        })
    }

    /// How many rows a table has. Reads all of them.
    pub fn row_count(&self, table: Table) -> Result<u64> {
        self.with_sled(|| {
            let mut rows = self.rows(table, Bound::Unbounded, Bound::Unbounded)?;
            rows.try_fold(0, |count, row| {
                disk_activity::record_progress();
                row.map(|_| count + 1)
            })
        })
    }

    /// Writes rows.
    ///
    /// Writes key by key, since sled blocks all readers during a batch.
    pub fn write(&self, table: Table, changes: &[RowRef<'_>]) -> Result<()> {
        if table.is_bundled() {
            let written = self.with_sled(|| Bundles(self.tree(table)).apply(changes));
            self.cache(table).invalidate();
            return written;
        }
        let tree = self.tree(table);
        self.with_sled(|| {
            changes.iter().try_for_each(|(key, value)| {
                match value {
                    Some(value) => tree.insert(*key, *value)?,
                    None => tree.remove(*key)?,
                };
                Ok(())
            })
        })
    }

    /// Flushes sled frequently, so that log syncs never wait for one large flush. Call this after each write.
    pub fn flush_if_due(&self, changes: &[RowRef<'_>]) -> Result<()> {
        let bytes = changes
            .iter()
            .map(|(key, value)| key.len() + value.map_or(0, <[u8]>::len));
        let bytes: usize = bytes.sum();
        let unflushed = self.unflushed.fetch_add(bytes, Ordering::Relaxed) + bytes;
        match unflushed < SYNC_INTERVAL_BYTES {
            true => Ok(()),
            false => self.flush(),
        }
    }

    /// Flushes sled's buffered writes, if there are any.
    pub fn flush(&self) -> Result<()> {
        match self.unflushed.swap(0, Ordering::Relaxed) {
            0 => Ok(()),
            _ => self.with_sled(|| self.db()?.flush().map(drop)),
        }
    }

    /// Makes all writes durable.
    pub fn sync(&self) -> Result<()> {
        self.with_sled(|| self.db()?.flush())?;
        // sled syncs its log with sync_file_range, which flushes neither metadata nor the disk cache.
        self.sync_blobs()?;
        durable_fs::sync_file(&self.path.join("db"))?;
        durable_fs::sync_dir(&self.path)
    }

    fn sync_blobs(&self) -> Result<()> {
        let _disk = disk_activity::begin();
        let dir = self.path.join("blobs");
        let mut known = self.blobs.lock();
        let mut there = HashSet::new();
        let mut new = false;
        for entry in fs::read_dir(&dir).map_err(io_error("read", &dir))? {
            let name = entry.map_err(io_error("read", &dir))?.file_name();
            if !known.contains(&name) {
                new = true;
                match durable_fs::sync_file(&dir.join(&name)) {
                    Err(StoreError::Io { source, .. }) if source.kind() == ErrorKind::NotFound => {
                        continue;
                    }
                    synced => synced?,
                }
            }
            there.insert(name);
        }
        *known = there;
        if new {
            durable_fs::sync_dir(&dir)
        } else {
            Ok(())
        }
    }

    /// Bytes on disk.
    pub fn size(&self) -> Result<u64> {
        self.with_sled(|| self.db()?.size_on_disk())
    }

    /// Returns the result, after passing any error to [`Self::record_error`].
    pub fn track_corruption<T>(&self, result: Result<T>) -> Result<T> {
        result.inspect_err(|error| self.record_error(error))
    }

    /// If the error reports corruption, stops further reads of the state, and makes the next start rebuild the checkpoint.
    pub fn record_error(&self, error: &StoreError) {
        if let StoreError::Damaged { what, detail } = error
            && self.corruption.set((what.clone(), detail.clone())).is_ok()
            && let Err(error) = durable_fs::create_marker(&corruption_marker(&self.path))
        {
            tracing::error!(%error, "cannot mark the checkpoint as corrupt");
        }
    }

    /// Fails if corruption was found.
    pub fn check_not_corrupt(&self) -> Result<()> {
        match self.corruption.get() {
            None => Ok(()),
            Some((what, detail)) => Err(StoreError::corrupt(what, detail)),
        }
    }

    fn with_sled<T>(&self, action: impl FnOnce() -> sled::Result<T>) -> Result<T> {
        let _disk = disk_activity::begin();
        self.track_corruption(catch_sled_errors(&self.path, action))
    }

    /// The stored rows between two bounds, taken out of their bundles.
    fn rows<'a>(
        &'a self,
        table: Table,
        from: ByteBound<'a>,
        to: ByteBound<'a>,
    ) -> sled::Result<Box<dyn Iterator<Item = sled::Result<ByteRow>> + 'a>> {
        let tree = self.tree(table);
        Ok(match table.is_bundled() {
            true => Box::new(Bundles(tree).range(from, to)?),
            false => Box::new(tree.range::<&[u8], _>((from, to))),
        })
    }

    fn cache(&self, table: Table) -> &BundleCache {
        &self.caches[usize::from(table.number())]
    }

    fn tree(&self, table: Table) -> &sled::Tree {
        // Each table has an open tree.
        &self.trees[usize::from(table.number())]
    }
}

/// The file that marks a checkpoint as corrupt.
pub fn corruption_marker(checkpoint: &Path) -> PathBuf {
    checkpoint.with_extension("damaged")
}

/// Runs `action` and converts its errors and panics, since sled panics on some kinds of corruption.
fn catch_sled_errors<T>(path: &Path, action: impl FnOnce() -> sled::Result<T>) -> Result<T> {
    let damaged = |detail: String| StoreError::corrupt(path.display().to_string(), detail);
    match catch_unwind(AssertUnwindSafe(action)) {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(sled::Error::Io(error))) => match error.kind() {
            ErrorKind::UnexpectedEof | ErrorKind::InvalidData | ErrorKind::NotFound => {
                Err(damaged(error.to_string()))
            }
            _ => Err(StoreError::Sled {
                path: path.to_owned(),
                source: error,
            }),
        },
        Ok(Err(error)) => Err(damaged(error.to_string())),
        Err(_) => Err(damaged("sled panicked".to_owned())),
    }
}

/// Collects rows until there are `limit` or their values reach `bytes` bytes. Also returns whether no rows remain.
fn collect_page(
    table: Table,
    all: impl Iterator<Item = sled::Result<ByteRow>>,
    limit: usize,
    bytes: usize,
) -> sled::Result<(Vec<ByteRow>, bool)> {
    let mut rows = Vec::new();
    let mut room = bytes;
    for row in all {
        if rows.len() == limit || room == 0 {
            return Ok((rows, false));
        }
        let row = row?;
        room = room.saturating_sub(stub::row_bytes(table, &row.0, &row.1));
        rows.push(row);
    }
    Ok((rows, true))
}
