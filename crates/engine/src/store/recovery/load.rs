//! Builds a new checkpoint from a snapshot, or from the rows of another checkpoint.

use crate::store::blobs::stub::RowOutline;
use crate::store::blobs::writer::BlobWriter;
use crate::store::checkpoint::database::Checkpoint;
use crate::store::checkpoint::frozen::{FrozenTable, put_row};
use crate::store::checkpoint::raw_rows::{ByteChange, Sink};
use crate::store::checkpoint::redo::{BATCH_BYTES, BATCH_KEYS};
use crate::store::disk_space::check_space;
use crate::store::error::Result;
use crate::store::ledger::counts::Counts;
use crate::store::memtable::frozen_counts::FrozenCounts;
use crate::store::memtable::state::StateSizes;
use crate::store::memtable::tables::Tables;
use crate::store::memtable::task_lists::{ListChanges, list_keys};
use crate::store::progress::{ProgressReporter, ProgressTracker};
use crate::store::rows::schema::{Expiries, HEADER, Header};
use crate::store::rows::{Record, StoredHeader, Table};
use crate::store::snapshot::check::RowChecksum;
use crate::store::snapshot::file::SnapshotReader;

/// The number of index entries buffered before they are written, so that they can be sorted and fill whole chunks.
const MAX_BUFFERED_KEYS: usize = 100_000;

/// Fills an empty checkpoint with the rows of a snapshot, and with the indexes and counts derived from them.
///
/// # Errors
/// If the snapshot is corrupt, or a read or write fails.
pub fn load(
    disk: &Checkpoint,
    mut reader: SnapshotReader,
    report: &ProgressReporter,
) -> Result<StateSizes> {
    let all = reader.remaining_bytes();
    let mut eta = ProgressTracker::new("building the checkpoint", all, report.clone());
    let mut loader = Loader::new(disk);
    while let Some(row) = reader.next() {
        eta.update(all - reader.remaining_bytes());
        let row = row?;
        loader.add(&row.outline, row.table, (&row.key, &row.value))?;
    }
    let header = reader.header().clone();
    let whole = loader.sum.check(header.state_hash);
    whole.map_err(|why| reader.corruption_error(why))?;
    loader.finish(header)
}

/// Like `load`, with the rows of another checkpoint.
///
/// # Errors
/// If those rows are incomplete, or a read or write fails.
pub fn migrate(
    disk: &Checkpoint,
    earlier: &Checkpoint,
    report: &ProgressReporter,
) -> Result<StateSizes> {
    let StoredHeader { header, held_bytes } = earlier.header()?;
    let mut eta = ProgressTracker::new("migrating the checkpoint", held_bytes, report.clone());
    let (mut loader, mut bytes) = (Loader::new(disk), 0);
    for table in Table::IN_SNAPSHOT {
        earlier.for_each_row(table, |key, value| {
            bytes += (key.len() + value.len()) as u64;
            eta.update(bytes);
            loader.add(&RowOutline::decode(table, key, value)?, table, (key, value))
        })?;
    }
    let whole = loader.sum.check(header.state_hash);
    whole.map_err(|why| earlier.corruption_error(why))?;
    loader.finish(header)
}

/// Copies all tables of a checkpoint with the current layout.
pub fn copy(disk: &Checkpoint, source: &Checkpoint) -> Result<()> {
    let mut sink = DirectSink::new(disk);
    for &table in Table::ALL {
        source.for_each_row(table, |key, value| sink.push(table, key, Some(value)))?;
    }
    sink.flush()
}

struct Loader<'a> {
    disk: &'a Checkpoint,
    rows: DirectSink<'a>,
    indexes: IndexBuilder<'a>,
    counts: Counts,
    sum: RowChecksum,
    sizes: StateSizes,
    blobs: BlobWriter,
}

impl<'a> Loader<'a> {
    fn new(disk: &'a Checkpoint) -> Self {
        Self {
            disk,
            rows: DirectSink::new(disk),
            indexes: IndexBuilder::new(disk),
            counts: Counts::default(),
            sum: RowChecksum::default(),
            sizes: StateSizes::default(),
            blobs: BlobWriter::new(&disk.blobs),
        }
    }

