//! Return states: a task returns to the state that it was claimed from, unless a call names another.
//!
//! A claim swaps the task's states, so `auto_target_state` is the return state of a running or dead task. Clients see that
//! field, and some calls put `dead` or `dead-working` into it. The row then keeps the return state separately.
//!
//! Versions before 9 overwrote it instead. The return state of their rows comes from the history, as do the roles of the
//! states before a task's last claim.

use crate::queue::base::interned_names::is_default_target_state;
use crate::store::View;
use crate::store::rows::{DEAD, DEFAULT_STATES, Name, States, Task, TransitionKind};
use crate::version;

/// The state that a task enters when its lease or its timeout ends.
pub(crate) fn after_timeout(view: &impl View, task: &Task) -> Name {
    let is_overwritten = is_default_target_state(&task.current_state, &task.auto_target_state)
        && task.is_in_flight()
        && view.has(version::RETURN_STATES);
    let stage = is_overwritten
        .then(|| Trace::of(view, task).stage)
        .flatten();
    stage.map_or_else(|| task.auto_target_state.clone(), Name::from)
}

/// The states in which workers expect a task; `None` for a dead task that has never had any.
pub(crate) fn expected(view: &impl View, task: &Task) -> Option<States> {
    let back = &task.auto_target_state;
    if task.is_in_flight() && **back != *DEAD {
        return Some((after_timeout(view, task), task.current_state.clone()));
    }
    if !task.is_in_flight() && !task.is_dead() {
        let own = || (task.current_state.clone(), back.clone());
        return Some(displaced(view, task).map_or_else(own, |it| it.states));
    }
    if let Some(saved) = &task.extras.return_states {
        return Some(States::clone(saved));
    }
    let trace = Trace::of(view, task);
    let named = Some(&**back).filter(|back| !is_dead_letter_state(back));
    let stage = named.filter(|back| !trace.is_working_state(back));
    Some(trace.states_in(stage.or(trace.stage).or(named)?))
}

/// A task that waits in a state from which its workers may not claim.
pub struct Displaced {
    /// The states that a requeue restores.
    pub states: States,
    /// Whether its timeout moved it while it waited. Otherwise, an earlier version left it in a working state.
    pub is_timed_out: bool,
}

/// Determines whether a waiting task has left its stage without a call that moved it.
pub fn displaced(view: &(impl View + ?Sized), task: &Task) -> Option<Displaced> {
    if task.is_in_flight() || task.is_dead() || !view.has(version::RETURN_STATES) {
        return None;
    }
    let trace = Trace::of(view, task);
    let stage = trace.stage.filter(|stage| **stage != *task.current_state);
    let saved = task.extras.return_states.as_deref().cloned();
    let (states, is_timed_out) = match (stage, saved) {
        (Some(_), Some(saved)) => (saved, trace.is_timed_out),
        (Some(stage), None) => (trace.states_in(stage), trace.is_timed_out),
        (None, Some(saved)) if task.history.dropped() > 0 && view.has(version::STAGES) => {
            (saved, true)
        }
        (None, _) => return None,
    };
    (states.0 != task.current_state).then_some(Displaced {
        states,
        is_timed_out,
    })
}

/// Stores the states of a task that its timeout has just moved while it waited, because its history may lose them.
pub(crate) fn record_displacement(view: &impl View, before: &Task, after: &mut Task) {
    if !before.is_in_flight()
        && view.has(version::STAGES)
        && let Some(displaced) = displaced(view, after)
    {
        let states = Some(Box::new(displaced.states));
        after.extras.edit(|extras| extras.return_states = states);
    }
}

/// Keeps the return state through a claim, update or requeue that has named no other.
pub(crate) fn keep(view: &impl View, before: &Task, after: &mut Task) {
    if !view.has(version::RETURN_STATES) {
        return;
    }
    let keeps_lease = before.is_in_flight() && after.is_in_flight();
    if keeps_lease && is_default_target_state(&after.current_state, &after.auto_target_state) {
        after.auto_target_state = after_timeout(view, before);
    }
    let is_hidden = match after.is_in_flight() {
        true => *after.auto_target_state == *DEAD,
        false => after.is_dead() && is_dead_letter_state(&after.auto_target_state),
    };
    let is_unchanged = after.is_in_flight() == before.is_in_flight()
        && after.current_state == before.current_state
        && after.auto_target_state == before.auto_target_state;
    if !is_unchanged && (is_hidden || before.extras.return_states.is_some()) {
        let saved = is_hidden.then(|| expected(view, before)).flatten();
        after
            .extras
            .edit(|extras| extras.return_states = saved.map(Box::new));
    }
}

/// An update that may be a late checkpoint, or may be meant to move the task.
pub(crate) struct AmbiguousUpdate;

/// Applies the rule to an updated row. `selected` is the state and the attempt that the call requires, if any.
///
/// A checkpoint that arrives after its lease has ended would leave the task waiting in a working state. It therefore changes
/// everything except the states.
pub(crate) fn apply_to_update(
    view: &impl View,
    before: &Task,
    after: &mut Task,
    (state, attempt): (&str, i64),
) -> Result<(), AmbiguousUpdate> {
    // A caller who knows where the task is may move it anywhere.
    let is_informed = !state.is_empty() || attempt > 0 && before.is_in_flight();
    if !is_informed
        && view.has(version::RETURN_STATES)
        && rests_in_working_state(view, before, after, attempt)
    {
        if attempt == 0 {
            return Err(AmbiguousUpdate);
        }
        after.current_state = before.current_state.clone();
        after.auto_target_state = before.auto_target_state.clone();
        (after.timeout_s, after.timed_from) = (before.timeout_s, before.timed_from);
    }
    keep(view, before, after);
    Ok(())
}

