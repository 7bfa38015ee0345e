//! The checkpoint: typed access to its rows, and reads that run concurrently with writes.

use std::marker::PhantomData;
use std::ops::{Bound, Deref};
use std::path::Path;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use uuid::Uuid;

use super::raw_rows::prefix_end;
use super::scan::{Scan, ScannedRows};
use super::sled_trees::Trees;
use crate::store::blobs::directory::BlobDirectory;
use crate::store::blobs::stub::Stub;
use crate::store::blobs::writer::StoredTasks;
use crate::store::error::{Result, StoreError};
use crate::store::layers::{Base, KeyRange, RowPage};
use crate::store::row_block::RowRef;
use crate::store::rows::key::RowKey;
use crate::store::rows::schema::{HEADER, Header};
use crate::store::rows::{Direction, StoredHeader, Table, TableSchema};

const SCAN_BUFFER_LIMIT_BYTES: usize = 32 << 20;

/// An open checkpoint.
#[derive(Debug)]
pub struct Checkpoint {
    trees: Trees,
    pub blobs: Arc<BlobDirectory>,
    /// The scan for a snapshot, if one is in progress.
    scan: Mutex<Option<Scan>>,
    /// Lock this to read several chunks of an index: entries move between chunks when one is split or merged.
    pub packed: RwLock<()>,
}

impl Deref for Checkpoint {
    type Target = Trees;

    fn deref(&self) -> &Trees {
        &self.trees
    }
}

impl StoredTasks for Checkpoint {
    fn stub_of(&self, task: Uuid) -> Result<Option<Stub>> {
        self.get_stub(Table::Live, task.as_bytes())
    }
}

impl Checkpoint {
    fn new(trees: Trees, blobs: &Arc<BlobDirectory>) -> Self {
        Self {
            trees,
            blobs: blobs.clone(),
            scan: Mutex::default(),
            packed: RwLock::default(),
        }
    }

    /// Creates an empty checkpoint.
    pub fn create(path: &Path, blobs: &Arc<BlobDirectory>) -> Result<Self> {
        let disk = Self::new(Trees::create(path)?, blobs);
        let header = Header::encode(&StoredHeader::default())?;
        disk.write(Table::Header, &[(&HEADER.to_bytes(), Some(&header))])?;
        Ok(disk)
    }

    /// Opens an existing checkpoint.
    pub fn open(path: &Path, blobs: &Arc<BlobDirectory>) -> Result<Self> {
        Ok(Self::new(Trees::open(path)?, blobs))
    }

    /// As [`Stub::decode`], for any stored row.
    fn decode<R: TableSchema>(
        &self,
        key: &R::Key,
        (raw_key, stored): (&[u8], &[u8]),
        loads_value: bool,
    ) -> Result<R::Value> {
        match Stub::parse(R::TABLE, raw_key, stored)? {
            Some(stub) => stub.decode::<R>(key, self.blobs.clone(), loads_value),
            None => R::decode(key, stored),
        }
    }

    /// A row's stub; `None` if the row doesn't exist or has no blobs.
    pub fn get_stub(&self, table: Table, key: &[u8]) -> Result<Option<Stub>> {
        let stored = self.get_bytes(table, key)?;
        stored.map_or(Ok(None), |stored| Stub::parse(table, key, &stored))
    }

    /// The header of the last finished checkpoint.
    pub fn header(&self) -> Result<StoredHeader> {
        let bytes = self.get_bytes(Table::Header, &HEADER.to_bytes())?;
        let missing = || self.corruption_error("the header is missing");
        Header::decode(&HEADER, &bytes.ok_or_else(missing)?)
    }

    /// All rows of a table, in key order.
    pub fn read_all<R: TableSchema>(&self) -> Result<Vec<(R::Key, R::Value)>> {
        self.rows::<R>().collect()
    }

    /// Like [`Self::read_all`], but holds only one batch of rows in memory. The caller must stop at an error.
    pub fn rows<R: TableSchema>(&self) -> impl Iterator<Item = Result<(R::Key, R::Value)>> {
        let (mut batch, mut last) = (Vec::new().into_iter(), None);
        std::iter::from_fn(move || {
            if batch.len() == 0 {
                let from = last.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
                let more = match self.read::<R>(from, 1000) {
                    Ok(more) => more,
                    Err(error) => return Some(Err(error)),
                };
                last = Some(more.last()?.0.clone());
                batch = more.into_iter();
            }
            batch.next().map(Ok)
        })
    }

    /// The prefixes of an index's keys: one for each lane.
    pub fn prefixes<P: RowKey>(&self, table: Table) -> Result<Vec<P>> {
        let mut prefixes = Vec::new();
        let mut from = Vec::new();
        while let Some((key, _)) = self
            .read_bytes(table, Bound::Included(&from), Bound::Unbounded, 1)?
            .first()
        {
            let malformed = || StoreError::corrupt(table.name(), "malformed key");
            let prefix = P::read(&mut &key[..]).ok_or_else(malformed)?;
            from = prefix_end(&prefix.to_bytes());
            prefixes.push(prefix);
        }
        Ok(prefixes)
    }

    /// One value.
    pub fn get<R: TableSchema>(&self, key: &R::Key) -> Result<Option<R::Value>> {
        let raw_key = key.to_bytes();
        let stored = self.get_bytes(R::TABLE, &raw_key)?;
        let value = stored.map(|stored| self.decode::<R>(key, (&raw_key, &stored), true));
        self.track_corruption(value.transpose())
    }

