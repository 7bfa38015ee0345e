//! `SubmitTask` and `SubmitTasks`.

use bytes::Bytes;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use super::batch;
use crate::api::convert::key_warnings::KeyedSubmits;
use crate::api::convert::responses;
use crate::api::request::backend::{Backend, task_from_outcome};
use crate::api::request::call_runner::CallRunner;
use crate::proto::durable::command::Kind;
use crate::proto::v1alpha1::*;
use crate::queue::Outcome;

const PLACEHOLDER_HEADER: &str = "corndogs-payload-placeholder";
const MIN_REPLACED_BYTES: usize = 1 << 10;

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

pub async fn submit_batch(
    backend: &Backend,
    request: Request<SubmitTasksRequest>,
    call: &CallRunner,
) -> Result<Response<SubmitTasksResponse>, Status> {
    let placeholder = Placeholder::new(request.metadata(), &request.get_ref().tasks);
    let work = |request, terms| async move {
        let uuids = backend.uuid_generator();
        let batch = Kind::SubmitTasks(backend.translator.submit_tasks(request, uuids)?);
        let keyed = KeyedSubmits::of(&batch);
        let outcome = backend.execute(batch, terms).await?;
        let warnings = keyed.warnings(&backend.node, &outcome);
        let mut tasks = batch::tasks_from_outcome(outcome, responses::task_to_proto)?;
        placeholder.replace_payloads(&mut tasks);
        Ok(SubmitTasksResponse { tasks, warnings })
    };
    call.run_write(request, work).await
}

/// The value that the caller wants in place of its own payloads. No fixed value would do, not even an empty one,
/// because an existing task may have any payload.
#[derive(Default)]
struct Placeholder {
    value: Bytes,
    /// Empty unless the caller sent a value.
    submitted: Vec<Bytes>,
}

impl Placeholder {
    fn new(metadata: &MetadataMap, submits: &[SubmitTaskRequest]) -> Self {
        match metadata.get(PLACEHOLDER_HEADER) {
            // A longer value could enlarge the response.
            Some(value) if value.as_bytes().len() < MIN_REPLACED_BYTES => Self {
                value: Bytes::copy_from_slice(value.as_bytes()),
                submitted: submits.iter().map(|one| one.payload.clone()).collect(),
            },
            _ => Self::default(),
        }
    }

    fn replace_payloads(self, tasks: &mut [Task]) {
        for (task, submitted) in tasks.iter_mut().zip(self.submitted) {
            if submitted.len() >= MIN_REPLACED_BYTES && task.payload == submitted {
                task.payload = self.value.clone();
            }
        }
    }
}
