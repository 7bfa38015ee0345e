//! Calls that address a task by uuid or unique key: messages, replies, values and cancellation.

use std::time::{Duration, Instant};

use serde::Serialize;
use serde::de::DeserializeOwned;
use uuid::Uuid;

use crate::proto::{
    CancelTaskRequest, GetStepRequest, GetStepsRequest, GetStepsResponse, SendMessageRequest,
};
use crate::reason::explain;
use crate::results::MAX_WAIT;
use crate::retry::{CallPolicy, NodeClient};
use crate::{Client, Error, Submit, Task, json};

use super::store::Source;

/// Identifies a task by its [`Uuid`], or by its unique key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TaskRef {
    uuid: String,
    queue: String,
    unique_key: String,
}

impl TaskRef {
    /// The live task with this unique key, which may pass to a next task.
    pub fn by_key(queue: impl Into<String>, unique_key: impl Into<String>) -> Self {
        Self {
            uuid: String::new(),
            queue: queue.into(),
            unique_key: unique_key.into(),
        }
    }

    fn query(self, name: &str, is_prefix: bool) -> GetStepRequest {
        GetStepRequest {
            uuid: self.uuid,
            queue: self.queue,
            unique_key: self.unique_key,
            name: name.to_owned(),
            is_prefix,
            ..Default::default()
        }
    }
}

impl From<Uuid> for TaskRef {
    fn from(uuid: Uuid) -> Self {
        Self {
            uuid: uuid.to_string(),
            ..Self::default()
        }
    }
}

/// A message for a task's inbox, which it reads with [`Job::receive`](crate::Job::receive).
#[derive(Debug)]
#[must_use = "pass it to `Client::send`"]
pub struct Message {
    topic: String,
    value: Result<Vec<u8>, serde_json::Error>,
    idempotency_key: Option<String>,
}

impl Message {
    /// Builds a message with a JSON value.
    pub fn json<T: Serialize + ?Sized>(topic: impl Into<String>, value: &T) -> Self {
        Self {
            topic: topic.into(),
            value: json::encode(value),
            idempotency_key: None,
        }
    }

    /// Sending the message again with this key adds nothing, for as long as the server keeps idempotency keys.
    pub fn idempotency_key(mut self, key: impl Into<String>) -> Self {
        self.idempotency_key = Some(key.into());
        self
    }
}

/// Identifies a message that a task's inbox has accepted, for [`Client::reply`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Receipt {
    /// The task whose inbox has the message.
    pub uuid: Uuid,
    /// The message's id.
    pub message_id: String,
    /// Whether the send submitted the task.
    pub submitted: bool,
    task: TaskRef,
}

impl Client {
    /// Appends a message to a live task's inbox.
    ///
    /// # Errors
    /// [`Error::NotFound`] if no such task is live; [`Error::Exhausted`] if its inbox is full; the errors of any
    /// [`Client`] call.
    pub async fn send(&self, to: impl Into<TaskRef>, message: Message) -> Result<Receipt, Error> {
        let to = to.into();
        let request = SendMessageRequest {
            uuid: to.uuid,
            queue: to.queue,
            unique_key: to.unique_key,
            ..Default::default()
        };
        self.send_message(request, message).await
    }

    /// Like [`Self::send`], and atomically submits the task unless a live one has its unique key.
    ///
    /// # Errors
    /// As [`Self::send`] and [`Submit::send`].
    pub async fn send_or_submit(&self, task: Submit, message: Message) -> Result<Receipt, Error> {
        let request = SendMessageRequest {
            submit: Some(task.into_request()?),
            ..Default::default()
        };
        self.send_message(request, message).await
    }

    async fn send_message(
        &self,
        mut request: SendMessageRequest,
        message: Message,
    ) -> Result<Receipt, Error> {
        (request.topic, request.value) = (message.topic, message.value?.into());
        let policy = match message.idempotency_key {
            Some(key) => CallPolicy::with_key(key)?,
            None => CallPolicy::write(),
        };
        let sent = self.nodes.call(&policy, request, NodeClient::send_message);
        let sent = sent.await.map_err(explain)?.message;
        self.nodes.warn_once(&sent.warnings);
        Ok(Receipt {
            uuid: Uuid::try_parse(&sent.uuid).map_err(|_| Error::NotFound)?,
            message_id: sent.message_id,
            submitted: sent.submitted,
            task: TaskRef {
                uuid: sent.uuid,
                queue: sent.queue,
                unique_key: sent.unique_key,
            },
        })
    }

    /// Waits up to `within` for the [reply](crate::Job::reply) to a message.
    ///
    /// # Errors
    /// As [`Self::value`].
    pub async fn reply<T: DeserializeOwned>(
        &self,
        receipt: &Receipt,
        within: Duration,
    ) -> Result<T, Error> {
        let mut request = receipt.task.clone().query("", false);
        request.message_id.clone_from(&receipt.message_id);
        self.wait_for_value(request, within).await
    }

