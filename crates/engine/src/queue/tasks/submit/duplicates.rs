//! Submits whose unique key or uuid belongs to an existing task.

use std::sync::Arc;

use super::SubmitPlan;
use crate::now::Now;
use crate::proto::durable::Submit;
use crate::queue::limits::queue_limits;
use crate::queue::rules::unique_keys;
use crate::queue::steps::handover;
use crate::queue::{Outcome, Rejection, TaskRow};
use crate::store::rows::Task;
use crate::store::{Change, StoreError, View};
use crate::version;

/// Returns the outcome of a submit that created no task because its unique key is held.
pub(crate) fn duplicate_outcome(view: &impl View, holder: Arc<Task>) -> Outcome {
    let holder = TaskRow::Live(holder);
    if !view.has(version::DUPLICATE_OUTCOME) {
        return Outcome::Task(Some(holder));
    }
    Outcome::Held(holder)
}

/// The live task that a submit meets under its unique key. At most one field is set.
pub(super) struct KeyUsers {
    pub holder: Option<Arc<Task>>,
    /// Takes the key from a dead task.
    pub taken: Option<Change>,
    /// Waits behind the canceled task that the submit continues. The continuation must compensate before it starts.
    pub follower: Option<Arc<Task>>,
}

impl KeyUsers {
    pub(super) fn find(
        view: &impl View,
        submit: &Submit,
        ending: Option<&Task>,
    ) -> Result<Self, StoreError> {
        let holder = unique_keys::find_holder(view, submit, ending)?;
        let taken = holder
            .as_ref()
            .and_then(|holder| unique_keys::take_key_from_dead(view, holder));
        let mut holder = holder.filter(|_| taken.is_none());
        let canceled = ending.filter(|ending| {
            unique_keys::is_canceled(view, ending)
                && handover::inherits_cancellation(ending, submit.metadata.get("function"))
        });
        let follower = holder
            .take_if(|holder| canceled.is_some_and(|it| unique_keys::waits_for(holder, it.uuid)));
        Ok(Self {
            holder,
            taken,
            follower,
        })
    }
}

/// A task's row after the planned changes, which may have made it a part of the new task.
pub(super) fn planned_row(changes: &[Change], task: Arc<Task>) -> Arc<Task> {
    let mut rows = changes
        .iter()
        .rev()
        .filter_map(|change| change.live_rows().1);
    rows.find(|row| row.uuid == task.uuid)
        .cloned()
        .unwrap_or(task)
}

/// Replaces a waiting task's payload, unless the new costs exceed a limit.
pub(super) fn plan_replacement(
    view: &impl View,
    now: Now,
    submit: Submit,
    task: Arc<Task>,
) -> SubmitPlan {
    let costs = unique_keys::to_costs(submit.costs.clone());
    if let Err(refusal) = queue_limits::check_costs(view, &task, costs.as_deref()) {
        return SubmitPlan::Refused(refusal);
    }
    let (task, change) = unique_keys::replace_payload(view, now, submit, task);
    SubmitPlan::Replaced(task, change)
}

/// Plans a submit whose uuid already exists.
pub(super) fn plan_existing_uuid(
    view: &impl View,
    task: TaskRow,
    is_retry: bool,
    submit: Submit,
    holder: Option<Arc<Task>>,
) -> SubmitPlan {
    let uuid = task.uuid;
    let is_behind = |holder: &Task| {
        unique_keys::waits_for(&task, holder.uuid) && view.has(version::CANCELED_HOLDERS)
    };
    match holder {
        Some(holder) if holder.uuid != uuid && !is_behind(&holder) => {
            SubmitPlan::Refused(Rejection::KeyTaken {
                uuid,
                unique_key: submit.unique_key.into(),
                holder: holder.uuid,
            })
        }
        _ if is_retry => SubmitPlan::Existing(task),
        _ => SubmitPlan::Refused(Rejection::UuidTaken { uuid }),
    }
}
