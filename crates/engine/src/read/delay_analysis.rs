//! Analyzes a late queue: since when it has been late, and since when processing has been slower.

use std::collections::BTreeMap;

use crate::queue::base::interned_names;
use crate::store::View;
use crate::store::stats::{Histogram, Resolution, SlotKey, StatsCell, Window};

/// Processing counts as slower if it takes this many times as long as before.
pub(super) const SLOWDOWN_FACTOR: u64 = 3;
/// The minimum processing time for a slowdown to be reported. Shorter times don't make a queue late.
pub(super) const MIN_DURATION_US: u64 = 10_000;
/// The minimum number of samples, both before and after the start of a slowdown.
pub(super) const MIN_SAMPLES: u64 = 5;

/// A queue is late once a task has waited this long.
pub const LATE_AFTER_NS: i64 = 60_000_000_000;

/// The result of analyzing a queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DelayAnalysis {
    /// Since when the queue has been late without interruption, in nanoseconds since 1970.
    pub began_ns: i64,
    /// The slowdown in processing, if there is one.
    pub slower: Option<Slowdown>,
}

/// An increase in processing time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Slowdown {
    /// When the slowdown began, in nanoseconds since 1970.
    pub since_ns: i64,
    /// The median processing time before the slowdown, in microseconds.
    pub before_us: u64,
    /// The median processing time since then, in microseconds.
    pub now_us: u64,
}

/// Analyzes a queue, given the time since which its next task has waited.
pub fn analyze(view: &dyn View, window: Window, queue: &str, since_ns: i64) -> DelayAnalysis {
    let (dead, now_ns) = (interned_names::dead(), view.header().now.wall_ns);
    let rows = |window| {
        let rows = view.stats().lane_rows(window, queue).into_iter();
        rows.filter(|(_, subject, _)| subject.state != dead)
    };
    let mut worked: BTreeMap<SlotKey, Histogram> = BTreeMap::new();
    for (slot, _, cell) in rows(window) {
        worked.entry(slot).or_default().merge(cell.work_times());
    }
    let minutes = view
        .stats()
        .window(0, now_ns, now_ns, Some(Resolution::Minute));
    let hours = view
        .stats()
        .window(0, minutes.begin_ns(), now_ns, Some(Resolution::Hour));
    let mut waits = Vec::new();
    for (slot, _, cell) in rows(hours).chain(rows(minutes)) {
        let end_ns = match slot.resolution {
            Resolution::Minute => slot.end_ns().min(now_ns),
            _ => slot.end_ns().min(minutes.begin_ns()),
        };
        waits.extend(long_wait(slot, cell, end_ns));
    }
    DelayAnalysis {
        began_ns: start_of_delay(since_ns, &waits),
        slower: detect_slowdown(&worked),
    }
}

/// The start and end of a slot's longest wait, if that made its queue late.
pub(super) fn long_wait(slot: SlotKey, cell: &StatsCell, end_ns: i64) -> Option<(i64, i64)> {
    let longest_ns = i64::try_from(cell.wait_times().max_us().saturating_mul(1000)).unwrap_or(0);
    // The time of the claim within its minute is unknown.
    let claimed_ns = (end_ns - LATE_AFTER_NS / 2).max(slot.begin_ns());
    let began_ns = claimed_ns.saturating_sub(longest_ns).min(slot.begin_ns());
    (longest_ns >= LATE_AFTER_NS).then_some((began_ns, end_ns))
}

/// Extends the current wait backwards through the earlier long waits that overlap it, which are ordered by their end.
/// Those are history, so the result stays the same while the queue's oldest tasks are claimed.
pub(super) fn start_of_delay(since_ns: i64, waits: &[(i64, i64)]) -> i64 {
    waits
        .iter()
        .rev()
        .fold(since_ns, |since_ns, (began_ns, end_ns)| {
            match *end_ns >= since_ns {
                true => since_ns.min(*began_ns),
                false => since_ns,
            }
        })
}

/// Finds the point in time at which the mean increases most. The median must increase too, so that a few slow tasks
/// don't count as a slowdown.
pub(super) fn detect_slowdown(slots: &BTreeMap<SlotKey, Histogram>) -> Option<Slowdown> {
    let mut sum = Histogram::default();
    let from_last = slots.values().rev().map(|worked| {
        sum.merge(worked);
        sum.clone()
    });
    let from_last: Vec<Histogram> = from_last.collect();
    let (mut before, mut found, mut most) = (Histogram::default(), None, 0);
    for ((slot, worked), since) in slots.iter().zip(from_last.iter().rev()) {
        let (before_us, now_us) = (before.quantile_us(50), since.quantile_us(50));
        let is_enough =
            before.count().min(since.count()) >= MIN_SAMPLES && now_us >= MIN_DURATION_US;
        let times = since.mean_us().saturating_mul(100) / before.mean_us().max(1);
        if is_enough && now_us >= before_us.saturating_mul(SLOWDOWN_FACTOR) && times > most {
            most = times;
            found = Some(Slowdown {
                since_ns: slot.begin_ns(),
                before_us,
                now_us,
            });
        }
        before.merge(worked);
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE_NS: i64 = 60_000_000_000;

    /// Builds slots with ten tasks per minute, and the given processing times in milliseconds.
    fn worked(minutes: &[u64]) -> BTreeMap<SlotKey, Histogram> {
        let minutes = minutes.iter().zip(0..).filter(|(ms, _)| **ms > 0);
        let slots = minutes.map(|(ms, minute)| {
            let mut worked = Histogram::default();
            (0..10).for_each(|_| worked.record(ms * 1000));
            (Resolution::Minute.slot_of(minute * MINUTE_NS), worked)
        });
        slots.collect()
    }

    #[test]
    fn work_is_slower_since_the_minute_in_which_it_changed() {
        let found = detect_slowdown(&worked(&[200, 210, 0, 190, 3500, 3600, 3400])).unwrap();
        assert_eq!(found.since_ns, 4 * MINUTE_NS);
        assert!((190_000..=220_000).contains(&found.before_us), "{found:?}");
        assert!((3_200_000..=3_700_000).contains(&found.now_us), "{found:?}");
    }

    #[test]
    fn delay_keeps_its_start_while_old_tasks_are_claimed() {
        let waits = [(1, 5), (10, 12), (11, 14), (13, 17)];
        for (since, claimed) in [(10, 1), (11, 2), (13, 3), (15, 4)] {
            assert_eq!(start_of_delay(since, &waits[..claimed]), 10);
        }
        assert_eq!(start_of_delay(18, &waits), 18);
    }

    #[test]
    fn the_same_pace_and_a_faster_one_are_not_slower() {
        for minutes in [
            &[200, 210, 190, 350][..],
            &[3500, 200],
            &[1, 2, 8],
            &[3500],
            &[],
        ] {
            assert_eq!(detect_slowdown(&worked(minutes)), None, "{minutes:?}");
        }
    }
}
