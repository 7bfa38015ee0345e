//! Decides which operation continues next, or which call they need; see proto/step-order.md.

use std::time::Duration;

use tokio::time::Instant;

use super::State;
use crate::proto::{OnCancel, Step, StepOrder, SuspendTaskRequest};
use crate::steps::ledger::{BRANCHES, is_plain_failure};
use crate::steps::roster::{Entry, PATIENCE, Phase, Poller, Position};
use crate::steps::store::Source;

/// The position of a cancellation that has yet to reach the other branches.
const HELD: i64 = i64::MAX;
const SHORT_PATIENCE: Duration = Duration::from_millis(20);

pub enum Call {
    Load,
    Poll(SuspendTaskRequest),
    Suspend(SuspendTaskRequest),
    MarkBranches,
}

impl State {
    pub fn values<'a>(&'a self, entry: &'a Entry) -> impl Iterator<Item = &'a Step> {
        entry
            .names
            .iter()
            .filter_map(|name| self.ledger.value(name))
    }

    /// `None` until the operation has its values, and if they have no order.
    pub fn position(&self, entry: &Entry) -> Option<Position> {
        let is_canceled = |step: &Step| step.source == Source::CANCELED;
        let values = || self.values(entry);
        let step = match entry.is_race {
            _ if entry.is_unordered => return None,
            _ if entry.names.is_empty() => return Some((-1, -1)),
            true => values().min_by_key(|step| step.number)?,
            false if values().count() < entry.names.len() => return None,
            false => values().max_by_key(|step| step.number)?,
        };
        let is_delayed = !self.cancel.is_unmarked
            && (is_canceled(step) || !entry.is_race && values().any(is_canceled));
        let at = match is_delayed {
            true => self
                .ledger
                .value(BRANCHES)
                .map_or(HELD, |marker| marker.number),
            false => step.number,
        };
        (step.order() != StepOrder::None && !is_plain_failure(step))
            .then_some((at.max(step.number), step.number))
    }

    /// Ends the operations of a halted attempt, once its running steps are saved.
    pub fn unwind(&mut self) {
        self.roster
            .resume_all(|entry| entry.phase != Phase::Settling);
        if self.roster.find(Phase::Working).is_none() {
            self.roster.resume_all(|_| true);
        }
    }

    /// Resumes the operations that can continue, or returns a call, with the operation that would receive its error.
    pub fn advance(&mut self, linger: Duration) -> Option<(u64, Call)> {
        if !self.is_loaded {
            let mut active = self.roster.active();
            return active.find_map(|(id, entry)| entry.resumer.as_ref().map(|_| (id, Call::Load)));
        }
        self.refresh();
        let Some(((at, number), id)) = self.roster.head() else {
            return match self.is_stalled() {
                true => self.suspend(),
                false => self.continue_steps(),
            };
        };
        let phase = self.roster.entries[&id].phase;
        match phase {
            Phase::Working => None,
            Phase::Ready if at < HELD && self.has_reached(id, at) => self.give_turn(id, at),
            Phase::Ready if at == HELD && self.is_stalled() && self.has_reached(id, number) => {
                self.spread_cancellation(id, linger)
            }
            _ => self.continue_steps(),
        }
    }

    /// The part of [`Self::advance`] that needs neither a call nor a timer, for an operation of the calling task.
    /// Returns whether it has woken that operation.
    pub fn advance_own(&mut self) -> bool {
        self.refresh();
        let Some(((at, _), id)) = self.roster.head() else {
            return false;
        };
        let is_known = at < HELD && !self.ledger.order.expects_before(at);
        let is_own = |entry: &&mut Entry| {
            entry.phase == Phase::Ready && entry.poller == Some(Poller::current())
        };
        let Some(entry) = self
            .roster
            .entries
            .get_mut(&id)
            .filter(|entry| is_known && is_own(entry))
        else {
            return false;
        };
        entry.is_next = true;
        let was_pinged = entry.pinged_at.is_some();
        // The scheduler makes the poll, if one is needed.
        self.give_turn(id, at);
        let entry = &self.roster.entries[&id];
        entry.phase == Phase::Working || entry.pinged_at.is_some() && !was_pinged
    }

