//! Statistics: the events of each minute, hour and day, by queue, state, worker and function.
//!
//! Statistics are updated with each change and are part of the replicated state: their rows are in the state hash, the
//! checkpoint and the snapshot. They use the replicated clock. Changes are recorded only in the open (current) minute.
//! When it ends, its rows are added to those of its hour and its day. The rows of an hour or day therefore exclude the
//! open minute, and readers add it.
//!
//! Memory is bounded in three ways. Slots expire ([`Resolution::retained_slots`]). A slot holds at most 500 lanes and
//! 500 workers, and all others share an overflow row. Each resolution has a maximum number of rows, beyond which its
//! oldest slots are dropped and a marker row records that ([`SubjectKind::Dropped`]). The sums over all lanes have
//! their own slots (`sums`), and so do functions (`functions`).

mod clock_rewind;
mod functions;
mod open_minute;
mod record;
mod sums;
#[cfg(test)]
mod tests;
mod window;

use std::collections::BTreeMap;

use crate::store::change::Change;
pub use crate::store::rows::stats::{
    Event, Flow, Flows, Histogram, Resolution, SlotKey, StatsCell, StatsKey, Subject, SubjectKind,
    hash,
};
use crate::version;
pub(super) use record::is_throttled;
pub use window::Window;

use open_minute::{MAX_SUBJECTS, OpenMinute};

/// All statistics.
#[derive(Clone, Debug)]
pub struct Stats {
    open: OpenMinute,
    closed: BTreeMap<SlotKey, ClosedSlot>,
    /// How many rows each resolution's closed slots have.
    cells: BTreeMap<Resolution, usize>,
    /// Keys of rows that were added, changed or removed since the last freeze; there may be duplicates.
    touched: Vec<StatsKey>,
}

/// The rows of a closed slot.
#[derive(Clone, Debug, Default)]
struct ClosedSlot {
    rows: BTreeMap<Subject, SlotRow>,
    lanes: usize,
    workers: usize,
}

#[derive(Clone, Debug)]
struct SlotRow {
    cell: StatsCell,
    /// Its contribution to the state hash.
    hash: u64,
    /// Whether it changed since the last freeze.
    is_dirty: bool,
}

/// The changed rows for the next checkpoint; `None` removes a row.
pub type FrozenStats = Vec<(StatsKey, Option<StatsCell>)>;

impl Default for Stats {
    fn default() -> Self {
        Self::new(BTreeMap::new(), 0)
    }
}

impl PartialEq for Stats {
    fn eq(&self, other: &Self) -> bool {
        self.rows().eq(other.rows())
    }
}

impl Eq for Stats {}

impl Stats {
    /// Restores the statistics from the rows of a checkpoint whose wall time is `clock_ns`.
    pub fn new(rows: BTreeMap<StatsKey, StatsCell>, clock_ns: i64) -> Self {
        let open = Resolution::Minute.slot_of(clock_ns);
        let mut figures = Self {
            open: OpenMinute::new(open),
            closed: BTreeMap::new(),
            cells: BTreeMap::new(),
            touched: Vec::new(),
        };
        for (key, cell) in rows {
            if key.slot == open {
                figures.open.restore(key.subject, cell);
            } else {
                let hash = hash(&key, &cell);
                figures.insert_row(
                    key,
                    SlotRow {
                        cell,
                        hash,
                        is_dirty: false,
                    },
                );
            }
        }
        figures
    }

    /// All rows, in key order.
    pub fn rows(&self) -> impl Iterator<Item = (StatsKey, &StatsCell)> {
        let closed = |(slot, rows)| {
            let slot: &SlotKey = slot;
            let rows: &ClosedSlot = rows;
            let rows = rows.rows.iter();
            rows.map(|(subject, row)| (*slot, subject, &row.cell))
        };
        let open = self.open.rows();
        let open = open.map(|(subject, cell)| (self.open.slot, subject, cell));
        let before = self.closed.range(..self.open.slot).flat_map(closed);
        let after = self.closed.range(self.open.slot..).flat_map(closed);
        let rows = before.chain(open).chain(after);
        rows.map(|(slot, subject, cell)| {
            let subject = subject.clone();
            (StatsKey { slot, subject }, cell)
        })
    }

