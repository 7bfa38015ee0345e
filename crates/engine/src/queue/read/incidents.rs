//! Detects episodes in the per-minute statistics: periods in which unusually many of a queue's attempts failed, or in
//! which it was full. An episode continues from its stored counts, so it can outlast those statistics.

use std::collections::{BTreeMap, BTreeSet};

use super::functions;
use crate::proto::durable::{Episode, EpisodeCounts};
use crate::store::View;
use crate::store::rows::{DEAD, Name};
use crate::store::stats::{Event, Resolution, StatsCell, Subject, SubjectKind, Window};

const MINUTE_NS: i64 = 60_000_000_000;
/// An incident has ended after this many normal minutes.
const RECOVERY_MINUTES: u32 = 3;
/// Unless failures outnumber successes, an incident requires this many times the baseline number of failures.
const SPIKE_FACTOR: u64 = 10;
/// The minimum number of failures in a spike.
const MIN_SPIKE_FAILURES: u64 = 10;
/// An incident continues while failures exceed this many times the baseline.
const RECOVERY_FACTOR: u64 = 3;
/// A slot is clearly healthy if it has at least this many times as many successes as failures.
const HEALTHY_SUCCESS_RATIO: u64 = 4;
/// This many failures without a success between them are not a coincidence.
const MIN_FAILURE_STREAK: u64 = 5;
/// The number of minutes in a day.
const MAX_SLOTS: usize = 24 * 60;

/// The episodes of queues, by kind.
#[derive(Debug, Default)]
pub struct Episodes {
    /// Periods of failing attempts.
    pub failing: Vec<Episode>,
    /// Periods in which a full queue rejected tasks.
    pub full: Vec<Episode>,
}

/// The end of the last slot with a successful attempt, in nanoseconds since 1970; 0 if there was none lately.
#[derive(Debug, Default)]
pub struct LastSuccesses {
    /// For the queues with incidents.
    pub queues: BTreeMap<Name, i64>,
    /// For those of their functions that have statistics.
    pub functions: BTreeMap<Subject, i64>,
}

impl LastSuccesses {
    /// Finds the successes in the queues of the episodes that have ended.
    pub fn find<'a>(
        view: &dyn View,
        failing: impl Iterator<Item = &'a Episode>,
        now_ns: i64,
    ) -> Self {
        let mut last = Self::default();
        let ended = failing.filter(|one| one.has_ended);
        last.queues
            .extend(ended.map(|one| (one.queue.as_str().into(), 0)));
        if last.queues.is_empty() {
            return last;
        }
        for (slot, subject, cell) in view.stats().rows_in(retained_minutes(view, now_ns)) {
            if subject.kind == SubjectKind::Lane
                && *subject.state != *DEAD
                && let Some(last_ns) = last.queues.get_mut(&subject.queue)
                && success_count(cell) > 0
            {
                *last_ns = slot.end_ns();
            }
        }
        for (slot, subject, cell) in functions::last_day(view, now_ns) {
            if last.queues.contains_key(&subject.queue) {
                let last_ns = last.functions.entry(subject.clone()).or_default();
                if cell.work_times().count() > cell.count(Event::Failed) {
                    *last_ns = slot.end_ns();
                }
            }
        }
        last
    }
}

fn counts_of(subject: &Subject, cell: &StatsCell) -> EpisodeCounts {
    EpisodeCounts {
        failed: cell.failures(),
        timed_out: cell.failures().saturating_sub(cell.count(Event::Failed)),
        // A task that leaves the state `dead` was requeued, and has not succeeded.
        succeeded: if *subject.state == *DEAD {
            0
        } else {
            success_count(cell)
        },
        first_failed: cell.count(Event::FirstFailed),
        dead: cell.count(Event::Dead),
        submitted: cell.count(Event::Submitted),
        rejected: cell.count(Event::Refused),
    }
}

/// Adds counts.
pub fn sum<'a>(all: impl IntoIterator<Item = &'a EpisodeCounts>) -> EpisodeCounts {
    all.into_iter()
        .fold(EpisodeCounts::default(), |sum, more| EpisodeCounts {
            failed: sum.failed + more.failed,
            succeeded: sum.succeeded + more.succeeded,
            first_failed: sum.first_failed + more.first_failed,
            timed_out: sum.timed_out + more.timed_out,
            dead: sum.dead + more.dead,
            submitted: sum.submitted + more.submitted,
            rejected: sum.rejected + more.rejected,
        })
}

