//! The statistics of functions. Their rows start in the open minute, and move to their own slots when it ends.
//!
//! Clients choose the names, and may put an id in each by mistake. Every row therefore records when its function was
//! first seen, and where rows must be omitted, older functions are kept.

use std::cmp::Reverse;

use super::Stats;
use super::open_minute::OpenRow;
use super::record::{is_throttled, us_between};
use crate::store::change::Change;
use crate::store::rows::Name;
use crate::store::rows::stats::{
    Event, Resolution, SlotKey, StatsCell, StatsKey, Subject, SubjectKind,
};
use crate::version;

/// The maximum number of functions in a closed slot. Beyond it, the open minute admits only known functions.
const MAX_FUNCTIONS: usize = 500;
/// How many functions the oldest slots keep when their resolution has too many rows.
const MIN_KEPT_FUNCTIONS: usize = 50;
const MAX_NAME_BYTES: usize = 255;
/// A function is known if it has a row in one of this many days with functions, so that weekly ones are.
const KNOWN_DAYS: usize = 8;

impl Stats {
    /// Records the end of an attempt.
    pub(super) fn record_function(&mut self, change: &Change, now_ns: i64, version: u32) {
        let (Some(before), after) = change.live_rows() else {
            return;
        };
        let ended = change.ended_lease();
        let run_time_ns = ended.and_then(|(_, after)| after.run_time_ns(before.claimed_ns, now_ns));
        let event = match change {
            Change::Complete { .. } => Some(Event::Completed),
            // A task that was only released has not run.
            Change::Fail { before, after } if is_throttled(before, after, version) => return,
            Change::Fail { .. } => Some(Event::Failed),
            _ if !before.is_in_flight() || after.is_none_or(|after| after.is_in_flight()) => return,
            Change::TimeOut { .. } => Some(Event::TimedOut),
            _ if run_time_ns.is_none() => return,
            _ => after
                .filter(|after| version::MOVE_COUNTS.is_in(version) && before.is_moved_on(after))
                .map(|_| Event::Moved),
        };
        let function = before.extras.function();
        let Some(cell) = function.and_then(|name| self.function_cell(&before.queue, name, now_ns))
        else {
            return;
        };
        if let Some(event) = event {
            cell.add(event);
        }
        if after.is_some_and(|after| after.is_dead()) {
            cell.add(Event::Dead);
        }
        if let Some(run_time_ns) = run_time_ns.filter(|_| event != Some(Event::TimedOut)) {
            cell.worked.record(us_between(0, run_time_ns));
        }
    }

    fn function_cell(&mut self, queue: &Name, name: &str, now_ns: i64) -> Option<&mut StatsCell> {
        if let Some(at) = self.open.find_function(queue, name) {
            return self.open.cell_at(at);
        }
        let subject = Subject::function(queue.clone(), name.into());
        let known_ns = self
            .function_days(&subject)
            .find_map(StatsCell::first_seen_ns);
        // A zero byte would end the name in the row's key.
        let is_valid = name.len() <= MAX_NAME_BYTES && !name.contains('\0');
        let is_admitted = is_valid && (known_ns.is_some() || self.open.functions < MAX_FUNCTIONS);
        let at = self.open.find_or_push(match is_admitted {
            true => subject,
            false => Subject::unnamed(SubjectKind::OtherFunctions),
        });
        let cell = self.open.cell_at(at).filter(|_| is_admitted)?;
        cell.mark_seen(known_ns.unwrap_or(now_ns));
        Some(cell)
    }

    /// A function's rows in the last days, newest first.
    fn function_days(&self, subject: &Subject) -> impl Iterator<Item = &StatsCell> {
        let [first, last] = [0, i64::MAX].map(|at_ns| Resolution::FunctionDay.slot_of(at_ns));
        let days = self.closed.range(first..=last).rev().take(KNOWN_DAYS);
        days.filter_map(|(_, day)| Some(&day.rows.get(subject)?.cell))
    }

    /// Moves a row out of the minute that has ended. Like the following functions, returns the state hash delta.
    pub(super) fn close_function(&mut self, minute: SlotKey, row: OpenRow) -> u64 {
        self.touched.push(StatsKey {
            slot: minute,
            subject: row.subject.clone(),
        });
        let added = slots_of(minute).map(|slot| self.merge(slot, &row.subject, &row.cell));
        added.fold(row.hash.wrapping_neg(), u64::wrapping_add)
    }

    /// Enforces the limit on the slots that received a minute's rows.
    pub(super) fn limit_functions(&mut self, minute: SlotKey) -> u64 {
        let deltas = slots_of(minute).map(|slot| self.keep_functions(slot, MAX_FUNCTIONS));
        deltas.fold(0, u64::wrapping_add)
    }

    /// Removes functions from the oldest slots while a resolution has too many rows.
    pub(super) fn thin_oldest_functions(&mut self, resolution: Resolution) -> u64 {
        let (mut delta, mut next) = (0u64, resolution.slot_of(0));
        while resolution == resolution.functions()
            && self.cells.get(&resolution) > Some(&resolution.max_cells())
            && let Some(slot) = self.first_slot_from(next)
            && slot < slot.next()
        {
            delta = delta.wrapping_add(self.keep_functions(slot, MIN_KEPT_FUNCTIONS));
            next = slot.next();
        }
        delta
    }

    /// Keeps a slot's oldest functions and, of those that first appeared in it, the busiest.
    fn keep_functions(&mut self, slot: SlotKey, count: usize) -> u64 {
        let marker = Subject::unnamed(SubjectKind::OtherFunctions);
        let rows = self.closed.get_mut(&slot).map(|slot| &mut slot.rows);
        let Some(rows) =
            rows.filter(|rows| rows.len() > count + usize::from(rows.contains_key(&marker)))
        else {
            return 0;
        };
        let functions = rows.iter().filter(|(subject, _)| **subject != marker);
        let ranked = functions.map(|(subject, row)| {
            let first_ns = row.cell.first_seen_ns().unwrap_or(i64::MAX);
            let rank = (
                first_ns.min(slot.begin_ns()),
                Reverse(row.cell.attempts()),
                first_ns,
            );
            (rank, subject.clone())
        });
        let mut ranked: Vec<_> = ranked.collect();
        ranked.sort_unstable();
        let mut delta = 0u64;
        for (_, subject) in ranked.into_iter().skip(count) {
            delta = delta.wrapping_sub(rows.remove(&subject).map_or(0, |row| row.hash));
            self.cells
                .entry(slot.resolution)
                .and_modify(|cells| *cells -= 1);
            self.touched.push(StatsKey { slot, subject });
        }
        delta.wrapping_add(self.merge(slot, &marker, &StatsCell::default()))
    }
}

fn slots_of(minute: SlotKey) -> impl Iterator<Item = SlotKey> {
    let resolutions = Resolution::ALL.into_iter();
    resolutions.map(move |resolution| resolution.functions().slot_of(minute.begin_ns()))
}
