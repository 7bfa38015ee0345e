//! The state: recent changes in memory over the checkpoint.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;

use super::awaited::{Awaited, Wait};
use super::frozen_counts::FrozenCounts;
use super::group_heads::{GroupHeads, HeadSource};
use super::hashes::{HashAt, Hashes};
use super::leases::{self, LeaseFeed, WatchedSessions};
use super::limit_rows::LimitRows;
use super::lists::Outdated;
use super::news::{ClaimNews, Notes};
use super::offers::{Look, Offers};
use super::tables::Tables;
use super::timers::Timers;
use super::traced::Traced;
use super::troubled::{TroubledChange, TroubledNotes};
use crate::store::checkpoint::disk::Checkpoint;
use crate::store::checkpoint::frozen::{Frozen, FrozenList};
use crate::store::error::{Result, StoreError, check_version};
use crate::store::ledger::Ledger;
use crate::store::ledger::counts::Counts;
use crate::store::ledger::documents::Documents;
use crate::store::ledger::history::HistorySize;
use crate::store::rows::{Header, Name, StoredHeader, Task, Timer, schema};
use crate::store::stats::Figures;
use crate::store::view::{TimerRange, View};
use crate::traces::EndedWait;

/// About how much memory a changed key takes, in bytes, …
const KEY_BYTES: usize = 90;
/// … and how much more a changed task or row that expires takes, without its long fields.
const ROW_BYTES: usize = 330;

/// The state behind [`crate::store::Store::lock`].
#[derive(Debug)]
pub struct StoreState {
    pub(in crate::store) ledger: Ledger,
    pub(in crate::store) tables: Tables,
    pub(in crate::store) outdated: Outdated,
    /// The first claimable task of each group.
    pub(in crate::store) group_heads: GroupHeads,
    /// What claims may take of them.
    pub(in crate::store) offers: Offers,
    pub(in crate::store) limit_rows: LimitRows,
    /// Notes where waiting claims may find a task.
    pub(in crate::store) notes: Notes,
    pub(in crate::store) awaited: Awaited<Name>,
    /// The tasks whose end somebody waits for.
    pub(in crate::store) ends: Awaited<Uuid>,
    /// The same of runs.
    pub(in crate::store) run_ends: Awaited<Name>,
    pub(in crate::store) watched: WatchedSessions,
    /// Notes what ends, for traces.
    pub(in crate::store) traced: Traced,
    pub(in crate::store) troubled: TroubledNotes,
    disk: Option<Arc<Checkpoint>>,
    /// The newest cluster version that this node knows.
    pub(in crate::store) known_version: u32,
    /// The live task that was last read from the checkpoint: most changes replace it.
    pub(in crate::store) last_read: RefCell<Option<Arc<Task>>>,
    /// The bytes that the rows in the active overlays take besides their fixed fields.
    pub(in crate::store) loose_bytes: usize,
    pub(in crate::store) held_bytes: u64,
    pub(in crate::store) in_entry: bool,
    /// The header and the counts at the last freeze.
    frozen_header: Header,
    frozen_counts: Counts,
    frozen: bool,
    /// How often a snapshot had replaced the state before this one.
    pub(in crate::store) epoch: u64,
    /// The state hash at some applied log indexes. A state that replaces this one starts without any.
    pub(in crate::store) hashes: Hashes,
    /// When the first change after the last freeze was noticed.
    pub(in crate::store) dirty_since: Option<Duration>,
}

