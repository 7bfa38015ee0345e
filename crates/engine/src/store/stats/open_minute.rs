//! The open minute: the current minute by the replicated clock, and the only one in which changes are recorded.
//!
//! Most changes concern the same lane and worker as a recent one, so the last few rows are tried first, and most names
//! compare equal by pointer. Hashes are updated once per log entry.

use std::collections::BTreeMap;

use crate::store::rows::Name;
use crate::store::rows::encoding::hash_with;
use crate::store::rows::stats::{SlotKey, StatsCell, StatsKey, Subject, SubjectKind, key_hash};

/// The maximum number of lanes, and of workers, per slot; all others share an overflow row.
pub(super) const MAX_SUBJECTS: usize = 500;
/// How many recent rows are tried before the index.
const RECENT_ROWS: usize = 4;

/// A row and its bookkeeping.
#[derive(Clone, Debug)]
pub(super) struct OpenRow {
    pub subject: Subject,
    pub cell: StatsCell,
    key_hash: u64,
    /// The row's contribution to the state hash; 0 until it is first hashed.
    pub hash: u64,
    /// Whether it changed since the last freeze.
    pub is_dirty: bool,
    /// Whether the current log entry changed it.
    is_booked: bool,
}

/// The open minute.
#[derive(Clone, Debug)]
pub(super) struct OpenMinute {
    pub slot: SlotKey,
    entries: Vec<OpenRow>,
    index: BTreeMap<Subject, usize>,
    recent: [usize; RECENT_ROWS],
    turn: usize,
    booked: Vec<usize>,
    lanes: usize,
    workers: usize,
    /// The rows of functions by queue and name, which are found without allocating a subject.
    function_index: BTreeMap<Name, BTreeMap<Name, usize>>,
    pub functions: usize,
    nobody: Name,
    /// A buffer for hashing.
    room: Vec<u8>,
}

/// Identifies a row.
#[derive(Clone, Copy)]
pub(super) struct SubjectRef<'a> {
    pub queue: &'a Name,
    pub state: &'a Name,
    /// None for a lane.
    pub worker: Option<&'a Name>,
}

impl OpenMinute {
    pub fn new(slot: SlotKey) -> Self {
        Self {
            slot,
            entries: Vec::new(),
            index: BTreeMap::new(),
            recent: [0; RECENT_ROWS],
            turn: 0,
            booked: Vec::new(),
            lanes: 0,
            workers: 0,
            function_index: BTreeMap::new(),
            functions: 0,
            nobody: Name::default(),
            room: Vec::new(),
        }
    }

    /// The row in which to record an event. Its hash is updated at the end of the log entry.
    pub fn cell_mut(&mut self, names: SubjectRef<'_>) -> Option<&mut StatsCell> {
        let at = self.find(names);
        self.cell_at(at)
    }

    /// The position of a function's row.
    pub fn find_function(&self, queue: &str, function: &str) -> Option<usize> {
        self.function_index.get(queue)?.get(function).copied()
    }

    /// Like `cell_mut`, for a position.
    pub fn cell_at(&mut self, at: usize) -> Option<&mut StatsCell> {
        let entry = self.entries.get_mut(at)?;
        if !entry.is_booked {
            entry.is_booked = true;
            self.booked.push(at);
        }
        Some(&mut entry.cell)
    }

    fn find(&mut self, names: SubjectRef<'_>) -> usize {
        let worker = names.worker.unwrap_or(&self.nobody);
        let kind = match names.worker {
            Some(_) => SubjectKind::Worker,
            None => SubjectKind::Lane,
        };
        for at in self.recent {
            if let Some(OpenRow { subject, .. }) = self.entries.get(at)
                && subject.kind == kind
                && subject.state == *names.state
                && subject.queue == *names.queue
                && subject.worker == *worker
            {
                return at;
            }
        }
        let subject = Subject {
            kind,
            queue: names.queue.clone(),
            state: names.state.clone(),
            worker: worker.clone(),
        };
        let at = self.index.get(&subject).copied();
        let at = at.unwrap_or_else(|| self.add(subject));
        self.recent[self.turn % RECENT_ROWS] = at;
        self.turn = self.turn.wrapping_add(1);
        at
    }

