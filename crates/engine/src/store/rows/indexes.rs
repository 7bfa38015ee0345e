//! The indexes of live tasks: their sort orders, and the entries of each task.
//!
//! An in-flight task is in no ready lane. Claims therefore find only waiting tasks, whatever their states are called,
//! and a lease takes no space in the ready index.

mod declined;
mod task_list;

use std::fmt::Debug;
use std::sync::LazyLock;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::key::{RowKey, key_of_fields};
use super::name::Name;
use super::table::Table;
use super::task::Task;
use crate::now::Now;
pub use declined::{declined_class, declined_position};
pub use task_list::TaskList;

/// The order in which the tasks of one queue and state are claimed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClaimOrder {
    /// `!priority`, so that the highest priority comes first. Unlike `-priority`, it never overflows.
    pub inverted_priority: i64,
    /// When the task joined its queue, nanoseconds since 1970: its submit time, or a later due time. Its current wait never
    /// began earlier.
    pub queued_ns: i64,
    /// The order of arrival.
    pub seq: u64,
    /// When the task expires unless it is claimed, steady time; `i64::MAX` if never. It doesn't affect the order, since `seq` is unique,
    /// but lets claims skip expired tasks without reading their rows.
    pub expires_ns: i64,
}

key_of_fields!(ClaimOrder {
    inverted_priority,
    queued_ns,
    seq,
    expires_ns
});

/// When a [`Timer`] of a task is due, and the order of timers of one kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Deadline {
    /// The due time, on the timer's clock.
    pub at_ns: i64,
    /// The order of arrival.
    pub seq: u64,
}

key_of_fields!(Deadline { at_ns, seq });

/// The kinds of timers. Each queue has an index lane for each kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// The task becomes claimable at the timestamp that its submit specified.
    NotBefore,
    /// The task becomes claimable after a failed attempt.
    Backoff,
    /// The task's lease or other timeout ends.
    Timeout,
    /// The task expires because it was not claimed in time.
    Expiry,
    /// Never fires: lists the delayed tasks that other workers may claim early, by [`declined_position`].
    Declined,
    /// Like `Expiry`, by the wall time, which includes the downtime of the whole cluster. The earlier of the two applies.
    StartBy,
    /// The task has waited for its stage's `max_wait`.
    MaxWait,
}

impl Timer {
    /// All kinds.
    pub const ALL: [Self; 7] = [
        Self::NotBefore,
        Self::Backoff,
        Self::Timeout,
        Self::Expiry,
        Self::Declined,
        Self::StartBy,
        Self::MaxWait,
    ];
    /// The timers of delayed tasks.
    pub const DELAYS: [Self; 2] = [Self::NotBefore, Self::Backoff];
    /// The timers that a log entry runs before its commands.
    pub const BEFORE_COMMANDS: [Self; 5] = [
        Self::NotBefore,
        Self::Backoff,
        Self::Expiry,
        Self::StartBy,
        Self::MaxWait,
    ];

    /// The current time by this timer's clock.
    pub fn now_ns(self, now: Now) -> i64 {
        match self {
            Self::NotBefore | Self::StartBy => now.wall_ns,
            Self::Backoff | Self::Timeout | Self::Expiry | Self::Declined | Self::MaxWait => {
                now.steady_ns
            }
        }
    }

    /// The name of its lane in the checkpoint.
    pub fn lane(self) -> &'static Name {
        static LANES: LazyLock<[Name; 7]> = LazyLock::new(|| {
            [
                "not_before",
                "backoff",
                "timeout",
                "expiry",
                "declined",
                "start_by",
                "max_wait",
            ]
            .map(Name::from)
        });
        &LANES[self as usize]
    }
}

/// The sort key of the entries in an index's lanes.
pub trait IndexKey: RowKey + Copy + Debug + Send + Sync + 'static {
    /// The index.
    const TABLE: Table;
}

impl IndexKey for ClaimOrder {
    const TABLE: Table = Table::Ready;
}

impl IndexKey for Deadline {
    const TABLE: Table = Table::Deadlines;
}

impl IndexKey for Uuid {
    const TABLE: Table = Table::Listed;
}

/// The entry of an index for a live task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IndexEntry<'a> {
    /// The task is claimable, and is in the lane of its queue, state and group.
    Ready {
        /// The queue.
        queue: &'a Name,
        /// The state.
        state: &'a Name,
        /// The group; empty means none.
        group: &'a Name,
        /// The position in that lane.
        place: ClaimOrder,
    },
    /// One of its timers is running.
    Timer {
        /// The queue.
        queue: &'a Name,
        /// The kind of timer.
        timer: Timer,
        /// When it is due.
        due: Deadline,
    },
    /// It has a unique key.
    Unique {
        /// The queue.
        queue: &'a Name,
        /// The key.
        key: &'a Name,
    },
    /// A worker stream holds it.
    Leased {
        /// The stream's session.
        session: &'a Name,
        /// The order of arrival, counted from 1: so each entry comes after `(session, 0)`.
        from_one: u64,
    },
}

/// The maximum number of index entries per task.
pub const MAX_INDEX_ENTRIES: usize = 8;

