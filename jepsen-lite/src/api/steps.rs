//! The calls of the workload `steps`.

use tonic::Status;
use tonic::transport::Channel;

use super::convert::with_idempotency_key as keyed;
use crate::history::{ObservedStep, StepCall, StepRequest, StepResponse, StepTask, Suspension};
use crate::proto::v1alpha1::corndogs_service_client::CorndogsServiceClient;
use crate::proto::v1alpha1::*;

type Service = CorndogsServiceClient<Channel>;

const LEASE_S: i64 = 1;
/// The metadata keys that identify a child even after it is archived.
const PARENT_KEY: &str = "parent";
const NAME_KEY: &str = "name";
const TOPIC: &str = "chat";

pub async fn call(
    mut service: Service,
    request: &StepRequest,
    key: Option<&str>,
) -> Result<StepResponse, Status> {
    let (uuid, attempt) = (request.uuid.clone(), request.attempt);
    match request.call.clone() {
        StepCall::Read => {
            let message = GetStepsRequest {
                uuid,
                ..Default::default()
            };
            let response = service.get_steps(message).await?.into_inner();
            Ok(with_steps(response.steps, false))
        }
        StepCall::Save(name, value) => {
            let message = SaveStepRequest {
                uuid,
                attempt,
                name,
                value: value.into(),
                ..Default::default()
            };
            let response = service.save_step(keyed(message, key)).await?.into_inner();
            Ok(with_steps(response.step, false))
        }
        StepCall::Signal(name, value) => {
            let message = SignalTaskRequest {
                uuid,
                name,
                value: value.into(),
                ..Default::default()
            };
            let response = service.signal_task(keyed(message, key)).await?.into_inner();
            Ok(with_steps(response.step, response.accepted))
        }
        StepCall::Send(chat, value) => {
            let message = SendMessageRequest {
                submit: Some(chat_task(request, &chat)),
                topic: TOPIC.into(),
                value: value.into(),
                ..Default::default()
            };
            let response = service.send_message(keyed(message, key)).await?;
            Ok(with_steps(None, !response.get_ref().message_id.is_empty()))
        }
        StepCall::Suspend(suspension) => {
            let message = keyed(suspend_request(request, &suspension), key);
            let response = service.suspend_task(message).await?.into_inner();
            Ok(with_steps(response.steps, response.suspended))
        }
        _ => Ok(StepResponse {
            tasks: send_task_call(service, request, key).await?,
            ..Default::default()
        }),
    }
}

async fn send_task_call(
    mut service: Service,
    request: &StepRequest,
    key: Option<&str>,
) -> Result<Vec<StepTask>, Status> {
    let (queue, uuid) = (request.queue.clone(), request.uuid.clone());
    let task = match request.call {
        StepCall::Start => {
            let message = SubmitTaskRequest {
                queue,
                uuid,
                ..Default::default()
            };
            service.submit_task(keyed(message, key)).await?;
            None
        }
        StepCall::Claim => {
            let message = GetNextTaskRequest {
                queue,
                override_timeout: LEASE_S,
                ..Default::default()
            };
            let response = service.get_next_task(keyed(message, key)).await?;
            to_task(response.into_inner().task, false, false)
        }
        StepCall::Complete | StepCall::Continue(_) => {
            let next_task = match &request.call {
                StepCall::Continue(chat) => Some(chat_task(request, chat)),
                _ => None,
            };
            let result = Some(uuid.clone().into());
            let message = CompleteTaskRequest {
                uuid,
                result,
                next_task,
                attempt: request.attempt,
                ..Default::default()
            };
            service.complete_task(keyed(message, key)).await?;
            None
        }
        StepCall::Inspect => {
            let message = GetTaskRequest {
                uuid,
                ..Default::default()
            };
            let response = service.get_task(message).await?.into_inner();
            to_task(response.task, response.is_suspended, response.is_archived)
        }
        _ => return list(service, queue, request.call == StepCall::ListFinal).await,
    };
    Ok(Vec::from_iter(task))
}

async fn list(
    mut service: Service,
    queue: String,
    or_archived: bool,
) -> Result<Vec<StepTask>, Status> {
    let filter = Some(TaskFilter {
        queue,
        or_archived,
        ..Default::default()
    });
    let mut message = ListTasksRequest {
        filter,
        page_size: 1000,
        ..Default::default()
    };
    let mut tasks = Vec::new();
    loop {
        let page = service.list_tasks(message.clone()).await?.into_inner();
        let listed = page.tasks.into_iter();
        tasks.extend(listed.filter_map(|one| to_task(one.task, one.is_suspended, one.is_archived)));
        message.page_token = page.next_page_token;
        if message.page_token.is_empty() {
            return Ok(tasks);
        }
    }
}

fn chat_task(request: &StepRequest, chat: &str) -> SubmitTaskRequest {
    SubmitTaskRequest {
        queue: request.queue.clone(),
        unique_key: chat.into(),
        ..Default::default()
    }
}

fn suspend_request(request: &StepRequest, suspension: &Suspension) -> SuspendTaskRequest {
    let waits = suspension.names.iter().map(|name| Wait {
        name: name.clone(),
        timeout: suspension.timeout_s,
        // Without a uuid or a unique key, only the name prevents a second child.
        child: suspension.has_children.then(|| SubmitTaskRequest {
            queue: request.queue.clone(),
            metadata: [
                (PARENT_KEY.into(), request.uuid.clone()),
                (NAME_KEY.into(), name.clone()),
            ]
            .into(),
            ..Default::default()
        }),
        topic: if suspension.receives { TOPIC } else { "" }.into(),
        ..Default::default()
    });
    SuspendTaskRequest {
        uuid: request.uuid.clone(),
        attempt: request.attempt,
        waits: waits.collect(),
        wait_for_all: suspension.needs_all,
        ..Default::default()
    }
}

fn with_steps(steps: impl IntoIterator<Item = Step>, is_accepted: bool) -> StepResponse {
    let steps = steps.into_iter().map(|step| ObservedStep {
        name: step.name,
        value: String::from_utf8_lossy(&step.value).into_owned(),
        source: step.source,
        child: step.child_uuid,
    });
    StepResponse {
        tasks: Vec::new(),
        steps: steps.collect(),
        is_accepted,
    }
}

fn to_task(task: Option<Task>, is_suspended: bool, is_archived: bool) -> Option<StepTask> {
    task.map(|mut task| StepTask {
        parent: task
            .metadata
            .remove(PARENT_KEY)
            .zip(task.metadata.remove(NAME_KEY)),
        chat: Some(task.unique_key).filter(|key| !key.is_empty()),
        uuid: task.uuid,
        attempt: task.attempt,
        step_count: task.step_count,
        is_suspended,
        is_archived,
    })
}
