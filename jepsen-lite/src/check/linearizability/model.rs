//! A single task as docs/design/guarantees.md describes it.

use crate::history::{ObservedTask, OperationKind, Outcome, WorkerOperation};

/// A state's name, as a number.
pub type StateId = usize;

/// The states' names in a task's calls.
#[derive(Debug)]
pub struct StateNames(Vec<String>);

const SUBMITTED: StateId = 0;
const SUBMITTED_WORKING: StateId = 1;
const COMPLETED: StateId = 2;
const CANCELED: StateId = 3;
const EXPIRED: StateId = 4;

impl Default for StateNames {
    fn default() -> Self {
        let known = [
            "submitted",
            "submitted-working",
            "completed",
            "canceled",
            "expired",
        ];
        Self(known.map(str::to_owned).into())
    }
}

impl StateNames {
    /// The number of a name.
    pub fn intern(&mut self, name: &str) -> StateId {
        let known = self.0.iter().position(|known| known == name);
        known.unwrap_or_else(|| {
            self.0.push(name.to_owned());
            self.0.len() - 1
        })
    }

    /// The parts of an answer that the model compares.
    pub fn observe(&mut self, seen: &ObservedTask) -> Observation {
        Observation {
            is_archived: seen.is_archived,
            state: self.intern(&seen.state),
            auto: self.intern(&seen.auto_target_state),
            attempt: seen.attempt,
            is_timed: seen.timeout_s > 0,
            is_reserved: seen.is_reserved,
            time_ns: seen.update_time_ns,
        }
    }

    /// The answer to a call; none if it failed.
    pub fn operation_step(
        &mut self,
        act: &WorkerOperation,
        outcome: &Outcome,
        shown: Option<Observation>,
    ) -> Option<Step> {
        let told = match (outcome, shown) {
            (Outcome::Ok(_), Some(shown)) => StepResponse::Shown(shown),
            (Outcome::Ok(_), None) => StepResponse::Nothing,
            (Outcome::Fenced(_), _) => StepResponse::Fenced,
            (Outcome::Unknown(_), _) => StepResponse::Unknown,
            (Outcome::Fail(_), _) => return None,
        };
        let does = match &act.deed {
            OperationKind::Update { new_state, .. } => Effect::Update {
                to: self.intern(new_state),
                auto: self.intern(&format!("{new_state}-working")),
            },
            OperationKind::Complete { .. } => Effect::End(COMPLETED),
            OperationKind::Cancel => Effect::End(CANCELED),
            OperationKind::Fail | OperationKind::Release => Effect::Fail,
            OperationKind::Extend => Effect::Extend,
        };
        Some(Step::Act {
            state: self.intern(&act.state),
            attempt: act.attempt,
            does,
            told,
            may_be_late: act.is_reported_completion(),
        })
    }
}

/// A task in an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Observation {
    is_archived: bool,
    state: StateId,
    auto: StateId,
    attempt: i64,
    is_timed: bool,
    is_reserved: bool,
    time_ns: i64,
}

/// The effect of a holder's call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    Update { to: StateId, auto: StateId },
    End(StateId),
    Fail,
    Extend,
}

/// The answer to the holder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StepResponse {
    Shown(Observation),
    Nothing,
    Fenced,
    Unknown,
}

/// One call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Submit(Option<Observation>),
    Claim {
        from: StateId,
        shown: Observation,
    },
    Act {
        state: StateId,
        attempt: i64,
        does: Effect,
        told: StepResponse,
        may_be_late: bool,
    },
    Look(Option<Observation>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Phase {
    Absent,
    Live,
    Ended,
}

/// The task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Model {
    phase: Phase,
    state: StateId,
    auto: StateId,
    attempt: i64,
    /// Whether a timeout runs.
    is_timed: bool,
    /// Whether a worker holds it.
    is_held: bool,
    /// Earlier attempts can no longer complete it, because they have returned it or a later one was allowed to start.
    first_completable: i64,
    /// When it last changed, by the server's clock. If no answer shows that, a lower bound.
    time_ns: i64,
    is_exact: bool,
}

impl Model {
    /// The task before its submit.
    pub const ABSENT: Self = Self {
        phase: Phase::Absent,
        state: SUBMITTED,
        auto: SUBMITTED_WORKING,
        attempt: 0,
        is_timed: false,
        is_held: false,
        first_completable: 0,
        time_ns: i64::MIN,
        is_exact: false,
    };

    /// The task after a call, if the model allows the call's answer.
    pub fn after(&self, step: &Step) -> Option<Self> {
        match step {
            Step::Submit(shown) => self.after_submit(shown.as_ref()),
            Step::Claim { from, shown } => {
                // Nobody can claim a held task.
                let is_there = self.phase == Phase::Live && self.state == *from && !self.is_held;
                let claimed = Self {
                    is_timed: shown.is_timed,
                    ..self.with_states_swapped()
                };
                let claimed = Self {
                    attempt: self.attempt + 1,
                    is_held: true,
                    ..claimed
                };
                is_there.then_some(claimed)?.with_start(shown).unify(shown)
            }
            Step::Act {
                state,
                attempt,
                does,
                told,
                may_be_late,
            } => {
                let is_late = *may_be_late
                    && self.phase == Phase::Live
                    && (self.first_completable..=self.attempt).contains(attempt);
                match told {
                    StepResponse::Shown(shown) if is_late => self.apply(*does).unify(shown),
                    StepResponse::Unknown if is_late => Some(self.apply(*does)),
                    StepResponse::Shown(shown) if *does == Effect::Extend => self
                        .with_start(shown)
                        .after_operation(*state, *attempt, *does, told),
                    _ => self.after_operation(*state, *attempt, *does, told),
                }
            }
            Step::Look(None) => (self.phase == Phase::Absent).then_some(*self),
            Step::Look(Some(shown)) => self.unify(shown),
        }
    }

