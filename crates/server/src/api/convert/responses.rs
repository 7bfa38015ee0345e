//! Conversion of tasks and numbers to their public messages.

use std::collections::BTreeMap;

use bytes::Bytes;
use tonic::Status;

use crate::proto::v1alpha1 as api;
use crate::queue::TaskRow;
use crate::store::rows::{Backoff, Join, Task};
use corndogs_engine::traces;

/// Copies a name. `to_string` would use the slower formatting machinery.
fn copy_name(name: &str) -> String {
    name.to_owned()
}

/// Reads a task's payload, from disk if necessary.
///
/// # Errors
/// If it is damaged. The node then repairs it.
pub fn payload_of(task: &Task) -> Result<Bytes, Status> {
    let unavailable = |error| {
        Status::unavailable(format!(
            "the payload of task {} is being repaired: {error}",
            task.uuid
        ))
    };
    task.payload.load_for_call().map_err(unavailable)
}

/// Converts a task to its public message.
///
/// # Errors
/// As [`payload_of`].
pub fn task_to_proto(row: &TaskRow) -> Result<api::Task, Status> {
    Ok(api::Task {
        payload: payload_of(row)?,
        ..task_without_payload(row)
    })
}

/// Converts the rest of a task. `queue::base::response_size` bounds the encoded size of this message.
pub fn task_without_payload(row: &TaskRow) -> api::Task {
    let task: &Task = row;
    let expires_at = match row {
        TaskRow::Live(task) => {
            let wait_ns = task.wait_deadline().map(|deadline| deadline.wall_ns);
            let ends = task.expires_at_ns().into_iter().chain(wait_ns);
            ends.min().unwrap_or(0)
        }
        TaskRow::Archived(_) => 0,
    };
    let extras = &task.extras;
    api::Task {
        uuid: task.uuid.to_string(),
        queue: copy_name(&task.queue),
        current_state: copy_name(&task.current_state),
        auto_target_state: copy_name(&task.auto_target_state),
        submit_time: task.submit_time_ns,
        update_time: task.update_time_ns,
        timeout: task.timeout_s,
        payload: Bytes::new(),
        payload_omitted: false,
        priority: task.priority,
        attempt: task.attempt,
        worker: copy_name(&task.worker),
        expires_at,
        not_before: task.requested_not_before_ns(),
        metadata: extras.metadata.clone(),
        unique_key: copy_name(task.requested_unique_key()),
        claim_timeout: task.claim_timeout_s,
        max_attempts: task.max_attempts,
        retry_backoff: extras.backoff.map(backoff_to_proto),
        has_default_attempts: task.has_default_attempts(),
        has_default_backoff: task.has_default_backoff(),
        last_error: copy_name(&extras.last_error),
        keep_result: extras.keeps_result,
        start_by: extras.start_by.map_or(0, |start_by| start_by.wall_ns),
        progress: extras.progress.as_ref().map(|progress| api::Progress {
            done: progress.done,
            total: progress.total,
            text: progress.text.to_string(),
        }),
        join: extras.join.as_ref().map(join_to_proto),
        run: copy_name(&extras.run),
        failed_attempts: extras.failures,
        step_count: task.step_count().into(),
        is_canceling: matches!(row, TaskRow::Live(_)) && extras.cancellation.is_canceling(),
        reports_handler: task.reports_handler(),
        is_reserved: task.is_reserved(),
        requested_retries: extras.requested_retries,
        requeue_time: extras.requeued_ns,
        is_lease_expired: task.is_lease_expired(),
        stage: copy_name(task.row_stage(matches!(row, TaskRow::Archived(_)))),
        overrun: extras
            .overrun
            .as_deref()
            .map(|&(attempt, time_limit)| api::Overrun {
                attempt,
                time_limit,
            }),
        costs: task
            .costs()
            .map_or_else(BTreeMap::new, |costs| units_to_proto(&costs.most)),
        used: task
            .costs()
            .map_or_else(BTreeMap::new, |costs| units_to_proto(&costs.used)),
    }
}

fn join_to_proto(join: &Join) -> api::Join {
    api::Join {
        parts: saturating_i64(join.parts),
        left: saturating_i64(join.left),
        is_held_back: join.is_held,
        if_part_fails: i32::from(match join.if_part_fails {
            crate::store::rows::IfPartFails::Run => api::IfPartFails::Run,
            crate::store::rows::IfPartFails::Wait => api::IfPartFails::Wait,
            crate::store::rows::IfPartFails::Cancel => api::IfPartFails::Cancel,
        }),
    }
}

/// Converts the exception behind a task's last error.
pub fn error_details_to_proto(task: &Task) -> Option<api::ErrorDetails> {
    let details = task.extras.error_details.as_ref()?;
    Some(api::ErrorDetails {
        error_type: copy_name(&details.error_type),
        location: copy_name(&details.location),
        stack_trace: copy_name(&details.stack_trace),
    })
}

/// Converts amounts by unit to their public form.
pub fn units_to_proto(units: &BTreeMap<String, u64>) -> BTreeMap<String, i64> {
    let units = units.iter();
    units
        .map(|(unit, number)| (unit.clone(), saturating_i64(*number)))
        .collect()
}

/// Converts a task for the worker that claimed it. If the task belongs to a trace, the worker's spans join that trace.
///
/// # Errors
/// As [`payload_of`].
pub fn claimed_task_to_proto(row: &TaskRow) -> Result<api::Task, Status> {
    let mut task = task_to_proto(row)?;
    traces::propagate(&mut task.metadata, row.uuid, row.attempt);
    Ok(task)
}

/// Converts a count to the protocol's `i64`, saturating on overflow.
pub fn saturating_i64(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// Converts a backoff to its public message.
pub fn backoff_to_proto(backoff: Backoff) -> api::RetryBackoff {
    api::RetryBackoff {
        initial: backoff.initial_s,
        cap: backoff.cap_s,
        factor_percent: backoff.factor_percent,
        jitter_percent: backoff.jitter_percent,
    }
}
