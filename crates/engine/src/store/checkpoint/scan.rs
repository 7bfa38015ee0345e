//! A point-in-time scan of the checkpoint, which runs while new checkpoints are written.
//!
//! Before a checkpoint changes a key that the scan has not reached, it saves the old value. Keys after the table's last
//! key at the start of the scan are new and need no saving; with time-ordered uuids, that is nearly all of them.

use std::collections::BTreeMap;
use std::ops::Bound;

use super::raw_rows::{ByteBound, ByteRow};
use super::sled_trees::Trees;
use crate::store::error::Result;
use crate::store::rows::Table;

pub(in crate::store) const BATCH_ROWS: usize = 256;
/// A batch ends once its values reach this many bytes, since payloads and stored responses can be large.
pub(in crate::store) const BATCH_BYTES: usize = 1024 * 1024;

/// Rows of one table, in key order.
pub type ScannedRows = (Table, Vec<ByteRow>);

/// The progress of a scan.
#[derive(Debug)]
pub struct Scan {
    /// The tables that are still to be read. The first one is being read.
    todo: Vec<TableScan>,
}

#[derive(Debug)]
struct TableScan {
    table: Table,
    /// The last key that was read.
    after: Option<sled::IVec>,
    /// The last key that the table had when the scan began.
    last: sled::IVec,
    /// The old values of changed keys that the scan has not reached yet; `None` if a key didn't exist.
    saved: BTreeMap<Vec<u8>, Option<sled::IVec>>,
    saved_bytes: usize,
}

impl Scan {
    /// Begins at the first row.
    pub fn new(trees: &Trees) -> Result<Self> {
        let mut todo = Vec::new();
        for table in Table::IN_SNAPSHOT {
            if let Some(last) = trees.last_key(table)? {
                todo.push(TableScan {
                    table,
                    after: None,
                    last,
                    saved: BTreeMap::new(),
                    saved_bytes: 0,
                });
            }
        }
        Ok(Self { todo })
    }

    /// Saves the values of keys that are about to change.
    pub fn save_old_values<'a>(
        &mut self,
        trees: &Trees,
        table: Table,
        keys: impl Iterator<Item = &'a [u8]>,
    ) -> Result<()> {
        let Some(part) = self.todo.iter_mut().find(|part| part.table == table) else {
            return Ok(());
        };
        for key in keys {
            let behind = part.after.as_ref().is_some_and(|after| key <= &after[..]);
            if behind || key > &part.last[..] || part.saved.contains_key(key) {
                continue;
            }
            let old = trees.get_bytes(table, key)?;
            part.saved_bytes += row_bytes(key, old.as_ref());
            part.saved.insert(key.to_vec(), old);
        }
        Ok(())
    }

    /// The next rows; none when all were read.
    pub fn next_rows(&mut self, trees: &Trees) -> Result<Option<ScannedRows>> {
        let Some(part) = self.todo.first_mut() else {
            return Ok(None);
        };
        let table = part.table;
        let (rows, done) = part.read(trees)?;
        if done {
            self.todo.remove(0);
        }
        Ok(Some((table, rows)))
    }

    /// The bytes of old values that are in memory.
    pub fn saved_bytes(&self) -> usize {
        self.todo.iter().map(|part| part.saved_bytes).sum()
    }
}

impl TableScan {
    /// The next rows, and whether they are the last ones.
    fn read(&mut self, trees: &Trees) -> Result<(Vec<ByteRow>, bool)> {
        let from: ByteBound<'_> = match &self.after {
            Some(after) => Bound::Excluded(after),
            None => Bound::Unbounded,
        };
        let to: ByteBound<'_> = Bound::Included(&self.last);
        let (rows, done) = trees.read_page(self.table, from, to, BATCH_ROWS, BATCH_BYTES)?;
        let upto = match rows.last() {
            Some((key, _)) if !done => key.clone(),
            _ => self.last.clone(),
        };
        let mut merged: BTreeMap<_, _> = rows.into_iter().collect();
        while let Some(saved) = self.saved.first_entry() {
            if saved.key()[..] > upto[..] {
                break;
            }
            let (key, old) = saved.remove_entry();
            self.saved_bytes -= row_bytes(&key, old.as_ref());
            match old {
                Some(old) => drop(merged.insert(key.into(), old)),
                None => drop(merged.remove(&key[..])),
            }
        }
        self.after = Some(upto);
        Ok((merged.into_iter().collect(), done))
    }
}

fn row_bytes(key: &[u8], old: Option<&sled::IVec>) -> usize {
    key.len() + old.map_or(0, |old| old.len())
}
