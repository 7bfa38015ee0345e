//! Bulk operations on all tasks that match a filter: translates requests into commands, and outcomes into responses.

use std::collections::BTreeMap;

use bytes::Bytes;
use tonic::Status;

use super::celery;
use super::list_filter::parse_filter;
use crate::api::convert::page_token;
use crate::api::convert::responses::saturating_i64;
use crate::api::convert::validate::{self, CheckResult, invalid};
use crate::api::request::backend::Backend;
use crate::api::request::command_context::CommandContext;
use crate::api::wire::bulk_requests;
use crate::api::wire::status::{to_status, unexpected_outcome};
use crate::proto::durable::{self, Number, SkipReason, bulk::Act};
use crate::proto::v1alpha1 as api;
use crate::queue::Outcome;
use crate::read::list::Scope;

/// The result of a bulk operation.
struct BulkResult {
    /// How many tasks match the filter.
    pub matched: i64,
    /// How many of them were changed.
    pub changed: i64,
    /// Where to continue; empty if no tasks are left.
    pub next_page_token: String,
    /// How many could not be changed, by reason.
    pub skipped: BTreeMap<String, i64>,
    /// How many were canceled without their notice.
    pub dropped_notices: i64,
}

/// Each bulk operation has its own response type.
macro_rules! answers {
    ($($answer:ident $(with $field:ident)?),*) => {
        $(impl From<BulkResult> for api::$answer {
            fn from(done: BulkResult) -> Self {
                Self {
                    matched: done.matched,
                    changed: done.changed,
                    next_page_token: done.next_page_token,
                    $($field: done.$field,)?
                }
            }
        })*
    };
}

answers!(
    CancelTasksResponse with dropped_notices,
    RequeueTasksResponse with skipped,
    UpdateTasksResponse with skipped
);

pub async fn cancel_tasks(
    backend: &Backend,
    request: api::CancelTasksRequest,
    terms: CommandContext,
) -> Result<(api::CancelTasksResponse, i64), Status> {
    let act = Act::Cancel(durable::CancelAll {
        force: request.force,
        notices: (!request.skip_notices).then(durable::Notices::default),
    });
    run(backend, "CancelTasks", request.target, act, terms).await
}

pub async fn requeue_tasks(
    backend: &Backend,
    request: api::RequeueTasksRequest,
    terms: CommandContext,
) -> Result<(api::RequeueTasksResponse, i64), Status> {
    backend
        .translator
        .reject_finished_state(&request.new_state)?;
    let act = translate_requeue(&request)?;
    run(backend, "RequeueTasks", request.target, act, terms).await
}

pub async fn update_tasks(
    backend: &Backend,
    request: api::UpdateTasksRequest,
    terms: CommandContext,
) -> Result<(api::UpdateTasksResponse, i64), Status> {
    backend
        .translator
        .reject_finished_state(&request.new_state)?;
    let mut act = translate_update(&request, backend.translator.max_payload_bytes)?;
    let filter = request.target.as_ref().and_then(|it| it.filter.as_ref());
    if let Act::Change(change) = &mut act
        && let Some(payload) = &mut change.payload
        && let Some(uuid) = filter.and_then(|filter| filter.uuids.first()?.parse().ok())
    {
        *payload = celery::updated_payload(backend, uuid, payload.clone()).await?;
    }
    run(backend, "UpdateTasks", request.target, act, terms).await
}

/// Runs a bulk operation. Also returns the number of changed tasks.
///
/// # Errors
/// If a field is invalid, or the node cannot execute the operation.
async fn run<A: From<BulkResult>>(
    backend: &Backend,
    method: &str,
    target: Option<api::BulkTarget>,
    act: Act,
    terms: CommandContext,
) -> Result<(A, i64), Status> {
    let target = target.unwrap_or_default();
    let given = target.filter.clone().unwrap_or_default();
    let bulk = build_command(method, target, act)?;
    let (bulk, envelope) = terms.bind_bulk(bulk);
    let outcome = backend.node.bulk(bulk, envelope).await.map_err(to_status)?;
    let (outcome, skipped) = outcome.split_skipped();
    match outcome {
        Outcome::Bulk {
            matched,
            changed,
            after,
            ..
        } => {
            let dropped = skipped.get(&SkipReason::NoticeDropped.into()).copied();
            let result = BulkResult {
                matched: saturating_i64(matched),
                changed: saturating_i64(changed),
                next_page_token: after.map_or_else(String::new, |after| {
                    page_token::encode(method, &given, after)
                }),
                dropped_notices: saturating_i64(dropped.unwrap_or(0)),
                skipped: skipped.into_iter().filter_map(describe_skipped).collect(),
            };
            Ok((result.into(), saturating_i64(changed)))
        }
        Outcome::Refused(refusal) => Err(to_status(refusal)),
        _ => Err(unexpected_outcome()),
    }
}

