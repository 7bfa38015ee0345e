//! How a queue's backlog develops: its past sizes and its trend.

use std::collections::BTreeMap;

use crate::store::View;
use crate::store::rows::DEAD;
use crate::store::stats::{Event, SlotKey, StatsCell, SubjectKind, Window};

/// A backlog is steady if it changes by less than one in this many of the tasks that pass through it.
const STEADY_RATIO: u64 = 20;

/// The tasks that entered and left a backlog in some period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BacklogChange {
    /// Tasks that were submitted, moved here, or requeued from `dead`.
    pub added: u64,
    /// Tasks that finished, were moved away or became dead.
    pub finished: u64,
}

impl BacklogChange {
    /// Adds the events of one of the queue's states.
    pub fn add(&mut self, state: &str, cell: &StatsCell) {
        let archived = [Event::Completed, Event::Canceled, Event::Expired];
        let archived: u64 = archived.iter().map(|event| cell.count(*event)).sum();
        let flows = cell.flows().iter();
        if state == DEAD {
            self.added += flows
                .map(|flow| flow.count)
                .sum::<u64>()
                .saturating_sub(archived);
        } else {
            let died = flows.filter(|flow| *flow.state == *DEAD);
            self.added += cell.count(Event::Submitted) + cell.count(Event::MovedIn);
            self.finished += cell.count(Event::MovedOut);
            self.finished += archived + died.map(|flow| flow.count).sum::<u64>();
        }
    }

    /// Omits the growth of the delayed tasks, which count as added when their delay ends.
    #[must_use]
    pub fn without(self, delayed: i64) -> Self {
        Self {
            added: self.added.saturating_sub_signed(delayed),
            finished: self.finished + delayed.max(0).unsigned_abs().saturating_sub(self.added),
        }
    }

    /// By how many tasks the backlog grew; negative if it shrank, and 0 if it was about steady.
    pub fn growth(self) -> i64 {
        match self.added.abs_diff(self.finished) < self.added.max(self.finished) / STEADY_RATIO {
            true => 0,
            false => self.added.checked_signed_diff(self.finished).unwrap_or(0),
        }
    }
}

/// The number of a queue's unfinished tasks at the end of each slot, counted backwards from now. Empty if some events
/// since the window's start are missing.
pub fn sizes(view: &(impl View + ?Sized), window: Window, queue: &str) -> Vec<(SlotKey, u64)> {
    let now_ns = view
        .header()
        .now
        .wall_ns
        .max(window.end_ns().saturating_sub(1));
    let until_now =
        view.stats()
            .window(window.begin_ns(), now_ns, now_ns, Some(window.resolution()));
    if !view.stats().is_complete(until_now, SubjectKind::Lane) {
        return Vec::new();
    }
    let mut changes: BTreeMap<_, _> = until_now
        .slots()
        .map(|slot| (slot, BacklogChange::default()))
        .collect();
    for (slot, subject, cell) in view.stats().rows_in(until_now) {
        if subject.kind == SubjectKind::Lane && *subject.queue == *queue {
            changes.entry(slot).or_default().add(&subject.state, cell);
        }
    }
    let mut size = view
        .counts()
        .queue(queue)
        .map_or(0, |counts| counts.total.saturating_sub(counts.dead()));
    let sizes = changes.into_iter().rev().map(|(slot, change)| {
        let before = (size + change.finished).saturating_sub(change.added);
        (slot, std::mem::replace(&mut size, before))
    });
    sizes.collect()
}