    /// Advances to the replicated clock. Returns the state hash delta. `unfinished` is the number of tasks that are
    /// neither finished nor dead, in cluster versions that keep sums.
    pub fn advance(&mut self, clock_ns: i64, unfinished: Option<u64>) -> u64 {
        let slot = Resolution::Minute.slot_of(clock_ns);
        if slot == self.open.slot {
            return 0;
        }
        let mut delta = self.close_minute(slot, unfinished);
        for resolution in Resolution::ALL
            .into_iter()
            .flat_map(|all| [all, all.sums(), all.functions()])
        {
            let first = resolution.first_retained(clock_ns);
            while let Some(old) = self.oldest_slot(resolution)
                && old < first
            {
                delta = delta.wrapping_sub(self.remove_slot(old));
            }
            delta = delta.wrapping_add(self.evict_oldest(resolution));
        }
        delta
    }

    /// Records a change made at wall time `now_ns`, following the rules of this cluster version.
    pub fn record(&mut self, change: &Change, now_ns: i64, version: u32) {
        record::record_change(&mut self.open, change, now_ns, version);
        if version::FIRST_FAILURE_COUNTS.is_in(version) {
            record::record_first_failure(&mut self.open, change);
        }
        if version::WAIT_TIMEOUT_COUNTS.is_in(version) {
            record::record_wait_timeout(&mut self.open, change);
        }
        if version::MOVE_COUNTS.is_in(version) {
            record::record_stage_move(&mut self.open, change);
        }
        if version::ACTIVITY_DETAILS.is_in(version) {
            record::record_details(&mut self.open, change, now_ns);
        }
        if version::FUNCTION_STATISTICS.is_in(version) {
            self.record_function(change, now_ns, version);
        }
    }

    /// Ends a log entry. Returns the state hash delta of the changes that it recorded.
    pub fn end_entry(&mut self) -> u64 {
        self.open.end_entry(&mut self.touched)
    }

    /// Returns the rows that changed since the last freeze.
    pub fn freeze(&mut self) -> FrozenStats {
        let mut touched = std::mem::take(&mut self.touched);
        touched.sort_unstable();
        touched.dedup();
        let rows = touched.into_iter().map(|key| {
            let cell = if key.slot == self.open.slot {
                self.open.freeze(&key.subject)
            } else {
                let slot = self.closed.get_mut(&key.slot);
                let row = slot.and_then(|slot| slot.rows.get_mut(&key.subject));
                row.map(|row| {
                    row.is_dirty = false;
                    &row.cell
                })
            };
            let cell = cell.cloned();
            (key, cell)
        });
        rows.collect()
    }

    /// Adds the open minute's rows to its hour and its day, and opens another minute.
    fn close_minute(&mut self, next: SlotKey, unfinished: Option<u64>) -> u64 {
        let minute = self.open.slot;
        let mut delta = unfinished.map_or(0, |unfinished| self.close_sums(unfinished));
        for entry in self.open.rotate(next) {
            if matches!(
                entry.subject.kind,
                SubjectKind::Function | SubjectKind::OtherFunctions
            ) {
                delta = delta.wrapping_add(self.close_function(minute, entry));
                continue;
            }
            for resolution in [Resolution::Hour, Resolution::Day] {
                let slot = resolution.slot_of(minute.begin_ns());
                let added = self.merge(slot, &entry.subject, &entry.cell);
                delta = delta.wrapping_add(added);
            }
            let key = StatsKey {
                slot: minute,
                subject: entry.subject,
            };
            let row = SlotRow {
                cell: entry.cell,
                hash: entry.hash,
                is_dirty: entry.is_dirty,
            };
            self.insert_row(key, row);
        }
        delta.wrapping_add(self.limit_functions(minute))
    }

