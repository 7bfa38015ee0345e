//! Calls that read tasks: a single task and its history.

use std::sync::Arc;

use tonic::Status;
use uuid::Uuid;

use super::{celery, key_lookup, wait_messages};
use crate::access::{Caller, RoleScope};
use crate::api::convert::responses;
use crate::api::convert::results::RESULT_DELETED;
use crate::api::convert::retry_summary;
use crate::api::convert::validate;
use crate::api::request::authorization::{INSPECT, WaitingCaller};
use crate::api::request::backend::Backend;
use crate::api::request::call_runner::LongPoll;
use crate::api::wire::status::to_status;
use crate::node::Node;
use crate::proto::v1alpha1 as api;
use crate::queue::TaskRow;
use crate::queue::base::lookup;
use crate::queue::rules::kept_payloads;
use crate::queue::workflows::results;
use crate::read::task_history::{self, HistoryEntry};
use crate::store::rows::is_custom_state;
use crate::store::{StoreState, View};

/// Looks up a task and, if requested, waits until it has finished.
///
/// # Errors
/// If a field is invalid, or the node cannot serve the read.
pub async fn get_task(
    backend: &Backend,
    request: api::GetTaskRequest,
    patience: LongPoll,
) -> Result<api::GetTaskResponse, Status> {
    let node = &backend.node;
    let LongPoll {
        asker,
        longest,
        waited,
    } = patience;
    validate::wait_ms("wait_ms", request.wait_ms)?;
    let Some(uuid) = key_lookup::resolve(node, &request, &asker).await? else {
        return Ok(api::GetTaskResponse::default());
    };
    let look = |view: &dyn View| {
        let row = lookup::find_by_uuid(view, uuid)?;
        let Some(row) = row.filter(|row| asker.can_see(&row.queue)) else {
            return Ok(None);
        };
        let now = node.clock().now();
        let waits = match &row {
            TaskRow::Live(task) if request.explain && !task.is_in_flight() => {
                let caller = asker.caller().ok();
                Some(wait_messages::explain(view, task, caller.as_deref(), now)?)
            }
            _ => None,
        };
        let found = match row.is_archived() {
            true => results::get(view, now, &row)?,
            false => None,
        };
        let is_payload_kept = kept_payloads::is_kept(view, now, &row)?;
        let row = match request.with_kept_payload {
            true => kept_payloads::attach(view, now, row)?,
            false => row,
        };
        Ok(Some((row, waits, found, is_payload_kept)))
    };
    let is_over = |found: &Option<(TaskRow, _, _, _)>| {
        found
            .as_ref()
            .is_none_or(|(row, ..)| row.is_archived() || row.is_dead())
    };
    let found = match longest.is_zero() {
        true => node.read(look).await,
        false => {
            let end = |state: &mut StoreState| state.await_end(uuid);
            node.read_when_finished(end, longest, &waited, look, is_over)
                .await
        }
    };
    let Some((row, waits, found, is_payload_kept)) = found.map_err(to_status)? else {
        return Ok(api::GetTaskResponse::default());
    };
    let (result, result_missing) = match found {
        Some(found) if found.missing.is_empty() => (Some(found.result), String::new()),
        Some(found) => (None, found.missing),
        None if row.extras.had_result => (None, RESULT_DELETED.to_owned()),
        None => (None, String::new()),
    };
    Ok(api::GetTaskResponse {
        waiting: waits,
        result,
        result_missing,
        is_payload_kept,
        ..describe_task(node, &row, &asker, request.explain)?
    })
}

