//! Ends attempts as a task framework does: with a call that also submits a task and appends to a record.

use std::cell::Cell;

use corndogs_protocol::proto::v1alpha1::framework_service_client::FrameworkServiceClient;
use corndogs_protocol::proto::v1alpha1::record_service_client::RecordServiceClient;
use corndogs_protocol::proto::v1alpha1::*;
use rand::RngExt;
use tonic::Status;

use crate::client::history::backlog::{Effect, Ending, QUEUE, new_task};
use crate::client::{CALL_TIMEOUT, Caller, Client, now_ms, with_history};
use crate::node::NODES;
use crate::payload;
use crate::world::with_world;

const RECORD: &str = "effects";

/// Completes, retries or cancels the task. Returns whether that finished the attempt, or `None` without a response.
pub async fn finish_attempt(
    caller: &mut Caller,
    task: &Task,
    complete: CompleteTaskRequest,
) -> Option<bool> {
    let ending = match caller.random_below(4) {
        0 => Ending::Retry,
        1 => Ending::Cancel,
        _ => Ending::Complete,
    };
    if ending == Ending::Retry {
        with_history(|told| told.record_possible_release(task, true));
    }
    let (name, asked_ms) = (format!("{}/{}", caller.name, caller.calls), now_ms());
    let request = request(&name, ending, complete);
    let is_finished = send(caller, request.clone()).await;
    let effect = Effect {
        uuid: task.uuid.clone(),
        attempt: task.attempt,
        ending,
        is_finished: is_finished.or(caller.did_nothing.then_some(false)),
    };
    with_history(|told| told.backlog.effects.insert(name.clone(), effect));
    if !is_finished? {
        with_world(|world| world.record_event("finish attempt too late", &name));
        return is_finished;
    }
    if ending == Ending::Complete {
        with_history(|told| told.record_completion(task, asked_ms));
    }
    // Even with another idempotency key, a repetition must add nothing.
    if caller.chance.random_bool(0.3) {
        send(caller, request).await;
    }
    is_finished
}

fn request(name: &str, ending: Ending, complete: CompleteTaskRequest) -> FinishAttemptRequest {
    let entry = RecordWrite {
        key: RECORD.into(),
        append: true,
        value: payload::expand(name).into(),
        ttl: 365 * 86_400,
        ..Default::default()
    };
    let mut request = FinishAttemptRequest {
        tasks: vec![new_task(name.to_owned())],
        records: vec![WriteRecordsRequest {
            namespace: QUEUE.into(),
            writes: vec![entry],
        }],
        ..Default::default()
    };
    let (uuid, attempt) = (complete.uuid.clone(), complete.attempt);
    match ending {
        Ending::Complete => request.complete = Some(complete),
        Ending::Retry => {
            request.fail = Some(FailTaskRequest {
                uuid,
                attempt,
                retry_at: 1,
                handler: complete.handler,
                ..Default::default()
            })
        }
        Ending::Cancel => {
            request.cancel = Some(CancelTaskRequest {
                uuid,
                attempt,
                ..Default::default()
            })
        }
    }
    request
}

async fn send(caller: &mut Caller, request: FinishAttemptRequest) -> Option<bool> {
    // `call` selects among the clients of another service.
    let (next, channels) = (
        Cell::new(caller.random_below(NODES)),
        caller.channels.clone(),
    );
    let finish = async |_: &mut Client, request| {
        let channel = channels[(next.replace(next.get() + 1) % NODES) as usize].clone();
        match FrameworkServiceClient::new(channel)
            .finish_attempt(request)
            .await
        {
            Err(status) if is_lease_lost(&status) => Ok(false),
            response => Ok(response?.into_inner().is_finished),
        }
    };
    caller.call("finish attempt", request, finish).await
}

/// The status code is not enough, because rejections for the cluster version have it too.
fn is_lease_lost(status: &Status) -> bool {
    let reason = status.metadata().get("corndogs-reason");
    reason.is_some_and(|name| name == "lease_lost" || name == "task_mismatch")
}

impl Caller {
    /// Reads the names of the applied effects, once nothing changes any more.
    pub async fn read_effects(&mut self) -> Vec<String> {
        let mut query = RecordQuery {
            key: RECORD.into(),
            entries: true,
            ..Default::default()
        };
        let mut names = Vec::new();
        loop {
            let node = self.random_below(NODES) as usize;
            let mut records = RecordServiceClient::new(self.channels[node].clone());
            let read = records.read_records(ReadRecordsRequest {
                namespace: QUEUE.into(),
                queries: vec![query.clone()],
                wait_ms: 0,
            });
            let Ok(Ok(page)) = tokio::time::timeout(CALL_TIMEOUT, read).await else {
                self.pause(100..300).await;
                continue;
            };
            let page = page.into_inner();
            for record in page.records {
                names.push(payload::name_of(&record.value).unwrap_or("corrupt").into());
                query.after_entry = record.entry;
            }
            if !page.has_more {
                return names;
            }
        }
    }
}
