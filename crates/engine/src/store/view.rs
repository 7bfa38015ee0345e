//! The two traits through which the state machine reads and changes the state.

mod limit_queries;
mod pages;

use std::sync::Arc;

use uuid::Uuid;

use crate::now::Now;
use crate::store::change::Change;
use crate::store::error::Result;
use crate::store::ledger::Ledger;
use crate::store::ledger::controls::{Controls, UsageScope};
use crate::store::ledger::counts::Counts;
use crate::store::ledger::documents::Documents;
use crate::store::ledger::keyed_limits::Limit;
use crate::store::ledger::recent_runs::RecentRuns;
use crate::store::rows::{
    Bucket, BucketKey, ClaimOrder, Deadline, Direction, ExpiringRow, Expiry, Footprint, Header,
    IndexEntry, Label, Link, LinkKey, Name, Position, SubmitOrder, Task, TaskList, Timer,
};
use crate::store::stats::Stats;
use crate::version;
pub use limit_queries::{AdmissibleCount, LaneFilter, OversizedHeads};
pub use pages::{LabelPage, PAGE_BYTES, TaskPage, UuidPage};

/// Selects timers of one kind, in the order in which they are due.
#[derive(Clone, Copy, Debug)]
pub struct TimerRange<'a> {
    /// Only those of this queue.
    pub queue: Option<&'a str>,
    /// Only those after this one.
    pub after: Option<Deadline>,
    /// Only those that are due at this time or earlier.
    pub until_ns: i64,
    /// The maximum number of timers.
    pub limit: usize,
}

impl TimerRange<'_> {
    /// All timers of all queues.
    pub const ALL: Self = Self {
        queue: None,
        after: None,
        until_ns: i64::MAX,
        limit: usize::MAX,
    };
}

/// The state as of the last recorded change.
///
/// Implemented in memory (`MemoryStore`, for tests and as the
/// simplest specification) and over the checkpoint ([`crate::store::StoreState`]).
/// Both pass the same tests.
pub trait View {
    /// The live task with this uuid.
    fn live(&self, uuid: Uuid) -> Result<Option<Arc<Task>>>;

    /// The archived task with this uuid, without its payload.
    fn archived(&self, uuid: Uuid) -> Result<Option<Arc<Task>>>;

    /// The live tasks whose uuids follow `after` in this direction, or starting from the first.
    ///
    /// Reads up to about `limit` rows and a bounded number of bytes, so a page may be empty although more tasks follow.
    /// The page size depends on how the rows are stored, and may differ between nodes.
    fn live_after(
        &self,
        after: Option<Uuid>,
        direction: Direction,
        limit: usize,
    ) -> Result<TaskPage>;

    /// Like `live_after`, for archived tasks.
    fn archived_after(
        &self,
        after: Option<Uuid>,
        direction: Direction,
        limit: usize,
    ) -> Result<TaskPage>;

    /// Up to `limit` tasks of a list that follow a uuid in this direction, or starting from the first. A page may be
    /// empty although more tasks follow.
    fn list_page(
        &self,
        list: TaskList<'_>,
        after: Option<Uuid>,
        direction: Direction,
        limit: usize,
    ) -> Result<UuidPage>;

    /// About `limit` candidates for a label. Some may have been purged or have another label, which differs between
    /// nodes, so commands must not use this. A page may be empty although more tasks follow.
    fn labeled(
        &self,
        label: Label<'_>,
        after: Option<SubmitOrder>,
        direction: Direction,
        limit: usize,
    ) -> Result<LabelPage>;

    /// The next live task after a uuid in uuid order, or the first one.
    fn next_live(&self, mut after: Option<Uuid>) -> Result<Option<Arc<Task>>> {
        loop {
            let page = self.live_after(after, Direction::Forward, 1)?;
            if let Some(task) = page.tasks.into_iter().next() {
                return Ok(Some(task));
            }
            after = page.resume;
            if after.is_none() {
                return Ok(None);
            }
        }
    }

    /// The next task to be claimed from a queue and state. Skips keys that have no remaining capacity or are blocked by
    /// ordering. Limits without a key are not checked: use [`limit_capacity`](crate::store::limit_capacity) to see
    /// whether they admit this task.
    fn first_ready(&self, queue: &str, state: &str) -> Result<Option<Arc<Task>>>;

    /// The first waiting task that a limit counts at a key in the selected lanes, whether or not the key has capacity for it.
    /// Skips nested keys that have no capacity themselves. For a limit without keys, it may search only the first
    /// [`MAX_SEARCHED_LANES`](crate::store::limit_capacity::MAX_SEARCHED_LANES).
    fn first_at_key(
        &self,
        limit: &Limit,
        key: &str,
        is_searched: LaneFilter<'_>,
    ) -> Result<Option<Arc<Task>>>;

