//! `SubmitTask` and `SubmitTasks`.

mod batches;

use tonic::{Request, Response, Status};

use super::payload_placeholder::Placeholder;
use crate::api::convert::key_warnings::KeyedSubmits;
use crate::api::request::backend::{Backend, task_from_outcome};
use crate::api::request::call_runner::CallRunner;
use crate::proto::durable::command::Kind;
use crate::proto::v1alpha1::*;
use crate::queue::Outcome;
pub use batches::submit_batch;

pub async fn submit(
    backend: &Backend,
    request: Request<SubmitTaskRequest>,
    call: &CallRunner,
) -> Result<Response<SubmitTaskResponse>, Status> {
    let placeholder = Placeholder::new(request.metadata(), std::slice::from_ref(request.get_ref()));
    let work = |request, terms| async move {
        let uuids = backend.uuid_generator();
        let submit = backend.translator.submit(request, uuids)?;
        let submit = Kind::Submit(submit);
        let keyed = KeyedSubmits::of(&submit);
        let outcome = backend.execute(submit, terms).await?;
        let mut response = submit_response(backend, &keyed, outcome)?;
        placeholder.replace_payloads(response.task.as_mut_slice());
        Ok(response)
    };
    call.run_write(request, work).await
}

pub(super) fn submit_response(
    backend: &Backend,
    keyed: &KeyedSubmits,
    outcome: Outcome,
) -> Result<SubmitTaskResponse, Status> {
    Ok(SubmitTaskResponse {
        warnings: keyed.warnings(&backend.node, &outcome),
        existing: matches!(outcome, Outcome::Held(_)),
        task: task_from_outcome(outcome)?,
    })
}