    /// Adds a row for a new subject, or finds the overflow row if the slot is full.
    fn add(&mut self, subject: Subject) -> usize {
        let (count, other) = match subject.kind {
            SubjectKind::Worker => (&mut self.workers, SubjectKind::OtherWorkers),
            _ => (&mut self.lanes, SubjectKind::OtherLanes),
        };
        let subject = if *count < MAX_SUBJECTS {
            *count += 1;
            subject
        } else {
            Subject::unnamed(other)
        };
        self.find_or_push(subject)
    }

    /// The position of a subject's row, which is added regardless of any limit.
    pub fn find_or_push(&mut self, subject: Subject) -> usize {
        match self.index.get(&subject) {
            Some(at) => *at,
            None => self.push(subject, StatsCell::default()),
        }
    }

    fn push(&mut self, subject: Subject, cell: StatsCell) -> usize {
        let key = StatsKey {
            slot: self.slot,
            subject: subject.clone(),
        };
        let at = self.entries.len();
        self.index.insert(subject.clone(), at);
        if subject.kind == SubjectKind::Function {
            let in_queue = self.function_index.entry(subject.queue.clone());
            in_queue.or_default().insert(subject.worker.clone(), at);
            self.functions += 1;
        }
        self.entries.push(OpenRow {
            subject,
            cell,
            key_hash: key_hash(&key),
            hash: 0,
            is_dirty: false,
            is_booked: false,
        });
        at
    }

    /// Adds a row from a checkpoint.
    pub fn restore(&mut self, subject: Subject, cell: StatsCell) {
        match subject.kind {
            SubjectKind::Lane => self.lanes += 1,
            SubjectKind::Worker => self.workers += 1,
            _ => {}
        }
        let at = self.push(subject, cell);
        if let Some(entry) = self.entries.get_mut(at) {
            entry.hash = hash_with(entry.key_hash, &entry.cell, &mut self.room);
        }
    }

    /// Ends a log entry. Returns the state hash delta of the changes that it recorded. The keys of rows that changed
    /// for the first time since the last freeze are added to `touched`.
    pub fn end_entry(&mut self, touched: &mut Vec<StatsKey>) -> u64 {
        let mut delta = 0u64;
        for at in self.booked.drain(..) {
            let Some(entry) = self.entries.get_mut(at) else {
                continue;
            };
            entry.is_booked = false;
            let hash = hash_with(entry.key_hash, &entry.cell, &mut self.room);
            delta = delta.wrapping_add(hash).wrapping_sub(entry.hash);
            entry.hash = hash;
            if !entry.is_dirty {
                entry.is_dirty = true;
                touched.push(StatsKey {
                    slot: self.slot,
                    subject: entry.subject.clone(),
                });
            }
        }
        delta
    }

    /// All rows, in order.
    pub fn rows(&self) -> impl Iterator<Item = (&Subject, &StatsCell)> {
        let entries = self.index.values().filter_map(|at| self.entries.get(*at));
        entries.map(|entry| (&entry.subject, &entry.cell))
    }

    /// Returns a row, and marks it as frozen.
    pub fn freeze(&mut self, subject: &Subject) -> Option<&StatsCell> {
        let entry = self.entries.get_mut(*self.index.get(subject)?)?;
        entry.is_dirty = false;
        Some(&entry.cell)
    }

    /// Opens another minute, and returns the rows of this one. They are sorted, since the order in which they were added
    /// does not survive a restart.
    pub fn rotate(&mut self, slot: SlotKey) -> Vec<OpenRow> {
        let next = Self {
            room: std::mem::take(&mut self.room),
            ..Self::new(slot)
        };
        let mut entries = std::mem::replace(self, next).entries;
        entries.sort_unstable_by(|a, b| a.subject.cmp(&b.subject));
        entries
    }
}
