//! One row of statistics: the events of a lane or worker within a time slot.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::flows::Flows;
use super::histogram::Histogram;
use super::slot::SlotKey;
use crate::store::rows::key::{key_of_fields, key_of_kinds};
use crate::store::rows::{Name, Table, encoding};

/// The events that are counted. The order is part of the format: add new events at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Event {
    /// Tasks submitted.
    Submitted,
    /// Tasks claimed by a worker.
    Claimed,
    /// Tasks that ended as completed.
    Completed,
    /// Tasks that ended as canceled.
    Canceled,
    /// Timeouts that fired.
    TimedOut,
    /// Timeouts and failures after which a task had no attempt left.
    Dead,
    /// Attempts that a worker reported as failed.
    Failed,
    /// Tasks that expired because no worker claimed them in time.
    Expired = 8,
    /// Tasks whose first attempt failed since they were submitted or requeued. Counted from cluster version 4 on, as is the next one.
    FirstFailed = 9,
    /// Tasks that a full queue rejected.
    Refused = 10,
    /// Leases that a worker released without using an attempt. Before cluster version 5, they count as failed.
    Throttled = 11,
    /// Tasks that became scheduled, blocked, retrying or suspended. Counted from cluster version 6 on, as is the next one.
    DelayBegan = 13,
    /// Tasks that left those statuses.
    DelayEnded = 14,
    /// Tasks that were moved here from another queue, except dead ones.
    MovedIn = 15,
    /// Such tasks that were moved to another queue.
    MovedOut = 16,
    /// The timeouts that moved a waiting task to a state other than `dead`. Counted from cluster version 9 on.
    WaitTimedOut = 17,
    /// Leases that ended with a move to another stage. Counted from cluster version 10 on.
    Moved = 18,
}

/// The index, among the event counts, of the number of unfinished tasks at the end of a slot. The value is stored plus
/// one, so that 0 means unknown.
const UNFINISHED: usize = 7;
/// The index, among the event counts, of [`StatsCell::first_seen_ns`].
const FIRST_SEEN: usize = 12;
const COUNTS: usize = 19;

/// The kinds of subjects that statistics describe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SubjectKind {
    /// A queue and state.
    Lane = 1,
    /// A worker in a queue and state.
    Worker = 2,
    /// All lanes that exceeded a slot's row limit.
    OtherLanes = 3,
    /// All workers that exceeded a slot's row limit.
    OtherWorkers = 4,
    /// A marker that the statistics of this and older slots were dropped because there were too many rows.
    Dropped = 5,
    /// All lanes together, in slots that hold only sums.
    AllLanes = 6,
    /// A function in a queue.
    Function = 7,
    /// A marker that the slot omits some functions.
    OtherFunctions = 8,
}

key_of_kinds!(SubjectKind: Lane, Worker, OtherLanes, OtherWorkers, Dropped, AllLanes, Function, OtherFunctions);

/// The lane or worker that statistics describe. Names that don't apply to its kind are empty.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subject {
    /// The kind.
    pub kind: SubjectKind,
    /// The queue.
    pub queue: Name,
    /// The state. For a lane, the tasks' state before the event; for a worker, the tasks' state while it works on them.
    pub state: Name,
    /// The worker, or the function.
    pub worker: Name,
}

key_of_fields!(Subject {
    kind,
    queue,
    state,
    worker
});

impl Subject {
    /// A function in a queue.
    pub fn function(queue: Name, function: Name) -> Self {
        Self {
            kind: SubjectKind::Function,
            queue,
            state: Name::default(),
            worker: function,
        }
    }

    /// A subject without names.
    pub fn unnamed(kind: SubjectKind) -> Self {
        Self {
            kind,
            queue: Name::default(),
            state: Name::default(),
            worker: Name::default(),
        }
    }
}

/// The key of a row of statistics.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StatsKey {
    /// When the events happened.
    pub slot: SlotKey,
    /// The lane or worker that they belong to.
    pub subject: Subject,
}

key_of_fields!(StatsKey { slot, subject });

/// The statistics of one subject in one slot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatsCell {
    /// How often each [`Event`] happened.
    #[serde(serialize_with = "write_counts", deserialize_with = "read_counts")]
    pub(crate) counts: [u64; COUNTS],
    /// When a worker was last seen, nanoseconds since 1970; 0 for all other subjects.
    pub(crate) last_seen_ns: i64,
    /// Waiting times of tasks that were claimed from the lane.
    pub(crate) waited: Histogram,
    /// Durations of leases in the lane that were ended by a call, not by a timeout.
    pub(crate) worked: Histogram,
    /// The destinations of the lane's tasks.
    pub(crate) flows: Flows,
}

