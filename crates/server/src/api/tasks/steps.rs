//! The calls of durable steps.

use std::sync::Arc;

use prost::Message;
use tonic::Status;

use crate::access::{Caller, RoleScope};
use crate::api::convert::key_warnings::KeyedSubmits;
use crate::api::convert::postponed_cancel;
use crate::api::convert::steps::{step_to_proto, wait_to_proto};
use crate::api::convert::{responses, validate};
use crate::api::request::audit::summarize_request;
use crate::api::request::authorization::INSPECT;
use crate::api::request::backend::Backend;
use crate::api::request::call_runner::LongPoll;
use crate::api::request::command_context::CommandContext;
use crate::api::wire::status::{to_status, unexpected_outcome};
use crate::now::Now;
use crate::proto::durable::command::Kind;
use crate::proto::v1alpha1::*;
use crate::queue::base::lookup;
use crate::queue::steps::{MAX_NAMES, inbox, recovery, rows};
use crate::queue::{Outcome, TaskRow};
use crate::store::rows::{StepFailure, StepSource, StepValue, ValueDetails};
use crate::store::waiters::Waiters;
use crate::store::{StoreError, StoreState, View};

/// A page ends with the step that takes it over this size.
const PAGE_BYTES: usize = 2 << 20;

pub async fn begin(
    backend: &Backend,
    request: BeginStepRequest,
    context: CommandContext,
) -> Result<BeginStepResponse, Status> {
    let begin = Kind::BeginStep(backend.translator.begin_step(request)?);
    let candidate = postponed_cancel::candidate(&begin);
    let (step, _) = step_from_outcome(backend.execute(begin, context).await?)?;
    let warning = candidate.and_then(|uuid| postponed_cancel::warning(&backend.node, uuid));
    let warnings = Vec::from_iter(warning);
    Ok(BeginStepResponse { step, warnings })
}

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

pub async fn send(
    backend: &Backend,
    request: SendMessageRequest,
    context: CommandContext,
) -> Result<(SendMessageResponse, i64), Status> {
    let send = backend
        .translator
        .send_message(request, backend.uuid_generator())?;
    let send = Kind::SendMessage(send);
    let keyed = KeyedSubmits::of(&send);
    let outcome = backend.execute(send, context).await?;
    let warnings = keyed.warnings(&backend.node, &outcome);
    match outcome {
        Outcome::Sent {
            uuid,
            queue,
            unique_key,
            id,
            is_submitted,
        } => {
            let response = SendMessageResponse {
                uuid: uuid.to_string(),
                queue: queue.to_string(),
                unique_key: unique_key.to_string(),
                message_id: id.to_string(),
                submitted: is_submitted,
                warnings,
            };
            Ok((response, 1))
        }
        Outcome::Task(None) => Ok(Default::default()),
        Outcome::Refused(rejection) => Err(to_status(rejection)),
        _ => Err(unexpected_outcome()),
    }
}

/// A message's recipient and topic, without its contents.
pub fn audit_subject(request: &SendMessageRequest) -> String {
    let submit = request.submit.as_ref();
    summarize_request(&SendMessageRequest {
        uuid: request.uuid.clone(),
        queue: submit.map_or(&request.queue, |task| &task.queue).clone(),
        unique_key: submit
            .map_or(&request.unique_key, |task| &task.unique_key)
            .clone(),
        topic: request.topic.clone(),
        ..SendMessageRequest::default()
    })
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
            task: Some(responses::task_without_payload(&task)),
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
    validate::name("from_step", &request.from_step)?;
    let read = |view: &dyn View| match lookup::find_by_uuid(view, uuid)? {
        Some(row) if caller.has_role(INSPECT, RoleScope::Queue(&row.queue)) => {
            read_steps(view, backend.node.clock().now(), &row, &request.from_step)
        }
        _ => Ok(Default::default()),
    };
    let (values, last_page) = backend.node.read(read).await.map_err(to_status)?;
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
    Ok(GetStepsResponse {
        steps: page.steps,
        ..last_page
    })
}

