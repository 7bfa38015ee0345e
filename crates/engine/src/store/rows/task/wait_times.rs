//! When a task's waits began.

use super::Task;
use crate::store::rows::history::{Transition, TransitionKind};
use crate::store::rows::name::Name;

impl Task {
    /// When the task's current lease or wait began, nanoseconds since 1970.
    pub fn claimed_or_waiting_since_ns(&self) -> i64 {
        match self.is_in_flight() {
            true => self.claimed_ns,
            false => self.waiting_since_ns(),
        }
    }

    /// When the task became claimable in its state, nanoseconds since 1970. An update that keeps the state does not
    /// start a new wait.
    pub fn waiting_since_ns(&self) -> i64 {
        self.claimable_since_ns(self.history.newest_first(), &self.current_state)
    }

    /// The start of the task's last wait, nanoseconds since 1970, and the state in which it waited. For an in-flight
    /// task, this is the wait before the current claim.
    pub fn last_wait(&self) -> (i64, &Name) {
        let mut transitions = self.history.newest_first();
        let is_claim = |one: &&Transition| one.kind == TransitionKind::Claimed;
        match self
            .is_in_flight()
            .then(|| transitions.find(is_claim))
            .flatten()
        {
            Some(claim) => (
                self.claimable_since_ns(transitions, &claim.from),
                &claim.from,
            ),
            None if self.is_in_flight() => (self.waiting_since_ns(), self.last_stage()),
            None => (self.waiting_since_ns(), &self.current_state),
        }
    }

    /// When the task became claimable in a state, given these transitions, newest first.
    fn claimable_since_ns<'a>(
        &self,
        mut transitions: impl Iterator<Item = &'a Transition>,
        state: &Name,
    ) -> i64 {
        let is_update = |one: &Transition| one.kind == TransitionKind::Updated;
        let came = transitions.find(|one| !is_update(one) || one.from != *state);
        let came_ns = came.map_or(self.submit_time_ns, |came| came.at_ns);
        came_ns.max(self.not_before_ns)
    }
}
