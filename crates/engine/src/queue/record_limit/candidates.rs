//! Finds the oldest records of a namespace that may be evicted.
//!
//! An index by time of writing would double the rows of all records, even far below the limit. Instead, the leader
//! scans the namespace and keeps the keys of the oldest. Later writes are newer, so that list is valid until it is used
//! up. Its length grows with the namespace, which keeps the cost of the scans per evicted record constant.

use std::collections::BTreeSet;

use xxhash_rust::xxh3::xxh3_64;

use super::celery;
use crate::proto::durable::{self, StoredRecord};
use crate::queue::base::expiry_index::find_footprint;
use crate::queue::records;
use crate::store::rows::{ExpiringKey, Expiry, Name};
use crate::store::{StoreError, View};

/// Younger records are spared. Celery's backend retries a rejected write for longer, so a burst only slows it down.
const MIN_AGE_NS: i64 = 30_000_000_000;
/// One step of a scan reads at most this many rows, and ends once it has read this many bytes.
const STEP_ROWS: usize = 128;
const STEP_BYTES: usize = 1 << 20;
/// The list's memory is the namespace's size divided by this, up to a maximum.
const MEMORY_DIVISOR: u64 = 32;
const MAX_MEMORY_BYTES: u64 = 64 << 20;
/// The memory of a listed row, without its key.
const ROW_MEMORY_BYTES: u64 = 64;

/// The result of a scan.
#[derive(Default)]
pub struct Candidates {
    /// By time of writing.
    oldest: BTreeSet<(i64, Expiry)>,
    /// The hashed keys of the results that running chords need.
    needed: BTreeSet<u64>,
}

impl Candidates {
    /// Whether another scan is required.
    pub fn is_empty(&self) -> bool {
        self.oldest.is_empty()
    }

    /// Examines up to `limit` candidates, oldest first, until `excess` is used up. Returns the rows to delete.
    ///
    /// # Errors
    /// If the store can't read a row.
    pub fn take(
        &mut self,
        view: &dyn View,
        excess: &mut u64,
        limit: u32,
    ) -> Result<Vec<durable::ExpiringKey>, StoreError> {
        let (mut rows, mut examined) = (Vec::new(), 0);
        while *excess > 0
            && examined < limit
            && let Some((_, expiry)) = self.oldest.pop_first()
        {
            examined += 1;
            if let Some(footprint) = find_footprint(view, &expiry)?
                && !is_needed(view, &self.needed, &expiry.key)?
            {
                *excess = excess.saturating_sub(footprint.disk_bytes());
                rows.push(durable::ExpiringKey {
                    key: expiry.key.to_string(),
                    expires_ns: expiry.expires_ns,
                });
            }
        }
        Ok(rows)
    }
}

fn is_needed(view: &dyn View, needed: &BTreeSet<u64>, row_key: &str) -> Result<bool, StoreError> {
    let Some(ExpiringKey::Record(namespace, key, "")) = ExpiringKey::parse(row_key) else {
        return Ok(false);
    };
    Ok(needed.contains(&xxh3_64(key.as_bytes()))
        || match celery::chord_of(key) {
            Some(chord) => records::get(view, &records::row_key(namespace, &chord))?.is_some(),
            None => false,
        })
}

/// A scan of one namespace. The state may change between its steps.
pub struct Scan {
    namespace: Name,
    after: Name,
    started_wall_ns: i64,
    found: Candidates,
    memory_bytes: u64,
    max_memory_bytes: u64,
    /// The oldest row that didn't fit in the list. A newer one with a shorter key must not overtake it.
    dropped_ns: i64,
    /// A scan reaches chords after their results, which could therefore fill the list each time.
    needed_before: BTreeSet<u64>,
    /// Whether the current record is a chord with a saved header.
    has_header: bool,
    step_bytes: usize,
}

