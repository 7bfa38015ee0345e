//! Detects the queue incidents of the last day, and how many tasks each affected. An incident is a period in which
//! unusually many attempts failed, or in which a full queue rejected tasks.
//!
//! Per-queue statistics have a resolution of one minute for the last two hours. For earlier incidents, the hourly
//! statistics identify the queue, and the totals over all queues, which keep minutes for a day, determine the time.

use std::collections::{BTreeMap, BTreeSet};

use super::functions;
use crate::store::View;
use crate::store::rows::{DEAD, Name};
use crate::store::stats::{Event, Resolution, StatsCell, Subject, SubjectKind, Window};

const MINUTE_NS: i64 = 60_000_000_000;
/// How far back incidents are reported.
const DAY_NS: i64 = 24 * 60 * MINUTE_NS;
/// An incident has ended after this many normal minutes.
const RECOVERY_MINUTES: usize = 3;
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
/// A minute belongs to the incident of its hour if its failures, multiplied by this, reach those of the worst minute.
const SIGNIFICANCE_RATIO: u64 = 10;
/// The number of minutes in a day.
const MAX_SLOTS: usize = 24 * 60;

/// A queue's event counts in one slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct SlotCounts {
    failed: u64,
    went_well: u64,
    /// Tasks whose first attempt failed.
    tasks: u64,
    dead: u64,
    submitted: u64,
    refused: u64,
}

/// A period in which a queue had an incident.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueIncident {
    /// The queue.
    pub queue: Name,
    /// The start of its first minute, in nanoseconds since 1970.
    pub since_ns: i64,
    /// The end of its last minute, or `None` while it is ongoing.
    pub until_ns: Option<i64>,
    /// The end of the last minute that the following numbers include.
    pub counted_until_ns: i64,
    /// The number of affected tasks.
    pub tasks: u64,
    /// The total to compare that with: the number of attempts, or of submitted and rejected tasks.
    pub of: u64,
    /// How many tasks died during the incident.
    pub dead: u64,
}

/// The incidents of queues, by kind.
#[derive(Debug, Default)]
pub struct QueueIncidents {
    /// Incidents of failing attempts, in chronological order.
    pub failing: Vec<QueueIncident>,
    /// Incidents in which a full queue rejected tasks.
    pub full: Vec<QueueIncident>,
    /// The evidence that failures have been resolved.
    pub successes: LastSuccesses,
}

/// The end of the last slot with a successful attempt, in nanoseconds since 1970; 0 if the last day had none.
#[derive(Debug, Default)]
pub struct LastSuccesses {
    /// For the queues with incidents.
    pub queues: BTreeMap<Name, i64>,
    /// For those of their functions that have statistics.
    pub functions: BTreeMap<Subject, i64>,
}

