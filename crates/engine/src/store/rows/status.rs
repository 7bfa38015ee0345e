//! The statuses that users see and filter by. A status is derived from the task's row, and is never stored in it.

use super::condition::{Delay, TaskCondition};
use super::history::TransitionKind;
use super::task::{DEAD, EXPIRED, Task};

/// What is happening to a task. The order is part of the log's format: add new statuses at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// It waits for a time, and has not failed.
    Scheduled,
    /// It waits for its dependencies, or for the task that holds its unique key.
    Blocked,
    /// It waits for the end of its backoff.
    Retrying,
    /// It waits for a signal, a child task or a timeout.
    Suspended,
    /// It waits for a worker.
    Waiting,
    /// A worker holds it.
    Running,
    /// It gets no further attempt unless it is requeued.
    Dead,
    /// It has succeeded.
    Completed,
    /// It was canceled.
    Canceled,
    /// No worker claimed it in time.
    Expired,
}

impl Status {
    /// All statuses, in the order of a task's life.
    pub const ALL: [Self; 10] = [
        Self::Scheduled,
        Self::Blocked,
        Self::Waiting,
        Self::Running,
        Self::Retrying,
        Self::Suspended,
        Self::Dead,
        Self::Completed,
        Self::Canceled,
        Self::Expired,
    ];

    /// The name that clients see.
    pub fn name(self) -> &'static str {
        match self {
            Self::Scheduled => "scheduled",
            Self::Blocked => "blocked",
            Self::Waiting => "waiting",
            Self::Running => "running",
            Self::Retrying => "retrying",
            Self::Suspended => "suspended",
            Self::Dead => DEAD,
            Self::Completed => "completed",
            Self::Canceled => "canceled",
            Self::Expired => EXPIRED,
        }
    }
}

/// A set of statuses, with a bit for each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Statuses(pub u32);

impl Statuses {
    /// The statuses of tasks that have a due time.
    pub const TIMED: Self = Self::of(&[Status::Scheduled, Status::Retrying]);
    /// The statuses of delayed tasks.
    pub const DELAYED: Self = Self((1 << Status::Waiting as u32) - 1);
    /// The statuses of live tasks.
    pub const LIVE: Self = Self((1 << Status::Completed as u32) - 1);
    /// The statuses of archived tasks.
    pub const FINISHED: Self = Self::of(&[Status::Completed, Status::Canceled, Status::Expired]);

    /// The set of these statuses.
    pub const fn of(statuses: &[Status]) -> Self {
        match statuses {
            [] => Self(0),
            [first, rest @ ..] => Self(1 << *first as u32 | Self::of(rest).0),
        }
    }

    /// The statuses that a name, or its synonym in another job queue, stands for, ignoring case.
    pub fn parse(name: &str) -> Option<Self> {
        let status = match &*name.to_ascii_lowercase().replace(['-', ' '], "_") {
            "delayed" => return Some(Self::TIMED),
            "live" => return Some(Self::LIVE),
            "finished" | "archived" => return Some(Self::FINISHED),
            "all" => return Some(Self::of(&Status::ALL)),
            "held_back" | "waiting_children" => Status::Blocked,
            "wait" | "pending" | "queued" | "enqueued" | "available" | "ready" => Status::Waiting,
            "active" | "started" | "busy" | "in_flight" => Status::Running,
            "retry" | "retryable" => Status::Retrying,
            "failed" | "failure" | "discarded" => Status::Dead,
            "done" | "success" | "succeeded" => Status::Completed,
            "cancelled" | "revoked" => Status::Canceled,
            name => Status::ALL.into_iter().find(|it| it.name() == name)?,
        };
        Some(Self::of(&[status]))
    }

    /// Whether the status is in the set.
    pub fn contains(self, status: Status) -> bool {
        self.0 & 1 << status as u32 != 0
    }

    /// Whether the sets share a status.
    pub fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// The statuses in the set.
    pub fn iter(self) -> impl Iterator<Item = Status> {
        let all = Status::ALL.into_iter();
        all.filter(move |status| self.contains(*status))
    }
}

/// Whether an application chose this state of a live task. The other states add nothing to the status.
pub fn is_custom_state(state: &str) -> bool {
    !matches!(state, "submitted" | "submitted-working" | DEAD)
}

impl Task {
    /// The task's status. Bulk operations select by it, so a change requires a new cluster version.
    pub fn status(&self, is_archived: bool) -> Status {
        if is_archived {
            return match &*self.current_state {
                "canceled" => Status::Canceled,
                EXPIRED => Status::Expired,
                _ => Status::Completed,
            };
        }
        match self.condition() {
            TaskCondition::InFlight(_) => Status::Running,
            TaskCondition::Claimable => Status::Waiting,
            TaskCondition::Dead { .. } => Status::Dead,
            _ if self.is_dead() => Status::Dead,
            TaskCondition::HeldBack | TaskCondition::Behind => Status::Blocked,
            TaskCondition::Delayed(Delay::Scheduled) => Status::Scheduled,
            TaskCondition::Delayed(Delay::Suspended) => Status::Suspended,
            TaskCondition::Delayed(
                Delay::Backoff | Delay::Declined | Delay::Suspected | Delay::EarlierHandler,
            ) => Status::Retrying,
        }
    }

    /// The duration of the last attempt that has ended; 0 if the history has none.
    pub fn last_run_time_ns(&self) -> i64 {
        let (mut to, mut end_ns) = (&self.current_state, None);
        for transition in self.history.newest_first() {
            let is_running = self.is_in_flight() && transition.attempt == self.attempt;
            match (transition.kind, end_ns) {
                _ if is_running => {}
                (TransitionKind::Claimed, Some(end_ns)) if transition.attempt == self.attempt => {
                    return self.run_time_ns(transition.at_ns, end_ns).unwrap_or(0);
                }
                (TransitionKind::Claimed, Some(end_ns)) => {
                    return i64::saturating_sub(end_ns, transition.at_ns).max(0);
                }
                (TransitionKind::Claimed, None) => {}
                // These keep the lease.
                (TransitionKind::Updated | TransitionKind::Canceling, _)
                    if transition.from == *to => {}
                _ => end_ns = Some(transition.at_ns),
            }
            to = &transition.from;
        }
        0
    }
}