impl StoreState {
    pub(in crate::store) fn new(
        disk: Arc<Checkpoint>,
        history: HistorySize,
        epoch: u64,
        known_version: u32,
    ) -> Result<Self> {
        let StoredHeader { header, held_bytes } = disk.header()?;
        check_version(header.version, known_version)?;
        let counts = disk.all::<schema::Counts>()?;
        let counts: Counts = counts.into_iter().collect();
        let documents = disk.all::<schema::Documents>()?;
        let figures = disk.all::<schema::Figures>()?;
        let ledger = Ledger::new(
            header.clone(),
            counts.clone(),
            Documents::new(documents.into_iter().collect()),
            Figures::new(figures.into_iter().collect(), header.now.wall_ns),
            history,
        )?;
        let mut state = Self {
            ledger,
            tables: Tables {
                timers: Timers::open(&disk)?,
                ..Tables::default()
            },
            outdated: Outdated::default(),
            group_heads: GroupHeads::default(),
            offers: Offers::default(),
            limit_rows: LimitRows::default(),
            notes: Notes::default(),
            awaited: Awaited::default(),
            ends: Awaited::default(),
            run_ends: Awaited::default(),
            watched: WatchedSessions::default(),
            traced: Traced::default(),
            troubled: TroubledNotes::default(),
            disk: Some(disk),
            known_version,
            last_read: RefCell::default(),
            loose_bytes: 0,
            held_bytes,
            in_entry: false,
            frozen_header: header,
            frozen_counts: counts,
            frozen: false,
            epoch,
            hashes: Hashes::default(),
            dirty_since: None,
        };
        state.group_heads = GroupHeads::find(&state.head_source()?)?;
        state.offer(Offers::build)?;
        Ok(state)
    }

    /// From now on, the changes in a session's leases, for this worker stream. Another stream that watches the session on this
    /// node gets no more news.
    pub fn watch_session(&mut self, session: &Name, stream: u64) -> LeaseFeed {
        self.watched.watch(session, stream)
    }

    /// The tasks that a session holds.
    ///
    /// # Errors
    /// If a row can't be read.
    pub fn leases_of(&self, session: &Name) -> Result<Vec<Arc<Task>>> {
        let mut held = Vec::new();
        for name in leases::names_of(session) {
            let mut after = (name.clone(), 0);
            while let Some((key, uuid)) = self.tables.leases.next(Some(&after), self.disk()?)?
                && key.0 == name
            {
                let row = || StoreError::damaged("leases", format!("task {uuid} is no live task"));
                held.push(self.live(uuid)?.ok_or_else(row)?);
                after = key;
            }
        }
        Ok(held)
    }

    /// About how much memory the changes since the last freeze take.
    pub fn active_bytes(&self) -> usize {
        let tables = &self.tables;
        let rows = tables.live.active().put_count()
            + tables.archive.active().put_count()
            + tables.expiring.active().put_count();
        rows * ROW_BYTES
            + (tables.active_keys() + self.outdated.len()) * KEY_BYTES
            + self.loose_bytes
    }

    /// How many tasks changed since the last freeze.
    pub fn active_tasks(&self) -> usize {
        self.tables
            .live
            .active_keys()
            .max(self.tables.archive.active_keys())
    }

    /// The state hash at some log indexes, the last applied one among them.
    pub fn hashes(&self) -> Vec<HashAt> {
        let header = self.header();
        let now = HashAt {
            index: header.position.index,
            hash: header.state_hash,
        };
        // Index 0 means the first log entry or none.
        let now = Some(now).filter(|now| now.index > 0 && !self.in_entry);
        self.hashes.iter().chain(now).collect()
    }

    /// Starts or stops noting which queues and states get new tasks. A state that replaces this one
    /// starts without notes.
    pub fn watch_news(&mut self, is_watched: bool) {
        self.notes.watch(is_watched);
    }

    /// The queues and states that got new tasks since the last call, and the queues that may let more claims through.
    pub fn take_news(&mut self) -> ClaimNews {
        self.notes.take()
    }

    /// The waits and leases that ended since the last call, of tasks that belong to a trace, each with the number of its command.
    pub fn take_ended(&mut self) -> Vec<(usize, EndedWait)> {
        self.traced.take()
    }

    /// How tasks that have failed, died or been requeued changed since the last call. None if some changes are missing, as after the start:
    /// whoever counts these tasks begins anew.
    pub fn take_troubled(&mut self) -> Option<Vec<TroubledChange>> {
        self.troubled.take()
    }

    /// Waits for the answer that will be remembered under that key.
    pub fn await_answer(&mut self, key: &str) -> Wait {
        self.awaited.wait(key.into())
    }

    /// Waits until a task has ended or is dead.
    pub fn await_end(&mut self, uuid: Uuid) -> Wait {
        self.ends.wait(uuid)
    }

    /// Waits until no task of a run is left that may still be worked on.
    pub fn await_run(&mut self, run: &str) -> Wait {
        self.run_ends.wait(run.into())
    }