impl LastSuccesses {
    fn find(view: &dyn View, windows: [Window; 2], failing: &[QueueIncident], now_ns: i64) -> Self {
        let mut last = Self::default();
        let ended = failing.iter().filter(|one| one.until_ns.is_some());
        last.queues.extend(ended.map(|one| (one.queue.clone(), 0)));
        if last.queues.is_empty() {
            return last;
        }
        for (slot, subject, cell) in windows.iter().flat_map(|it| view.stats().rows_in(*it)) {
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

impl SlotCounts {
    /// Adds the events of a queue and state.
    fn add(&mut self, cell: &StatsCell) {
        self.failed += cell.failures();
        self.went_well += success_count(cell);
        self.tasks += cell.count(Event::FirstFailed);
        self.dead += cell.count(Event::Dead);
        self.submitted += cell.count(Event::Submitted);
        self.refused += cell.count(Event::Refused);
    }

    fn merge(&mut self, more: &Self) {
        self.failed += more.failed;
        self.went_well += more.went_well;
        self.tasks += more.tasks;
        self.dead += more.dead;
        self.submitted += more.submitted;
        self.refused += more.refused;
    }

    fn subtract(&mut self, less: &Self) {
        self.failed = self.failed.saturating_sub(less.failed);
        self.went_well = self.went_well.saturating_sub(less.went_well);
        self.tasks = self.tasks.saturating_sub(less.tasks);
        self.dead = self.dead.saturating_sub(less.dead);
        self.submitted = self.submitted.saturating_sub(less.submitted);
        self.refused = self.refused.saturating_sub(less.refused);
    }

    fn mostly_fails(&self) -> bool {
        self.failed > self.went_well
    }

    fn is_spike(&self, usual: u64) -> bool {
        self.failed >= MIN_SPIKE_FAILURES.max(usual.saturating_mul(SPIKE_FACTOR))
    }

    fn is_normal(&self, usual: u64) -> bool {
        self.failed <= self.went_well && self.failed <= usual.saturating_mul(RECOVERY_FACTOR)
    }
}

fn success_count(cell: &StatsCell) -> u64 {
    // Some attempts succeed with an update instead of a completion. Their tasks have also left the state.
    let left = cell.flows().iter().map(|flow| flow.count).sum::<u64>();
    let otherwise = [
        Event::Claimed,
        Event::Canceled,
        Event::Expired,
        Event::Throttled,
    ];
    let otherwise = otherwise.map(|event| cell.count(event)).iter().sum::<u64>();
    let moved = left.saturating_sub(otherwise + cell.failures());
    moved.max(cell.count(Event::Completed))
}

/// The first and last minute of an incident, and whether it is ongoing.
type Minutes = (u32, u32, bool);
type Slots = BTreeMap<u32, SlotCounts>;

/// Detects the incidents of all queues, or of one.
pub fn detect(view: &dyn View, now_ns: i64, only: Option<&str>) -> QueueIncidents {
    let now_ns = now_ns.max(view.header().now.wall_ns);
    let begin_ns = now_ns.saturating_sub(DAY_NS);
    let figures = view.stats();
    let kept = Resolution::Minute.first_retained(now_ns).begin_ns();
    let minutes = figures.window(kept, now_ns, now_ns, Some(Resolution::Minute));
    // This window includes the hour in which the per-minute statistics begin.
    let hours = figures.window(begin_ns, kept, now_ns, Some(Resolution::Hour));
    let now = Resolution::Minute.slot_of(now_ns).number;
    let mut found = QueueIncidents::default();
    let lately = slots_by_queue(view, minutes, only);
    for (queue, slots) in &lately {
        found.failing.extend(failure_incidents(queue, slots, now));
        found.full.extend(rejection_incidents(queue, slots, now));
    }
    let mut earlier = slots_by_queue(view, hours, only);
    // The earliest minutes are also counted in an hourly slot, so subtract them.
    for (queue, slots) in lately {
        let Some(hours) = earlier.get_mut(&queue) else {
            continue;
        };
        for (minute, slot) in slots {
            if let Some(hour) = hours.get_mut(&(minute / 60)) {
                hour.subtract(&slot);
            }
        }
    }
    if earlier.values().flat_map(BTreeMap::values).any(has_errors) {
        let sums = figures.window(begin_ns, kept, now_ns, Some(Resolution::MinuteSum));
        let mut in_all = Slots::new();
        for (slot, subject, cell) in figures.rows_in(sums) {
            if subject.kind == SubjectKind::AllLanes {
                in_all.entry(slot.number).or_default().add(cell);
            }
        }
        for (queue, slots) in earlier {
            let failing = hourly_failure_incidents(&queue, &slots, &in_all);
            merge_earlier(&mut found.failing, failing);
            let full = slots.iter().filter(|(_, slot)| slot.refused > 0);
            let full = full.map(|(hour, slot)| {
                let range = narrow_to_minutes(&in_all, *hour, |slot| slot.refused);
                rejection_incident(&queue, range, slot)
            });
            merge_earlier(&mut found.full, full.collect());
        }
    }
    for episodes in [&mut found.failing, &mut found.full] {
        episodes.retain(|one| one.until_ns.is_none_or(|until_ns| until_ns > begin_ns));
        episodes.sort_by(|a, b| (a.since_ns, &a.queue).cmp(&(b.since_ns, &b.queue)));
    }
    found.successes = LastSuccesses::find(view, [hours, minutes], &found.failing, now_ns);
    found
}

fn has_errors(slot: &SlotCounts) -> bool {
    slot.failed > 0 || slot.refused > 0
}

/// Returns each queue's slots with activity. Queues without failures or rejections are omitted.
fn slots_by_queue(view: &dyn View, window: Window, only: Option<&str>) -> BTreeMap<Name, Slots> {
    let lanes = || {
        let lanes = view.stats().rows_in(window);
        lanes.filter(|(_, subject, _)| {
            subject.kind == SubjectKind::Lane && only.is_none_or(|only| *subject.queue == *only)
        })
    };
    let troubles = lanes().filter(|(_, _, cell)| {
        let troubles = [Event::Failed, Event::TimedOut, Event::Refused];
        troubles.iter().any(|event| cell.count(*event) > 0)
    });
    let troubled: BTreeSet<&Name> = troubles.map(|(_, subject, _)| &subject.queue).collect();
    let mut queues: BTreeMap<Name, Slots> = BTreeMap::new();
    if troubled.is_empty() {
        return queues;
    }
    for (slot, subject, cell) in lanes().filter(|(_, subject, _)| troubled.contains(&subject.queue))
    {
        let slots = queues.entry(subject.queue.clone()).or_default();
        let counts = slots.entry(slot.number).or_default();
        let went_well = counts.went_well;
        counts.add(cell);
        if *subject.state == *DEAD {
            // A task that leaves this state was requeued, and has not succeeded.
            counts.went_well = went_well;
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
        let good = good.filter(|slot| slot.failed.saturating_mul(times) <= slot.went_well);
        good.map(|slot| slot.failed).collect::<Vec<u64>>()
    };
    let mut failed = within(HEALTHY_SUCCESS_RATIO);
    let began_well = slots
        .values()
        .take(2)
        .all(|slot| slot.failed.saturating_mul(HEALTHY_SUCCESS_RATIO) < slot.went_well);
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
    let all = sum_slots(slots, 0, u32::MAX);
    let enough = if all.mostly_fails() {
        1
    } else {
        MIN_FAILURE_STREAK
    };
    let (mut bad, mut streak, mut failed) = (BTreeSet::new(), Vec::new(), 0);
    for (number, slot) in slots {
        if slot.is_spike(usual) {
            bad.insert(*number);
        }
        if slot.mostly_fails() {
            streak.push(*number);
            failed += slot.failed;
        } else if slot.went_well > 0 {
            streak.clear();
            failed = 0;
        }
        if failed >= enough {
            bad.extend(streak.drain(..));
        }
    }
    bad
}

fn failure_incidents(queue: &Name, slots: &Slots, now: u32) -> Vec<QueueIncident> {
    let usual = baseline_failures(slots, now);
    let bad = anomalous_slots(slots, usual);
    let goes_on = |slot: &SlotCounts| !slot.is_normal(usual);
    let ranges = incident_ranges(slots, now, |minute, _| bad.contains(&minute), goes_on);
    let told = ranges.into_iter().map(|(first, last, goes_on)| {
        let sum = sum_slots(slots, first, last);
        failure_incident(queue, (first, last, goes_on), &sum)
    });
    told.collect()
}

fn failure_incident(queue: &Name, range: Minutes, slot: &SlotCounts) -> QueueIncident {
    // Before cluster version 4, only failed attempts are counted, not tasks.
    let tasks = if slot.tasks == 0 {
        slot.failed
    } else {
        slot.tasks
    };
    QueueIncident {
        dead: slot.dead,
        ..new_incident(queue, range, tasks, slot.failed + slot.went_well)
    }
}

fn rejection_incident(queue: &Name, range: Minutes, slot: &SlotCounts) -> QueueIncident {
    new_incident(queue, range, slot.refused, slot.submitted + slot.refused)
}

fn sum_slots(slots: &Slots, first: u32, last: u32) -> SlotCounts {
    let mut sum = SlotCounts::default();
    slots
        .range(first..=last)
        .for_each(|(_, slot)| sum.merge(slot));
    sum
}

fn rejection_incidents(queue: &Name, slots: &Slots, now: u32) -> Vec<QueueIncident> {
    let refuses = |slot: &SlotCounts| slot.refused > 0;
    let ranges = incident_ranges(slots, now, |_, slot| refuses(slot), refuses);
    let told = ranges.into_iter().map(|(first, last, goes_on)| {
        let sum = sum_slots(slots, first, last);
        rejection_incident(queue, (first, last, goes_on), &sum)
    });
    told.collect()
}

/// Returns the first and last minute of each incident, and whether it is ongoing. An incident starts at a minute for
/// which `begins` is true, and ends once `goes_on` has been false for several consecutive minutes.
fn incident_ranges(
    slots: &Slots,
    now: u32,
    begins: impl Fn(u32, &SlotCounts) -> bool,
    goes_on: impl Fn(&SlotCounts) -> bool,
) -> Vec<Minutes> {
    let calm = u32::try_from(RECOVERY_MINUTES).unwrap_or(u32::MAX);
    let mut ranges: Vec<Minutes> = Vec::new();
    for (minute, slot) in slots {
        let last = ranges.last_mut().map(|(_, last, _)| last);
        match last.filter(|last| minute - **last <= calm) {
            Some(last) => *last = if goes_on(slot) { *minute } else { *last },
            None if begins(*minute, slot) => ranges.push((*minute, *minute, false)),
            None => {}
        }
    }
    if let Some((_, last, is_open)) = ranges.last_mut() {
        // The current minute is incomplete.
        *is_open = now.saturating_sub(*last) <= calm;
    }
    ranges
}

/// Detects incidents in the hourly statistics. A queue's failures within an hour are assumed to coincide with those of
/// all queues, so a queue with few failures gets the times of other queues' failures.
fn hourly_failure_incidents(queue: &Name, slots: &Slots, in_all: &Slots) -> Vec<QueueIncident> {
    let end = slots.last_key_value().map_or(0, |(last, _)| *last + 1);
    let usual = baseline_failures(slots, end);
    let bad = anomalous_slots(slots, usual);
    let bad = slots.iter().filter(|(hour, _)| bad.contains(hour));
    let told = bad.map(|(hour, slot)| {
        let range = narrow_to_minutes(in_all, *hour, |slot| slot.failed);
        failure_incident(queue, range, slot)
    });
    told.collect()
}

/// Returns the range of minutes within an hour in which most of the given events occurred, across all queues.
fn narrow_to_minutes(in_all: &Slots, hour: u32, of: impl Fn(&SlotCounts) -> u64) -> Minutes {
    let (first, last) = (hour * 60, hour * 60 + 59);
    let minutes = || in_all.range(first..=last);
    let most = minutes().map(|(_, slot)| of(slot)).max().unwrap_or(0);
    let mut bad = minutes().filter(|(_, slot)| most > 0 && of(slot) * SIGNIFICANCE_RATIO >= most);
    let begin = bad.next().map_or(first, |(minute, _)| *minute);
    let end = bad
        .last()
        .map_or(if most > 0 { begin } else { last }, |(minute, _)| *minute);
    (begin, end, false)
}

fn new_incident(
    queue: &Name,
    (first, last, goes_on): Minutes,
    tasks: u64,
    of: u64,
) -> QueueIncident {
    let begin_ns = |minute: u32| i64::from(minute).saturating_mul(MINUTE_NS);
    let counted_until_ns = begin_ns(last.saturating_add(1));
    QueueIncident {
        queue: queue.clone(),
        since_ns: begin_ns(first),
        until_ns: (!goes_on).then_some(counted_until_ns),
        counted_until_ns,
        tasks,
        of,
        dead: 0,
    }
}

/// Adds earlier incidents, newest first, and merges adjacent ones.
fn merge_earlier(all: &mut Vec<QueueIncident>, earlier: Vec<QueueIncident>) {
    let gap_ns = i64::try_from(RECOVERY_MINUTES).unwrap_or(i64::MAX) * MINUTE_NS;
    for one in earlier.into_iter().rev() {
        let until_ns = one.until_ns.unwrap_or(i64::MAX);
        let touches = |later: &&mut QueueIncident| {
            later.queue == one.queue
                && later.since_ns.saturating_sub(until_ns) <= gap_ns
                && later.since_ns >= one.since_ns
        };
        match all.iter_mut().find(touches) {
            Some(later) => {
                later.since_ns = one.since_ns;
                later.tasks += one.tasks;
                later.of += one.of;
                later.dead += one.dead;
            }
            None => all.push(one),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each pair holds one minute's failed and successful attempts.
    fn detect_in_minutes(minutes: &[(u64, u64)], now: u32) -> Vec<(u32, Option<u32>, u64)> {
        let slots = minutes.iter().zip(0..).filter(|(slot, _)| **slot != (0, 0));
        let slots = slots.map(|((failed, went_well), minute)| {
            let slot = SlotCounts {
                failed: *failed,
                went_well: *went_well,
                tasks: *failed,
                ..SlotCounts::default()
            };
            (minute, slot)
        });
        let minute = |ns: i64| u32::try_from(ns / MINUTE_NS).unwrap();
        let episodes = failure_incidents(&"mail".into(), &slots.collect(), now);
        let told = episodes.iter();
        told.map(|one| (minute(one.since_ns), one.until_ns.map(minute), one.tasks))
            .collect()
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
    fn an_hour_is_sharpened_by_the_sums() {
        let minute = |failed| SlotCounts {
            failed,
            ..SlotCounts::default()
        };
        let in_all = Slots::from([(60, minute(3)), (99, minute(400)), (103, minute(50))]);
        let failed = |slot: &SlotCounts| slot.failed;
        assert_eq!(narrow_to_minutes(&in_all, 1, failed), (99, 103, false));
        assert_eq!(narrow_to_minutes(&in_all, 2, failed), (120, 179, false));
    }
}
