//! The calls of durable steps.

use std::sync::Arc;

use prost::Message;
use tonic::Status;

use crate::access::{Caller, RoleScope};
use crate::api::convert::steps::{step_to_proto, wait_to_proto};
use crate::api::convert::{responses, validate};
use crate::api::request::authorization::ANY_ROLE;
use crate::api::request::backend::Backend;
use crate::api::request::command_context::CommandContext;
use crate::api::wire::status::{to_status, unexpected_outcome};
use crate::proto::durable::command::Kind;
use crate::proto::v1alpha1::*;
use crate::queue::base::lookup;
use crate::queue::steps::{MAX_NAMES, rows};
use crate::queue::{Outcome, TaskRow};
use crate::store::View;

/// A page ends with the step that takes it over this size.
const PAGE_BYTES: usize = 2 << 20;

pub async fn save(
    backend: &Backend,
    request: SaveStepRequest,
    context: CommandContext,
) -> Result<SaveStepResponse, Status> {
    let save = Kind::SaveStep(backend.translator.save_step(request)?);
    let (step, _) = step_from_outcome(backend.execute(save, context).await?)?;
    Ok(SaveStepResponse { step })
}

pub async fn signal(
    backend: &Backend,
    request: SignalTaskRequest,
    context: CommandContext,
) -> Result<(SignalTaskResponse, i64), Status> {
    let signal = Kind::Signal(backend.translator.signal(request)?);
    let (step, accepted) = step_from_outcome(backend.execute(signal, context).await?)?;
    Ok((SignalTaskResponse { step, accepted }, accepted.into()))
}

fn step_from_outcome(outcome: Outcome) -> Result<(Option<Step>, bool), Status> {
    match outcome {
        Outcome::Step { step, is_accepted } => {
            Ok((step.map(|step| step_to_proto(*step)), is_accepted))
        }
        Outcome::Refused(rejection) => Err(to_status(rejection)),
        _ => Err(unexpected_outcome()),
    }
}

pub async fn suspend(
    backend: &Backend,
    request: SuspendTaskRequest,
    context: CommandContext,
) -> Result<SuspendTaskResponse, Status> {
    let suspend = backend
        .translator
        .suspend(request, backend.uuid_generator())?;
    match backend.execute(Kind::Suspend(suspend), context).await? {
        Outcome::Suspension { task, steps } => Ok(SuspendTaskResponse {
            task: Some(responses::task_to_proto(&task)),
            suspended: !task.is_in_flight(),
            steps: steps.into_iter().map(step_to_proto).collect(),
        }),
        Outcome::Task(None) => Ok(SuspendTaskResponse::default()),
        Outcome::Refused(rejection) => Err(to_status(rejection)),
        _ => Err(unexpected_outcome()),
    }
}

pub async fn get(
    backend: &Backend,
    request: GetStepsRequest,
    caller: Arc<Caller>,
) -> Result<GetStepsResponse, Status> {
    let uuid = validate::uuid("uuid", &request.uuid)?;
    let (first, page_size) = parse_page(&request)?;
    let read = |view: &dyn View| {
        let row = lookup::find_by_uuid(view, uuid)?;
        Ok(
            match row.filter(|row| caller.has_role(ANY_ROLE, RoleScope::Queue(&row.queue))) {
                Some(TaskRow::Live(task)) => {
                    let (values, waits) = rows::list(view, &task)?;
                    (
                        values,
                        waits
                            .iter()
                            .map(|wait| wait_to_proto(&task, wait))
                            .collect(),
                    )
                }
                Some(TaskRow::Archived(task)) => {
                    let timeline = task
                        .extras
                        .steps
                        .as_ref()
                        .map(|steps| steps.timeline.clone());
                    (timeline.unwrap_or_default(), Vec::new())
                }
                None => (Vec::new(), Vec::new()),
            },
        )
    };
    let (values, waits) = backend.node.read(read).await.map_err(to_status)?;
    let (mut page, mut bytes) = (GetStepsResponse::default(), 0);
    for step in values.into_iter().filter(|step| step.number >= first) {
        if page.steps.len() == page_size || bytes > PAGE_BYTES {
            page.next_page_token = step.number.to_string();
            return Ok(page);
        }
        let step = step_to_proto(step);
        bytes += step.encoded_len();
        page.steps.push(step);
    }
    Ok(GetStepsResponse { waits, ..page })
}

/// Returns the number of the page's first step, and the page size.
fn parse_page(request: &GetStepsRequest) -> validate::CheckResult<(u32, usize)> {
    let size = match request.page_size {
        0 => MAX_NAMES,
        size => validate::batch("page_size", size).map(|()| size.unsigned_abs())?,
    };
    match (request.page_token.is_empty(), request.page_token.parse()) {
        (true, _) => Ok((0, size as usize)),
        (_, Ok(first)) => Ok((first, size as usize)),
        (_, Err(_)) => validate::invalid("page_token", "is not a next_page_token of GetSteps"),
    }
}
