//! Calls that read tasks: a single task, its history, and lists.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use tonic::Status;
use uuid::Uuid;

use super::list_filter::ListFilter;
use crate::access::{Caller, RoleScope};
use crate::api::convert::page_token::MAX_PAGE_BYTES;
use crate::api::convert::validate::{self, CheckResult, invalid};
use crate::api::convert::{page_token, responses};
use crate::api::queues::limit_usage;
use crate::api::request::authorization::{ANY_ROLE, READ};
use crate::api::request::backend::Backend;
use crate::api::request::call_runner::LongPoll;
use crate::api::wire::status::to_status;
use crate::node::Node;
use crate::node::list::RowDecision;
use crate::proto::durable::{Condition, Filter};
use crate::proto::v1alpha1 as api;
use crate::queue::base::lookup;
use crate::queue::read::list::{Scope, Search};
use crate::queue::read::task_history::{self, HistoryEntry};
use crate::queue::read::wait_reasons::{self, WaitReasons};
use crate::queue::steps::rows::awaited;
use crate::queue::workflows::results;
use crate::queue::{BulkProgress, TaskRow};
use crate::store::rows::{DEAD, Direction, OpenWait};
use crate::store::{StoreState, View};

const LIST_TASKS: &str = "ListTasks";
/// A separate token scope, because a page token is valid for only one sort order.
const LIST_NEWEST: &str = "ListTasks, newest first";
const MAX_AWAITED_NAMES: usize = 10;
/// The default number of tasks on a page.
const DEFAULT_PAGE_TASKS: usize = 100;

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
    let uuid = validate::uuid("uuid", &request.uuid)?;
    validate::wait_ms("wait_ms", request.wait_ms)?;
    let look = |view: &dyn View| {
        let row = lookup::find_by_uuid(view, uuid)?;
        let Some(row) = row.filter(|row| asker.can_see(&row.queue)) else {
            return Ok(None);
        };
        let now = node.clock().now();
        let waits = match &row {
            TaskRow::Live(task) if request.explain && !task.is_in_flight() => {
                let mut waits = wait_reasons::explain(view, task, now)?;
                let limits = std::mem::take(&mut waits.blocked_by);
                let caller = asker.caller().ok();
                let limits =
                    limit_usage::blocking_limits_to_proto(view, limits, caller.as_deref())?;
                Some(waiting_to_proto(waits, limits, &awaited(view, task)?))
            }
            _ => None,
        };
        let found = match is_archived(&row) {
            true => results::get(view, now, &row)?,
            false => None,
        };
        Ok(Some((row, waits, found)))
    };
    let is_over = |found: &Option<(TaskRow, _, _)>| match found {
        Some((row, _, _)) => {
            is_archived(row) || (*row.current_state == *DEAD && !row.is_in_flight())
        }
        None => true,
    };
    let found = match longest.is_zero() {
        true => node.read(look).await,
        false => {
            let end = |state: &mut StoreState| state.await_end(uuid);
            node.read_when_finished(end, longest, &waited, look, is_over)
                .await
        }
    };
    let Some((row, waits, found)) = found.map_err(to_status)? else {
        return Ok(api::GetTaskResponse::default());
    };
    let (result, result_missing) = match found {
        Some(found) if found.missing.is_empty() => (Some(found.result), String::new()),
        Some(found) => (None, found.missing),
        None => (None, String::new()),
    };
    Ok(api::GetTaskResponse {
        waiting: waits,
        result,
        result_missing,
        ..describe_task(node, &row)
    })
}

fn describe_task(node: &Node, row: &TaskRow) -> api::GetTaskResponse {
    let named = |uuid: Option<Uuid>| uuid.map_or_else(String::new, |uuid| uuid.to_string());
    api::GetTaskResponse {
        previous_uuid: named(row.extras.previous_task),
        next_uuid: named(row.extras.next_task),
        task: Some(task_with_progress(node, row)),
        is_archived: is_archived(row),
        is_delayed: row.is_delayed,
        is_in_flight: row.is_in_flight(),
        is_suspended: row.is_suspended(),
        error_details: responses::error_details_to_proto(row),
        ..api::GetTaskResponse::default()
    }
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
    let task = row.map(|row| task_with_progress(&backend.node, &row));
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
    let may_see = |row: &TaskRow| caller.has_role(ANY_ROLE, RoleScope::Queue(&row.queue));
    Ok(row.map_err(to_status)?.filter(may_see))
}