impl Task {
    /// The task's position in the claim order of its queue and state.
    pub fn claim_order(&self) -> ClaimOrder {
        ClaimOrder {
            inverted_priority: !self.priority,
            queued_ns: match self.extras.queued_ns {
                0 => self.submit_time_ns,
                _ if self.extras.is_in_order => self.submit_time_ns,
                queued_ns => queued_ns,
            },
            seq: self.seq,
            expires_ns: self.start_deadline().map_or(i64::MAX, |due| due.at_ns),
        }
    }

    /// When the task times out, in steady time; `None` if no timeout is shown to clients.
    pub fn deadline(&self) -> Option<Deadline> {
        self.expires_at_ns()?;
        let at_ns = self.timed_from.steady_ns.checked_add(self.timeout_ns()?)?;
        Some(Deadline {
            at_ns,
            seq: self.seq,
        })
    }

    /// The task's delay timer; `None` if it is not delayed.
    ///
    /// Before its first attempt, a task waits for the timestamp given at submit. After a failed attempt, it waits for a
    /// duration, unless its worker has requested a timestamp.
    pub fn delay_timer(&self) -> Option<(Timer, Deadline)> {
        let is_requested = self.not_before_ns > 0 && self.not_before_ns == self.extras.retry_at_ns;
        let (timer, at_ns) = match self.attempt == 0 || is_requested {
            true => (Timer::NotBefore, self.not_before_ns),
            false => (Timer::Backoff, self.timed_from.steady_ns),
        };
        let seq = self.seq;
        self.has_delay().then_some((timer, Deadline { at_ns, seq }))
    }

    /// When the task expires if it is still unclaimed; `None` if it may have been started, or may wait indefinitely.
    pub fn start_deadline(&self) -> Option<Deadline> {
        let may_start =
            self.attempt == self.extras.unstarted_attempts && self.blocked_join().is_none();
        let start_by = self.extras.start_by.filter(|_| may_start)?;
        Some(Deadline {
            at_ns: start_by.steady_ns,
            seq: self.seq,
        })
    }

    /// The start deadline in wall time; `None` for a task from before cluster version 11.
    fn wall_deadline(&self) -> Option<Deadline> {
        let start_by = self
            .extras
            .start_by
            .filter(|_| self.extras.has_wall_deadline)?;
        Some(Deadline {
            at_ns: start_by.wall_ns,
            ..self.start_deadline()?
        })
    }

    /// Whether the task has missed its start deadline. If very many tasks expire at the same time, some remain live until
    /// later log entries archive them.
    pub fn is_expired(&self, now: Now) -> bool {
        let is_due = |deadline: Deadline| deadline.at_ns <= now.steady_ns;
        self.start_deadline().is_some_and(is_due) || self.is_past_wall_deadline(now)
    }

    /// Whether it has missed that deadline by the wall time.
    pub fn is_past_wall_deadline(&self, now: Now) -> bool {
        self.wall_deadline()
            .is_some_and(|deadline| deadline.at_ns <= now.wall_ns)
    }

    /// When the task's wait reaches its stage's `max_wait`; `None` if it is not claimable, or has no such deadline.
    pub fn wait_deadline(&self) -> Option<Now> {
        let wait = self.extras.stage_wait.as_deref()?;
        let max_ns = wait.max_s.saturating_mul(1_000_000_000);
        (self.is_claimable() && !self.is_dead()).then(|| Now {
            wall_ns: wait.since.wall_ns.saturating_add(max_ns),
            steady_ns: wait.since.steady_ns.saturating_add(max_ns),
        })
    }

    fn wait_timer(&self) -> Option<(Timer, Deadline)> {
        let (at_ns, seq) = (self.wait_deadline()?.steady_ns, self.seq);
        Some((Timer::MaxWait, Deadline { at_ns, seq }))
    }

    /// The task's entries in the index of timers.
    pub fn timers(&self) -> [Option<(Timer, Deadline)>; 5] {
        [
            // A task is either delayed or claimable.
            self.delay_timer().or_else(|| self.wait_timer()),
            self.deadline().map(|due| (Timer::Timeout, due)),
            self.start_deadline().map(|due| (Timer::Expiry, due)),
            self.declined_place().map(|place| (Timer::Declined, place)),
            self.wall_deadline().map(|due| (Timer::StartBy, due)),
        ]
    }

    /// The live task's entry in each index, in a fixed order. Used to update, build and check the indexes.
    pub fn index_entries(&self) -> [Option<IndexEntry<'_>>; MAX_INDEX_ENTRIES] {
        let ready = self.is_claimable().then(|| IndexEntry::Ready {
            queue: &self.queue,
            state: &self.current_state,
            group: &self.extras.group,
            place: self.claim_order(),
        });
        let key = &self.extras.unique_key;
        let unique = (!key.is_empty()).then_some(IndexEntry::Unique {
            queue: &self.queue,
            key,
        });
        let leased = self.session().map(|session| IndexEntry::Leased {
            session,
            from_one: self.seq + 1,
        });
        let queue = &self.queue;
        let entry = |(timer, due)| IndexEntry::Timer { queue, timer, due };
        let [delay, timeout, expiry, declined, start_by] =
            self.timers().map(|timer| timer.map(entry));
        [
            ready, unique, leased, delay, timeout, expiry, declined, start_by,
        ]
    }
}
