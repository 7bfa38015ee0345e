//! Determines whether a queue needs attention, from its task counts and its recent activity.

use super::backlog::BacklogChange;
use super::queue_stats::EventTotals;
use crate::queue::base::interned_names;
use crate::store::counts::QueueCounts;
use crate::store::rows::{Name, Status, Statuses, is_custom_state};
use crate::store::stats::{Event, StatsCell};

/// How many minutes are reported individually.
pub const MINUTES: usize = 20;
/// A queue is failing if at least one in this many of its recent attempts failed.
const FAILING_RATIO: u64 = 20;
/// How many minutes count as recent for failures. Older failures no longer need attention.
const FAILING_MINUTES: usize = 5;
/// The trend is the median of this many complete minutes, so that a burst in one of them has no effect.
const TREND_MINUTES: usize = 3;

/// A queue's recent activity.
#[derive(Clone, Debug, Default)]
pub struct Activity {
    /// All events of the window.
    pub cell: StatsCell,
    /// Tasks submitted in each of the last minutes, and tasks that ended or died.
    pub minutes: [(u64, u64); MINUTES],
    /// How the backlog changed in each of the last complete minutes, newest first.
    pub changes: [BacklogChange; TREND_MINUTES],
    /// Whether a limit applies to the queue. Its trend then omits delayed tasks, which don't wait for the limit.
    pub is_limited: bool,
    /// By how many the delayed tasks grew in the current minute, and in those of `changes`.
    pub delayed: [i64; TREND_MINUTES + 1],
    /// All events of the last few minutes.
    pub lately: EventTotals,
    /// The failed attempts among them.
    pub failed_lately: u64,
    /// The end of the last minute in which an attempt failed, nanoseconds since 1970; 0 if none did.
    pub last_failed_ns: i64,
    /// Whether a task was in a state that the application chose.
    pub has_custom_states: bool,
}

/// Counts of live tasks by condition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TaskCounts {
    /// Not in flight, delayed or dead.
    pub waiting: u64,
    /// Held by a worker.
    pub in_flight: u64,
    /// Not claimable yet, and not suspended.
    pub delayed: u64,
    /// Waiting for a signal, a child task or a timeout.
    pub suspended: u64,
    /// How many of the delayed tasks are blocked by dependencies.
    pub held_back: u64,
    /// In the state `dead`.
    pub dead: u64,
    /// The same tasks by status.
    pub statuses: StatusCounts,
}

/// Counts of live tasks by status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StatusCounts([u64; Status::Completed as usize]);

impl StatusCounts {
    /// The counts of a queue.
    pub fn of(queue: &QueueCounts) -> Self {
        let mut counts = Self::default();
        for status in Statuses::LIVE.iter() {
            counts.0[status as usize] = queue.with_status(status);
        }
        counts
    }

    /// Each live status with its count.
    pub fn iter(self) -> impl Iterator<Item = (Status, u64)> {
        Statuses::LIVE
            .iter()
            .map(move |it| (it, self.0[it as usize]))
    }
}

impl TaskCounts {
    pub(super) fn of(counts: &QueueCounts, held_back: u64, suspended: u64) -> Self {
        let dead = counts.dead();
        let others = counts.in_flight + counts.reported_delayed() + dead;
        Self {
            waiting: counts.total.saturating_sub(others),
            in_flight: counts.in_flight,
            delayed: counts.reported_delayed().saturating_sub(suspended),
            suspended,
            held_back,
            dead,
            statuses: StatusCounts::of(counts),
        }
    }

    pub(super) fn add(&mut self, more: Self) {
        self.waiting += more.waiting;
        self.in_flight += more.in_flight;
        self.delayed += more.delayed;
        self.held_back += more.held_back;
        self.suspended += more.suspended;
        self.dead += more.dead;
        for (sum, more) in self.statuses.0.iter_mut().zip(more.statuses.0) {
            *sum += more;
        }
    }
}

impl Activity {
    /// Adds the events of one of the queue's states, from a slot that began `minutes_ago` minutes ago.
    pub(super) fn add(&mut self, minutes_ago: usize, state: &Name, cell: &StatsCell) {
        self.cell.merge(cell);
        self.has_custom_states |= is_custom_state(state);
        if minutes_ago <= FAILING_MINUTES {
            self.lately.add(cell);
            self.failed_lately += cell.failures();
        }
        if let Some(change) = minutes_ago
            .checked_sub(1)
            .and_then(|at| self.changes.get_mut(at))
        {
            change.add(state, cell);
        }
        if self.is_limited
            && let Some(delayed) = self.delayed.get_mut(minutes_ago)
        {
            *delayed += cell
                .count(Event::DelayBegan)
                .checked_signed_diff(cell.count(Event::DelayEnded))
                .unwrap_or(0);
        }
        if let Some(minute) = (MINUTES - 1).checked_sub(minutes_ago) {
            let (submitted, ended) = &mut self.minutes[minute];
            *submitted += cell.count(Event::Submitted);
            let over = [Event::Completed, Event::Dead, Event::Expired];
            *ended += over.map(|event| cell.count(event)).iter().sum::<u64>();
            // A canceled dead task was already counted when it died.
            if *state != interned_names::dead() {
                *ended += cell.count(Event::Canceled);
            }
        }
    }

