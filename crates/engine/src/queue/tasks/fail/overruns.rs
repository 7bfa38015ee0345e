//! A worker's late report of an attempt that has exceeded its time limit.

use std::sync::Arc;

use super::to_stored;
use crate::proto::durable::{Fail, Target};
use crate::queue::base::lookup::{Lookup, find_target};
use crate::queue::base::step::Step;
use crate::queue::{Outcome, TaskRow};
use crate::store::rows::{TIME_LIMIT_EXCEEDED, Task};
use crate::store::{Change, StoreError, View};

/// Adds the handler's stack to the error of an attempt that the server has failed at its queue's time limit.
pub(super) fn locate_overrun(view: &impl View, fail: &Fail) -> Result<Option<Step>, StoreError> {
    let (Some(target), Some(details)) = (&fail.target, &fail.error_details) else {
        return Ok(None);
    };
    let any_state = Target {
        current_state: String::new(),
        ..target.clone()
    };
    let Lookup::Live(before) = find_target(view, Some(&any_state))? else {
        return Ok(None);
    };
    // An operator may have moved or requeued the task since, which replaces the error.
    let has_its_error = before.extras.last_error.starts_with(TIME_LIMIT_EXCEEDED);
    if before.extras.exceeded_time_limit_s(target.attempt) == 0 || !has_its_error {
        return Ok(None);
    }
    let after = Arc::new(Task {
        extras: (before.extras).with(|extras| extras.error_details = Some(to_stored(details))),
        ..Task::clone(&before)
    });
    let outcome = Outcome::Task(Some(TaskRow::Live(after.clone())));
    Ok(Some((outcome, vec![Change::Amend { before, after }])))
}
