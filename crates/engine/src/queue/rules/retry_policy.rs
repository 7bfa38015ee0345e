//! Resolves a task's maximum attempts and its backoff, each separately. The first value wins:
//!
//! 1. The producer's explicit value, until the task first changes its stage.
//! 2. The stage's.
//! 3. The queue's.
//! 4. That of the worker's function.
//! 5. The producer's remaining value: a library's default, or an explicit one after a move.
//! 6. The server's: unlimited attempts, and a backoff only for failures that a worker reports.
//!
//! [`resolved`] writes the result into the row at each submit, move and claim. Workers, reservations and loss reports
//! detect the last attempt by it, so it holds until the attempt ends. Levels 4 and 6 arrive with a worker's command.

mod replay;

use super::backoff::with_default_cap;
use crate::proto::durable::{Fail, Submit};
use crate::store::View;
use crate::store::rows::{Backoff, ProducerPolicy, RetryDefaults, Task};
use crate::version;

/// The backoff and the maximum attempts that apply to a failure.
pub(crate) struct RetryPolicy {
    pub backoff: Option<Backoff>,
    /// 0 means unlimited.
    pub max_attempts: i64,
}

impl RetryPolicy {
    pub fn of(task: &Task) -> Self {
        Self {
            backoff: task.extras.backoff,
            max_attempts: task.max_attempts,
        }
    }
}

/// What a submit declares about the two parts of its policy: `true` for a default, and `false` for an explicit value,
/// even an empty one. Without a declaration, a value is explicit if it is set.
#[derive(Clone, Copy)]
pub(crate) struct DeclaredDefaults {
    attempts: Option<bool>,
    backoff: Option<bool>,
}

impl DeclaredDefaults {
    /// Removes them from the submit, because they are no part of its digest.
    pub fn take(submit: &mut Submit) -> Self {
        Self {
            attempts: submit.queue_max_attempts.take(),
            backoff: submit.queue_backoff.take(),
        }
    }
}

/// Resolves the policy of a new row, which has the values of its submit.
pub(crate) fn for_new_task(view: &impl View, mut task: Task, declared: DeclaredDefaults) -> Task {
    if !view.has(version::STAGE_RETRIES) {
        return replay::for_new_task(view, task, declared);
    }
    let (has_attempts, has_backoff) = (task.max_attempts > 0, task.extras.backoff.is_some());
    if declared.attempts.is_some() || declared.backoff.is_some() {
        task.extras.edit(|extras| {
            extras.has_unlimited_attempts = declared.attempts == Some(false) && !has_attempts;
            extras.has_no_backoff = declared.backoff == Some(false) && !has_backoff;
            extras.retry_defaults = RetryDefaults::new(
                declared.attempts == Some(true) && has_attempts,
                declared.backoff == Some(true) && has_backoff,
            );
        });
    }
    resolve(view, task)
}

/// Gives a task that has moved to another stage all the attempts of that stage.
pub(crate) fn enter_stage(view: &impl View, mut task: Task) -> Task {
    if !view.has(version::STAGE_RETRIES) {
        return task;
    }
    task.reset_failures();
    let producer = task.producer_policy();
    task.extras.edit(|extras| {
        let has_attempts = producer.max_attempts > 0;
        let has_backoff = producer.backoff.is_some() || extras.has_no_backoff;
        let (defaults, demoted) = (extras.retry_defaults, extras.demoted_policy);
        extras.demoted_policy = RetryDefaults::new(
            demoted.has_attempts()
                || extras.has_unlimited_attempts
                || (has_attempts && !defaults.has_attempts()),
            demoted.has_backoff() || (has_backoff && !defaults.has_backoff()),
        );
        extras.retry_defaults = RetryDefaults::new(has_attempts, has_backoff);
        extras.has_unlimited_attempts = false;
        extras.handler.max_attempts = 0;
    });
    resolve(view, task)
}

/// Applies the current settings to a waiting task.
pub(crate) fn resolve(view: &impl View, task: Task) -> Task {
    resolved(view, &task).unwrap_or(task)
}