fn rests_in_working_state(view: &impl View, before: &Task, after: &Task, attempt: i64) -> bool {
    let state = &after.current_state;
    // An attempt can only mean its own working state.
    let is_working_state = || match attempt > 0 && view.has(version::STAGES) {
        true => before.last_working_state() == Some(state) && **state != *DEAD,
        false => Trace::of(view, before).is_working_state(state),
    };
    *state != before.current_state
        && after.timeout_s == 0
        && is_working_state()
        && expected(view, before).is_none_or(|(stage, _)| stage != after.current_state)
}

fn is_dead_letter_state(state: &str) -> bool {
    state == DEAD || is_default_target_state(DEAD, state)
}

/// The roles that a task's history shows for its states.
#[derive(Default)]
struct Trace<'a> {
    /// The last state in which it waited for a worker, apart from `dead`.
    stage: Option<&'a str>,
    /// The working state of that stage.
    working: Option<&'a str>,
    /// Whether its timeout has moved it out of that stage while it waited.
    is_timed_out: bool,
    waited_in: Vec<&'a str>,
    held_in: Vec<&'a str>,
}

impl<'a> Trace<'a> {
    fn of(view: &(impl View + ?Sized), task: &'a Task) -> Self {
        use TransitionKind::{Canceling, Claimed, Requeued, TimedOut, Updated};
        let mut state = &*task.current_state;
        let moves = task.history.newest_first();
        let moves: Vec<_> = moves
            .map(|one| (one, std::mem::replace(&mut state, &one.from)))
            .collect();
        let mut trace = Self::default();
        // Many checkpoints push their claim out of the history.
        let first = moves.last().map(|(first, _)| first);
        let mut is_held = first.is_some_and(|first| first.attempt > 0 && first.kind != Claimed);
        if state == DEAD && task.history.dropped() > 0 && view.has(version::STAGES) {
            task.stored_stage().inspect(|stage| trace.wait_in(stage));
        }
        match is_held {
            true if view.has(version::STAGES) => is_held = trace.resume(task, state),
            true => trace.claim(state.strip_suffix("-working").unwrap_or(DEAD), state),
            false => trace.wait_in(state),
        }
        for (one, to) in moves.into_iter().rev() {
            let from = &*one.from;
            match one.kind {
                Claimed => trace.claim(from, to),
                Updated | Canceling if from == to => continue,
                Updated => trace.wait_in(to),
                Requeued if from != to && !trace.is_derived(to) => trace.wait_in(to),
                TimedOut if !is_held && from != DEAD && !trace.waited_in.contains(&to) => {
                    (trace.working, trace.is_timed_out) = (Some(to), true);
                }
                _ if from != to && !trace.is_working_state(to) => trace.wait_in(to),
                _ => {}
            }
            is_held = one.kind == Claimed;
        }
        trace
    }

    /// Begins in the oldest state of a truncated history, and returns whether a worker may have held the task there.
    fn resume(&mut self, task: &'a Task, oldest: &'a str) -> bool {
        let mut kinds = task.history.newest_first().map(|one| one.kind);
        let has_claim = kinds.any(|kind| kind == TransitionKind::Claimed);
        match task.extras.claimed_states.as_deref() {
            Some((stage, working)) if !has_claim => {
                self.claim(stage, working);
                if **working != *oldest {
                    self.wait_in(oldest);
                }
                return **working == *oldest;
            }
            None => self.held_in.push(&DEFAULT_STATES.1),
            Some(_) => {}
        }
        if let Some(stage) = oldest.strip_suffix("-working") {
            self.claim(stage, oldest);
        }
        true
    }

    fn wait_in(&mut self, state: &'a str) {
        if state == DEAD {
            return;
        }
        if self.stage.replace(state) != Some(state) {
            self.working = None;
        }
        self.is_timed_out = false;
        self.waited_in.push(state);
    }

    fn claim(&mut self, from: &'a str, to: &'a str) {
        self.wait_in(from);
        if from != DEAD {
            self.working = Some(to);
        }
        self.held_in.push(to);
    }

    fn is_working_state(&self, state: &str) -> bool {
        let is_held_only = self.held_in.contains(&state) && !self.waited_in.contains(&state);
        state != DEAD && (is_held_only || self.is_derived(state))
    }

    /// Whether a default has added `-working` to a state that is no stage.
    fn is_derived(&self, state: &str) -> bool {
        let is_no_stage = |stem: &str| {
            stem == DEAD || self.held_in.contains(&stem) && !self.waited_in.contains(&stem)
        };
        state.strip_suffix("-working").is_some_and(is_no_stage) && !self.waited_in.contains(&state)
    }

    fn states_in(&self, stage: &str) -> States {
        let working = self.working.filter(|working| *working != DEAD);
        let derived = || format!("{stage}-working").into();
        (stage.into(), working.map_or_else(derived, Name::from))
    }
}