    /// Updates the positions that may have changed, and resumes the operations whose values have arrived.
    fn refresh(&mut self) {
        for name in std::mem::take(&mut self.ledger.changed) {
            match name.as_str() {
                BRANCHES => self.roster.invalidate_all(),
                name => self.roster.invalidate(name),
            }
        }
        while let Some(id) = self.roster.stale.pop_first() {
            let position = self
                .roster
                .entries
                .get(&id)
                .and_then(|entry| self.position(entry));
            if let Some(entry) = self.roster.place(id, position)
                && (entry.phase == Phase::Loading
                    || entry.phase == Phase::Blocked
                        && self.ledger.holds(&entry.waits, !entry.is_race))
            {
                entry.resume(Ok(()));
            }
        }
    }

    fn is_stalled(&self) -> bool {
        let mut active = self.roster.active();
        active.all(|(_, entry)| matches!(entry.phase, Phase::Blocked | Phase::Ready))
    }

    /// Whether the run has reached the names of all earlier values. A deploy may have removed one, and then many more.
    fn has_reached(&mut self, id: u64, number: i64) -> bool {
        let (order, roster) = (&mut self.ledger.order, &mut self.roster);
        let patience = match (order.has_branches, order.skipped.is_empty()) {
            (true, true) => PATIENCE.min(self.max_pause),
            (false, false) => Duration::ZERO,
            _ => SHORT_PATIENCE,
        };
        if roster.quiet_time() >= patience
            && roster.find(Phase::Settling).is_none()
            && roster.settled(id).is_some()
        {
            order.skip_before(number);
        }
        !order.expects_before(number)
    }

    fn give_turn(&mut self, id: u64, at: i64) -> Option<(u64, Call)> {
        if at >= self.ledger.order.horizon && self.roster.entries.len() > 1 {
            return Some((id, Call::Poll(SuspendTaskRequest::default())));
        }
        self.roster.settled(id)?.resume(Ok(()));
        // Restarts the time limit, which the pauses between many turns would exhaust.
        if at > self.latest_turn {
            (self.latest_turn, self.saved_at) = (at, Some(Instant::now()));
        }
        None
    }

    fn continue_steps(&mut self) -> Option<(u64, Call)> {
        let is_quiet = self.roster.find(Phase::Working).is_none();
        for phase in [Phase::Starting, Phase::Failing, Phase::Settling] {
            if let Some(id) = self
                .roster
                .find(phase)
                .filter(|_| is_quiet || phase == Phase::Starting)
            {
                self.roster.settled(id)?;
                self.roster.resume_all(|entry| entry.phase == phase);
                return None;
            }
        }
        self.poll_if_due()
            .map(|(id, request)| (id, Call::Poll(request)))
    }

    fn suspend(&mut self) -> Option<(u64, Call)> {
        let id = self.roster.find(Phase::Blocked)?;
        self.roster.settled(id)?;
        if self.cancel.has_handler_ended && !self.is_compensating() {
            return None;
        }
        // No operation begins until the response has arrived.
        self.is_loaded = false;
        Some((id, Call::Suspend(self.request_for(|_| true))))
    }

    fn spread_cancellation(&mut self, id: u64, linger: Duration) -> Option<(u64, Call)> {
        let is_unaware = |(_, entry): (u64, &Entry)| {
            entry.phase == Phase::Blocked
                && entry
                    .waits
                    .iter()
                    .any(|wait| wait.on_cancel() == OnCancel::Strict)
        };
        if self.roster.active().any(is_unaware) {
            return self.suspend();
        }
        self.roster.settled(id)?;
        if self.ledger.order.has_branches && self.roster.quiet_time() < linger {
            return None;
        }
        // With a later value, an earlier run has continued from here without the marker.
        if !self.ledger.order.expects_before(HELD) {
            return Some((id, Call::MarkBranches));
        }
        self.cancel.is_unmarked = true;
        self.roster.invalidate_all();
        self.advance(linger)
    }
}