fn mostly_fails(counts: &EpisodeCounts) -> bool {
    counts.failed > counts.succeeded
}

fn success_count(cell: &StatsCell) -> u64 {
    // Some attempts succeed with an update instead of a completion. Their tasks have also left the state.
    let left = cell.flows().iter().map(|flow| flow.count).sum::<u64>();
    let otherwise = [
        Event::Claimed,
        Event::Canceled,
        Event::Expired,
        Event::Throttled,
        Event::WaitTimedOut,
    ];
    let otherwise = otherwise.map(|event| cell.count(event)).iter().sum::<u64>();
    let moved = left.saturating_sub(otherwise + cell.failures());
    moved.max(cell.count(Event::Completed))
}

type Slots = BTreeMap<u32, EpisodeCounts>;

fn retained_minutes(view: &dyn View, now_ns: i64) -> Window {
    let now_ns = now_ns.max(view.header().now.wall_ns);
    let since_ns = Resolution::Minute.first_retained(now_ns).begin_ns();
    view.stats()
        .window(since_ns, now_ns, now_ns, Some(Resolution::Minute))
}

fn minute_of(at_ns: i64) -> u32 {
    Resolution::Minute.slot_of(at_ns).number
}

/// Returns the current state of the `known` episodes that had not ended, and the episodes after them. Those of one
/// queue are in chronological order.
pub fn detect(view: &dyn View, now_ns: i64, known: &Episodes) -> Episodes {
    let now = minute_of(now_ns.max(view.header().now.wall_ns));
    let mut queues = slots_by_queue(view, retained_minutes(view, now_ns));
    for open in known
        .failing
        .iter()
        .chain(&known.full)
        .filter(|one| !one.has_ended)
    {
        queues.entry(open.queue.as_str().into()).or_default();
    }
    let (failing, full) = (
        latest_by_queue(&known.failing),
        latest_by_queue(&known.full),
    );
    let mut found = Episodes::default();
    for (queue, slots) in &queues {
        let series = |latest| Series {
            queue,
            slots,
            latest,
            now,
        };
        found
            .failing
            .extend(series(failing.get(&**queue).copied()).failures());
        let rejects = |slot: &EpisodeCounts| slot.rejected > 0;
        found
            .full
            .extend(series(full.get(&**queue).copied()).episodes(|_, slot| rejects(slot), rejects));
    }
    found
}

fn latest_by_queue(episodes: &[Episode]) -> BTreeMap<&str, &Episode> {
    let mut latest = BTreeMap::new();
    for one in episodes {
        let known: &mut &Episode = latest.entry(&*one.queue).or_insert(one);
        if one.until_ns > known.until_ns {
            *known = one;
        }
    }
    latest
}

/// Returns each queue's slots with activity. Queues without failures or rejections are omitted.
fn slots_by_queue(view: &dyn View, window: Window) -> BTreeMap<Name, Slots> {
    let lanes = || {
        view.stats()
            .rows_in(window)
            .filter(|(_, subject, _)| subject.kind == SubjectKind::Lane)
    };
    let affected = lanes().filter(|(_, _, cell)| {
        let errors = [Event::Failed, Event::TimedOut, Event::Refused];
        errors.iter().any(|event| cell.count(*event) > 0)
    });
    let mut queues: BTreeMap<Name, Slots> = affected
        .map(|(_, subject, _)| (subject.queue.clone(), Slots::new()))
        .collect();
    if queues.is_empty() {
        return queues;
    }
    for (slot, subject, cell) in lanes() {
        if let Some(slots) = queues.get_mut(&subject.queue) {
            let counts = slots.entry(slot.number).or_default();
            *counts = sum([&*counts, &counts_of(subject, cell)]);
        }
    }
    queues
}

