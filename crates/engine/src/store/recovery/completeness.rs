//! Verifies that a checkpoint is complete before the node uses it.
//!
//! After corruption in the middle of its file, sled can open without an error while arbitrary pages of any tree are
//! missing or reverted. Each startup therefore reads every table once. The rows' hashes must add up to the state hash.
//! Each index is compared with the entries that the rows imply, using an order-independent checksum that needs no
//! lookups and only constant memory.

use std::sync::mpsc;
use std::thread;

use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_64;

use crate::simulation;
use crate::store::blobs::stub::{self, RowOutline};
use crate::store::checkpoint::database::{Checkpoint, decode_row};
use crate::store::checkpoint::{chunk, label_trie};
use crate::store::error::{Result, StoreError};
use crate::store::ledger::counts::Counts;
use crate::store::memtable::state::StateSizes;
use crate::store::memtable::task_lists::{archived_lane, for_each_live_lane};
use crate::store::progress::{ProgressReporter, ProgressTracker};
use crate::store::row_block;
use crate::store::rows::key::RowKey;
use crate::store::rows::schema::{self, Expiries, Leases, Unique};
use crate::store::rows::{
    ClaimOrder, Deadline, IndexEntry, IndexKey, Name, Record, Table, Task, TaskLabels, lane_name,
};
use crate::store::snapshot::check::RowChecksum;

/// The tables derived from the rows, other than the counts.
const INDEX_TABLES: [Table; 7] = [
    Table::Labels,
    Table::Ready,
    Table::Deadlines,
    Table::Listed,
    Table::Unique,
    Table::Leases,
    Table::Expiries,
];
/// Rows pass from the reading thread to the checking one in blocks of this size.
const BLOCK_BYTES: usize = 256 << 10;
const BLOCKS_AHEAD: usize = 8;

/// Reads the whole checkpoint. Returns the sizes of its rows.
///
/// # Errors
/// If rows or index entries are missing, outdated or corrupt, or can't be read.
pub fn check(disk: &Checkpoint, report: &ProgressReporter) -> Result<StateSizes> {
    let stored = disk.header()?;
    let mut eta = ProgressTracker::new(
        "verifying the checkpoint",
        stored.held_bytes,
        report.clone(),
    );
    let (mut check, mut bytes) = (Checker::default(), 0);
    for_each_block(disk, |block| {
        eta.update(bytes);
        let malformed = || disk.corruption_error("malformed rows");
        let (table, rows) = row_block::parse(block).ok_or_else(malformed)?;
        rows.into_iter().try_for_each(|(key, value)| {
            let value = value.unwrap_or_default();
            bytes += (key.len() + stub::row_bytes(table, key, value)) as u64;
            check.add(disk, table, key, value)
        })
    })?;
    let whole = check.rows.check(stored.header.state_hash);
    whole.map_err(|why| disk.corruption_error(why))?;
    let counts: Counts = disk.rows::<schema::Counts>().collect::<Result<_>>()?;
    if counts != check.counts {
        return Err(disk.corruption_error("its counts do not match its rows"));
    }
    match INDEX_TABLES
        .iter()
        .find(|table| check.found.get(**table) != check.implied.get(**table))
    {
        Some(table) => Err(disk.corruption_error(&format!(
            "its index {:?} does not match its rows",
            table.name()
        ))),
        None => Ok(check.sizes),
    }
}

/// Passes all rows to `visit`. Reading and checking take about equally long, so another thread reads.
fn for_each_block(disk: &Checkpoint, mut visit: impl FnMut(&[u8]) -> Result<()>) -> Result<()> {
    if simulation::is_enabled() {
        return read_blocks(disk, |block| visit(&block));
    }
    thread::scope(|scope| {
        let (blocks, received) = mpsc::sync_channel(BLOCKS_AHEAD);
        let failed = |why: &str| StoreError::Checkpoint(format!("verification failed: {why}"));
        let send = move |block| {
            blocks
                .send(block)
                .map_err(|_| failed("the verifier has stopped"))
        };
        let reader = thread::Builder::new().name("verify".to_owned());
        let reader = reader.spawn_scoped(scope, || read_blocks(disk, send));
        let reader = reader.map_err(|error| failed(&error.to_string()))?;
        received.into_iter().try_for_each(|block| visit(&block))?;
        reader
            .join()
            .map_err(|_| failed("the reader thread panicked"))?
    })
}

fn read_blocks(disk: &Checkpoint, mut pass_on: impl FnMut(Vec<u8>) -> Result<()>) -> Result<()> {
    for table in Table::IN_SNAPSHOT.into_iter().chain(INDEX_TABLES) {
        let mut block = vec![table.number()];
        disk.for_each_row(table, |key, value| {
            row_block::append(&mut block, key, Some(value));
            match block.len() < BLOCK_BYTES {
                true => Ok(()),
                false => pass_on(std::mem::replace(&mut block, vec![table.number()])),
            }
        })?;
        pass_on(block)?;
    }
    Ok(())
}

