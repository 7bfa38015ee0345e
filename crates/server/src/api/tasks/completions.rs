//! Calls that complete tasks. Completions by workers are routine; those by operators are recorded in the audit trail.

mod batches;

use std::pin::pin;

use tonic::{Request, Response, Status};

use super::claim_next::ClaimNext;
use super::completion_audit::{attribute_to_caller, audit_completions};
use crate::api::convert::key_warnings::KeyedSubmits;
use crate::api::convert::limit_warnings::limit_warnings;
use crate::api::request::backend::Backend;
use crate::api::request::call_runner::CallRunner;
use crate::api::request::origin::CallOrigin;
use crate::api::wire::status::{to_status, unexpected_outcome};
use crate::node::WaitTime;
use crate::proto::durable::command::Kind;
use crate::proto::v1alpha1::*;
use crate::queue::Outcome;
use crate::queue::rules::transition;
pub use batches::complete_batch;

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
        // The key's digest doesn't cover the claim, so that a retry may omit it.
        let claim = request.claim_next.take();
        let terms = call.command_context(&origin, &pass, &request)?;
        let terms = attribute_to_caller(backend, terms, &origin, &pass, request.attempt > 0);
        let complete = backend
            .translator
            .complete(request, backend.uuid_generator())?;
        let complete = Kind::Complete(complete);
        let (keyed, budget) = (KeyedSubmits::of(&complete), terms.budget);
        let (mut outcome, claimed) = next.execute((complete, terms), &pass, claim).await?;
        let mut warnings = limit_warnings(&backend.node, &outcome, &[]);
        warnings.extend(keyed.warnings(&backend.node, &outcome));
        let budget = budget.less_task(claimed.as_ref()).less_warnings(&warnings);
        let detail = backend.load_within(&mut outcome, budget).await?;
        let (task, next_task) = match outcome {
            Outcome::Completed { task, next_task } => (task, next_task),
            Outcome::Refused(refusal) => return Err(to_status(refusal)),
            _ => return Err(unexpected_outcome()),
        };
        let signed = task.as_ref().filter(|task| transition::has_operator(task));
        let signed = signed.map(|task| task.uuid).into_iter().collect();
        audit_completions(backend, call, &origin, &pass, signed).await;
        Ok(CompleteTaskResponse {
            task: detail.optional_task(task.as_ref())?,
            next_task: detail.optional_task(next_task.as_ref())?,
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
