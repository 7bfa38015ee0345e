//! Queries for the statistics of a period.

use std::collections::BTreeMap;

use super::Stats;
use crate::store::rows::Name;
use crate::store::rows::stats::{Resolution, SlotKey, StatsCell, Subject, SubjectKind};

/// The slots that cover a query, at the finest resolution that is retained for its whole period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    first: SlotKey,
    /// The slot after the last one.
    end: SlotKey,
}

impl Window {
    /// How long its slots are.
    pub fn resolution(self) -> Resolution {
        self.first.resolution
    }

    /// When it begins, nanoseconds since 1970.
    pub fn begin_ns(self) -> i64 {
        self.first.begin_ns()
    }

    /// When it ends, nanoseconds since 1970: the end of its last slot, which may be later than now.
    pub fn end_ns(self) -> i64 {
        self.end.begin_ns()
    }

    /// The same period in the slots that hold functions.
    pub fn of_functions(self) -> Self {
        let resolution = self.resolution().functions();
        let [first, end] = [self.first, self.end].map(|slot| SlotKey { resolution, ..slot });
        Self { first, end }
    }

    /// Its slots in order, at most one more than are kept.
    pub fn slots(self) -> impl Iterator<Item = SlotKey> {
        let resolution = self.first.resolution;
        (self.first.number..self.end.number).map(move |number| SlotKey { resolution, number })
    }
}

impl Stats {
    /// The window from `since_ns` to `until_ns` as of `now_ns`. It uses `resolution` if given, and otherwise the finest
    /// one that is retained for the whole period. It starts no earlier than the first retained slot, and its last slot
    /// contains `until_ns` or ends at that time. It is empty if that slot is no longer retained.
    pub fn window(
        &self,
        since_ns: i64,
        until_ns: i64,
        now_ns: i64,
        resolution: Option<Resolution>,
    ) -> Window {
        let now_ns = now_ns.max(self.open.slot.begin_ns());
        let is_kept = |resolution: &Resolution| {
            let first = resolution.first_retained(now_ns);
            let whole = first.begin_ns() <= since_ns;
            whole && self.dropped_before(*resolution) <= since_ns
        };
        let finest = Resolution::ALL.into_iter().find(is_kept);
        let resolution = resolution.or(finest).unwrap_or(Resolution::Day);
        // A window that ends now includes the current time.
        let last_ns = match until_ns < now_ns {
            true => until_ns.saturating_sub(1),
            false => now_ns,
        };
        let first = resolution.slot_of(since_ns.min(last_ns));
        let first = first.max(resolution.first_retained(now_ns));
        let end = resolution.slot_of(last_ns).next().max(first);
        Window { first, end }
    }

    /// Whether no slot of the window was dropped, and no lanes (or workers or functions, depending on `kind`) share an overflow row.
    pub fn is_complete(&self, window: Window, kind: SubjectKind) -> bool {
        let other = match kind {
            SubjectKind::Worker => SubjectKind::OtherWorkers,
            SubjectKind::Lane => SubjectKind::OtherLanes,
            SubjectKind::Function => SubjectKind::OtherFunctions,
            // Sums include every lane.
            _ => SubjectKind::Dropped,
        };
        self.dropped_before(window.resolution()) <= window.begin_ns()
            && !self
                .rows_in(window)
                .any(|(_, subject, _)| subject.kind == other)
    }

    /// The rows of each slot of the window. For hours and days, the open minute's rows are added as separate ones.
    pub fn rows_in(&self, window: Window) -> impl Iterator<Item = (SlotKey, &Subject, &StatsCell)> {
        let slots = self.closed.range(window.first..window.end);
        let closed = slots.flat_map(|(slot, rows)| {
            let rows = rows.rows.iter();
            rows.map(|(subject, row)| (*slot, subject, &row.cell))
        });
        let open = window.resolution().slot_of(self.open.slot.begin_ns());
        let is_open = window.first <= open && open < window.end;
        let rows = is_open.then(|| self.open.rows()).into_iter().flatten();
        let open = rows.map(move |(subject, cell)| (open, subject, cell));
        closed
            .chain(open)
            .filter(|(_, subject, _)| subject.kind != SubjectKind::Dropped)
    }

    /// Like [`Stats::rows_in`], for the lanes of one queue. Skips the closed rows of other queues without reading them.
    pub fn lane_rows<'a>(
        &'a self,
        window: Window,
        queue: &str,
    ) -> Vec<(SlotKey, &'a Subject, &'a StatsCell)> {
        let first = Subject {
            queue: Name::from(queue),
            ..Subject::unnamed(SubjectKind::Lane)
        };
        let is_own = |subject: &Subject| subject.kind == first.kind && subject.queue == first.queue;
        let mut found = Vec::new();
        for (slot, closed) in self.closed.range(window.first..window.end) {
            let rows = closed.rows.range(first.clone()..);
            let rows = rows.take_while(|(subject, _)| is_own(subject));
            found.extend(rows.map(|(subject, row)| (*slot, subject, &row.cell)));
        }
        let open = window.resolution().slot_of(self.open.slot.begin_ns());
        if window.first <= open && open < window.end {
            let rows = self.open.rows().filter(|(subject, _)| is_own(subject));
            found.extend(rows.map(|(subject, cell)| (open, subject, cell)));
        }
        found
    }

    /// The sums over the window for each lane or each worker of a queue, or of all queues.
    pub fn totals(
        &self,
        window: Window,
        kind: SubjectKind,
        queue: Option<&str>,
    ) -> BTreeMap<&Subject, StatsCell> {
        let mut totals: BTreeMap<&Subject, StatsCell> = BTreeMap::new();
        for (_, subject, cell) in self.rows_in(window) {
            if subject.kind == kind && queue.is_none_or(|queue| *subject.queue == *queue) {
                totals.entry(subject).or_default().merge(cell);
            }
        }
        totals
    }

    /// The time before which the statistics of a resolution were dropped, nanoseconds since 1970; 0 if none were.
    fn dropped_before(&self, resolution: Resolution) -> i64 {
        let note = Subject::unnamed(SubjectKind::Dropped);
        // The oldest slots are dropped first, so only the first remaining one can hold a marker.
        let oldest = self.oldest_slot(resolution);
        let noted = oldest.filter(|oldest| {
            let slot = self.closed.get(oldest);
            slot.is_some_and(|slot| slot.rows.contains_key(&note))
        });
        noted.map_or(0, SlotKey::end_ns)
    }
}
