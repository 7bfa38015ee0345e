//! Cancel: archives a live task as canceled, or lets its handler compensate first.

use crate::proto::durable::Cancel;
use crate::queue::base::interned_names;
use crate::queue::base::lookup::{Lookup, find_already_ended, find_target};
use crate::queue::base::step::{Step, reject};
use crate::queue::rules::cancellation::{self, CancelOptions};
use crate::queue::{Outcome, TaskRow};
use crate::store::{Change, StoreError, View};

pub(crate) fn step(view: &impl View, cancel: Cancel) -> Result<Step, StoreError> {
    let before = match find_target(view, cancel.target.as_ref())? {
        Lookup::Live(task) => task,
        Lookup::Nothing => {
            let before =
                find_already_ended(view, cancel.target.as_ref(), &interned_names::canceled())?;
            return Ok((Outcome::Task(before.map(TaskRow::Archived)), Vec::new()));
        }
        Lookup::Refused(refusal) => return Ok(reject(refusal)),
    };
    let options = CancelOptions {
        force: cancel.force,
        operator: &cancel.operator,
        reason: "",
    };
    let change = cancellation::cancel(view, before.clone(), options);
    let task = match &change {
        Some(Change::Cancel { after, .. }) => TaskRow::Archived(after.clone()),
        Some(Change::Amend { after, .. }) => TaskRow::Live(after.clone()),
        _ => TaskRow::Live(before),
    };
    Ok((Outcome::Task(Some(task)), Vec::from_iter(change)))
}