/// Returns a waiting task with the current settings applied, or `None` if they change nothing. A dead task keeps the
/// policy under which it died.
pub(crate) fn resolved(view: &impl View, task: &Task) -> Option<Task> {
    if !view.has(version::STAGE_RETRIES) || task.is_dead() {
        return None;
    }
    let (extras, given) = (&task.extras, task.producer_policy());
    let (attempts, backoff) = configured(view, task);
    let has_attempts = given.max_attempts > 0 || extras.has_unlimited_attempts;
    let attempts = attempts.filter(|_| !has_attempts || extras.retry_defaults.has_attempts());
    let has_backoff = given.backoff.is_some() || extras.has_no_backoff;
    let backoff = backoff.filter(|_| !has_backoff || extras.retry_defaults.has_backoff());
    let producer = ProducerPolicy {
        is_attempts_replaced: attempts.is_some(),
        is_backoff_replaced: backoff.is_some(),
        ..given
    };

    let planned = with_requested_retries(task, attempts.unwrap_or(given.max_attempts));
    let max_attempts = with_last_attempt(task, planned);
    let is_stored = attempts.is_some() || backoff.is_some() || max_attempts != planned;
    let stored = is_stored.then_some(producer);
    let backoff = backoff.or(given.backoff).map(with_default_cap);
    if (max_attempts, backoff) == (task.max_attempts, extras.backoff)
        && stored.as_ref() == extras.producer_policy.as_deref()
    {
        return None;
    }
    let mut after = task.clone();
    after.max_attempts = max_attempts;
    after.extras.edit(|extras| {
        (extras.backoff, extras.producer_policy) = (backoff, stored.map(Box::new));
        // A maximum of 1 may mean at-most-once delivery, which no setting overrides.
        if producer.is_attempts_replaced && extras.handler.max_attempts > 1 {
            extras.handler.max_attempts = 0;
        }
    });
    Some(after)
}

/// The maximum attempts and the backoff of a waiting task's stage, or else of its queue.
fn configured(view: &impl View, task: &Task) -> (Option<i64>, Option<Backoff>) {
    let Some(control) = view.controls().get(&task.queue) else {
        return (None, None);
    };
    let queue = &control.settings;
    let stage = queue.stages.get(&*task.current_state);
    let attempts = [
        stage.map_or(0, |stage| stage.max_attempts),
        queue.default_max_attempts,
    ];
    let backoff = stage.and_then(|stage| stage.backoff);
    (
        attempts.into_iter().find(|attempts| *attempts > 0),
        backoff.or(queue.default_backoff).map(Backoff::from),
    )
}

/// Retries that the worker has requested count as failures, but use no attempt.
fn with_requested_retries(task: &Task, max_attempts: i64) -> i64 {
    max_attempts.saturating_add(max_attempts.signum() * task.extras.requested_retries)
}

/// A task that has already failed as often as a lowered maximum allows gets one last attempt, which its worker can
/// recognize. One that had none left gets none: it may be delivered only to report its loss.
fn with_last_attempt(task: &Task, max_attempts: i64) -> i64 {
    let used_up = 1..=task.extras.failures;
    if !used_up.contains(&max_attempts) {
        return max_attempts;
    }
    match used_up.contains(&task.max_attempts) {
        true => task.max_attempts,
        false => task.extras.failures.saturating_add(1),
    }
}

/// The maximum attempts of a running task whose function declares these; 0 means that it declares none.
pub(crate) fn attempts_with_fallback(
    view: &(impl View + ?Sized),
    task: &Task,
    fallback: i64,
) -> i64 {
    if !view.has(version::STAGE_RETRIES) {
        return replay::with_fallback(task, None, fallback).max_attempts;
    }
    let is_unset = task.max_attempts == 0 && !task.extras.has_unlimited_attempts;
    match fallback > 0 && (is_unset || task.has_default_attempts()) {
        true => with_requested_retries(task, fallback),
        false => task.max_attempts,
    }
}

/// The policy that applies to a failure that a worker reports.
pub(crate) fn for_failure(view: &impl View, task: &Task, fail: &Fail) -> RetryPolicy {
    let fallback = fail.fallback_backoff.map(Backoff::from);
    if !view.has(version::STAGE_RETRIES) {
        return replay::with_fallback(task, fallback, fail.fallback_max_attempts);
    }
    let own = task.extras.backoff;
    let backoff = match fail.default_backoff {
        // A producer's choice of immediate retries holds unless the worker asks for a delay.
        Some(_) if task.extras.has_no_backoff => own.or(fallback),
        Some(default) => own.or(Some(default.into())),
        None if task.has_default_backoff() => fallback.or(own),
        None => own.or(fallback),
    };
    RetryPolicy {
        backoff: backoff.map(with_default_cap),
        max_attempts: attempts_with_fallback(view, task, fail.fallback_max_attempts),
    }
}
