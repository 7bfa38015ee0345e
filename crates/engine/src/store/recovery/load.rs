//! Builds a new checkpoint from a snapshot, or from the rows of a checkpoint with an earlier layout.

use std::path::Path;

use crate::store::checkpoint::bytes::{ByteChange, Sink};
use crate::store::checkpoint::disk::Checkpoint;
use crate::store::checkpoint::frozen::{FrozenTable, put};
use crate::store::checkpoint::redo::{PIECE_BYTES, PIECE_KEYS};
use crate::store::error::Result;
use crate::store::eta::{Eta, ReportProgress};
use crate::store::ledger::counts::Counts;
use crate::store::ledger::history::HistorySize;
use crate::store::memtable::frozen_counts::FrozenCounts;
use crate::store::memtable::lists::{ListChanges, lists_of};
use crate::store::memtable::tables::Tables;
use crate::store::rows::schema::{Expiries, HEADER, Header};
use crate::store::rows::{Record, StoredHeader, Table};
use crate::store::snapshot::check::Sum;
use crate::store::snapshot::file::read_snapshot;

/// How many index entries are collected in memory before they are written: sorted, they fill whole chunks.
const GATHERED_KEYS: usize = 100_000;

/// Fills an empty checkpoint with the rows of a snapshot, and with the indexes and counts that follow from them.
///
/// # Errors
/// If the snapshot is damaged, or something can't be read or written.
pub fn load(disk: &Checkpoint, path: &Path, report: &ReportProgress) -> Result<HistorySize> {
    let mut reader = read_snapshot(path)?;
    let all = reader.left();
    let mut eta = Eta::new("building the checkpoint", all, report.clone());
    let mut loader = Loader::new(disk);
    while let Some(row) = reader.next() {
        eta.at(all - reader.left());
        let row = row?;
        loader.add(&row.record, row.table, (&row.key, &row.value))?;
    }
    let header = reader.header().clone();
    let whole = loader.sum.check(header.state_hash);
    whole.map_err(|why| reader.damaged(why))?;
    loader.finish(header)
}

/// The same with the rows of another checkpoint.
///
/// # Errors
/// If those rows are incomplete, or something can't be read or written.
pub fn migrate(
    disk: &Checkpoint,
    earlier: &Checkpoint,
    report: &ReportProgress,
) -> Result<HistorySize> {
    let StoredHeader { header, held_bytes } = earlier.header()?;
    let mut eta = Eta::new("migrating the checkpoint", held_bytes, report.clone());
    let (mut loader, mut bytes) = (Loader::new(disk), 0);
    for table in Table::IN_SNAPSHOT {
        earlier.each_row(table, |key, value| {
            bytes += (key.len() + value.len()) as u64;
            eta.at(bytes);
            loader.add(&Record::read(table, key, value)?, table, (key, value))
        })?;
    }
    let whole = loader.sum.check(header.state_hash);
    whole.map_err(|why| earlier.damaged(why))?;
    loader.finish(header)
}

struct Loader<'a> {
    disk: &'a Checkpoint,
    rows: Direct<'a>,
    indexes: Indexes<'a>,
    counts: Counts,
    sum: Sum,
    history: HistorySize,
    held_bytes: u64,
}

impl<'a> Loader<'a> {
    fn new(disk: &'a Checkpoint) -> Self {
        Self {
            disk,
            rows: Direct::new(disk),
            indexes: Indexes::new(disk),
            counts: Counts::default(),
            sum: Sum::default(),
            history: HistorySize::default(),
            held_bytes: 0,
        }
    }

