//! The state as the state machine reads and changes it: two traits.

use std::sync::Arc;

use uuid::Uuid;

use crate::now::Now;
use crate::store::change::Change;
use crate::store::error::Result;
use crate::store::ledger::Ledger;
use crate::store::ledger::controls::Controls;
use crate::store::ledger::counts::Counts;
use crate::store::ledger::documents::Documents;
use crate::store::ledger::limits::Limit;
use crate::store::rows::{
    Bucket, BucketKey, ClaimOrder, Deadline, Direction, ExpiringRow, Expiry, Footprint, Header,
    IndexEntry, Link, LinkKey, Name, Position, Task, TaskList, Timer,
};
use crate::store::stats::Figures;
use crate::version;

/// About how many bytes of rows are read at once: payloads can be large.
pub const PAGE_BYTES: usize = 1 << 20;

/// Tasks in the order of their uuids.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskPage {
    /// The tasks.
    pub tasks: Vec<Arc<Task>>,
    /// All tasks up to this uuid were looked at; none if no more are left.
    pub resume: Option<Uuid>,
}

/// The uuids of tasks, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UuidPage {
    /// The uuids.
    pub uuids: Vec<Uuid>,
    /// All tasks up to this one were looked at; none if no more are left.
    pub resume: Option<Uuid>,
}

/// Selects timers of one kind, in the order in which they are due.
#[derive(Clone, Copy, Debug)]
pub struct TimerRange<'a> {
    /// Only those of this queue.
    pub queue: Option<&'a str>,
    /// Only those after this one.
    pub after: Option<Deadline>,
    /// Only those that are due at this time or earlier.
    pub until_ns: i64,
    /// The most timers.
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

/// How many tasks have room.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Fitting {
    /// Now.
    pub now: u64,
    /// Within a minute.
    pub soon: u64,
}

impl Fitting {
    /// Both together.
    #[must_use]
    pub fn plus(self, more: Self) -> Self {
        Self {
            now: self.now.saturating_add(more.now),
            soon: self.soon.saturating_add(more.soon),
        }
    }
}

impl From<u64> for Fitting {
    fn from(tasks: u64) -> Self {
        Self {
            now: tasks,
            soon: tasks,
        }
    }
}

/// The state as of the last recorded change.
///
/// Implemented in memory ([`crate::store::memory::MemoryStore`], for tests and as the
/// simplest specification) and over the checkpoint ([`crate::store::StoreState`]).
/// Both pass the same tests.
pub trait View {
    /// The live task of that uuid.
    fn live(&self, uuid: Uuid) -> Result<Option<Arc<Task>>>;

    /// The archived task of that uuid, without its payload.
    fn archived(&self, uuid: Uuid) -> Result<Option<Arc<Task>>>;

    /// The live tasks whose uuids come after `after` in that direction, or from the first one on.
    ///
    /// Takes up to about `limit` rows and some memory: a page may be empty with more to come. How
    /// much is on a page depends on how the rows are kept, and may differ from node to node.
    fn live_after(
        &self,
        after: Option<Uuid>,
        direction: Direction,
        limit: usize,
    ) -> Result<TaskPage>;

    /// The same of archived tasks.
    fn archived_after(
        &self,
        after: Option<Uuid>,
        direction: Direction,
        limit: usize,
    ) -> Result<TaskPage>;

    /// Up to `limit` tasks of a list after a uuid in that direction, or from the first one on. A page may be empty with more to
    /// come.
    fn listed(
        &self,
        list: TaskList<'_>,
        after: Option<Uuid>,
        direction: Direction,
        limit: usize,
    ) -> Result<UuidPage>;

    /// The live task that comes next after a uuid in the order of uuids, or first.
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

    /// The task of a queue and state that is claimed next. Keys for which limits have no room now, or which wait for their order, offer none.
    /// Limits without a key are not looked at: [`room`](crate::store::room) says whether they have room for this task.
    fn first_ready(&self, queue: &str, state: &str) -> Result<Option<Arc<Task>>>;

    /// The first waiting task that a limit counts at a key, whether or not there is room for it. Keys within that one which have no room themselves
    /// don't count.
    fn first_at(&self, limit: &Limit, key: &str) -> Result<Option<Arc<Task>>>;

    /// The first task in the lanes of a queue and state, or the next one after a place, whatever limits say.
    fn next_standing(
        &self,
        queue: &str,
        state: &str,
        after: Option<ClaimOrder>,
    ) -> Result<Option<Arc<Task>>>;

    /// Whether a lane has so many groups that looking behind the first task of each would keep others waiting.
    fn has_many_groups(&self, _queue: &str, _state: &str) -> bool {
        false
    }

