//! `SubmitTask` and `SubmitTasks`.

mod batches;

use tonic::{Request, Response, Status};

use super::payload_placeholder::Placeholder;
use crate::api::convert::key_warnings::KeyedSubmits;
use crate::api::convert::response_budget::Detail;
use crate::api::request::backend::{Backend, row_from_outcome};
use crate::api::request::call_runner::CallRunner;
use crate::api::request::command_context::CommandContext;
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
    let work = |request, terms: CommandContext| async move {
        let uuids = backend.uuid_generator();
        let submit = backend.translator.submit(request, uuids)?;
        let submit = Kind::Submit(submit);
        let (keyed, budget) = (KeyedSubmits::of(&submit), terms.budget);
        let mut outcome = backend.execute(submit, terms).await?;
        let warnings = keyed.warnings(&backend.node, &outcome);
        placeholder.replace_payloads(&mut outcome);
        let budget = budget.less_warnings(&warnings);
        let detail = backend.load_within(&mut outcome, budget).await?;
        submit_response(outcome, warnings, detail)
    };
    call.run_write(request, work).await
}

pub(super) fn submit_response(
    outcome: Outcome,
    warnings: Vec<String>,
    detail: Detail,
) -> Result<SubmitTaskResponse, Status> {
    Ok(SubmitTaskResponse {
        warnings,
        existing: matches!(outcome, Outcome::Held(_)),
        task: detail.optional_task(row_from_outcome(outcome)?.as_ref())?,
    })
}
