//! Appends transitions to a task's history.

use crate::store::rows::{History, Name, Task, Transition, TransitionKind};

/// The maximum number of operator entries that a task keeps.
const MAX_OPERATORS: usize = 20;

/// Returns the history after any change to `before` except a claim. The transition records the worker that held the
/// task.
pub(crate) fn append(before: &Task, kind: TransitionKind, now_ns: i64) -> History {
    let worker = match before.is_in_flight() {
        true => before.worker.clone(),
        false => Name::default(),
    };
    before.history.with(Transition {
        at_ns: now_ns,
        kind,
        from: before.current_state.clone(),
        worker,
        attempt: before.attempt,
    })
}

/// Returns the history after the claim that began the given attempt.
pub(crate) fn append_claim(before: &Task, now_ns: i64, worker: &Name, attempt: i64) -> History {
    before.history.with(Transition {
        at_ns: now_ns,
        kind: TransitionKind::Claimed,
        from: before.current_state.clone(),
        worker: worker.clone(),
        attempt,
    })
}

/// Attributes the task's newest transition to `operator`, unless that is empty.
pub(crate) fn with_operator(mut task: Task, operator: &str) -> Task {
    if operator.is_empty() {
        return task;
    }
    let number = task.history.retained() + task.history.dropped();
    task.extras = task.extras.with(|extras| {
        let surplus = (extras.operators.len() + 1).saturating_sub(MAX_OPERATORS);
        extras.operators.drain(..surplus);
        extras.operators.push((number, operator.into()));
    });
    task
}

/// Whether the task's newest transition is attributed to an operator.
pub fn has_operator(task: &Task) -> bool {
    let newest = task.history.retained() + task.history.dropped();
    let mut operators = task.extras.operators.iter();
    operators.any(|(number, _)| *number == newest)
}