    /// As [`View::next_standing`], but of each group only the first task counts: quick, however many groups there are.
    fn next_head(
        &self,
        queue: &str,
        state: &str,
        after: Option<ClaimOrder>,
    ) -> Result<Option<Arc<Task>>> {
        self.next_standing(queue, state, after)
    }

    /// About how many tasks of a queue and state have room in all limits by keys, and when time brings room for more, steady time. It is 0
    /// exactly if [`View::first_ready`] finds nothing; where limits count units, it goes by what the first task of each key costs.
    fn fitting(&self, queue: &str, state: &str) -> (Fitting, Option<i64>);

    /// The running timers in a range, with their tasks.
    fn timers(&self, timer: Timer, range: TimerRange<'_>) -> Result<Vec<(Deadline, Uuid)>>;

    /// The queues that have such a timer due at `until_ns` or earlier, the longest due first.
    fn due_queues(&self, timer: Timer, until_ns: i64) -> Result<Vec<Name>>;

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

    /// Claims skip tasks that expired at this steady time or earlier, and that no log entry has archived yet. Before cluster version 5,
    /// they skip none.
    fn expired_upto_ns(&self) -> i64 {
        match self.header().version >= version::WITH_BOUNDED_HISTORY {
            true => self.header().now.steady_ns,
            false => i64::MIN,
        }
    }

    /// The live task that an index has at exactly this entry.
    fn find(&self, entry: IndexEntry<'_>) -> Result<Option<Uuid>>;

    /// The live task of that queue that holds that unique key.
    fn unique(&self, queue: &str, key: &str) -> Result<Option<Uuid>> {
        self.find(IndexEntry::Unique {
            queue: &queue.into(),
            key: &key.into(),
        })
    }

    /// The bucket of the archive that comes next after `after`, or first: by queue, then the oldest first.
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

    /// The row of that key that expires, whether or not it has.
    fn expiring(&self, key: &str) -> Result<Option<ExpiringRow>>;

    /// The row that expires whose name comes next.
    fn next_expiring_row(&self, after: &str) -> Result<Option<(Name, ExpiringRow)>>;

    /// The row that expires next after `after`, or first: its place in that order, its hash and its size.
    fn next_expiring(&self, after: Option<&Expiry>) -> Result<Option<(Expiry, Footprint)>>;

    /// The link of that key.
    fn link(&self, key: &LinkKey) -> Result<Option<Link>>;

    /// The link that comes next after a key.
    fn next_link(&self, after: &LinkKey) -> Result<Option<(LinkKey, Link)>>;

    /// What is kept of all rows together.
    fn ledger(&self) -> &Ledger;

    /// All documents.
    fn documents(&self) -> &Documents {
        self.ledger().documents()
    }

    /// The figures, by queue, state and worker.
    fn figures(&self) -> &Figures {
        self.ledger().figures()
    }

    /// Live tasks by queue and state.
    fn counts(&self) -> &Counts {
        self.ledger().counts()
    }

    /// The settings and paces of queues.
    fn controls(&self) -> &Controls {
        self.ledger().controls()
    }

    /// Clock, next sequence number, totals, hash and position.
    fn header(&self) -> &Header {
        self.ledger().header()
    }

    /// How many live tasks of that queue wait for a worker, now or later. Those that other tasks hold back don't, nor do the dead, which
    /// earlier versions counted, too.
    fn waiting(&self, queue: &str) -> u64 {
        let leaves_out_dead = self.header().version >= version::WITH_SHARING;
        let held_back = self.counts().held_back(queue);
        let queue = self.counts().queue(queue);
        queue.map_or(0, |queue| {
            let dead = if leaves_out_dead { queue.dead() } else { 0 };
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

/// A view that takes changes.
///
/// A log entry is [`Changes::begin_entry`], any number of
/// [`Changes::record`], and [`Changes::end_entry`].
pub trait Changes: View {
    /// Moves the clock forward to `now`, never back, and returns it.
    fn begin_entry(&mut self, now: Now) -> Now;

    /// After the beginning of an entry: units that have come back to limits by now can be taken again.
    ///
    /// # Errors
    /// If what is stored can't be read; the node must stop then.
    fn pass_time(&mut self) -> Result<()> {
        Ok(())
    }

    /// After the beginning of an entry: sets the clock to `now`, whose wall time goes back by `back_ns`.
    fn turn_back(&mut self, now: Now, back_ns: i64);

    /// The next changes are those of the entry's command with that number. Only traces want to know.
    fn begin_command(&mut self, _number: usize) {}

    /// Makes one change visible to the view.
    ///
    /// # Errors
    /// If what is stored can't be read; the node must stop then.
    fn record(&mut self, change: Change) -> Result<()>;

    /// Ends a log entry at `position`. Its archived tasks become one bucket for each queue.
    ///
    /// # Errors
    /// If what is stored can't be read; the node must stop then.
    fn end_entry(&mut self, position: Position) -> Result<()>;
}
