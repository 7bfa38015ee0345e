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
/// Unless failures outnumber successes, an incident requires this many times the usual number of failures.
const SPIKE_FACTOR: u64 = 10;
/// The minimum number of failures in a spike.
const MIN_SPIKE_FAILURES: u64 = 10;
/// Failures can build up for this many minutes before they start an episode, so those minutes are not usual.
const LEAD_MINUTES: u32 = 4;
/// An incident continues while its causes fail more than this many times as often as usual.
const RECOVERY_FACTOR: u64 = 3;
/// A history without failures counts as one failure among its successes, but among at least this many.
const MIN_USUAL_SUCCESSES: u64 = 30;
/// This many failures without a success between them are not a coincidence.
const MIN_FAILURE_STREAK: u64 = 5;

/// Counts the failures of an episode's own causes in the minute that starts at a time; `None` if they are unknown.
pub type OwnFailures<'a> = &'a dyn Fn(&Episode, i64) -> Option<u64>;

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
    moved.max(cell.count(Event::Completed) + cell.count(Event::Moved))
}

type Slots = BTreeMap<u32, EpisodeCounts>;

fn retained_minutes(view: &dyn View, now_ns: i64) -> Window {
    let now_ns = now_ns.max(view.header().now.wall_ns);
    let since_ns = Resolution::Minute.first_retained(now_ns).begin_ns();
    view.stats()
        .window(since_ns, now_ns, now_ns, Some(Resolution::Minute))
}

fn start_of(minute: u32) -> i64 {
    i64::from(minute) * MINUTE_NS
}

fn minute_of(at_ns: i64) -> u32 {
    Resolution::Minute.slot_of(at_ns).number
}

/// The recent minutes of the queues. Its methods return the current state of the `known` episodes that had not ended, and
/// the episodes after them. Those of one queue are in chronological order.
pub struct RecentMinutes {
    queues: BTreeMap<Name, Slots>,
    now: u32,
}

impl RecentMinutes {
    /// Copies the statistics of the queues with failures or rejections.
    pub fn read(view: &dyn View, now_ns: i64) -> Self {
        Self {
            queues: slots_by_queue(view, retained_minutes(view, now_ns)),
            now: minute_of(now_ns.max(view.header().now.wall_ns)),
        }
    }

    /// Periods of failing attempts.
    pub fn failing(&self, known: &[Episode], own: OwnFailures) -> Vec<Episode> {
        self.series(known)
            .flat_map(|one| one.failures(own))
            .collect()
    }

    /// Periods in which a full queue rejected tasks.
    pub fn full(&self, known: &[Episode]) -> Vec<Episode> {
        let rejections = |one: Series| one.episodes(|_, slot, _| slot.rejected > 0);
        self.series(known).flat_map(rejections).collect()
    }

    fn series<'a>(&'a self, known: &'a [Episode]) -> impl Iterator<Item = Series<'a>> {
        static IDLE: Slots = Slots::new();
        let mut queues: BTreeMap<&str, _> =
            self.queues.keys().map(|it| (&**it, Vec::new())).collect();
        for one in known {
            queues.entry(&one.queue).or_default().push(one);
        }
        queues.into_iter().map(|(queue, known)| Series {
            queue,
            slots: self.queues.get(queue).unwrap_or(&IDLE),
            known,
            now: self.now,
        })
    }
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

type Minute<'a> = (u32, &'a EpisodeCounts);

/// How many times as many failures `count` finds in a minute as the `usual` ones predict, in hundredths.
fn percent_of_usual(minute: Minute, usual: &[Minute], count: impl Fn(Minute) -> u64) -> u64 {
    let succeeded: u64 = usual.iter().map(|(_, slot)| slot.succeeded).sum();
    let (failed, among) = match usual.iter().copied().map(&count).sum() {
        0 => (1, succeeded.max(MIN_USUAL_SUCCESSES)),
        failed => (failed, succeeded.max(1)),
    };
    // The current minute is incomplete, so it counts as having at least the usual successes.
    let successes = minute
        .1
        .succeeded
        .max(succeeded / usual.len().max(1) as u64);
    count(minute).saturating_mul(100 * among) / failed.saturating_mul(successes.max(1))
}

/// Splits the minutes before `first` into the usual ones and those that lead up to it, which are at most half.
fn split_lead<'a>(minutes: &'a [Minute], first: u32) -> (&'a [Minute<'a>], &'a [Minute<'a>]) {
    let before = &minutes[..minutes.partition_point(|(at, _)| *at < first)];
    let usual = before.partition_point(|(at, _)| at + LEAD_MINUTES < first);
    before.split_at(usual.max(before.len().div_ceil(2)))
}

/// Whether unusually many attempts fail in a minute. In a quiet queue, that shows only together with the `lead` minutes.
fn is_spike((at, slot): Minute, usual: &[Minute], lead: &[Minute]) -> bool {
    let is_unusual = |counts: &EpisodeCounts| {
        // Without a history, any share of retries may be usual, but many deaths are not.
        (!usual.is_empty() || counts.dead >= MIN_SPIKE_FAILURES)
            && percent_of_usual((at, counts), usual, |(_, it)| it.failed) >= 100 * SPIKE_FACTOR
    };
    let longer = sum(lead.iter().map(|(_, it)| *it).chain([slot]));
    slot.failed >= MIN_SPIKE_FAILURES && is_unusual(slot)
        || slot.failed > 0 && longer.first_failed >= MIN_SPIKE_FAILURES && is_unusual(&longer)
}

