//! Stores a held task's values on the server.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;

use super::job::Usage;
use super::stream::{MAX_REQUEST_BYTES, StreamHandle};
use crate::proto::work_act::Act;
use crate::proto::{
    GetStepsRequest, GetTaskRequest, SaveStepRequest, Step, SuspendTaskRequest, Wait, WorkAnswer,
};
use crate::retry::{NodeClient, jittered};
use crate::steps::{Pending, Store};
use crate::{Client, Error, Task};

/// The maximum delay before a suspension is repeated because a child's queue is full.
const FULL_QUEUE_BACKOFF: Duration = Duration::from_secs(2);

pub struct ServerStore {
    pub client: Client,
    pub link: Option<StreamHandle>,
    pub task: Arc<Task>,
    pub used: Usage,
}

impl ServerStore {
    /// Returns `None` if the operation must be sent as a unary call.
    async fn send(&self, act: Act) -> Result<Option<WorkAnswer>, Error> {
        match &self.link {
            Some(link) => link.send_operation(act, Duration::MAX).await,
            None => Ok(None),
        }
    }

    async fn load_pages(&self) -> Result<Vec<Step>, Error> {
        let uuid = self.task.uuid.to_string();
        let mut request = GetStepsRequest {
            uuid: uuid.clone(),
            ..Default::default()
        };
        let mut steps = Vec::new();
        loop {
            let page = self
                .client
                .read(request.clone(), NodeClient::get_steps)
                .await?;
            // An archived task has lost its values, which must not be mistaken for nulls.
            if page.steps.iter().all(|step| step.value.is_empty()) {
                let request = GetTaskRequest {
                    uuid: uuid.clone(),
                    ..Default::default()
                };
                if !self
                    .client
                    .read(request, NodeClient::get_task)
                    .await?
                    .is_in_flight
                {
                    return Err(Error::NotFound);
                }
            }
            steps.extend(page.steps);
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                return Ok(steps);
            }
        }
    }

    async fn try_suspend(&self, request: SuspendTaskRequest) -> Result<bool, Error> {
        let bytes = request.encoded_len();
        if bytes > MAX_REQUEST_BYTES {
            let why =
                format!("the children must total at most {MAX_REQUEST_BYTES} bytes, got {bytes}");
            return Err(Error::Invalid(why));
        }
        if let Some(response) = self.send(Act::Suspend(request.clone())).await? {
            return Ok(response.suspended);
        }
        let response = self.client.write(request, NodeClient::suspend_task).await?;
        response
            .task
            .map(|_| response.suspended)
            .ok_or(Error::NotFound)
    }
}

impl Store for ServerStore {
    fn load(&self) -> Pending<'_, Vec<Step>> {
        Box::pin(self.load_pages())
    }

    fn save(&self, name: String, value: Bytes) -> Pending<'_, Step> {
        let (uuid, attempt) = (self.task.uuid.to_string(), self.task.attempt);
        let request = SaveStepRequest {
            uuid,
            attempt,
            name,
            value,
            ..Default::default()
        };
        Box::pin(async move {
            let step = match self.send(Act::SaveStep(request.clone())).await? {
                Some(mut response) => response.steps.pop(),
                None => {
                    self.client
                        .write(request, NodeClient::save_step)
                        .await?
                        .step
                }
            };
            step.ok_or(Error::NotFound)
        })
    }

    fn suspend(&self, waits: Vec<Wait>, wait_for_all: bool) -> Pending<'_, bool> {
        let (uuid, attempt) = (self.task.uuid.to_string(), self.task.attempt);
        let request = SuspendTaskRequest {
            uuid,
            attempt,
            waits,
            wait_for_all,
            used: self.used.totals(),
            ..Default::default()
        };
        Box::pin(async move {
            loop {
                match self.try_suspend(request.clone()).await {
                    Err(Error::Exhausted(why)) => {
                        self.client
                            .nodes
                            .warn_once(&[format!("waiting for capacity for a child task: {why}")]);
                    }
                    response => return response,
                }
                tokio::time::sleep(jittered(FULL_QUEUE_BACKOFF)).await;
            }
        })
    }
}
