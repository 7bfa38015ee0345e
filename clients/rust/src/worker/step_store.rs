//! Stores a held task's values on the server.

use std::future::pending;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;

use super::job::Usage;
use super::session::{MAX_REQUEST_BYTES, Session};
use crate::proto::work_act::Act;
use crate::proto::{
    GetStepsRequest, GetTaskRequest, SaveStepRequest, Step, SuspendTaskRequest, Wait, WorkAnswer,
};
use crate::retry::NodeClient;
use crate::steps::{Pending, Store};
use crate::{Error, Task};

pub struct ServerStore {
    pub session: Arc<Session>,
    pub task: Arc<Task>,
    pub used: Usage,
}

impl ServerStore {
    async fn send(&self, act: Act) -> Result<WorkAnswer, Error> {
        let never = pending::<()>();
        self.session.send_until(&self.task, act, never).await
    }

    async fn load_pages(&self) -> Result<Vec<Step>, Error> {
        let (client, uuid) = (&self.session.client, self.task.uuid.to_string());
        let mut request = GetStepsRequest {
            uuid: uuid.clone(),
            ..Default::default()
        };
        let mut steps = Vec::new();
        loop {
            let page = client.read(request.clone(), NodeClient::get_steps).await?;
            // An archived task has lost its values, which must not be mistaken for nulls.
            if page.steps.iter().all(|step| step.value.is_empty()) {
                let request = GetTaskRequest {
                    uuid: uuid.clone(),
                    ..Default::default()
                };
                let found = client.read(request, NodeClient::get_task).await?;
                if !found.is_in_flight {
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
            let step = self.send(Act::SaveStep(request)).await?.steps.pop();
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
            let bytes = request.encoded_len();
            if bytes > MAX_REQUEST_BYTES {
                let why = format!(
                    "the children must total at most {MAX_REQUEST_BYTES} bytes, got {bytes}"
                );
                return Err(Error::Invalid(why));
            }
            Ok(self.send(Act::Suspend(request)).await?.suspended)
        })
    }
}
