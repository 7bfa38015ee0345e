//! Calls that complete tasks. Completions by workers are routine; those by operators are recorded in the audit trail.

use std::pin::pin;

use serde_json::json;
use tonic::{Code, Request, Response, Status};
use uuid::Uuid;

use super::batch::{self, RejectedCompletions};
use super::claim_next::ClaimNext;
use crate::api::convert::key_warnings::KeyedSubmits;
use crate::api::convert::limit_warnings::{batch_warnings, limit_warnings};
use crate::api::convert::responses;
use crate::api::request::audit;
use crate::api::request::authorization::{AuthorizedCall, CheckedTasks};
use crate::api::request::backend::Backend;
use crate::api::request::call_runner::CallRunner;
use crate::api::request::command_context::CommandContext;
use crate::api::request::origin::CallOrigin;
use crate::api::wire::status::{to_status, unexpected_outcome};
use crate::node::WaitTime;
use crate::proto::durable::command::Kind;
use crate::proto::v1alpha1::*;
use crate::queue::Outcome;
use crate::queue::rules::transition;

pub async fn complete(
    backend: &Backend,
    request: Request<CompleteTaskRequest>,
    call: &CallRunner,
) -> Result<Response<CompleteTaskResponse>, Status> {
    let (metadata, extensions, mut request) = request.into_parts();
    let origin = CallOrigin::new(metadata, &extensions);
    let next = ClaimNext::new(backend, &origin);
    let work = pin!(async {
        let pass = call.authorize(&origin, &request).await?;
        // The key's digest must not cover the claim, because a retry may go to an earlier server, which drops it.
        let claim = request.claim_next.take();
        let terms = call.command_context(&origin, &pass, &request)?;
        let terms = attribute_to_caller(backend, terms, &origin, &pass, request.attempt > 0);
        let complete = backend
            .translator
            .complete(request, backend.uuid_generator())?;
        let complete = Kind::Complete(complete);
        let keyed = KeyedSubmits::of(&complete);
        let (outcome, claimed) = next.execute((complete, terms), &pass, claim).await?;
        let mut warnings = limit_warnings(&backend.node, &outcome, &[]);
        warnings.extend(keyed.warnings(&backend.node, &outcome));
        let (task, next_task) = match outcome {
            Outcome::Completed { task, next_task } => (task, next_task),
            Outcome::Refused(refusal) => return Err(to_status(refusal)),
            _ => return Err(unexpected_outcome()),
        };
        let signed = task.as_ref().filter(|task| transition::has_operator(task));
        let signed = signed.map(|task| task.uuid).into_iter().collect();
        audit_completions(backend, call, &origin, &pass, signed).await;
        Ok(CompleteTaskResponse {
            task: responses::optional_task(task.as_ref())?,
            next_task: responses::optional_task(next_task.as_ref())?,
            claimed_task: claimed.map(Box::new),
            warnings,
            ..Default::default()
        })
    });
    let response = call
        .run(&origin.metadata, &WaitTime::default(), work)
        .await?;
    Ok(next.deliver(response))
}

pub async fn complete_batch(
    backend: &Backend,
    request: Request<CompleteTasksRequest>,
    call: &CallRunner,
) -> Result<Response<CompleteTasksResponse>, Status> {
    let (metadata, extensions, request) = request.into_parts();
    let origin = CallOrigin::new(metadata, &extensions);
    let work = pin!(async {
        let pass = call.authorize(&origin, &request).await?;
        let terms = call.command_context(&origin, &pass, &request)?;
        let (withheld, seen) =
            authorize_each(backend, call, &origin, &pass, &request.tasks).await?;
        let names_attempts = request.tasks.iter().all(|task| task.attempt > 0);
        let terms = attribute_to_caller(backend, terms, &origin, &pass, names_attempts);
        let translator = &backend.translator;
        let mut batch = translator.complete_tasks(request, backend.uuid_generator())?;
        withheld.make_unmatchable(&mut batch);
        let terms = CommandContext { seen, ..terms };
        let outcome = backend.execute(Kind::CompleteTasks(batch), terms).await?;
        let signed = batch::attributed_uuids(&outcome);
        audit_completions(backend, call, &origin, &pass, signed).await;
        let warnings = batch_warnings(&backend.node, &outcome);
        let mut results = batch::completions_from_outcome(outcome)?;
        for (result, warnings) in results.iter_mut().zip(warnings) {
            result.warnings = warnings;
        }
        let results = withheld.merge_into(results);
        Ok(CompleteTasksResponse { results })
    });
    call.run(&origin.metadata, &WaitTime::default(), work).await
}

/// Attributes a completion to its caller if the caller is an operator, or if no worker holds the task. A worker
/// specifies the attempt or holds the task, and is not recorded.
fn attribute_to_caller(
    backend: &Backend,
    terms: CommandContext,
    origin: &CallOrigin,
    pass: &AuthorizedCall,
    names_attempt: bool,
) -> CommandContext {
    let act = backend.permits.trail.audit_context(origin, pass.caller());
    let is_everyday = names_attempt || !act.is_named;
    if is_everyday && !act.is_by_hand {
        return terms;
    }
    CommandContext {
        operator: audit::caller_identity(origin, pass.caller()),
        unless_held: is_everyday || !act.may_operate,
        ..terms
    }
}

/// Writes an audit record for the completions that were attributed to the caller.
async fn audit_completions(
    backend: &Backend,
    call: &CallRunner,
    origin: &CallOrigin,
    pass: &AuthorizedCall,
    uuids: Vec<Uuid>,
) {
    if !uuids.is_empty() {
        let uuids: Vec<String> = uuids.iter().map(Uuid::to_string).collect();
        let subject = match &uuids[..] {
            [uuid] => json!({ "uuid": uuid }),
            uuids => json!({ "target": { "filter": { "uuids": uuids } } }),
        };
        let subject = audit::summarize_request(&subject);
        let trail = &backend.permits.trail;
        let record = trail.begin(call.method(), origin, pass.caller(), &subject, None);
        record
            .finish(Ok(responses::saturating_i64(uuids.len() as u64)))
            .await;
    }
}

/// Authorizes each completion of a batch separately. Returns the rejected completions, and the tasks that the others
/// refer to.
///
/// # Errors
/// If the node cannot read its state.
async fn authorize_each(
    backend: &Backend,
    call: &CallRunner,
    origin: &CallOrigin,
    pass: &AuthorizedCall,
    tasks: &[CompleteTaskRequest],
) -> Result<(RejectedCompletions, CheckedTasks), Status> {
    let (mut withheld, mut all) = (RejectedCompletions::default(), CheckedTasks::new());
    for (number, task) in tasks.iter().enumerate() {
        match backend.permits.authorize_caller(pass.caller(), task).await {
            Ok(seen) => all.extend(seen),
            Err(status) if status.code() == Code::PermissionDenied => {
                backend
                    .permits
                    .record_rejection(call.method(), origin, &status);
                withheld.add(number, status);
            }
            Err(status) => return Err(status),
        }
    }
    Ok((withheld, all))
}