    /// How the backlog changes per minute.
    pub fn trend(&self) -> BacklogChange {
        let mut changes: [_; TREND_MINUTES] =
            std::array::from_fn(|at| self.changes[at].without(self.delayed[at + 1]));
        let last = changes[0];
        changes.sort_by_key(|change| change.growth());
        let median = changes[TREND_MINUTES / 2];
        // A change of direction counts as soon as the current minute confirms the last one.
        let (added, finished) = self.minutes[MINUTES - 1];
        let current = BacklogChange { added, finished }.without(self.delayed[0]);
        let direction = last.growth().cmp(&0);
        let is_confirmed = direction.is_ne() && direction == current.added.cmp(&current.finished);
        let has_turned = is_confirmed && direction != median.growth().cmp(&0);
        if has_turned { last } else { median }
    }
}

/// Tasks are waiting, and no worker has claimed any.
const UNCLAIMED: &str = "unclaimed";
/// Tasks are submitted faster than they finish.
const GROWING: &str = "growing";
/// Reasons that apply only if the queue is late: tasks that were just submitted need no attention.
pub const ONLY_IF_DELAYED: [&str; 2] = [UNCLAIMED, GROWING];
/// The reasons why a queue may need attention.
const REASONS: [&str; 5] = ["paused", UNCLAIMED, GROWING, "dead", "failing"];
/// Which of the reasons apply to a queue.
pub type AttentionFlags = [bool; REASONS.len()];

/// Returns the number of tasks that need attention or, if the queue needs none, its waiting and in-flight tasks.
pub fn affected_tasks(
    tasks: &TaskCounts,
    activity: Option<&Activity>,
    needs: AttentionFlags,
) -> u64 {
    let [is_paused, is_unclaimed, is_growing, is_dead, is_failing] = needs;
    if !needs.contains(&true) {
        return tasks.waiting + tasks.in_flight;
    }
    let waits = is_paused || is_unclaimed || is_growing;
    // Most of these tasks are waiting to be retried.
    let failed = activity.map_or(0, |activity| activity.cell.failures());
    let all = [
        (waits, tasks.waiting),
        (is_dead, tasks.dead),
        (is_failing, failed),
    ];
    let needed = all.iter().filter(|(is_needed, _)| *is_needed);
    needed.map(|(_, tasks)| tasks).sum()
}

/// Determines the reasons why a queue needs attention.
pub fn evaluate(
    tasks: &TaskCounts,
    activity: Option<&Activity>,
    is_paused: bool,
) -> AttentionFlags {
    let claimed = activity.map_or(0, |activity| activity.cell.count(Event::Claimed));
    let (tried, failed) = activity.map_or((0, 0), |it| (it.lately.claimed, it.failed_lately));
    let growth = activity.map_or(0, |activity| activity.trend().growth());
    // The added tasks may be delayed, or may have been processed by now.
    let is_trend = growth > 0 && tasks.waiting >= growth.unsigned_abs();
    [
        is_paused,
        !is_paused && tasks.waiting > 0 && claimed == 0,
        claimed > 0 && is_trend,
        tasks.dead > 0,
        failed > 0 && failed * FAILING_RATIO >= tried,
    ]
}

/// Returns the names of the reasons that apply.
pub fn reason_names(needs: AttentionFlags) -> Vec<&'static str> {
    let all = REASONS.into_iter().zip(needs);
    let needed = all.filter(|(_, is_needed)| *is_needed);
    needed.map(|(name, _)| name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trend_turns_once_the_current_minute_confirms_the_last() {
        let changes = [85, 6, 6].map(|finished| BacklogChange {
            added: 60,
            finished,
        });
        let mut activity = Activity {
            changes,
            ..Activity::default()
        };
        assert_eq!(activity.trend().growth(), 54);
        activity.minutes[MINUTES - 1] = (20, 28);
        assert_eq!(activity.trend().growth(), -25);
        activity.changes = [150, 0, 0].map(|added| BacklogChange { added, finished: 0 });
        activity.minutes[MINUTES - 1] = (20, 0);
        assert_eq!(activity.trend().growth(), 150);
    }

    #[test]
    fn trend_and_attention_follow_the_median_minute() {
        let tasks = TaskCounts {
            waiting: 500,
            ..TaskCounts::default()
        };
        for (minutes, growth) in [
            ([(60, 6), (60, 6), (60, 60)], 54),
            ([(60, 85), (60, 85), (60, 6)], -25),
            ([(1000, 60), (60, 60), (60, 60)], 0),
            ([(101, 100), (102, 100), (99, 100)], 0),
        ] {
            let changes = minutes.map(|(added, finished)| BacklogChange { added, finished });
            let mut activity = Activity {
                changes,
                ..Activity::default()
            };
            activity.cell.add(Event::Claimed);
            assert_eq!(activity.trend().growth(), growth);
            let needs = reason_names(evaluate(&tasks, Some(&activity), false));
            assert_eq!(needs.contains(&GROWING), growth > 0);
        }
    }
}