impl Scan {
    /// Starts a scan of a namespace of this size. `previous` is the result of its last scan, or empty.
    pub fn new(namespace: Name, bytes: u64, wall_ns: i64, previous: Candidates) -> Self {
        Self {
            after: records::row_key(&namespace, ""),
            namespace,
            started_wall_ns: wall_ns,
            found: Candidates::default(),
            memory_bytes: 0,
            max_memory_bytes: (bytes / MEMORY_DIVISOR).min(MAX_MEMORY_BYTES),
            dropped_ns: i64::MAX,
            needed_before: previous.needed,
            has_header: false,
            step_bytes: 0,
        }
    }

    /// Reads the next rows. Returns the result after the last one.
    ///
    /// # Errors
    /// If the store can't read a row.
    pub fn step(&mut self, view: &dyn View) -> Result<Option<Candidates>, StoreError> {
        let mut rows = 0;
        self.step_bytes = 0;
        while rows < STEP_ROWS && self.step_bytes < STEP_BYTES {
            if let Some((name, row)) = view.next_expiring_row(&self.after)?
                && let Some(ExpiringKey::Record(namespace, key, entry)) = ExpiringKey::parse(&name)
                && *namespace == *self.namespace
            {
                let expiry = row.expiry(&name);
                match records::split_entry(entry) {
                    None => self.visit_record(view, key, &records::decode(&row)?, expiry)?,
                    Some(entry) => self.visit_entry(view, key, entry, expiry)?,
                }
                rows += 1;
                self.step_bytes += row.value.len();
                self.after = name.clone();
            } else {
                return Ok(Some(std::mem::take(&mut self.found)));
            }
        }
        Ok(None)
    }

    fn read(&mut self, view: &dyn View, key: &str) -> Result<Option<StoredRecord>, StoreError> {
        let record = records::get(view, &records::row_key(&self.namespace, key))?;
        self.step_bytes += record.as_ref().map_or(0, |record| record.value.len());
        Ok(record)
    }

    fn visit_record(
        &mut self,
        view: &dyn View,
        key: &str,
        record: &StoredRecord,
        expiry: Expiry,
    ) -> Result<(), StoreError> {
        self.has_header = match celery::header_of(key) {
            Some(header) => self.read(view, &header)?.is_some(),
            None => false,
        };
        // A revision in the future was written before an operator set the clock back.
        let is_before_reset =
            record.revision > view.header().now.wall_ns.saturating_add(MIN_AGE_NS);
        let written_ns = match is_before_reset {
            true => i64::MIN.saturating_add(record.revision),
            false => record.revision,
        };
        if record.generation == 0
            && written_ns <= self.started_wall_ns.saturating_sub(MIN_AGE_NS)
            && !is_needed(view, &self.needed_before, &expiry.key)?
        {
            self.add(written_ns, expiry);
        }
        Ok(())
    }

    fn visit_entry(
        &mut self,
        view: &dyn View,
        key: &str,
        (generation, entry): (u64, &str),
        expiry: Expiry,
    ) -> Result<(), StoreError> {
        let record = self.read(view, key)?;
        if record.is_none_or(|record| record.generation != generation) {
            // Its record was deleted, so no client can read it.
            self.add(i64::MIN, expiry);
        } else if self.has_header
            && let Some(result) = celery::result_of(key, entry)
        {
            self.found.needed.insert(xxh3_64(result.as_bytes()));
        }
        Ok(())
    }

    fn add(&mut self, written_ns: i64, expiry: Expiry) {
        if written_ns >= self.dropped_ns {
            return;
        }
        let memory_of = |expiry: &Expiry| ROW_MEMORY_BYTES + expiry.key.len() as u64;
        self.memory_bytes += memory_of(&expiry);
        self.found.oldest.insert((written_ns, expiry));
        while self.memory_bytes > self.max_memory_bytes
            && self.found.oldest.len() > 1
            && let Some((newest_ns, newest)) = self.found.oldest.pop_last()
        {
            self.memory_bytes -= memory_of(&newest);
            self.dropped_ns = newest_ns;
        }
    }
}