    fn add(&mut self, row: &RowOutline, table: Table, (key, value): (&[u8], &[u8])) -> Result<()> {
        let record = &row.record;
        self.sum.add(row);
        self.sizes.add_row(record);
        match record {
            Record::Live(task) => {
                self.counts.add_task(task);
                self.indexes.gathered.labels.insert(task, false);
                for entry in task.index_entries().into_iter().flatten() {
                    self.indexes.gathered.set(entry, Some(task.uuid));
                }
                let lists = &mut self.indexes.lists;
                lists.set_live(list_keys(task), task.uuid, true);
            }
            Record::Archived(task) => {
                self.indexes.gathered.labels.insert(task, true);
                self.indexes.lists.add_archived(task);
            }
            Record::Expiring(key, kept) => {
                if let Some(footprint) = row.footprint() {
                    put_row::<Expiries>(&mut self.rows, &kept.expiry(key), &footprint)?;
                }
            }
            Record::Link(..) | Record::Bucket(..) | Record::Document(..) | Record::Figure(..) => {}
        }
        self.indexes.flush_if_full()?;
        if let Some(stub) = &row.stub {
            self.disk.blobs.register(stub);
        } else if let Some(parts) = record.split()? {
            let stub = self.blobs.store(key, parts, self.disk)?;
            return self.rows.push(table, key, Some(&stub));
        }
        self.rows.push(table, key, Some(value))
    }

    fn finish(mut self, header: crate::store::rows::Header) -> Result<StateSizes> {
        self.indexes.flush()?;
        let counts = FrozenCounts {
            before: Counts::default(),
            now: self.counts,
        };
        counts.write(&mut self.rows, self.disk)?;
        let held_bytes = self.sizes.rows.total();
        put_row::<Header>(
            &mut self.rows,
            &HEADER,
            &StoredHeader { header, held_bytes },
        )?;
        self.rows.flush()?;
        self.blobs.finish()?;
        Ok(self.sizes)
    }
}

/// Buffers index entries for a checkpoint that has no readers yet.
struct IndexBuilder<'a> {
    disk: &'a Checkpoint,
    /// Holds only index entries.
    gathered: Tables,
    /// Entries of lists.
    lists: ListChanges,
}

impl<'a> IndexBuilder<'a> {
    /// Creates an empty builder.
    fn new(disk: &'a Checkpoint) -> Self {
        Self {
            disk,
            gathered: Tables::default(),
            lists: ListChanges::default(),
        }
    }

    /// Writes the buffered entries if the buffer is full.
    fn flush_if_full(&mut self) -> Result<()> {
        match self.gathered.active_keys() + self.lists.len() >= MAX_BUFFERED_KEYS {
            true => self.flush(),
            false => Ok(()),
        }
    }

    /// Writes the buffered entries.
    fn flush(&mut self) -> Result<()> {
        let mut sink = DirectSink::new(self.disk);
        for table in std::mem::take(&mut self.gathered).freeze() {
            table.write(&mut sink, self.disk)?;
        }
        std::mem::take(&mut self.lists).write(&mut sink, self.disk)?;
        sink.flush()
    }
}

/// Writes changes in batches to a checkpoint that has no readers yet.
struct DirectSink<'a> {
    disk: &'a Checkpoint,
    table: Table,
    piece: Vec<ByteChange>,
    bytes: usize,
}

impl<'a> DirectSink<'a> {
    fn new(disk: &'a Checkpoint) -> Self {
        Self {
            disk,
            table: Table::Live,
            piece: Vec::new(),
            bytes: 0,
        }
    }

    fn add(&mut self, table: Table, change: ByteChange) -> Result<()> {
        let has_many = self.piece.len() >= BATCH_KEYS && !table.is_bundled();
        if table != self.table || has_many || self.bytes >= BATCH_BYTES {
            self.flush()?;
            self.table = table;
        }
        self.bytes += change.1.as_ref().map_or(0, Vec::len);
        self.piece.push(change);
        Ok(())
    }

    fn flush(&mut self) -> Result<()> {
        check_space(self.disk.blobs.path(), 0)?;
        let changes = self.piece.iter();
        let changes = changes.map(|(key, value)| (&key[..], value.as_deref()));
        self.disk.apply(self.table, &changes.collect::<Vec<_>>())?;
        self.piece.clear();
        self.bytes = 0;
        Ok(())
    }
}

impl Sink for DirectSink<'_> {
    fn push(&mut self, table: Table, key: &[u8], value: Option<&[u8]>) -> Result<()> {
        self.add(table, (key.to_vec(), value.map(<[u8]>::to_vec)))
    }

    fn push_batch(&mut self, table: Table, changes: &[ByteChange]) -> Result<()> {
        let mut changes = changes.iter().cloned();
        changes.try_for_each(|change| self.add(table, change))
    }
}