    /// The first task in the lanes of a queue and state, or the next one after a position, ignoring limits.
    fn next_waiting(
        &self,
        queue: &str,
        state: &str,
        after: Option<ClaimOrder>,
    ) -> Result<Option<Arc<Task>>>;

    /// Like [`View::next_waiting`], for the queue, state and exact group of `member`.
    fn next_in_group(
        &self,
        member: &Task,
        mut after: Option<ClaimOrder>,
    ) -> Result<Option<Arc<Task>>> {
        loop {
            match self.next_waiting(&member.queue, &member.current_state, after)? {
                Some(next) if next.group() != member.group() => after = Some(next.claim_order()),
                next => return Ok(next),
            }
        }
    }

    /// The first tasks of groups that cost more than a limit's whole amount, ordered by key.
    fn oversized_heads(
        &self,
        queue: &str,
        state: &str,
        which: OversizedHeads<'_>,
    ) -> Result<Vec<Arc<Task>>>;

    /// The live tasks of a group that are not in flight, suspended or dead, in a queue with `max_waiting_per_group`.
    fn waiting_in_group(&self, queue: &Name, group: &str) -> u64 {
        let usage = self
            .ledger()
            .usage()
            .get(&UsageScope::Groups(queue.clone()), group);
        usage.waiting + usage.delayed.saturating_sub(usage.suspended)
    }

    /// Whether a lane has so many groups that scanning past the first task of each would delay other operations.
    fn has_many_groups(&self, _queue: &str, _state: &str) -> bool {
        false
    }

    /// Like [`View::next_waiting`], but considers only the first task of each group, so it is fast for any number of
    /// groups.
    fn next_group_head(
        &self,
        queue: &str,
        state: &str,
        after: Option<ClaimOrder>,
    ) -> Result<Option<Arc<Task>>> {
        self.next_waiting(queue, state, after)
    }

    /// The approximate number of tasks of a queue and state that all keyed limits admit, and the steady time at which
    /// more capacity is released. The count is 0 if and only if [`View::first_ready`] finds nothing. For limits that
    /// count units, the estimate uses the cost of each key's first task.
    fn admissible(&self, queue: &str, state: &str) -> (AdmissibleCount, Option<i64>);