/// Returns the baseline number of failures per slot: the lower quartile of the slots without an incident. If enough
/// slots (more than a quarter, or the first two) are clearly healthy, the others are ignored; otherwise an ongoing
/// incident would raise its own baseline.
fn baseline_failures(slots: &Slots, end: u32) -> u64 {
    let Some((first, _)) = slots.first_key_value() else {
        return 0;
    };
    let within = |times: u64| {
        let good = slots.values();
        let good = good.filter(|slot| slot.failed.saturating_mul(times) <= slot.succeeded);
        good.map(|slot| slot.failed).collect::<Vec<u64>>()
    };
    let mut failed = within(HEALTHY_SUCCESS_RATIO);
    let began_well = slots
        .values()
        .take(2)
        .all(|slot| slot.failed.saturating_mul(HEALTHY_SUCCESS_RATIO) < slot.succeeded);
    if !began_well && failed.len() * HEALTHY_SUCCESS_RATIO as usize <= slots.len() {
        failed = within(1);
    }
    // Slots without a row had no failures.
    let all = usize::try_from(end.saturating_sub(*first)).unwrap_or(usize::MAX);
    let without = all.min(MAX_SLOTS).saturating_sub(slots.len());
    failed.resize(failed.len() + without, 0);
    failed.sort_unstable();
    failed.get(failed.len() / 4).copied().unwrap_or(0)
}

/// Returns the slots that can start an incident. In a mostly healthy queue, a few failures may be the only attempts of
/// a minute, which is not an incident.
fn anomalous_slots(slots: &Slots, usual: u64) -> BTreeSet<u32> {
    let enough = if mostly_fails(&sum(slots.values())) {
        1
    } else {
        MIN_FAILURE_STREAK
    };
    let (mut bad, mut streak, mut failed) = (BTreeSet::new(), Vec::new(), 0);
    for (number, slot) in slots {
        if slot.failed >= MIN_SPIKE_FAILURES.max(usual.saturating_mul(SPIKE_FACTOR)) {
            bad.insert(*number);
        }
        if mostly_fails(slot) {
            streak.push(*number);
            failed += slot.failed;
        } else if slot.succeeded > 0 {
            streak.clear();
            failed = 0;
        }
        if failed >= enough {
            bad.extend(streak.drain(..));
        }
    }
    bad
}

/// A queue's minutes, and its latest known episode of one kind.
struct Series<'a> {
    queue: &'a str,
    slots: &'a Slots,
    latest: Option<&'a Episode>,
    now: u32,
}

