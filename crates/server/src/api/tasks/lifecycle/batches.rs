//! `GetNextTasks`.

use tonic::{Request, Response, Status};

use super::run_claim;
use crate::api::convert::responses;
use crate::api::request::backend::Backend;
use crate::api::request::call_runner::CallRunner;
use crate::api::tasks::batch;
use crate::proto::durable::command::Kind;
use crate::proto::v1alpha1::*;

pub async fn claim_batch(
    backend: &Backend,
    request: Request<GetNextTasksRequest>,
    call: &CallRunner,
) -> Result<Response<GetNextTasksResponse>, Status> {
    let next = request.get_ref().next.as_ref();
    let wait_ms = next.map_or(0, |next| next.wait_ms);
    let read = |request| Ok(Kind::ClaimTasks(backend.translator.claim_tasks(request)?));
    let claimed = run_claim(
        backend,
        call,
        request,
        wait_ms,
        read,
        |outcome| match outcome {
            Some(outcome) => batch::tasks_from_outcome(outcome, responses::claimed_task_to_proto),
            None => Ok(Vec::new()),
        },
    );
    Ok(claimed
        .await?
        .map(|(tasks, capabilities)| GetNextTasksResponse {
            tasks,
            capabilities,
        }))
}