    /// Waits up to `within` for a task's named value. Only [published](crate::Job::publish) values outlive the task.
    ///
    /// # Errors
    /// [`Error::NotOver`] if there is no value in time; [`Error::TaskFailed`] if the task has ended without it, or the
    /// name holds a failure; the errors of any [`Client`] call.
    pub async fn value<T: DeserializeOwned>(
        &self,
        task: impl Into<TaskRef>,
        name: &str,
        within: Duration,
    ) -> Result<T, Error> {
        self.wait_for_value(task.into().query(name, false), within)
            .await
    }

    /// Like [`Self::value`], for the newest value whose name has this prefix.
    ///
    /// # Errors
    /// As [`Self::value`].
    pub async fn latest_value<T: DeserializeOwned>(
        &self,
        task: impl Into<TaskRef>,
        prefix: &str,
        within: Duration,
    ) -> Result<T, Error> {
        self.wait_for_value(task.into().query(prefix, true), within)
            .await
    }

    async fn wait_for_value<T: DeserializeOwned>(
        &self,
        mut request: GetStepRequest,
        within: Duration,
    ) -> Result<T, Error> {
        let begun = Instant::now();
        loop {
            let wait = within.saturating_sub(begun.elapsed()).min(MAX_WAIT);
            request.wait_ms = wait.as_millis() as i64;
            let policy = CallPolicy::read().with_wait(wait);
            let found = self
                .nodes
                .call(&policy, request.clone(), NodeClient::get_step);
            let found = found.await.map_err(explain)?.message;
            let message = match found.step {
                Some(step) => match (step.source.as_str(), step.child_outcome.as_str()) {
                    (end @ (Source::FAILURE | Source::TIMEOUT | Source::CANCELED), _)
                    | (_, end @ ("dead" | "canceled" | "expired")) => {
                        format!("{:?} has no value ({end})", step.name)
                    }
                    _ => return Ok(json::decode(&step.value)?),
                },
                None if found.has_ended => "it has no such value or reply".to_owned(),
                None if wait.is_zero() => return Err(Error::NotOver(within)),
                None => continue,
            };
            let state = Some(found.state).filter(|state| !state.is_empty());
            let state = state.unwrap_or_else(|| "gone".into());
            return Err(Error::TaskFailed { state, message });
        }
    }

    /// Cancels a live task in any state. With `force`, it is archived immediately, even if its handler
    /// [handles cancellation](crate::Job::handle_cancel_strictly).
    ///
    /// # Errors
    /// [`Error::NotFound`] if no such task is live; the errors of any [`Client`] call.
    pub async fn cancel_task(&self, task: impl Into<TaskRef>, force: bool) -> Result<Task, Error> {
        let (query, mut request) = (
            task.into().query("cancel", false),
            CancelTaskRequest::default(),
        );
        // A unique key may pass to a next task between the two calls.
        loop {
            let mut uuid = query.uuid.clone();
            if uuid.is_empty() {
                let found = self.read(query.clone(), NodeClient::get_step).await;
                uuid = found.map_err(explain)?.uuid;
            }
            if uuid.is_empty() || uuid == request.uuid {
                return Err(Error::NotFound);
            }
            (request.uuid, request.force) = (uuid, force);
            let response = self.write(request.clone(), NodeClient::cancel_task).await?;
            if let Some(task) = response.task {
                return task.try_into();
            }
        }
    }

    /// Returns a task's values in the order in which they were written, its open waits and its unread messages.
    ///
    /// # Errors
    /// The errors of any [`Client`] call.
    pub async fn steps(&self, uuid: Uuid) -> Result<GetStepsResponse, Error> {
        Ok(self.step_pages(uuid).await?.0)
    }

    /// Also returns whether the last page had a value, which shows that the task was not archived yet.
    pub(crate) async fn step_pages(&self, uuid: Uuid) -> Result<(GetStepsResponse, bool), Error> {
        let mut request = GetStepsRequest {
            uuid: uuid.to_string(),
            ..Default::default()
        };
        let (mut steps, mut waits) = (Vec::new(), Vec::new());
        loop {
            let mut page = self.read(request.clone(), NodeClient::get_steps).await?;
            let is_live = page.steps.iter().any(|step| !step.value.is_empty());
            steps.append(&mut page.steps);
            waits.append(&mut page.waits);
            if page.next_page_token.is_empty() {
                return Ok((
                    GetStepsResponse {
                        steps,
                        waits,
                        ..page
                    },
                    is_live,
                ));
            }
            request.page_token = page.next_page_token;
        }
    }
}