impl StatsCell {
    /// How often an event happened.
    pub fn count(&self, event: Event) -> u64 {
        self.counts[event as usize]
    }

    /// Counts an event.
    pub fn add(&mut self, event: Event) {
        self.counts[event as usize] += 1;
    }

    /// The number of tasks that were neither finished nor dead at the end of the slot. Only sums record this, and only
    /// from cluster version 3 on.
    pub fn unfinished(&self) -> Option<u64> {
        self.counts[UNFINISHED].checked_sub(1)
    }

    pub(in crate::store) fn set_unfinished(&mut self, tasks: u64) {
        self.counts[UNFINISHED] = tasks.saturating_add(1);
    }

    /// When the worker was last seen, nanoseconds since 1970.
    pub fn last_seen_ns(&self) -> i64 {
        self.last_seen_ns
    }

    /// When a worker was first seen in the slot, or a function at all, nanoseconds since 1970. Recorded from cluster
    /// version 6 on.
    pub fn first_seen_ns(&self) -> Option<i64> {
        i64::try_from(self.counts[FIRST_SEEN])
            .ok()
            .filter(|at_ns| *at_ns > 0)
    }

    pub(in crate::store) fn mark_seen(&mut self, at_ns: i64) {
        if self.first_seen_ns().is_none_or(|first_ns| at_ns < first_ns) {
            self.counts[FIRST_SEEN] = at_ns.max(1).unsigned_abs();
        }
    }

    /// The attempts that failed or timed out.
    pub fn failures(&self) -> u64 {
        self.count(Event::Failed)
            .saturating_add(self.count(Event::TimedOut))
            .saturating_sub(self.count(Event::WaitTimedOut))
    }

    /// The attempts that were completed, failed or timed out.
    pub fn attempts(&self) -> u64 {
        self.count(Event::Completed).saturating_add(self.failures())
    }

    /// How long tasks waited.
    pub fn wait_times(&self) -> &Histogram {
        &self.waited
    }

    /// How long tasks were worked on.
    pub fn work_times(&self) -> &Histogram {
        &self.worked
    }

    /// The destinations of tasks.
    pub fn flows(&self) -> &Flows {
        &self.flows
    }

    /// A copy with its timestamps moved earlier by `by_ns`.
    pub(in crate::store) fn shifted_back(&self, by_ns: i64) -> Self {
        let last_seen_ns = match self.last_seen_ns {
            0 => 0,
            seen_ns => seen_ns.saturating_sub(by_ns).max(1),
        };
        let mut shifted = Self {
            last_seen_ns,
            ..self.clone()
        };
        if let Some(first_ns) = self.first_seen_ns() {
            shifted.mark_seen(first_ns.saturating_sub(by_ns));
        }
        shifted
    }

    /// Adds the statistics of another cell.
    pub fn merge(&mut self, other: &Self) {
        let (unfinished, first_seen) = (self.counts[UNFINISHED], self.counts[FIRST_SEEN]);
        for (count, more) in self.counts.iter_mut().zip(&other.counts) {
            *count = count.saturating_add(*more);
        }
        self.counts[UNFINISHED] = unfinished;
        self.counts[FIRST_SEEN] = first_seen;
        if let Some(first_ns) = other.first_seen_ns() {
            self.mark_seen(first_ns);
        }
        self.last_seen_ns = self.last_seen_ns.max(other.last_seen_ns);
        self.waited.merge(&other.waited);
        self.worked.merge(&other.worked);
        self.flows.merge(&other.flows);
    }
}

/// Writes the counts without trailing zeros, so that adding a kind of event changes no existing row.
fn write_counts<S: Serializer>(counts: &[u64; COUNTS], serializer: S) -> Result<S::Ok, S::Error> {
    let used = counts.iter().rposition(|count| *count > 0);
    let used = used.map_or(0, |last| last + 1);
    counts[..used].serialize(serializer)
}

fn read_counts<'de, D: Deserializer<'de>>(deserializer: D) -> Result<[u64; COUNTS], D::Error> {
    let used = Vec::<u64>::deserialize(deserializer)?;
    let mut counts = [0; COUNTS];
    let known = counts.get_mut(..used.len());
    let known = known.ok_or_else(|| serde::de::Error::custom("counts of unknown events"))?;
    known.copy_from_slice(&used);
    Ok(counts)
}

/// The key's contribution to the hash of its row.
pub(in crate::store) fn key_hash(key: &StatsKey) -> u64 {
    encoding::key_hash(Table::Figures, key)
}

/// A row's contribution to the state hash.
pub fn hash(key: &StatsKey, cell: &StatsCell) -> u64 {
    encoding::hash(Table::Figures, key, cell)
}