    /// Up to `limit` rows in key order, starting at a bound. The large values of expiring rows are empty: a scan passes rows
    /// that it doesn't need, and must not fail if they are damaged.
    pub fn read<R: TableSchema>(
        &self,
        from: Bound<&R::Key>,
        limit: usize,
    ) -> Result<Vec<(R::Key, R::Value)>> {
        let from = from.map(RowKey::to_bytes);
        let rows = self.read_bytes(
            R::TABLE,
            from.as_ref().map(Vec::as_slice),
            Bound::Unbounded,
            limit,
        )?;
        let rows = rows.iter().map(|(raw_key, stored)| {
            let key = R::Key::from_bytes(R::TABLE.name(), raw_key)?;
            let value = self.decode::<R>(&key, (raw_key, stored), false)?;
            Ok((key, value))
        });
        self.track_corruption(rows.collect())
    }

    /// Writes one batch of a checkpoint.
    ///
    /// The batch need not be atomic in sled: the redo file is reapplied after a crash, and readers of chunks hold
    /// `packed`.
    pub fn apply(&self, table: Table, changes: &[RowRef<'_>]) -> Result<()> {
        // Held during the write, so that a scan sees either the whole batch or none of it.
        let mut scan = self.scan.lock();
        if let Some(scan) = scan.as_mut() {
            let keys = changes.iter().map(|(key, _)| *key);
            scan.save_old_values(&self.trees, table, keys)?;
        }
        let packed = table.is_packed().then(|| self.packed.write());
        self.write(table, changes)?;
        drop((packed, scan));
        self.flush_if_due(changes)
    }

    /// Begins a scan of the current rows. No checkpoint may be half written.
    pub fn begin_scan(&self) -> Result<()> {
        let scan = Scan::new(&self.trees)?;
        *self.scan.lock() = Some(scan);
        Ok(())
    }

    /// The next rows of the scan; none when all were read.
    pub fn next_rows(&self) -> Result<Option<ScannedRows>> {
        match self.scan.lock().as_mut() {
            Some(scan) => scan.next_rows(&self.trees),
            None => Ok(None),
        }
    }

    /// The bytes of old values that the scan keeps in memory.
    pub fn scan_saved_bytes(&self) -> usize {
        self.scan.lock().as_ref().map_or(0, Scan::saved_bytes)
    }

    /// Whether the scan's saved values are so large that it should no longer be throttled.
    pub fn is_scan_buffer_full(&self) -> bool {
        self.scan_saved_bytes() >= SCAN_BUFFER_LIMIT_BYTES
    }

    /// Ends the scan.
    pub fn end_scan(&self) {
        *self.scan.lock() = None;
    }
}

/// Decodes a row.
pub fn decode_row<R: TableSchema>(key: &[u8], value: &[u8]) -> Result<(R::Key, R::Value)> {
    let key = R::Key::from_bytes(R::TABLE.name(), key)?;
    let value = R::decode(&key, value)?;
    Ok((key, value))
}

/// A table of the checkpoint, as the [`Base`] below the memtable.
#[derive(Debug)]
pub struct TableBase<'a, R>(&'a Checkpoint, PhantomData<R>);

impl<'a, R> TableBase<'a, R> {
    /// The base for the table of `R`.
    pub fn new(disk: &'a Checkpoint) -> Self {
        Self(disk, PhantomData)
    }
}

impl<R: TableSchema> Base<R::Key, R::Value> for TableBase<'_, R> {
    fn get(&self, key: &R::Key) -> Result<Option<R::Value>> {
        self.0.get::<R>(key)
    }

    fn read(&self, from: Bound<&R::Key>, limit: usize) -> Result<Vec<(R::Key, R::Value)>> {
        self.0.read::<R>(from, limit)
    }

    fn read_page(
        &self,
        reach: &KeyRange<'_, R::Key>,
        wanted: &dyn Fn(&R::Key) -> bool,
    ) -> Result<RowPage<R::Key, R::Value>> {
        let KeyRange { limit, bytes, .. } = *reach;
        let after = reach.after.map(RowKey::to_bytes);
        let after = after.as_deref();
        let (rows, done) = match reach.direction {
            Direction::Forward => {
                let after = after.map_or(Bound::Unbounded, Bound::Excluded);
                let to = Bound::Unbounded;
                self.0.read_page(R::TABLE, after, to, limit, bytes)?
            }
            Direction::Backward => self.0.read_page_rev(R::TABLE, after, limit, bytes)?,
        };
        let parse = || {
            let last = rows.last().filter(|_| !done);
            let parse_key = |key: &[u8]| R::Key::from_bytes(R::TABLE.name(), key);
            let resume = last.map(|(key, _)| parse_key(key)).transpose()?;
            let mut part = RowPage {
                rows: Vec::with_capacity(rows.len()),
                resume,
            };
            for (raw_key, stored) in &rows {
                let key = parse_key(raw_key)?;
                if wanted(&key) {
                    let value = self.0.decode::<R>(&key, (raw_key, stored), false)?;
                    part.rows.push((key, value));
                }
            }
            Ok(part)
        };
        self.0.track_corruption(parse())
    }
}
