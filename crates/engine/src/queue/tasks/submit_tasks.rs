//! Submit tasks: submits a batch atomically.

use super::submit_planner::SubmitPlanner;
use crate::now::Now;
use crate::proto::durable::SubmitTasks;
use crate::queue::Outcome;
use crate::queue::base::step::{Step, reject};
use crate::queue::limits::grouping;
use crate::store::{StoreError, View};

/// Plans all submits before any is recorded, each as if the previous ones had been applied. A duplicated request
/// therefore creates one task, and two different requests with the same uuid cause the batch to be rejected.
pub(crate) fn step(view: &impl View, now: Now, batch: SubmitTasks) -> Result<Step, StoreError> {
    let mut planned = SubmitPlanner::new(view);
    planned.default_runs = grouping::default_runs(view, &batch.tasks);
    let mut rows = Vec::with_capacity(batch.tasks.len());
    for submit in batch.tasks {
        match planned.add(now, submit, None)? {
            Ok(task) => rows.push(task),
            Err(refusal) => return Ok(reject(refusal)),
        }
    }
    Ok((Outcome::Tasks(rows), planned.into_changes()))
}
