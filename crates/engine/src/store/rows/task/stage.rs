//! A task's stage: the state in which it waits for its workers, also while it runs and after it has died or finished.
//!
//! A task stores its stage when it stops waiting. Rows with the default states store none, and neither do those from
//! before cluster version 10, so their stage comes from the history.

use std::sync::LazyLock;

use super::{DEAD, Name, Task, TransitionKind};
use crate::version;

/// The state in which a task waits, and the state that a claim moves it to.
pub type States = (Name, Name);

/// The states of a task whose submit and claim name none.
pub static DEFAULT_STATES: LazyLock<States> =
    LazyLock::new(|| ("submitted".into(), "submitted-working".into()));

impl Task {
    /// The task's stage. The row must be live.
    pub fn stage(&self) -> &Name {
        self.row_stage(false)
    }

    /// The stage of a live or archived task.
    pub fn row_stage(&self, is_archived: bool) -> &Name {
        match is_archived || self.is_in_flight() || self.is_dead() {
            true => self.last_stage(),
            false => &self.current_state,
        }
    }

    /// The stage of a running, dead or archived task.
    pub(super) fn last_stage(&self) -> &Name {
        self.stored_stage()
            .unwrap_or_else(|| self.stage_in_history())
    }

    /// The stage in which the task last stopped waiting, if its row stores that.
    pub fn stored_stage(&self) -> Option<&Name> {
        let ended_in = Some(&self.extras.ended_in).filter(|stage| !stage.is_empty());
        ended_in.or(self.extras.claimed_states.as_ref().map(|states| &states.0))
    }

    fn stage_in_history(&self) -> &Name {
        let mut left: Option<&Name> = None;
        for one in self.history.newest_first() {
            match (one.kind, &*one.from == DEAD) {
                (TransitionKind::Claimed, false) => return &one.from,
                (TransitionKind::Claimed, true) => left = None,
                (_, true) => {}
                (_, false) => match left {
                    Some(state) if *state != one.from => return state,
                    _ => left = Some(&one.from),
                },
            }
        }
        let is_complete = self.history.dropped() == 0;
        let back = &self.auto_target_state;
        let has_return_state = (self.is_in_flight() || self.is_dead()) && !back.starts_with(DEAD);
        match (left, &self.extras.return_states) {
            (Some(state), _) if is_complete => state,
            (_, Some(saved)) => &saved.0,
            _ if has_return_state && self.current_state != DEFAULT_STATES.1 => back,
            _ => &DEFAULT_STATES.0,
        }
    }

    /// Whether its lease has ended with a move to another stage, which `after` shows.
    pub fn is_moved_on(&self, after: &Task) -> bool {
        let last = after.history.newest_first().next();
        self.is_in_flight()
            && !after.is_in_flight()
            && last.is_some_and(|last| last.kind == TransitionKind::Updated)
            && !after.is_dead()
            && after.current_state != *self.stage()
    }

    /// The state of its last wait. Cluster versions before 10 forget it once checkpoints have pushed the claim out of the history.
    pub fn waited_in(&self, version: u32) -> &Name {
        let mut kinds = self.history.newest_first().map(|one| one.kind);
        match version::STAGES.is_in(version) || kinds.any(|kind| kind == TransitionKind::Claimed) {
            true => self.last_wait().1,
            false => &self.current_state,
        }
    }

    /// The state in which the last claim held the task, if that is known.
    pub fn last_working_state(&self) -> Option<&Name> {
        if let Some(states) = &self.extras.claimed_states {
            return Some(&states.1);
        }
        let mut state = &self.current_state;
        for one in self.history.newest_first() {
            if one.kind == TransitionKind::Claimed {
                return Some(state);
            }
            state = &one.from;
        }
        (self.attempt > 0).then(|| &DEFAULT_STATES.1)
    }

    /// Whether the task waits only because its last attempt failed or was released, and not for a due time or an event.
    pub fn is_backing_off(&self) -> bool {
        let ends = [self.extras.backoff_end_ns, self.extras.retry_at_ns];
        self.delay_reason().is_some()
            && !self.last_attempt_suspended()
            && (self.current_decline().is_some() || ends.contains(&self.not_before_ns))
    }
}
