//! Stores a held task's values on the server.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use prost::Message;
use tokio::sync::watch;

use super::handler_run::HandlerRun;
use super::job::Usage;
use super::session::{MAX_REQUEST_BYTES, Session};
use crate::proto::work_act::Act;
use crate::proto::{
    BeginStepRequest, GetStepsResponse, GetTaskRequest, HandlerState, SaveStepRequest, Step,
    SuspendTaskRequest, WorkAnswer,
};
use crate::retry::NodeClient;
use crate::steps::{Pending, Store};
use crate::{Error, Progress, Task};

pub struct ServerStore {
    pub session: Arc<Session>,
    pub task: Arc<Task>,
    pub run: Arc<HandlerRun>,
    pub used: Usage,
    pub progress: Arc<watch::Sender<Option<Progress>>>,
}

impl ServerStore {
    async fn send(&self, act: Act) -> Result<WorkAnswer, Error> {
        let never = pending::<()>();
        let answer = self.session.send_until(&self.task, act, never).await;
        answer.map_err(|error| self.rejected(error))
    }

    /// Cancels the handler if the error means that its attempt has ended.
    fn rejected(&self, error: Error) -> Error {
        if error.is_lost() && !error.is_permanent() {
            self.session.lose(&self.task);
        }
        error
    }

    fn send_step(&self, act: Act) -> Pending<'_, Step> {
        Box::pin(async move {
            let step = self.send(act).await?.steps.pop();
            step.ok_or_else(|| self.rejected(Error::NotFound))
        })
    }

    fn lease(&self) -> (String, i64) {
        (self.task.uuid.to_string(), self.task.attempt)
    }

    async fn load_pages(&self) -> Result<GetStepsResponse, Error> {
        let client = &self.session.client;
        let (all, is_live) = client.step_pages(self.task.uuid).await?;
        let request = GetTaskRequest {
            uuid: self.task.uuid.to_string(),
            ..Default::default()
        };
        // An archived task has lost its values, which must not be mistaken for nulls.
        match is_live
            || client
                .read(request, NodeClient::get_task)
                .await?
                .is_in_flight
        {
            true => Ok(all),
            false => Err(self.rejected(Error::NotFound)),
        }
    }
}

impl Store for ServerStore {
    fn linger(&self) -> Duration {
        Duration::from_secs(1).min(self.max_pause())
    }

    fn max_pause(&self) -> Duration {
        let limit = self.session.settings.time_limit;
        limit.map_or(Duration::MAX, |limit| limit / 4)
    }

    fn warn_once(&self, warning: &str) {
        self.session.client.nodes.warn_once(&[warning.into()]);
    }

    fn load(&self) -> Pending<'_, GetStepsResponse> {
        Box::pin(self.load_pages())
    }

    fn begin(&self, mut request: BeginStepRequest) -> Pending<'_, Step> {
        (request.uuid, request.attempt) = self.lease();
        self.send_step(Act::BeginStep(request))
    }

    fn save(&self, mut request: SaveStepRequest) -> Pending<'_, Step> {
        (request.uuid, request.attempt) = self.lease();
        self.send_step(Act::SaveStep(request))
    }

    fn suspend(&self, mut request: SuspendTaskRequest) -> Pending<'_, Vec<Step>> {
        (request.uuid, request.attempt) = self.lease();
        request.handler = self.run.report(HandlerState::Ended);
        request.used = self.used.totals();
        request.progress = self.progress.borrow().clone().map(Into::into);
        Box::pin(async move {
            let bytes = request.encoded_len();
            if bytes > MAX_REQUEST_BYTES {
                let why = format!(
                    "the children must total at most {MAX_REQUEST_BYTES} bytes, got {bytes}"
                );
                return Err(Error::Invalid(why));
            }
            self.run
                .is_suspending
                .store(!request.keeps_lease, Ordering::Relaxed);
            let answer = self.send(Act::Suspend(request)).await;
            let is_suspended = answer.as_ref().is_ok_and(|answer| answer.suspended);
            self.run
                .is_suspending
                .store(is_suspended, Ordering::Relaxed);
            match answer? {
                answer if answer.suspended => {
                    self.run.attempt_ended.cancel();
                    Err(Error::Suspended)
                }
                answer => Ok(answer.steps),
            }
        })
    }
}
