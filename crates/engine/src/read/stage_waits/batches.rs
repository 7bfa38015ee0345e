//! Recognizes stages whose workers run periodically, such as every night.

use super::history::QueueHistory;
use crate::store::rows::Name;
use crate::store::stats::{Event, Resolution, SlotKey};

const MINUTE_NS: i64 = 60_000_000_000;
/// A shorter wait may be that of workers that scale from zero.
const MIN_WAIT_NS: i64 = 10 * MINUTE_NS;

/// Consecutive slots with claims.
struct Run {
    first: SlotKey,
    last: SlotKey,
    longest_wait_ns: i64,
}

impl QueueHistory<'_> {
    /// How long tasks may wait for the next run of a stage's workers; `None` if those don't run periodically.
    pub(super) fn batch_wait_ns(&self, stage: &Name) -> Option<i64> {
        let [minutes, hours] = [Resolution::Minute, Resolution::Hour].map(|resolution| {
            let rows = self.rows(stage);
            let claims = rows.filter(|(slot, cell)| {
                slot.resolution == resolution && cell.count(Event::Claimed) > 0
            });
            runs(claims.map(|(slot, cell)| {
                let wait_ns = cell.wait_times().max_us().saturating_mul(1000);
                (slot, i64::try_from(wait_ns).unwrap_or(0))
            }))
        });
        let hourly = expected_wait_ns(&minutes, Resolution::Hour.length_ns(), self.now_ns);
        let daily = expected_wait_ns(&hours, Resolution::Day.length_ns(), self.now_ns);
        hourly.filter(|_| !is_recovery(&minutes, &hours)).max(daily)
    }
}

/// Minutes are retained only briefly, so the end of a steady stage's long outage would look like a first run.
fn is_recovery(minutes: &[Run], hours: &[Run]) -> bool {
    let [only] = minutes else { return false };
    let mut earlier = hours
        .iter()
        .filter(|run| run.first.end_ns() <= only.first.begin_ns());
    earlier
        .next_back()
        .is_some_and(|run| run.longest_wait_ns < MIN_WAIT_NS)
}

fn runs(waits: impl Iterator<Item = (SlotKey, i64)>) -> Vec<Run> {
    let mut runs: Vec<Run> = Vec::new();
    for (slot, longest_wait_ns) in waits {
        match runs.last_mut().filter(|run| slot <= run.last.next()) {
            Some(run) => run.last = slot,
            None => runs.push(Run {
                first: slot,
                last: slot,
                longest_wait_ns,
            }),
        }
    }
    runs
}

/// Workers run periodically if they are idle for most of the time, and most of their runs begin with tasks that have
/// waited for long. Tasks from before the previous run show that the workers are too slow instead.
fn expected_wait_ns(runs: &[Run], default_period_ns: i64, now_ns: i64) -> Option<i64> {
    let first = runs.first()?;
    let min_wait_ns = MIN_WAIT_NS.max(first.first.resolution.length_ns());
    let mut previous_ns = 0;
    let batches = runs.iter().filter_map(|run| {
        let period_ns = run.first.end_ns() - previous_ns;
        // A task may arrive directly after a run. A longer gap may consist of runs that found no task.
        let gap_ns = default_period_ns.min(run.first.begin_ns() - previous_ns);
        previous_ns = run.first.begin_ns();
        let is_batch = (min_wait_ns..=period_ns).contains(&run.longest_wait_ns);
        is_batch.then_some(run.longest_wait_ns.max(gap_ns))
    });
    let mut waits: Vec<i64> = batches.collect();
    waits.sort_unstable();
    let active = runs.iter().map(|it| it.last.end_ns() - it.first.begin_ns());
    let observed_ns = now_ns - first.first.begin_ns() + first.longest_wait_ns;
    if waits.len() * 2 <= runs.len() || active.sum::<i64>() * 2 > observed_ns {
        return None;
    }
    // Of two waits, the longer one may have been an outage.
    let usual_ns = waits[(waits.len() - 1) / 2];
    Some(usual_ns + usual_ns / 4)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_NS: i64 = 60 * MINUTE_NS;

    /// Each pair is an hour with claims, and their longest wait in hours.
    fn expected_hours(hours: &[(i64, i64)], now: i64) -> Option<i64> {
        let slot = |hour| Resolution::Hour.slot_of((1000 + hour) * HOUR_NS);
        let waits = hours.iter().map(|(at, wait)| (slot(at), wait * HOUR_NS));
        expected_wait_ns(&runs(waits), 24 * HOUR_NS, slot(&now).begin_ns()).map(|ns| ns / HOUR_NS)
    }

    #[test]
    fn nightly_stage_may_wait_for_somewhat_more_than_a_day() {
        assert_eq!(expected_hours(&[(0, 9)], 20), Some(30));
        let nights = [(0, 9), (24, 24), (25, 12), (72, 47), (96, 24)];
        assert_eq!(expected_hours(&nights, 110), Some(30));
        let evening_orders = [(0, 9), (24, 9), (48, 9)];
        assert_eq!(expected_hours(&evening_orders, 60), Some(30));
        assert_eq!(expected_hours(&[(0, 9), (72, 71)], 80), Some(30));
    }

    #[test]
    fn outages_and_overloads_do_not_make_a_stage_periodic() {
        assert_eq!(expected_hours(&[(0, 0), (9, 8)], 20), None);
        assert_eq!(expected_hours(&[(0, 2), (1, 0), (2, 0), (3, 0)], 5), None);
        assert_eq!(expected_hours(&[(0, 3), (3, 6), (6, 9), (9, 12)], 12), None);
    }
}