#[derive(Default)]
struct Checker {
    rows: RowChecksum,
    counts: Counts,
    sizes: StateSizes,
    /// The index entries that the rows imply.
    implied: IndexSums,
    /// The index entries that the checkpoint holds.
    found: IndexSums,
}

impl Checker {
    fn add(&mut self, disk: &Checkpoint, table: Table, key: &[u8], value: &[u8]) -> Result<()> {
        match table {
            Table::Ready => return self.found.add_chunk::<ClaimOrder>(key, value),
            Table::Deadlines => return self.found.add_chunk::<Deadline>(key, value),
            Table::Listed => return self.found.add_chunk::<Uuid>(key, value),
            Table::Labels => self
                .found
                .add_hash(table, label_trie::node_checksum(key, value)?),
            Table::Unique => self.found.add(table, &decode_row::<Unique>(key, value)?),
            Table::Leases => self.found.add(table, &decode_row::<Leases>(key, value)?),
            Table::Expiries => {
                let (expiry, footprint) = decode_row::<Expiries>(key, value)?;
                self.found.add(table, &(expiry, footprint.hash));
            }
            _ => {
                let row = RowOutline::decode(table, key, value)?;
                row.stub.iter().for_each(|stub| disk.blobs.register(stub));
                self.add_row(&row);
            }
        }
        Ok(())
    }

    fn add_row(&mut self, outline: &RowOutline) {
        let record = &outline.record;
        self.rows.add(outline);
        self.sizes.add_row(record);
        match record {
            Record::Live(task) => self.add_live(task),
            Record::Archived(task) => {
                let (queue, lane) = archived_lane(&task.queue);
                self.implied
                    .add_entry((queue, lane), task.uuid, TaskLabels::list_value(task));
                self.implied.add_labels(task, true);
            }
            Record::Expiring(key, row) => {
                let entry = (row.expiry(key), outline.hash);
                self.implied.add(Table::Expiries, &entry);
            }
            Record::Bucket(..) | Record::Document(..) | Record::Figure(..) | Record::Link(..) => {}
        }
    }

    fn add_live(&mut self, task: &Task) {
        let (sums, uuid) = (&mut self.implied, task.uuid);
        self.counts.add_task(task);
        sums.add_labels(task, false);
        for_each_live_lane(
            (&task.queue, &task.current_state, &task.extras.run),
            |queue, lane| {
                sums.add_entry((queue, lane), uuid, uuid);
            },
        );
        for entry in task.index_entries().into_iter().flatten() {
            match entry {
                IndexEntry::Ready {
                    queue,
                    state,
                    group,
                    place,
                } => {
                    sums.add_entry((queue, &lane_name(state, group)), place, uuid);
                }
                IndexEntry::Timer { queue, timer, due } => {
                    sums.add_entry((queue, timer.lane()), due, uuid)
                }
                IndexEntry::Unique { queue, key } => {
                    sums.add(Table::Unique, &((queue.clone(), key.clone()), uuid))
                }
                IndexEntry::Leased { session, from_one } => {
                    sums.add(Table::Leases, &((session.clone(), from_one), uuid))
                }
            }
        }
    }
}

/// For each table, the wrapping sum of the hashes of its entries.
#[derive(Default)]
struct IndexSums {
    sums: [u64; Table::ALL.len()],
    buffer: Vec<u8>,
}

impl IndexSums {
    fn get(&self, table: Table) -> u64 {
        self.sums[usize::from(table.number())]
    }

    fn add(&mut self, table: Table, entry: &impl RowKey) {
        entry.write(&mut self.buffer);
        self.add_hash(table, xxh3_64(&self.buffer));
        self.buffer.clear();
    }

    fn add_hash(&mut self, table: Table, hash: u64) {
        let sum = &mut self.sums[usize::from(table.number())];
        *sum = sum.wrapping_add(hash);
    }

    fn add_labels(&mut self, task: &Task, is_archived: bool) {
        if let Some(labels) = TaskLabels::of(task) {
            labels.for_each_entry(&task.queue, is_archived, |entry| {
                self.add_hash(Table::Labels, label_trie::entry_checksum(entry));
            });
        }
    }

    fn add_entry<K: IndexKey>(&mut self, (queue, lane): (&Name, &Name), key: K, uuid: Uuid) {
        queue.write(&mut self.buffer);
        lane.write(&mut self.buffer);
        self.add(K::TABLE, &(key, uuid));
    }

    fn add_chunk<K: IndexKey>(&mut self, mut key: &[u8], value: &[u8]) -> Result<()> {
        let malformed = || StoreError::corrupt(K::TABLE.name(), "malformed key");
        let (queue, lane) = <(Name, Name)>::read(&mut key).ok_or_else(malformed)?;
        for (key, uuid) in chunk::decode::<K>(key, value)?.entries {
            self.add_entry((&queue, &lane), key, uuid);
        }
        Ok(())
    }
}