/// Converts a task, including the latest progress that its worker reported.
fn task_with_progress(node: &Node, row: &TaskRow) -> api::Task {
    let task = responses::task_to_proto(row);
    let reported = node.latest_progress(row).map(|said| api::Progress {
        done: said.done,
        total: said.total,
        text: said.text,
    });
    api::Task {
        progress: reported.or(task.progress),
        ..task
    }
}

fn waiting_to_proto(
    waits: WaitReasons,
    blocked_by: Vec<api::LimitUse>,
    awaited: &[OpenWait],
) -> api::Waiting {
    let awaited = awaited.iter().take(MAX_AWAITED_NAMES);
    api::Waiting {
        awaited: awaited.map(|wait| wait.name.to_string()).collect(),
        delayed_until: waits.delayed_until_ns,
        limits: waits.limits.into_iter().map(str::to_owned).collect(),
        ahead: responses::saturating_i64(waits.ahead),
        ahead_by_priority: responses::saturating_i64(waits.ahead_by_priority),
        claims_in_last_hour: responses::saturating_i64(waits.claims_in_last_hour),
        parts_left: responses::saturating_i64(waits.parts_left),
        unfinished_parts: waits.unfinished.iter().map(ToString::to_string).collect(),
        blocked_by,
        behind_uuid: waits
            .behind
            .map_or_else(String::new, |uuid| uuid.to_string()),
    }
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

/// Lists a page of the tasks that the caller may read.
///
/// # Errors
/// If a field is invalid, or the node cannot serve the read.
pub async fn list(
    backend: &Backend,
    request: api::ListTasksRequest,
    caller: Arc<Caller>,
) -> Result<api::ListTasksResponse, Status> {
    let _turn = backend.lists.acquire().await;
    let page_tasks = match request.page_size {
        0 => DEFAULT_PAGE_TASKS,
        size => {
            validate::batch("page_size", size)?;
            size.unsigned_abs() as usize
        }
    };
    validate::not_negative("max_payload_bytes", request.max_payload_bytes)?;
    let payload_bytes = match (request.with_payload, request.max_payload_bytes) {
        (false, _) => 0,
        (true, 0) => usize::MAX,
        (true, most) => usize::try_from(most).unwrap_or(usize::MAX),
    };
    let finer = ListFilter::from_request(&request, is_known_cause(backend, &request).await?)?;
    let given = request.filter.unwrap_or_default();
    let (method, direction) = match request.newest_first {
        false => (LIST_TASKS, Direction::Forward),
        true => (LIST_NEWEST, Direction::Backward),
    };
    let method = &finer.token_scope(method);
    let after = page_token::decode("page_token", method, &given, &request.page_token)?;
    let (filter, scope) = parse_filter("filter", &given)?;
    let mut tasks = Vec::new();
    let (mut bytes, mut is_over) = (0, false);
    let take = |row: &TaskRow| {
        is_over |= finer.is_past_end(&row.uuid, direction);
        if is_over {
            return RowDecision::Full;
        }
        if !caller.has_role(READ, RoleScope::Queue(&row.queue)) || !finer.matches(row) {
            return RowDecision::Passed;
        }
        if tasks.len() >= page_tasks {
            return RowDecision::Full;
        }
        let listed = to_listed_task(row, payload_bytes);
        // The field's tag and length take up to five more bytes.
        bytes += listed.encoded_len() + 5;
        if bytes > MAX_PAGE_BYTES && !tasks.is_empty() {
            return RowDecision::Full;
        }
        tasks.push(listed);
        RowDecision::Taken
    };
    let after = after.map(|after| after.uuid);
    let after = after.or_else(|| finer.start_after(direction));
    let search = Search {
        filter: &filter,
        scope,
        direction,
    };
    let resume = backend
        .node
        .list(search, after, take)
        .await
        .map_err(to_status)?;
    let resume = resume.filter(|uuid| !is_over && !finer.is_past_end(uuid, direction));
    let next_page_token = resume.map_or_else(String::new, |uuid| {
        let before_seq = 0;
        page_token::encode(method, &given, BulkProgress { uuid, before_seq })
    });
    Ok(api::ListTasksResponse {
        tasks,
        next_page_token,
    })
}

async fn is_known_cause(
    backend: &Backend,
    request: &api::ListTasksRequest,
) -> Result<bool, Status> {
    let Some(cause) = &request.cause else {
        return Ok(false);
    };
    let is_known = backend
        .tally
        .read(|table| table.queues_with_cause(cause).next().is_some());
    is_known.await.map_err(to_status)
}

fn to_listed_task(row: &TaskRow, payload_bytes: usize) -> api::ListedTask {
    let mut task = responses::task_to_proto(row);
    if task.payload.len() > payload_bytes {
        // Truncating would keep the whole payload in memory.
        task.payload = task.payload[..payload_bytes].to_vec().into();
    }
    api::ListedTask {
        task: Some(task),
        is_suspended: row.is_suspended(),
        claim_time: row.claimed_ns,
        is_archived: is_archived(row),
        is_delayed: row.is_delayed,
        is_in_flight: row.is_in_flight(),
    }
}

fn is_archived(row: &TaskRow) -> bool {
    matches!(row, TaskRow::Archived(_))
}

/// Translates a filter. The scope specifies whether it covers live tasks, archived tasks, or both.
///
/// # Errors
/// If a field is invalid; the error prefixes the field's name with `path`.
pub fn parse_filter(path: &str, filter: &api::TaskFilter) -> CheckResult<(Filter, Scope)> {
    let read = || {
        validate::name("queue", &filter.queue)?;
        validate::name("current_state", &filter.current_state)?;
        validate::name("worker", &filter.worker)?;
        validate::name("run", &filter.run)?;
        validate::metadata("metadata", filter.metadata.iter())?;
        for (field, time) in [
            ("submitted_from", filter.submitted_from),
            ("submitted_before", filter.submitted_before),
            ("updated_from", filter.updated_from),
            ("updated_before", filter.updated_before),
        ] {
            validate::time(field, time)?;
        }
        validate::not_negative("attempt", filter.attempt)?;
        validate::message("last_error", filter.last_error())?;
        let uuids = validate::uuids("uuids", &filter.uuids)?;
        let scope = match (filter.is_archived, filter.or_archived) {
            (None, true) => Scope::Both,
            (Some(_), true) => {
                return invalid("is_archived", "cannot be combined with or_archived");
            }
            (Some(true), false) => Scope::Archived,
            (None | Some(false), false) => Scope::Live,
        };
        let condition = |holds: Option<bool>| holds.map(|holds| Condition { holds });
        let read = Filter {
            queue: filter.queue.clone(),
            current_state: filter.current_state.clone(),
            worker: filter.worker.clone(),
            metadata: filter.metadata.clone(),
            submitted_from_ns: filter.submitted_from,
            submitted_before_ns: filter.submitted_before,
            updated_from_ns: filter.updated_from,
            updated_before_ns: filter.updated_before,
            is_in_flight: condition(filter.is_in_flight),
            is_delayed: condition(filter.is_delayed),
            uuids: uuids
                .iter()
                .map(|uuid| Bytes::copy_from_slice(uuid.as_bytes()))
                .collect(),
            attempt: filter.attempt,
            last_error: filter.last_error.clone(),
            run: filter.run.clone(),
            ..Filter::default()
        };
        Ok((read, scope))
    };
    read().map_err(|invalid| invalid.nested_in(path))
}