    fn add(&mut self, record: &Record, table: Table, (key, value): (&[u8], &[u8])) -> Result<()> {
        self.sum.add(record);
        self.history.add_row(record);
        match record {
            Record::Live(task) => {
                self.held_bytes += task.held_bytes();
                self.counts.count(task);
                for entry in task.entries().into_iter().flatten() {
                    self.indexes.gathered.set(entry, Some(task.uuid));
                }
                let lists = &mut self.indexes.lists;
                lists.set_live(lists_of(task), task.uuid, true);
            }
            Record::Archived(task) => {
                let lists = &mut self.indexes.lists;
                lists.set_archived(&task.queue, task.uuid, true);
            }
            Record::Expiring(key, kept) => {
                let footprint = kept.footprint(key);
                self.held_bytes += footprint.held_bytes();
                put::<Expiries>(&mut self.rows, &kept.expiry(key), &footprint)?;
            }
            Record::Link(_, link) => self.held_bytes += link.held_bytes(),
            Record::Bucket(_, bucket) => self.held_bytes += bucket.held_bytes(),
            Record::Document(..) | Record::Figure(..) => {}
        }
        self.indexes.write_if_many()?;
        self.rows.push(table, key, Some(value))
    }

    fn finish(mut self, header: crate::store::rows::Header) -> Result<HistorySize> {
        self.indexes.write()?;
        let counts = FrozenCounts {
            before: Counts::default(),
            now: self.counts,
        };
        counts.write(&mut self.rows, self.disk)?;
        let held_bytes = self.held_bytes;
        put::<Header>(
            &mut self.rows,
            &HEADER,
            &StoredHeader { header, held_bytes },
        )?;
        self.rows.write()?;
        Ok(self.history)
    }
}

/// Index entries for a checkpoint that nobody reads yet.
struct Indexes<'a> {
    disk: &'a Checkpoint,
    /// Holds only index entries.
    gathered: Tables,
    /// Entries of lists.
    lists: ListChanges,
}

impl<'a> Indexes<'a> {
    /// None yet.
    fn new(disk: &'a Checkpoint) -> Self {
        Self {
            disk,
            gathered: Tables::default(),
            lists: ListChanges::default(),
        }
    }

    /// Writes the gathered entries if they are many.
    fn write_if_many(&mut self) -> Result<()> {
        match self.gathered.active_keys() + self.lists.len() >= GATHERED_KEYS {
            true => self.write(),
            false => Ok(()),
        }
    }

    /// Writes the gathered entries.
    fn write(&mut self) -> Result<()> {
        let mut sink = Direct::new(self.disk);
        for table in std::mem::take(&mut self.gathered).freeze() {
            table.write(&mut sink, self.disk)?;
        }
        std::mem::take(&mut self.lists).write(&mut sink, self.disk)?;
        sink.write()
    }
}

/// Writes changes to a checkpoint that nobody reads yet, in pieces.
struct Direct<'a> {
    disk: &'a Checkpoint,
    table: Table,
    piece: Vec<ByteChange>,
    bytes: usize,
}

impl<'a> Direct<'a> {
    fn new(disk: &'a Checkpoint) -> Self {
        Self {
            disk,
            table: Table::Live,
            piece: Vec::new(),
            bytes: 0,
        }
    }

    fn add(&mut self, table: Table, change: ByteChange) -> Result<()> {
        let has_many = self.piece.len() >= PIECE_KEYS && !table.is_bundled();
        if table != self.table || has_many || self.bytes >= PIECE_BYTES {
            self.write()?;
            self.table = table;
        }
        self.bytes += change.1.as_ref().map_or(0, Vec::len);
        self.piece.push(change);
        Ok(())
    }

    fn write(&mut self) -> Result<()> {
        let changes = self.piece.iter();
        let changes = changes.map(|(key, value)| (&key[..], value.as_deref()));
        self.disk.apply(self.table, &changes.collect::<Vec<_>>())?;
        self.piece.clear();
        self.bytes = 0;
        Ok(())
    }
}

impl Sink for Direct<'_> {
    fn push(&mut self, table: Table, key: &[u8], value: Option<&[u8]>) -> Result<()> {
        self.add(table, (key.to_vec(), value.map(<[u8]>::to_vec)))
    }

    fn push_together(&mut self, table: Table, changes: &[ByteChange]) -> Result<()> {
        let mut changes = changes.iter().cloned();
        changes.try_for_each(|change| self.add(table, change))
    }
}
