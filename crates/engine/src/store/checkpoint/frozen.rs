//! The changes that one checkpoint writes.

use std::fmt::Debug;
use std::path::Path;
use std::sync::Arc;

use uuid::Uuid;

use super::database::Checkpoint;
use super::packed_index::PackedLane;
use super::raw_rows::{ByteChange, Sink};
use super::redo::RedoWriter;
use crate::store::blobs::writer::BlobWriter;
use crate::store::disk_space::check_space;
use crate::store::error::Result;
use crate::store::layers::overlay::Overlay;
use crate::store::rows::key::RowKey;
use crate::store::rows::schema::{HEADER, Header};
use crate::store::rows::{IndexKey, RowParts, StoredHeader, Table, TableSchema};

/// Free bytes that sled needs for each byte of changes: sled does not survive a full disk.
pub const WRITE_AMPLIFICATION: u64 = 4;

/// The changes of one table.
pub trait FrozenTable: Debug + Send + Sync {
    /// Passes the changes to `sink`. Index entries are packed into the current chunks of the checkpoint.
    fn write(&self, sink: &mut dyn Sink, disk: &Checkpoint) -> Result<()>;

    /// Frees the memory. Tables for which this is slow call `give_way` periodically to yield.
    fn free(self: Box<Self>, _give_way: &dyn Fn()) {}
}

/// The net changes of several log entries, and the header after them.
#[derive(Debug)]
pub struct FrozenMemtable {
    /// The number of times a snapshot has replaced the state.
    pub epoch: u64,
    /// The approximate memory used by the changes. Their redo file and blobs are at most about as large.
    pub bytes: u64,
    /// The header.
    pub header: StoredHeader,
    /// The changes.
    pub tables: Vec<Box<dyn FrozenTable>>,
}

impl FrozenMemtable {
    /// The index of the last log entry whose changes are included.
    pub fn index(&self) -> u64 {
        self.header.header.position.index
    }

    /// Frees the memory, and calls `give_way` for each row.
    pub fn free(self, give_way: &dyn Fn()) {
        // Free in reverse order, because the lists share the rows of the tables before them.
        for table in self.tables.into_iter().rev() {
            table.free(give_way);
        }
    }

    /// Writes the blobs, and a redo file that is synced except for its directory entry. Fails if the disk then has no
    /// space to apply it.
    ///
    /// The new index chunks are computed from those in the checkpoint, so the checkpoint must not change until all of
    /// them are written. `give_way` is called before each row.
    pub fn write_redo(
        &self,
        path: &Path,
        disk: &Checkpoint,
        give_way: &dyn Fn() -> Result<()>,
    ) -> Result<()> {
        let bundled = Table::ALL.iter().filter(|table| table.is_bundled());
        let last_keys = bundled.map(|table| {
            let last = disk.last_key(*table)?.unwrap_or_default();
            Ok((*table, last.to_vec()))
        });
        let mut redo = RedoWriter::create(path, last_keys.collect::<Result<_>>()?)?;
        let mut sink = ThrottledSink {
            sink: &mut redo,
            give_way,
            blobs: BlobWriter::new(&disk.blobs),
            disk,
        };
        // An earlier attempt may have written everything, and the changes of labels must not count twice.
        if disk.header()? != self.header {
            for table in &self.tables {
                table.write(&mut sink, disk)?;
            }
        }
        let mut blobs = sink.blobs;
        blobs.flush()?;
        put_row::<Header>(&mut redo, &HEADER, &self.header)?;
        check_space(path, redo.finish()?.saturating_mul(WRITE_AMPLIFICATION))?;
        blobs.finish()
    }
}

/// A sink that yields before each change, and replaces rows that have blobs with stubs.
struct ThrottledSink<'a> {
    sink: &'a mut dyn Sink,
    give_way: &'a dyn Fn() -> Result<()>,
    blobs: BlobWriter,
    disk: &'a Checkpoint,
}

impl Sink for ThrottledSink<'_> {
    fn push(&mut self, table: Table, key: &[u8], value: Option<&[u8]>) -> Result<()> {
        (self.give_way)()?;
        self.sink.push(table, key, value)
    }

    fn push_parts(&mut self, table: Table, key: &[u8], row: RowParts) -> Result<()> {
        let stub = self.blobs.store(key, row, self.disk)?;
        self.push(table, key, Some(&stub))
    }

    fn push_batch(&mut self, table: Table, changes: &[ByteChange]) -> Result<()> {
        (self.give_way)()?;
        self.sink.push_batch(table, changes)
    }

    fn throttle(&self) -> Result<()> {
        (self.give_way)()
    }
}

/// Passes a row to a sink.
pub fn put_row<R: TableSchema>(sink: &mut dyn Sink, key: &R::Key, value: &R::Value) -> Result<()> {
    match R::split(key, value)? {
        Some(row) => sink.push_parts(R::TABLE, &key.to_bytes(), row),
        None => sink.push(R::TABLE, &key.to_bytes(), Some(&R::encode(value)?)),
    }
}

/// The changes of an overlay.
#[derive(Debug)]
pub struct FrozenRows<R: TableSchema>(pub Arc<Overlay<R::Key, R::Value>>);

impl<R: TableSchema> FrozenTable for FrozenRows<R> {
    fn write(&self, sink: &mut dyn Sink, _: &Checkpoint) -> Result<()> {
        write_changes::<R>(self.0.changes(), sink)
    }

    fn free(self: Box<Self>, give_way: &dyn Fn()) {
        if let Some(overlay) = Arc::into_inner(self.0) {
            overlay.free(give_way);
        }
    }
}

/// Changes in a list.
#[derive(Debug)]
pub struct FrozenList<R: TableSchema>(pub Vec<(R::Key, Option<R::Value>)>);

impl<R: TableSchema> FrozenTable for FrozenList<R> {
    fn write(&self, sink: &mut dyn Sink, _: &Checkpoint) -> Result<()> {
        let changes = self.0.iter().map(|(key, value)| (key, value.as_ref()));
        write_changes::<R>(changes, sink)
    }
}

fn write_changes<'a, R: TableSchema>(
    changes: impl Iterator<Item = (&'a R::Key, Option<&'a R::Value>)>,
    sink: &mut dyn Sink,
) -> Result<()> {
    for (key, value) in changes {
        match value {
            Some(value) => put_row::<R>(sink, key, value)?,
            None => sink.push(R::TABLE, &key.to_bytes(), None)?,
        }
    }
    Ok(())
}

/// The key prefix of one lane of an index, and the changes of the lane.
pub type FrozenLane<K> = (Vec<u8>, Arc<Overlay<K, Uuid>>);

/// Changes of an index, in the order of its lanes.
#[derive(Debug)]
pub struct FrozenIndex<K>(pub Vec<FrozenLane<K>>);

impl<K: IndexKey> FrozenTable for FrozenIndex<K> {
    fn write(&self, sink: &mut dyn Sink, disk: &Checkpoint) -> Result<()> {
        for (prefix, overlay) in &self.0 {
            let changes = overlay.changes();
            let changes = changes.map(|(key, uuid)| (*key, uuid.copied()));
            PackedLane::lane(disk, prefix.clone())
                .repack(changes, |rows| sink.push_batch(K::TABLE, rows))?;
        }
        Ok(())
    }
}
