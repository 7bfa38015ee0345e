//! Handles a rewind of the wall clock: statistics that would now lie in the future move to their time by the corrected
//! clock.

use super::Stats;
use crate::store::rows::stats::{Resolution, SlotKey, StatsCell, Subject, SubjectKind};

impl Stats {
    /// Rewinds to `clock_ns`, which is `back_ns` earlier than the time that the statistics were using. Returns the
    /// state hash delta. `unfinished` is as for [`Stats::advance`].
    ///
    /// Statistics from before the clock went wrong stay in place. Moved ones may be merged into them, so that every
    /// event is still counted exactly once.
    pub fn rewind_clock(&mut self, clock_ns: i64, back_ns: i64, unfinished: Option<u64>) -> u64 {
        let minute = Resolution::Minute.slot_of(clock_ns);
        if minute == self.open.slot {
            return 0;
        }
        let mut delta = self.close_minute(minute, unfinished);
        for resolution in Resolution::ALL
            .into_iter()
            .flat_map(|all| [all, all.sums(), all.functions()])
        {
            // The open minute must not also have a closed slot, whereas its hour and its day do have one.
            let is_minute = resolution.length_ns() == Resolution::Minute.length_ns();
            let end = match is_minute {
                true => resolution.slot_of(clock_ns),
                false => resolution.slot_of(clock_ns).next(),
            };
            while let Some(slot) = self.first_slot_from(end) {
                // In the first minute of 1970, there is no earlier slot to move to.
                let Some(last) = end.number.checked_sub(1) else {
                    delta = delta.wrapping_sub(self.remove_slot(slot));
                    continue;
                };
                let moved = resolution.slot_of(slot.begin_ns().saturating_sub(back_ns));
                let to = SlotKey {
                    number: moved.number.min(last),
                    ..moved
                };
                delta = delta.wrapping_add(self.move_slot(slot, to, back_ns));
            }
            delta = delta.wrapping_add(self.evict_oldest(resolution));
        }
        delta
    }

    /// The first closed slot of the same length at or after one.
    pub(super) fn first_slot_from(&self, slot: SlotKey) -> Option<SlotKey> {
        let (first, _) = self.closed.range(slot..).next()?;
        (first.resolution == slot.resolution).then_some(*first)
    }

    fn move_slot(&mut self, from: SlotKey, to: SlotKey, back_ns: i64) -> u64 {
        let rows = self.closed.get(&from);
        let rows = rows.into_iter().flat_map(|slot| &slot.rows);
        let rows: Vec<(Subject, StatsCell)> = rows
            .map(|(subject, row)| (subject.clone(), row.cell.shifted_back(back_ns)))
            .collect();
        let mut delta = 0u64.wrapping_sub(self.remove_slot(from));
        for (subject, cell) in rows {
            let added = self.update_row(to, &subject, |row| {
                row.merge(&cell);
                if subject.kind == SubjectKind::AllLanes
                    && let Some(unfinished) = cell.unfinished()
                {
                    row.set_unfinished(unfinished);
                }
            });
            delta = delta.wrapping_add(added);
        }
        delta
    }
}
