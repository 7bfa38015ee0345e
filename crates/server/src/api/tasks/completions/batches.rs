//! `CompleteTasks`.

use std::pin::pin;

use tonic::{Code, Request, Response, Status};

use crate::api::convert::limit_warnings::batch_warnings;
use crate::api::request::authorization::{AuthorizedCall, CheckedTasks};
use crate::api::request::backend::Backend;
use crate::api::request::call_runner::CallRunner;
use crate::api::request::command_context::CommandContext;
use crate::api::request::origin::CallOrigin;
use crate::api::tasks::batch::{self, RejectedCompletions};
use crate::api::tasks::completion_audit::{attribute_to_caller, audit_completions};
use crate::node::WaitTime;
use crate::proto::durable::command::Kind;
use crate::proto::v1alpha1::*;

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
        let budget = terms.budget;
        let mut outcome = backend.execute(Kind::CompleteTasks(batch), terms).await?;
        let signed = batch::attributed_uuids(&outcome);
        audit_completions(backend, call, &origin, &pass, signed).await;
        let warnings = batch_warnings(&backend.node, &outcome);
        let budget = budget.less_warnings(warnings.iter().flatten());
        let budget = budget.less_errors(batch::unmatched_count(&outcome));
        let detail = backend.load_within(&mut outcome, budget).await?;
        let mut results = batch::completions_from_outcome(outcome, detail)?;
        for (result, warnings) in results.iter_mut().zip(warnings) {
            result.warnings = warnings;
        }
        let results = withheld.merge_into(results);
        Ok(CompleteTasksResponse { results })
    });
    call.run(&origin.metadata, &WaitTime::default(), work).await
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