    /// Adds statistics to a closed slot's row. Returns the state hash delta.
    fn merge(&mut self, slot: SlotKey, subject: &Subject, cell: &StatsCell) -> u64 {
        self.update_row(slot, subject, |row| row.merge(cell))
    }

    /// Modifies a closed slot's row, creating it if necessary. Returns the state hash delta.
    fn update_row(
        &mut self,
        slot: SlotKey,
        subject: &Subject,
        change: impl FnOnce(&mut StatsCell),
    ) -> u64 {
        let subject = self
            .closed
            .entry(slot)
            .or_default()
            .subject_or_overflow(subject);
        let key = StatsKey { slot, subject };
        let slot = self.closed.entry(slot).or_default();
        let Some(row) = slot.rows.get_mut(&key.subject) else {
            let mut cell = StatsCell::default();
            change(&mut cell);
            let hash = hash(&key, &cell);
            self.touched.push(key.clone());
            self.insert_row(
                key,
                SlotRow {
                    cell,
                    hash,
                    is_dirty: true,
                },
            );
            return hash;
        };
        change(&mut row.cell);
        let before = std::mem::replace(&mut row.hash, hash(&key, &row.cell));
        let delta = row.hash.wrapping_sub(before);
        if !std::mem::replace(&mut row.is_dirty, true) {
            self.touched.push(key);
        }
        delta
    }

    /// Inserts a new row.
    fn insert_row(&mut self, key: StatsKey, row: SlotRow) {
        *self.cells.entry(key.slot.resolution).or_default() += 1;
        let slot = self.closed.entry(key.slot).or_default();
        match key.subject.kind {
            SubjectKind::Lane => slot.lanes += 1,
            SubjectKind::Worker => slot.workers += 1,
            _ => {}
        }
        slot.rows.insert(key.subject, row);
    }

    /// Removes a slot. Returns its rows' contribution to the state hash.
    fn remove_slot(&mut self, key: SlotKey) -> u64 {
        let rows = self.closed.remove(&key).unwrap_or_default().rows;
        if let Some(cells) = self.cells.get_mut(&key.resolution) {
            *cells = cells.saturating_sub(rows.len());
        }
        let mut hashes = 0u64;
        for (subject, row) in rows {
            hashes = hashes.wrapping_add(row.hash);
            let slot = key;
            self.touched.push(StatsKey { slot, subject });
        }
        hashes
    }

    fn oldest_slot(&self, resolution: Resolution) -> Option<SlotKey> {
        let first = SlotKey {
            resolution,
            number: 0,
        };
        let (oldest, _) = self.closed.range(first..).next()?;
        (oldest.resolution == resolution).then_some(*oldest)
    }

    /// Drops the oldest slots while a resolution has too many rows, and leaves a marker in the last dropped slot.
    /// Returns the state hash delta.
    fn evict_oldest(&mut self, resolution: Resolution) -> u64 {
        let mut delta = self.thin_oldest_functions(resolution);
        let mut dropped = None;
        while self.cells.get(&resolution).copied().unwrap_or(0) > resolution.max_cells()
            && let Some(old) = self.oldest_slot(resolution)
        {
            delta = delta.wrapping_sub(self.remove_slot(old));
            dropped = Some(old);
        }
        if let Some(slot) = dropped {
            let note = Subject::unnamed(SubjectKind::Dropped);
            delta = delta.wrapping_add(self.merge(slot, &note, &StatsCell::default()));
        }
        delta
    }
}

impl ClosedSlot {
    /// The subject itself if it has a row or the slot can hold another; otherwise the subject of the overflow row.
    fn subject_or_overflow(&self, subject: &Subject) -> Subject {
        let (count, other) = match subject.kind {
            SubjectKind::Lane => (self.lanes, SubjectKind::OtherLanes),
            SubjectKind::Worker => (self.workers, SubjectKind::OtherWorkers),
            _ => return subject.clone(),
        };
        match count < MAX_SUBJECTS || self.rows.contains_key(subject) {
            true => subject.clone(),
            false => Subject::unnamed(other),
        }
    }
}