fn describe_skipped((reason, tasks): (i32, u64)) -> Option<(String, i64)> {
    let phrase = match SkipReason::try_from(reason).ok()? {
        SkipReason::Running => "running",
        SkipReason::Dead => "dead",
        SkipReason::Suspended => "suspended or resuming",
        SkipReason::SameQueue => "already in the target queue",
        SkipReason::HandlerRunning => "an earlier handler is still running",
        SkipReason::UniqueKeyHeld => "the unique key is held in the target queue",
        SkipReason::UniqueKeyShared => "the unique key is shared with another live task",
        SkipReason::OrderingKeyInUse => "the ordering key is in use",
        SkipReason::QueueFull => "the target queue is full",
        SkipReason::CostTooHigh => "the cost exceeds a limit of the target queue",
        SkipReason::RunCanceled => "the run is canceled",
        SkipReason::NoReturnState => "no state to return to; specify a new state",
        SkipReason::Displaced => {
            "moved out of their state while waiting; select them by uuid or current state to move them back"
        }
        SkipReason::LateCheckpoint => {
            "no longer held in that working state; select them by current state to make them wait there"
        }
        SkipReason::FailedPart => {
            "a dependency was canceled or has expired; to run one anyway, requeue it alone, by its uuid"
        }
        SkipReason::NoticeDropped => return None,
    };
    Some((phrase.to_owned(), saturating_i64(tasks)))
}

/// Builds the command for a bulk operation.
///
/// # Errors
/// If a field is invalid.
pub(crate) fn build_command(
    method: &str,
    target: api::BulkTarget,
    act: Act,
) -> CheckResult<durable::Bulk> {
    let given = target.filter.unwrap_or_default();
    let (filter, scope) = parse_filter("target.filter", &given)?;
    if scope != Scope::Live {
        return invalid("target.filter", "only live tasks can be changed");
    }
    if !target.everything && !bulk_requests::has_condition(&given) {
        return invalid(
            "target.filter",
            "is empty or has only a queue; add a condition, or set target.everything to change all those tasks",
        );
    }
    if target.max_tasks.is_some_and(|most| most < 1) {
        return invalid(
            "target.max_tasks",
            "must be at least 1; omit it to change all matching tasks",
        );
    }
    if let Some(act) = &target.act {
        validate::name("target.act.id", &act.id)?;
        validate::message("target.act.about", &act.about)?;
        if act.id.is_empty() {
            return invalid(
                "target.act.id",
                "is required, and must be the same in all calls of a bulk operation",
            );
        }
    }
    let after = page_token::decode("target.page_token", method, &given, &target.page_token)?;
    Ok(durable::Bulk {
        filter: Some(filter),
        include_in_flight: target.include_in_flight,
        act: Some(act),
        after: after.map(|after| durable::BulkCursor {
            uuid: Bytes::copy_from_slice(after.uuid.as_bytes()),
            before_seq: after.before_seq,
        }),
        max_tasks: target.max_tasks.unwrap_or(0).unsigned_abs(),
        ..durable::Bulk::default()
    })
}

/// Translates a requeue.
///
/// # Errors
/// If a field is invalid.
pub fn translate_requeue(request: &api::RequeueTasksRequest) -> CheckResult<Act> {
    let (new_state, given) = (&request.new_state, &request.auto_target_state);
    if new_state.is_empty() && !given.is_empty() {
        return invalid("auto_target_state", "requires new_state");
    }
    validate::name("from_step", &request.from_step)?;
    Ok(Act::Requeue(durable::Requeue {
        from_step: request.from_step.clone(),
        new_state: new_state.clone(),
        auto_target_state: resolve_auto_target_state(new_state, given)?,
    }))
}

/// Translates an update.
///
/// # Errors
/// If a field is invalid, or the request changes nothing.
pub fn translate_update(
    request: &api::UpdateTasksRequest,
    max_payload_bytes: usize,
) -> CheckResult<Act> {
    let (new_state, given) = (&request.new_state, &request.auto_target_state);
    let auto_target_state = resolve_auto_target_state(new_state, given)?;
    let number = |value: Option<i64>| value.map(|value| Number { value });
    let numbers = request.priority.or(request.timeout).or(request.due_time);
    validate::name("new_queue", &request.new_queue)?;
    validate::not_before("due_time", request.due_time())?;
    if auto_target_state.is_empty()
        && request.new_queue.is_empty()
        && numbers.is_none()
        && request.payload.is_none()
    {
        return invalid(
            "new_state",
            "nothing to update; set new_state, auto_target_state, priority, timeout, payload, due_time or new_queue",
        );
    }
    if let Some(payload) = &request.payload {
        validate::payload("payload", payload, max_payload_bytes)?;
        let target = request.target.as_ref();
        let filter = target.and_then(|target| target.filter.as_ref());
        // A large payload copied to many tasks would take far more space than the request did.
        if filter.is_none_or(|filter| filter.uuids.len() != 1) {
            return invalid(
                "payload",
                "requires exactly one uuid in target.filter.uuids",
            );
        }
    }
    Ok(Act::Change(durable::Change {
        new_state: new_state.clone(),
        auto_target_state,
        priority: number(request.priority),
        timeout_s: number(request.timeout),
        payload: request.payload.clone(),
        due_ns: request.due_time,
        new_queue: request.new_queue.clone(),
    }))
}

/// The state that a task enters on its next claim: as specified, or else derived from the new state. An empty result
/// keeps the task's current value.
fn resolve_auto_target_state(new_state: &str, given: &str) -> CheckResult<String> {
    validate::name("new_state", new_state)?;
    let name = match (new_state, given) {
        ("", given) => given.to_owned(),
        (new_state, "") => format!("{new_state}-working"),
        (_, given) => given.to_owned(),
    };
    // The length limit also applies to a derived name.
    validate::name("auto_target_state", &name)?;
    Ok(name)
}