/// Returns a task's values, and the other fields of the last page.
fn read_steps(
    view: &dyn View,
    now: Now,
    row: &TaskRow,
    from_step: &str,
) -> Result<(Vec<StepValue>, GetStepsResponse), StoreError> {
    let is_archived = matches!(row, TaskRow::Archived(_));
    let unread = inbox::unread(row, is_archived).into_iter();
    let unread = unread.map(|(source, name, count)| Unread {
        name: name.to_string(),
        source: source.to_owned(),
        count: count.into(),
    });
    let mut page = GetStepsResponse {
        unread: unread.collect(),
        ..GetStepsResponse::default()
    };
    if is_archived {
        return Ok((rows::list_archived(view, now, row)?, page));
    }

    let (mut values, waits) = rows::list(view, row)?;
    values.extend(unsaved_failed_step(row, &values));
    page.waits = waits.iter().map(|wait| wait_to_proto(row, wait)).collect();
    if !from_step.is_empty() {
        page.dropped = recovery::dropped_from(view, row, from_step)?.map(|dropped| DroppedSteps {
            names: dropped.names.iter().map(ToString::to_string).collect(),
            canceled_children: dropped.children.iter().map(ToString::to_string).collect(),
        });
    }
    Ok((values, page))
}

/// The step whose error ended the last attempt, unless it has a row. A claim begins a new attempt, so workers never
/// replay it. Its failures are not counted.
fn unsaved_failed_step(row: &TaskRow, values: &[StepValue]) -> Option<StepValue> {
    let (attempt, name) = row.extras.step_state.as_ref()?.failed_step.clone()?;
    if attempt != row.attempt || values.iter().any(|step| step.name == name) {
        return None;
    }
    let failure = StepFailure {
        message: (&*row.extras.last_error).into(),
        ..StepFailure::default()
    };
    Some(StepValue {
        name,
        number: values
            .last()
            .map_or(0, |step| step.number.saturating_add(1)),
        value: bytes::Bytes::new(),
        source: StepSource::Pending {
            failure: Some(Box::new(failure)),
            is_backing_off: false,
        },
        at_ns: row.update_time_ns,
        attempt,
        child: None,
        details: ValueDetails::default(),
    })
}

/// Reads one value and, if requested, waits until it exists or its task has ended.
pub async fn get_one(
    backend: &Backend,
    request: GetStepRequest,
    poll: LongPoll,
) -> Result<GetStepResponse, Status> {
    let node = &backend.node;
    let query = backend.translator.value_query(request)?;
    let read = |view: &dyn View| {
        let (task, value) = query.read(view, node.clock().now())?;
        let task = task.filter(|task| poll.asker.can_see(&task.queue));
        // Without a holder, a key finds its last publisher.
        let is_hidden = query.uuid.is_none()
            && !query.unique_key.is_empty()
            && view
                .unique_key_holder(&query.queue, &query.unique_key)?
                .is_none()
            && task
                .as_ref()
                .is_some_and(|task| !poll.asker.can_find_finished(&task.queue));
        let value = value.filter(|value| {
            let is_published = value.step.details.is_published || query.message.is_some();
            poll.asker.can_see(&value.queue) && (is_published || !is_hidden)
        });
        let has_ended = task.as_ref().is_none_or(TaskRow::is_finished);
        let (uuid, state) = task
            .map(|task| (task.uuid.to_string(), task.current_state.to_string()))
            .unwrap_or_default();
        Ok(GetStepResponse {
            step: value.map(|value| step_to_proto(value.step)),
            uuid: if is_hidden { String::new() } else { uuid },
            state,
            has_ended,
        })
    };
    let next_change = |state: &mut StoreState| match query.resolve(&*state) {
        Ok(Some(uuid)) if matches!(state.live(uuid), Ok(Some(_))) => state.await_change(uuid),
        // A closed waiter repeats the read, in case another task takes the unique key first.
        _ => Waiters::default().subscribe(()),
    };
    let is_final =
        |found: &GetStepResponse| poll.longest.is_zero() || found.step.is_some() || found.has_ended;
    let found = node.read_when_finished(next_change, poll.longest, &poll.waited, read, is_final);
    found.await.map_err(to_status)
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