fn describe_task(
    node: &Node,
    row: &TaskRow,
    caller: &WaitingCaller,
    with_arguments: bool,
) -> Result<api::GetTaskResponse, Status> {
    let task = task_with_progress(node, row)?;
    let arguments = with_arguments.then(|| celery::describe_arguments(&task.payload, usize::MAX));
    let framework =
        node.read_local(|view| celery::add_result(view, row, caller, arguments.flatten()));
    // A submit reveals a key's holder, from which this link would lead through all earlier tasks.
    let previous = row
        .extras
        .previous_task
        .filter(|_| row.original_unique_key().is_empty() || caller.can_find_finished(&row.queue));
    let named = |uuid: Option<Uuid>| uuid.map_or_else(String::new, |uuid| uuid.to_string());
    Ok(api::GetTaskResponse {
        task: Some(task),
        framework: framework.map_err(to_status)?,
        previous_uuid: named(previous),
        next_uuid: named(row.extras.next_task),
        is_archived: row.is_archived(),
        is_delayed: row.has_delay(),
        is_in_flight: row.is_in_flight(),
        is_suspended: row.is_suspended(),
        status: row.status(row.is_archived()).name().to_owned(),
        has_custom_state: !row.is_archived() && is_custom_state(&row.current_state),
        run_time_us: row.last_run_time_ns() / 1000,
        error_details: responses::error_details_to_proto(row),
        retries: match with_arguments && !row.is_archived() {
            true => retry_summary::of_task(row),
            false => String::new(),
        },
        ..api::GetTaskResponse::default()
    })
}

/// Handles `GetTaskStateByID`, the task lookup of the original Corndogs.
pub async fn get_state(
    backend: &Backend,
    request: api::GetTaskStateByIdRequest,
    caller: Arc<Caller>,
) -> Result<api::GetTaskStateByIdResponse, Status> {
    let uuid = validate::uuid("uuid", &request.uuid)?;
    validate::name("queue", &request.queue)?;
    let row = find_visible(backend, uuid, &caller).await?;
    let task = row
        .map(|row| task_with_progress(&backend.node, &row))
        .transpose()?;
    Ok(api::GetTaskStateByIdResponse { task })
}

/// Returns a task if it exists and the caller may read it.
async fn find_visible(
    backend: &Backend,
    uuid: Uuid,
    caller: &Caller,
) -> Result<Option<TaskRow>, Status> {
    let row = backend
        .node
        .read(|view| lookup::find_by_uuid(view, uuid))
        .await;
    let may_see = |row: &TaskRow| caller.has_role(INSPECT, RoleScope::Queue(&row.queue));
    Ok(row.map_err(to_status)?.filter(may_see))
}

/// Converts a task, including the latest progress that its worker reported.
fn task_with_progress(node: &Node, row: &TaskRow) -> Result<api::Task, Status> {
    let task = responses::task_to_proto(row)?;
    let reported = node.latest_progress(row).map(|said| api::Progress {
        done: said.done,
        total: said.total,
        text: said.text,
    });
    Ok(api::Task {
        progress: reported.or(task.progress),
        ..task
    })
}

/// Returns a task's history.
///
/// # Errors
/// If the uuid is malformed, or the node cannot serve the read.
pub async fn get_history(
    backend: &Backend,
    request: api::GetTaskHistoryRequest,
    caller: Arc<Caller>,
) -> Result<api::GetTaskHistoryResponse, Status> {
    let uuid = validate::uuid("uuid", &request.uuid)?;
    let Some(row) = find_visible(backend, uuid, &caller).await? else {
        return Ok(api::GetTaskHistoryResponse::default());
    };
    let (transitions, dropped) = task_history::entries(&row);
    Ok(api::GetTaskHistoryResponse {
        transitions: transitions.iter().map(transition_to_proto).collect(),
        dropped: responses::saturating_i64(dropped),
    })
}

fn transition_to_proto(told: &HistoryEntry) -> api::Transition {
    api::Transition {
        time: told.at_ns,
        kind: told.kind.to_owned(),
        from_state: told.from.to_string(),
        to_state: told.to.to_string(),
        worker: told.worker.to_string(),
        attempt: told.attempt,
        error: told.error.to_string(),
        operator: told.operator.to_string(),
    }
}