    fn after_submit(&self, shown: Option<&Observation>) -> Option<Self> {
        let after = match self.phase {
            Phase::Absent => Self {
                phase: Phase::Live,
                ..*self
            },
            // A repeated submit returns the task as it is now.
            Phase::Live | Phase::Ended => *self,
        };
        match shown {
            Some(shown) => after.unify(shown),
            None => Some(after),
        }
    }

    fn after_operation(
        &self,
        state: StateId,
        attempt: i64,
        does: Effect,
        told: &StepResponse,
    ) -> Option<Self> {
        let is_live = self.phase == Phase::Live;
        let is_fenced = is_live && self.attempt != attempt;
        let is_meant =
            is_live && !is_fenced && self.state == state && (self.is_held || does != Effect::Fail);
        // If an attempt repeats what it has done, it gets the first answer again.
        let is_retry = self.attempt == attempt
            && match does {
                Effect::End(ended) => self.phase == Phase::Ended && self.state == ended,
                Effect::Fail => is_live && !self.is_held,
                Effect::Update { .. } | Effect::Extend => false,
            };
        match told {
            StepResponse::Shown(shown) if is_retry => self.unify(shown),
            StepResponse::Shown(shown) => is_meant.then(|| self.apply(does))?.unify(shown),
            StepResponse::Nothing => (!is_fenced && !is_meant).then_some(*self),
            StepResponse::Fenced => {
                let lacks_lease = is_meant && does == Effect::Extend && !self.is_held;
                (is_fenced || lacks_lease).then_some(*self)
            }
            StepResponse::Unknown => is_meant.then(|| self.apply(does)),
        }
    }

    fn apply(&self, does: Effect) -> Self {
        let changed = Self {
            is_exact: false,
            ..*self
        };
        match does {
            Effect::Update { to, auto } => Self {
                state: to,
                auto,
                is_timed: false,
                is_held: self.is_held && to == self.state,
                ..changed
            },
            Effect::End(state) => Self {
                phase: Phase::Ended,
                state,
                auto: state,
                ..changed
            },
            Effect::Fail if self.first_completable == self.attempt => Self {
                first_completable: self.attempt + 1,
                ..self.timed_out()
            },
            Effect::Fail => self.timed_out(),
            Effect::Extend => changed,
        }
    }

    /// The same task, refined by the answer, if both agree.
    fn unify(&self, shown: &Observation) -> Option<Self> {
        let is_archived = match self.phase {
            Phase::Absent => return None,
            Phase::Live => false,
            Phase::Ended => true,
        };
        let is_same = is_archived == shown.is_archived
            && self.state == shown.state
            && self.auto == shown.auto
            && self.attempt == shown.attempt
            && (is_archived || self.is_timed == shown.is_timed);
        let fits = match self.is_exact {
            true => shown.time_ns == self.time_ns,
            false => shown.time_ns >= self.time_ns,
        };
        (is_same && fits).then_some(Self {
            time_ns: shown.time_ns,
            is_exact: true,
            ..*self
        })
    }

    /// The task after a response to its holder, which may start unless the task is reserved.
    fn with_start(&self, shown: &Observation) -> Self {
        match shown.is_reserved {
            true => *self,
            false => Self {
                first_completable: shown.attempt,
                ..*self
            },
        }
    }

    fn with_states_swapped(&self) -> Self {
        Self {
            state: self.auto,
            auto: self.state,
            is_exact: false,
            ..*self
        }
    }

    fn timed_out(&self) -> Self {
        Self {
            is_timed: false,
            is_held: false,
            ..self.with_states_swapped()
        }
    }

    /// The task after its timeout, if one runs.
    pub fn after_timeout(&self) -> Option<Self> {
        let can = self.phase == Phase::Live && self.is_timed;
        can.then(|| self.timed_out())
    }

    /// The task after its time to be started has passed, if nobody has started it.
    pub fn after_expiry(&self) -> Option<Self> {
        let can = self.phase == Phase::Live && self.attempt == 0;
        can.then(|| self.apply(Effect::End(EXPIRED)))
    }

    /// The task after a claim whose answer was lost, if it could be claimed in that state.
    pub fn after_lost_claim(&self, from: StateId, has_lease: bool) -> Option<Self> {
        let can = self.phase == Phase::Live && self.state == from && !self.is_held;
        can.then(|| Self {
            attempt: self.attempt + 1,
            is_timed: has_lease,
            is_held: true,
            ..self.with_states_swapped()
        })
    }

    /// How often it was claimed.
    pub fn attempt(&self) -> i64 {
        self.attempt
    }
}
