//! `RerunTask`: submits a copy of an archived task.

use bytes::Bytes;
use corndogs_engine::traces::context as trace_context;
use tonic::Status;
use uuid::Uuid;

use super::submit::submit_response;
use crate::access::RoleScope;
use crate::api::convert::{responses, validate};
use crate::api::request::authorization::OPERATE;
use crate::api::request::backend::Backend;
use crate::api::request::command_context::CommandContext;
use crate::api::wire::status::to_status;
use crate::proto::durable::{Submit, command::Kind};
use crate::proto::v1alpha1::{RerunTaskRequest, SubmitTaskRequest, SubmitTaskResponse};
use crate::queue::TaskRow;
use crate::queue::base::lookup;
use crate::queue::rules::{idempotency_records, kept_payloads};
use crate::read::task_history;
use crate::store::View;
use crate::store::rows::{DEAD, Extras, Task, TransitionKind};

/// Such metadata describes the original's origin, for example its schedule.
const INTERNAL_PREFIX: &str = "corndogs.";

pub async fn rerun(
    backend: &Backend,
    request: RerunTaskRequest,
    context: CommandContext,
) -> Result<(SubmitTaskResponse, i64), Status> {
    let (node, uuid) = (&backend.node, validate::uuid("uuid", &request.uuid)?);
    let budget = context.budget;
    let mut outcome = match (
        prepare(backend, uuid, request.payload, &context).await,
        &context.key,
    ) {
        (Ok(submit), _) => backend.execute(Kind::Submit(submit), context).await?,
        // The task or its payload may have been deleted between a call and its retry.
        (Err(error), Some(key)) => node
            .read_local(|view| idempotency_records::find_submitted(view, node.clock().now(), key))
            .map_err(to_status)?
            .ok_or(error)?,
        (Err(error), None) => return Err(error),
    };
    let detail = backend.load_within(&mut outcome, budget).await?;
    let response = submit_response(outcome, Vec::new(), detail)?;
    let changed = i64::from(!response.existing);
    Ok((response, changed))
}

async fn prepare(
    backend: &Backend,
    uuid: Uuid,
    payload: Option<Bytes>,
    context: &CommandContext,
) -> Result<Submit, Status> {
    // The task may not have existed when the call was authorized.
    let is_allowed = |row: &TaskRow| {
        let caller = context.caller.as_ref();
        caller.is_some_and(|caller| caller.has_role(OPERATE, RoleScope::Queue(&row.queue)))
    };
    let read = |view: &dyn View| {
        let Some(row) = lookup::find_by_uuid(view, uuid)?.filter(is_allowed) else {
            return Ok(None);
        };
        let now = backend.node.clock().now();
        let is_kept = kept_payloads::is_kept(view, now, &row)?;
        Ok(Some((kept_payloads::attach(view, now, row)?, is_kept)))
    };
    match backend.node.read(read).await.map_err(to_status)? {
        None => Err(Status::not_found(format!(
            "task {uuid} does not exist, or has left the archive"
        ))),
        Some((TaskRow::Live(_), _)) => Err(Status::failed_precondition(format!(
            "task {uuid} is not completed, canceled or expired; to run a dead task again, retry it"
        ))),
        Some((_, false)) if payload.is_none() => Err(Status::failed_precondition(format!(
            "the payload of task {uuid} is no longer stored; pass a payload, and set the queue's payload retention to keep future ones"
        ))),
        Some((task, _)) => {
            let payload = payload.map_or_else(|| responses::payload_of(&task), Ok)?;
            let mut submit = backend
                .translator
                .submit(to_request(&task, payload), backend.uuid_generator())?;
            // An explicit auto_target_state would otherwise make the task time out while it waits.
            submit.times_out_waiting = false;
            // Added after validation, because the original's metadata may already be at its limits.
            submit
                .metadata
                .insert(kept_payloads::RERUN_OF_KEY.to_owned(), uuid.to_string());
            Ok(submit)
        }
    }
}

fn to_request(task: &Task, payload: Bytes) -> SubmitTaskRequest {
    let mut extras = Extras::clone(&task.extras);
    extras.restore_paid_costs();
    let mut metadata = extras.metadata;
    trace_context::take(&mut metadata).for_each(drop);
    metadata.retain(|key, _| {
        !key.starts_with(INTERNAL_PREFIX) && !Extras::ID_KEYS.contains(&key.as_str())
    });
    let (current_state, auto_target_state) = initial_states(task);
    let (policy, defaults) = (task.producer_policy(), extras.retry_defaults);
    let demoted = extras.demoted_policy;
    let is_attempts_explicit = extras.has_unlimited_attempts || demoted.has_attempts();
    let is_backoff_explicit = extras.has_no_backoff || demoted.has_backoff();
    let declare =
        |is_default: bool, is_explicit: bool| (is_default || is_explicit).then_some(!is_explicit);
    SubmitTaskRequest {
        queue: task.queue.to_string(),
        current_state,
        auto_target_state,
        timeout: task.given_timeout_s,
        claim_timeout: task.claim_timeout_s,
        priority: task.priority,
        unique_key: task.original_unique_key().to_string(),
        max_attempts: policy.max_attempts,
        queue_max_attempts: declare(defaults.has_attempts(), is_attempts_explicit),
        retry_backoff: policy.backoff.map(responses::backoff_to_proto),
        queue_retry_backoff: declare(defaults.has_backoff(), is_backoff_explicit),
        keep_result: extras.keeps_result,
        costs: responses::units_to_proto(&extras.costs.unwrap_or_default().most),
        payload,
        metadata,
        ..SubmitTaskRequest::default()
    }
}

/// The states of the first claim in the history, or else the state of the submit. Empty means the default.
fn initial_states(task: &Task) -> (String, String) {
    let (history, _) = task_history::entries(task);
    let claim = history
        .iter()
        .find(|entry| entry.kind == TransitionKind::Claimed.name());
    match (claim, history.first()) {
        (Some(claim), _) if *claim.from != *DEAD => (claim.from.to_string(), claim.to.to_string()),
        (_, Some(first)) if *first.to != *DEAD => (first.to.to_string(), String::new()),
        _ => Default::default(),
    }
}
