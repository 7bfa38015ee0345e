//! Delivers notifications as tasks, so that they are retried and survive a failover. The leader is their worker.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tonic::Status;

use crate::api::convert::failures::translate_fail;
use crate::api::request::backend::{Backend, task_from_outcome};
use crate::api::wire::status::to_status;
use crate::clock;
use crate::diagnostics::incident_log::{NOTIFICATION_QUEUE, SendError, pending_message};
use crate::proto::durable::{Submit, command::Kind};
use crate::proto::v1alpha1::*;
use crate::store::rows::Status as TaskStatus;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Covers the time limits of the connection and the request.
const LEASE_S: i64 = 30;
const MAX_RETRY_AFTER_S: i64 = 900;
/// A message whose contents are rejected this often is given up, because it blocks the later ones.
const MAX_REJECTIONS: i64 = 10;

/// The task for a new message.
pub fn new_task(backend: &Backend) -> Result<Submit, Status> {
    let request = SubmitTaskRequest {
        queue: NOTIFICATION_QUEUE.to_owned(),
        current_state: "submitted".to_owned(),
        timeout: LEASE_S,
        priority: i64::MAX,
        retry_backoff: Some(RetryBackoff {
            initial: 2,
            cap: 60,
            ..RetryBackoff::default()
        }),
        ..SubmitTaskRequest::default()
    };
    Ok(backend
        .translator
        .submit(request, backend.uuid_generator())?)
}

/// A message that bypasses the queue.
pub fn direct_task(payload: Bytes) -> Task {
    Task {
        uuid: clock::random_uuid().to_string(),
        queue: NOTIFICATION_QUEUE.to_owned(),
        attempt: 1,
        payload,
        ..Task::default()
    }
}

pub async fn run(backend: Arc<Backend>) {
    loop {
        if !backend.node.is_ready_leader() || !matches!(deliver(&backend).await, Ok(true)) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Makes one attempt, and returns whether there was a task.
async fn deliver(backend: &Backend) -> Result<bool, Status> {
    let (node, translator) = (&backend.node, &backend.translator);
    let is_due = node.read_local(|view| {
        let is_paused = view
            .controls()
            .get(NOTIFICATION_QUEUE)
            .is_some_and(|it| it.settings.is_paused);
        Ok(!is_paused
            && pending_message(view)?.is_some_and(|(task, body)| {
                task.status(false) == TaskStatus::Waiting
                    && (backend.webhook.is_some() || body.is_empty())
            }))
    });
    if !is_due.map_err(to_status)? {
        return Ok(false);
    }
    let claim = translator.claim(GetNextTaskRequest {
        queue: NOTIFICATION_QUEUE.to_owned(),
        current_state: "submitted".to_owned(),
        override_timeout: LEASE_S,
        ..GetNextTaskRequest::default()
    })?;
    let mut outcome = node
        .execute(Kind::Claim(claim), None)
        .await
        .map_err(to_status)?;
    node.load_payloads(&mut outcome).await.map_err(to_status)?;
    let Some(mut task) = task_from_outcome(outcome)? else {
        return Ok(false);
    };
    let pending = node.read_local(pending_message).map_err(to_status)?;
    let pending = pending.filter(|(ours, _)| ours.uuid.to_string() == task.uuid);
    let failure = match (pending, &backend.webhook) {
        (Some((_, payload)), Some(webhook)) if !payload.is_empty() => {
            task.payload = payload;
            let sent = webhook.send(&task).await;
            sent.err().map(|error| retry_policy(error, &task))
        }
        // A restore has removed the body.
        (Some(_), _) => None,
        (None, _) => Some((
            "this task is not the server's pending notification".to_owned(),
            -1,
        )),
    };
    let (uuid, attempt) = (task.uuid, task.attempt);
    let end = match failure {
        None => Kind::Complete(translator.complete(
            CompleteTaskRequest {
                uuid,
                attempt,
                ..Default::default()
            },
            backend.uuid_generator(),
        )?),
        Some((message, retry_after)) => Kind::Fail(translate_fail(
            FailTaskRequest {
                uuid,
                attempt,
                retry_after,
                message,
                ..Default::default()
            },
            0,
            &mut Vec::new(),
        )?),
    };
    node.execute(end, None).await.map_err(to_status)?;
    Ok(true)
}

/// The message and `retry_after` of a failed attempt.
fn retry_policy(error: SendError, task: &Task) -> (String, i64) {
    tracing::warn!(
        attempt = task.attempt,
        "cannot deliver a notification: {}",
        error.message
    );
    match error.is_rejection && task.attempt >= MAX_REJECTIONS {
        true => (error.message, -1),
        false => (error.message, error.retry_after_s.min(MAX_RETRY_AFTER_S)),
    }
}