/// The minutes in which most attempts fail. In a mostly healthy queue, a few failures may be the only attempts of a
/// minute, which is not an incident.
fn failure_streaks(slots: &Slots) -> BTreeSet<u32> {
    let enough = if mostly_fails(&sum(slots.values())) {
        1
    } else {
        MIN_FAILURE_STREAK
    };
    let (mut bad, mut streak, mut failed) = (BTreeSet::new(), Vec::new(), 0);
    for (number, slot) in slots {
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

/// A queue's minutes, and its known episodes of one kind.
struct Series<'a> {
    queue: &'a str,
    slots: &'a Slots,
    known: Vec<&'a Episode>,
    now: u32,
}

impl<'a> Series<'a> {
    fn failures(&self, own: OwnFailures) -> Vec<Episode> {
        let streaks = failure_streaks(self.slots);
        let mut usual: Vec<Minute> = self.slots.iter().map(|(at, slot)| (*at, slot)).collect();
        usual.retain(|(at, slot)| {
            let covers = |one: &&Episode| {
                start_of(*at) < one.until_ns && start_of(at + LEAD_MINUTES) >= one.since_ns
            };
            slot.failed + slot.succeeded > 0 && !self.known.iter().any(covers)
        });
        self.episodes(|minute, slot, open| {
            let first = open.map_or(minute, |one| minute_of(one.since_ns));
            let (before, lead) = split_lead(&usual, first);
            let is_spike = is_spike(
                (minute, slot),
                before,
                if open.is_some() { &[] } else { lead },
            );
            let continues = |open: &Episode| {
                let count = |(at, it): Minute| own(open, start_of(at)).unwrap_or(it.failed);
                count((minute, slot)) > slot.succeeded
                    || percent_of_usual((minute, slot), before, count) > 100 * RECOVERY_FACTOR
            };
            let is_bad = is_spike || streaks.contains(&minute) || open.is_some_and(continues);
            if is_bad {
                usual.retain(|(at, _)| *at != minute);
            }
            is_bad
        })
    }

    /// An episode starts with a bad minute, and ends after several others. `is_bad` also receives the open episode.
    fn episodes(
        &self,
        mut is_bad: impl FnMut(u32, &'a EpisodeCounts, Option<&Episode>) -> bool,
    ) -> Vec<Episode> {
        let latest = self.known.iter().copied().max_by_key(|one| one.until_ns);
        let mut found = Vec::from_iter(latest.filter(|one| !one.has_ended).cloned());
        let next = latest.map_or(0, |one| minute_of(one.until_ns));
        if let (Some(open), Some(last)) =
            (found.first_mut(), self.slots.get(&next.saturating_sub(1)))
        {
            open.total = Some(sum(open.settled.iter().chain([last])));
        }
        let is_open =
            |one: &Episode, minute: u32| minute < minute_of(one.until_ns) + RECOVERY_MINUTES;
        for (&minute, slot) in self.slots.range(next..) {
            let since_ns = start_of(minute);
            match found.last_mut().filter(|one| is_open(one, minute)) {
                Some(open) if is_bad(minute, slot, Some(open)) => {
                    let between = self
                        .slots
                        .range(minute_of(open.until_ns)..minute)
                        .map(|(_, slot)| slot);
                    open.settled = Some(sum(between.chain(&open.total)));
                    open.total = Some(sum(open.settled.iter().chain([slot])));
                    open.until_ns = since_ns + MINUTE_NS;
                }
                None if is_bad(minute, slot, None) => found.push(Episode {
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
                    first_failed: failed,
                    succeeded,
                    ..EpisodeCounts::default()
                },
            )
        });
        Series {
            queue: "mail",
            slots: &slots.collect(),
            known: Vec::from_iter(latest),
            now,
        }
        .failures(&|_, _| None)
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
    fn routine_failures_in_some_minutes_do_not_extend_an_episode() {
        let mut minutes = [(3, 59), (0, 60), (3, 59)].repeat(10);
        minutes[9..12].fill((120, 20));
        minutes[20..22].fill((120, 20));
        assert_eq!(
            detect_in_minutes(&minutes, 30),
            [(9, Some(12), 360), (20, Some(22), 240)]
        );
        assert_eq!(detect_in_minutes(&minutes[9..20], 11), [(0, Some(3), 360)]);
    }

    #[test]
    fn partial_outage_of_a_quiet_queue_is_an_episode() {
        let mut minutes = [(1, 19), (0, 20)].repeat(20);
        minutes[20..30].fill((6, 14));
        let [(20..=24, Some(30), _)] = detect_in_minutes(&minutes, 40)[..] else {
            panic!("{:?}", detect_in_minutes(&minutes, 40))
        };
    }

    #[test]
    fn more_traffic_with_the_usual_share_of_failures_is_no_episode() {
        let mut minutes = [(1, 60); 20];
        minutes[15..].fill((50, 3000));
        assert_eq!(detect_in_minutes(&minutes, 20), []);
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
