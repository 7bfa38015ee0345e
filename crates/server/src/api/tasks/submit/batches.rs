//! `SubmitTasks`.

use tonic::{Request, Response, Status};

use crate::api::convert::key_warnings::KeyedSubmits;
use crate::api::request::backend::Backend;
use crate::api::request::call_runner::CallRunner;
use crate::api::request::command_context::CommandContext;
use crate::api::tasks::batch;
use crate::api::tasks::payload_placeholder::Placeholder;
use crate::proto::durable::command::Kind;
use crate::proto::v1alpha1::*;

pub async fn submit_batch(
    backend: &Backend,
    request: Request<SubmitTasksRequest>,
    call: &CallRunner,
) -> Result<Response<SubmitTasksResponse>, Status> {
    let placeholder = Placeholder::new(request.metadata(), &request.get_ref().tasks);
    let work = |request, terms: CommandContext| async move {
        let uuids = backend.uuid_generator();
        let batch = Kind::SubmitTasks(backend.translator.submit_tasks(request, uuids)?);
        let (keyed, budget) = (KeyedSubmits::of(&batch), terms.budget);
        let mut outcome = backend.execute(batch, terms).await?;
        let warnings = keyed.warnings(&backend.node, &outcome);
        placeholder.replace_payloads(&mut outcome);
        let budget = budget.less_warnings(&warnings);
        let detail = backend.load_within(&mut outcome, budget).await?;
        let tasks = batch::tasks_from_outcome(outcome, |row| detail.task(row))?;
        Ok(SubmitTasksResponse { tasks, warnings })
    };
    call.run_write(request, work).await
}