impl Series<'_> {
    fn failures(&self) -> Vec<Episode> {
        let usual = baseline_failures(self.slots, self.now);
        let anomalous = anomalous_slots(self.slots, usual);
        self.episodes(
            |minute, _| anomalous.contains(&minute),
            |slot| mostly_fails(slot) || slot.failed > usual.saturating_mul(RECOVERY_FACTOR),
        )
    }

    /// An episode starts at a minute for which `begins` is true, and ends once `continues` has been false for several
    /// consecutive minutes.
    fn episodes(
        &self,
        begins: impl Fn(u32, &EpisodeCounts) -> bool,
        continues: impl Fn(&EpisodeCounts) -> bool,
    ) -> Vec<Episode> {
        let mut found = Vec::from_iter(self.latest.filter(|one| !one.has_ended).cloned());
        let next = self.latest.map_or(0, |one| minute_of(one.until_ns));
        if let (Some(open), Some(last)) =
            (found.first_mut(), self.slots.get(&next.saturating_sub(1)))
        {
            open.total = Some(sum(open.settled.iter().chain([last])));
        }
        let is_open =
            |one: &Episode, minute: u32| minute < minute_of(one.until_ns) + RECOVERY_MINUTES;
        for (&minute, slot) in self.slots.range(next..) {
            let since_ns = i64::from(minute) * MINUTE_NS;
            match found.last_mut().filter(|one| is_open(one, minute)) {
                Some(open) if continues(slot) => {
                    let between = self
                        .slots
                        .range(minute_of(open.until_ns)..minute)
                        .map(|(_, slot)| slot);
                    open.settled = Some(sum(between.chain(&open.total)));
                    open.total = Some(sum(open.settled.iter().chain([slot])));
                    open.until_ns = since_ns + MINUTE_NS;
                }
                None if begins(minute, slot) => found.push(Episode {
                    queue: self.queue.to_owned(),
                    since_ns,
                    until_ns: since_ns + MINUTE_NS,
                    total: Some(*slot),
                    ..Episode::default()
                }),
                _ => {}
            }
        }
        for one in &mut found {
            one.has_ended = !is_open(one, self.now);
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each pair holds one minute's failed and successful attempts.
    fn episodes(minutes: &[(u64, u64)], now: u32, latest: Option<&Episode>) -> Vec<Episode> {
        let slots = minutes.iter().zip(0..).filter(|(slot, _)| **slot != (0, 0));
        let slots = slots.map(|(&(failed, succeeded), minute)| {
            (
                minute,
                EpisodeCounts {
                    failed,
                    succeeded,
                    ..EpisodeCounts::default()
                },
            )
        });
        Series {
            queue: "mail",
            slots: &slots.collect(),
            latest,
            now,
        }
        .failures()
    }

    fn summary(one: &Episode) -> (u32, Option<u32>, u64) {
        (
            minute_of(one.since_ns),
            one.has_ended.then(|| minute_of(one.until_ns)),
            one.total.unwrap().failed,
        )
    }

    fn detect_in_minutes(minutes: &[(u64, u64)], now: u32) -> Vec<(u32, Option<u32>, u64)> {
        episodes(minutes, now, None).iter().map(summary).collect()
    }

    #[test]
    fn trouble_begins_with_more_failures_than_successes() {
        let minutes = [
            (0, 9),
            (1, 9),
            (5, 4),
            (7, 0),
            (1, 8),
            (0, 9),
            (0, 9),
            (0, 9),
        ];
        assert_eq!(detect_in_minutes(&minutes, 8), [(2, Some(5), 13)]);
        assert_eq!(detect_in_minutes(&minutes[..5], 4), [(2, None, 13)]);
        assert_eq!(detect_in_minutes(&minutes[..5], 7), [(2, None, 13)]);
        assert_eq!(detect_in_minutes(&minutes[..5], 8), [(2, Some(5), 13)]);
    }

    #[test]
    fn trouble_is_ten_times_as_much_as_usual() {
        let usual = (2, 100);
        let mut minutes = [usual; 30];
        assert_eq!(detect_in_minutes(&minutes, 30), []);
        minutes[10] = (19, 100);
        assert_eq!(detect_in_minutes(&minutes, 30), []);
        minutes[10] = (20, 100);
        // A smaller excess over the baseline extends the incident.
        minutes[12] = (9, 100);
        assert_eq!(detect_in_minutes(&minutes, 30), [(10, Some(13), 31)]);
    }

    #[test]
    fn long_partial_failure_keeps_its_start() {
        let mut minutes = [(40, 41); 23];
        assert_eq!(detect_in_minutes(&minutes, 23), []);
        minutes[..3].copy_from_slice(&[(0, 13), (0, 37), (18, 42)]);
        assert_eq!(detect_in_minutes(&minutes, 23), [(2, None, 818)]);
    }

    #[test]
    fn a_failure_in_a_quiet_minute_is_no_trouble() {
        let mut minutes = [(0, 3), (1, 0), (0, 2), (2, 0), (0, 0), (2, 0), (0, 4)];
        assert_eq!(detect_in_minutes(&minutes, 7), []);
        minutes[4] = (1, 0);
        assert_eq!(detect_in_minutes(&minutes, 9), [(3, Some(6), 5)]);
        // The queue has no other activity to compare with.
        assert_eq!(detect_in_minutes(&[(1, 0)], 0), [(0, None, 1)]);
    }

    #[test]
    fn two_troubles_with_a_calm_time_between_them_are_two() {
        let minutes = [(5, 0), (0, 5), (0, 5), (0, 5), (5, 0)];
        assert_eq!(
            detect_in_minutes(&minutes, 9),
            [(0, Some(1), 5), (4, Some(5), 5)]
        );
        assert_eq!(detect_in_minutes(&minutes[1..], 3).len(), 1);
        let close = [(5, 0), (0, 5), (0, 5), (5, 0)];
        assert_eq!(detect_in_minutes(&close, 9), [(0, Some(4), 10)]);
    }

    #[test]
    fn stored_episode_keeps_the_minutes_that_the_statistics_have_dropped() {
        let stored = episodes(&[(7, 0), (5, 0)], 1, None);
        let later = [(0, 0), (6, 0), (0, 3), (4, 0)];
        let ended = episodes(&later, 7, stored.first());
        assert_eq!(summary(&ended[0]), (0, Some(4), 17));
        assert_eq!(episodes(&later, 8, ended.first()), []);
        assert_eq!(
            summary(&episodes(&[], 999, stored.first())[0]),
            (0, Some(2), 12)
        );
    }
}