    /// Whether anything changed since the last freeze.
    pub(in crate::store) fn is_dirty(&self) -> bool {
        self.header() != &self.frozen_header
    }

    /// Whether frozen changes are under way to the checkpoint.
    pub(in crate::store) fn is_frozen(&self) -> bool {
        self.frozen
    }

    /// Whether a freeze is possible now: between entries, and with no frozen changes under way.
    pub(in crate::store) fn can_freeze(&self) -> bool {
        !self.frozen && !self.in_entry && self.disk.is_some()
    }

    pub(in crate::store) fn freeze(&mut self) -> Frozen {
        let bytes = self.active_bytes() as u64;
        self.frozen = true;
        self.frozen_header = self.header().clone();
        self.dirty_since = None;
        self.loose_bytes = 0;
        self.forget_lookup_hints();
        let mut tables = self.tables.freeze();
        tables.push(self.outdated.freeze(&self.tables));
        let documents = self.ledger.freeze_documents();
        tables.push(Box::new(FrozenList::<schema::Documents>(documents)));
        let figures = self.ledger.freeze_figures();
        tables.push(Box::new(FrozenList::<schema::Figures>(figures)));
        let now = self.counts().clone();
        let before = std::mem::replace(&mut self.frozen_counts, now.clone());
        tables.push(Box::new(FrozenCounts { before, now }));
        Frozen {
            epoch: self.epoch,
            bytes,
            header: StoredHeader {
                header: self.header().clone(),
                held_bytes: self.held_bytes,
            },
            tables,
        }
    }

    /// Frees what the indexes remember about queues that no longer need it.
    fn forget_lookup_hints(&mut self) {
        let counts = self.ledger.counts();
        let timers = &mut self.tables.timers;
        timers.retain_queues(|queue| counts.queue(queue).is_some());
        self.tables.ready.retain_skipped(|queue| {
            let expired = TimerRange {
                queue: Some(queue),
                after: None,
                until_ns: self.expired_upto_ns(),
                limit: 1,
            };
            self.timers(Timer::Expiry, expired)
                .is_ok_and(|expired| !expired.is_empty())
        });
    }

    /// Drops the frozen changes, which are in the checkpoint now.
    pub(in crate::store) fn finish(&mut self) {
        self.frozen = false;
        self.last_read.replace(None);
        self.tables.finish();
    }

    /// Closes the checkpoint; nothing can be read any more.
    pub(in crate::store) fn close(&mut self) {
        self.disk = None;
    }

    /// Fails if corruption was found in the checkpoint.
    ///
    /// # Errors
    /// The corruption that was found first.
    pub fn check_sound(&self) -> Result<()> {
        self.disk.as_ref().map_or(Ok(()), |disk| disk.check_sound())
    }

    pub(in crate::store) fn disk(&self) -> Result<&Checkpoint> {
        let closed = || StoreError::Checkpoint("it is being replaced".to_owned());
        let disk = self.disk.as_deref().ok_or_else(closed)?;
        disk.check_sound().map(|()| disk)
    }

    pub(in crate::store) fn head_source(&self) -> Result<HeadSource<'_>> {
        Ok(HeadSource {
            ready: &self.tables.ready,
            counts: self.counts().groups(),
            disk: self.disk()?,
            expired_upto_ns: self.expired_upto_ns(),
        })
    }

    /// Updates the head of a group in a queue and state.
    pub(in crate::store) fn follow_group_head(
        &mut self,
        lane: (&Name, &Name, &Name),
    ) -> Result<()> {
        let mut heads = std::mem::take(&mut self.group_heads);
        let followed = self
            .head_source()
            .and_then(|source| heads.follow(lane, &source));
        self.group_heads = heads;
        followed
    }

    /// Updates what claims may take.
    pub(in crate::store) fn offer(
        &mut self,
        update: impl FnOnce(&mut Offers, &mut Look<'_>) -> Result<()>,
    ) -> Result<()> {
        let mut offers = std::mem::take(&mut self.offers);
        let mut look = Look::at(self);
        let updated = update(&mut offers, &mut look);
        let grown = look.grown;
        self.offers = offers;
        for (queue, state) in &grown {
            self.notes.filled(queue, state);
        }
        updated
    }
}