    /// The running timers in a range, with their tasks.
    fn timers(&self, timer: Timer, range: TimerRange<'_>) -> Result<Vec<(Deadline, Uuid)>>;

    /// The queue whose first such timer is due next after that of another queue, if it is due at `until_ns` or earlier.
    fn next_due_queue(
        &self,
        timer: Timer,
        until_ns: i64,
        after: Option<(Deadline, Name)>,
    ) -> Result<Option<(Deadline, Name)>>;

    /// The queues that have such a timer due at `until_ns` or earlier, the most overdue first.
    fn due_queues(&self, timer: Timer, until_ns: i64) -> Result<Vec<Name>> {
        let (mut queues, mut after) = (Vec::new(), None);
        while let Some(next) = self.next_due_queue(timer, until_ns, after)? {
            queues.push(next.1.clone());
            after = Some(next);
        }
        Ok(queues)
    }

    /// The timer of any queue that is due next after `after`, or first.
    fn next_timer(
        &self,
        timer: Timer,
        after: Option<Deadline>,
    ) -> Result<Option<(Deadline, Uuid)>> {
        let range = TimerRange {
            after,
            limit: 1,
            ..TimerRange::ALL
        };
        Ok(self.timers(timer, range)?.pop())
    }

    /// Claims skip tasks that expired at this steady time or earlier but have not been archived by a log entry yet.
    fn expired_upto_ns(&self) -> i64 {
        if !self.has(version::CLAIMS_SKIP_EXPIRED) {
            return i64::MIN;
        }
        self.header().now.steady_ns
    }

    /// The live task that an index has at exactly this entry.
    fn find_in_index(&self, entry: IndexEntry<'_>) -> Result<Option<Uuid>>;

    /// The live task of this queue that holds this unique key.
    fn unique_key_holder(&self, queue: &str, key: &str) -> Result<Option<Uuid>> {
        self.find_in_index(IndexEntry::Unique {
            queue: &queue.into(),
            key: &key.into(),
        })
    }

    /// The next archive bucket after `after`, or the first one. Buckets are ordered by queue, then oldest first.
    fn next_bucket(&self, after: Option<&BucketKey>) -> Result<Option<(BucketKey, Bucket)>>;

    /// The oldest bucket of a queue's archive.
    fn oldest_bucket(&self, queue: &Name) -> Result<Option<Bucket>> {
        // The first log entry archives no task, so all of the queue's buckets come after this key.
        let start = BucketKey {
            queue: queue.clone(),
            index: 0,
        };
        let next = self.next_bucket(Some(&start))?;
        Ok(next.and_then(|(key, bucket)| (key.queue == *queue).then_some(bucket)))
    }

    /// The expiring row with this key, even if it has already expired.
    fn expiring_row(&self, key: &str) -> Result<Option<ExpiringRow>>;

    /// The next expiring row in key order.
    fn next_expiring_row(&self, after: &str) -> Result<Option<(Name, ExpiringRow)>>;

    /// The next row in expiry order after `after`, or the first one: its position in that order, its hash and its size.
    fn next_expiry(&self, after: Option<&Expiry>) -> Result<Option<(Expiry, Footprint)>>;

    /// The index of the newest runs, if this view has one. It differs between nodes, so commands must not use it.
    fn recent_runs(&self) -> Option<&RecentRuns> {
        None
    }

    /// The link with this key.
    fn link(&self, key: &LinkKey) -> Result<Option<Link>>;

    /// The link that comes next after a key.
    fn next_link(&self, after: &LinkKey) -> Result<Option<(LinkKey, Link)>>;

    /// The aggregates over all rows.
    fn ledger(&self) -> &Ledger;

    /// All documents.
    fn documents(&self) -> &Documents {
        self.ledger().documents()
    }

    /// The statistics, by queue, state and worker.
    fn stats(&self) -> &Stats {
        self.ledger().stats()
    }

    /// Live tasks by queue and state.
    fn counts(&self) -> &Counts {
        self.ledger().counts()
    }

    /// The settings and claim rate limiter state of queues.
    fn controls(&self) -> &Controls {
        self.ledger().controls()
    }

    /// Clock, next sequence number, totals, hash and position.
    fn header(&self) -> &Header {
        self.ledger().header()
    }

    /// Whether the state's cluster version has this behaviour.
    fn has(&self, gate: version::Gate) -> bool {
        gate.is_in(self.header().version)
    }

    /// The number of live tasks in this queue that are waiting for a worker, now or later. Excludes tasks blocked by
    /// dependencies, suspended tasks and dead tasks.
    fn waiting(&self, queue: &str) -> u64 {
        let leaves_out_dead = self.has(version::EXACT_WAITING_COUNTS);
        let held_back = self.counts().blocked(queue) + self.counts().suspended(queue);
        let lost = self.counts().lost_payloads(queue);
        let queue = self.counts().queue(queue);
        queue.map_or(0, |queue| {
            let dead = match leaves_out_dead {
                true => queue.dead_lane().claimable() + lost,
                false => 0,
            };
            queue
                .total
                .saturating_sub(queue.in_flight + held_back + dead)
        })
    }

    /// How many live tasks of a queue and state are neither delayed nor held by a worker. Ignores the limits in the queue's
    /// settings.
    fn claimable(&self, queue: &str, state: &str) -> u64 {
        self.counts().claimable(queue, state)
    }
}

/// A view that accepts changes.
///
/// Applying a log entry consists of [`ViewMut::begin_entry`], any number of calls to [`ViewMut::record`], and
/// [`ViewMut::end_entry`].
pub trait ViewMut: View {
    /// Moves the clock forward to `now`, never back, and returns it.
    fn begin_entry(&mut self, now: Now) -> Now;

    /// Called after the start of an entry: makes the limit units that have been released by now available again.
    ///
    /// # Errors
    /// If the stored state can't be read; the node must then stop.
    fn release_due_capacity(&mut self) -> Result<()> {
        Ok(())
    }

    /// Called after the start of an entry: sets the clock to `now`, whose wall time is earlier by `back_ns`.
    fn rewind_clock(&mut self, now: Now, back_ns: i64);

    /// Attributes the following changes to the entry's command with this number. Used only for tracing.
    fn begin_command(&mut self, _number: usize) {}

    /// Makes one change visible to the view.
    ///
    /// # Errors
    /// If the stored state can't be read; the node must then stop.
    fn record(&mut self, change: Change) -> Result<()>;

    /// Ends a log entry at `position`. Its archived tasks become one bucket for each queue.
    ///
    /// # Errors
    /// If the stored state can't be read; the node must then stop.
    fn end_entry(&mut self, position: Position) -> Result<()>;
}
