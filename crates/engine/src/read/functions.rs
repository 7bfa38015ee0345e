//! The statistics of functions, and the detection of those that have become slower.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::delay_analysis::{MIN_DURATION_US, MIN_SAMPLES, SLOWDOWN_FACTOR, Slowdown};
use crate::store::View;
use crate::store::stats::{
    Event, Histogram, Resolution, SlotKey, StatsCell, Subject, SubjectKind, Window,
};

const DAY_NS: i64 = 24 * 3_600_000_000_000;

/// The totals of a window's functions, those with the most attempts first.
pub fn busiest(view: &dyn View, window: Window, queue: Option<&str>) -> Vec<(Subject, StatsCell)> {
    let totals = view.stats().totals(window, SubjectKind::Function, queue);
    let mut found: Vec<_> = totals
        .into_iter()
        .map(|(subject, cell)| (subject.clone(), cell))
        .collect();
    found.sort_by_key(|(_, cell)| Reverse(cell.attempts() + cell.count(Event::Moved)));
    found
}

/// The rows of the last day in chronological order: minutes as far as they are kept, and hours before them.
pub(super) fn last_day(
    view: &dyn View,
    now_ns: i64,
) -> impl Iterator<Item = (SlotKey, &Subject, &StatsCell)> {
    let now_ns = now_ns.max(view.header().now.wall_ns);
    let kept_ns = Resolution::Minute.first_retained(now_ns).begin_ns();
    let split_ns = Resolution::Hour.slot_of(kept_ns).end_ns();
    let stats = view.stats();
    let hours = stats.window(
        now_ns - DAY_NS,
        split_ns,
        now_ns,
        Some(Resolution::FunctionHour),
    );
    let minutes = stats.window(split_ns, now_ns, now_ns, Some(Resolution::FunctionMinute));
    let rows = stats.rows_in(hours).chain(stats.rows_in(minutes));
    rows.filter(|(_, subject, _)| subject.kind == SubjectKind::Function)
}

/// The functions that became several times slower within the last day, and still are.
pub fn slowdowns(
    view: &dyn View,
    now_ns: i64,
    is_selected: impl Fn(&Subject) -> bool,
) -> BTreeMap<Subject, Slowdown> {
    let mut series: BTreeMap<&Subject, Vec<_>> = BTreeMap::new();
    for (slot, subject, cell) in last_day(view, now_ns) {
        // Failures are often quick, and the recovery from them is no slowdown.
        if cell.failures() * 2 < cell.work_times().count() {
            series
                .entry(subject)
                .or_default()
                .push((slot.begin_ns(), cell.work_times()));
        }
    }
    let series = series
        .into_iter()
        .filter(|(subject, _)| is_selected(subject));
    series
        .filter_map(|(subject, slots)| Some((subject.clone(), detect(&slots)?)))
        .collect()
}

/// Most recent attempts must be slower than nearly all earlier ones, because the median of a function with both quick
/// and slow attempts jumps between the two.
fn detect(slots: &[(i64, &Histogram)]) -> Option<Slowdown> {
    let mut recent = Histogram::default();
    slots.iter().rev().find(|(_, run_times)| {
        recent.merge(run_times);
        recent.count() >= MIN_SAMPLES
    })?;
    let now_us = recent.quantile_us(50);

    // The slowdown began where the slow slots since then outnumber the quick ones by the most.
    let leads = slots
        .iter()
        .enumerate()
        .rev()
        .scan(0, |lead, (at, (_, run_times))| {
            *lead += if run_times.quantile_us(50) > now_us / 2 {
                1
            } else {
                -1
            };
            Some((*lead, at))
        });
    let (earlier, later) = slots.split_at(leads.max()?.1);
    let ((_, last), others) = earlier.split_last()?;
    let mut before = Histogram::default();
    others
        .iter()
        .for_each(|(_, run_times)| before.merge(run_times));
    // The last earlier slot may contain the change, so it is used only if necessary.
    if before.count() < MIN_SAMPLES {
        before.merge(last);
    }
    let before_us = before.quantile_us(50);
    let is_slower = before.count() >= MIN_SAMPLES
        && now_us >= MIN_DURATION_US.max(before_us.saturating_mul(SLOWDOWN_FACTOR))
        && recent.quantile_us(25) > before.quantile_us(90);
    is_slower.then_some(Slowdown {
        since_ns: later.first()?.0,
        before_us,
        now_us,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each slot lists run times in milliseconds.
    fn slower_since(slots: &[&[u64]]) -> Option<i64> {
        let mut histograms = vec![Histogram::default(); slots.len()];
        for (histogram, slot) in histograms.iter_mut().zip(slots) {
            slot.iter().for_each(|ms| histogram.record(ms * 1000));
        }
        detect(&(0..).zip(&histograms).collect::<Vec<_>>()).map(|found| found.since_ns)
    }

    #[test]
    fn slowdown_lasts_from_the_change_until_the_recovery() {
        let (quick, slow, mixed) = (&[100; 5], &[1200; 5], &[100, 100, 100, 1200, 1200]);
        assert_eq!(slower_since(&[quick, slow]), Some(1));
        assert_eq!(
            slower_since(&[quick, mixed, slow, slow, &[100], slow]),
            Some(2)
        );
        assert_eq!(slower_since(&[quick, slow, slow, quick]), None);
    }

    #[test]
    fn outliers_and_mixed_run_times_are_no_slowdown() {
        assert_eq!(slower_since(&[&[100; 5], &[86_400_000]]), None);
        assert_eq!(
            slower_since(&[&[100, 100, 100, 1200, 1200], &[1200; 5]]),
            None
        );
        assert_eq!(slower_since(&[&[100; 4], &[1200; 5]]), None);
        assert_eq!(slower_since(&[&[100; 5], &[250; 5]]), None);
    }
}
