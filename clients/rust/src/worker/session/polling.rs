//! Long polling and unary calls, for proxies that don't support the stream.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use tonic::Code;

use super::{DRAIN_TIMEOUT, MAX_BACKOFF, Session, abandoned};
use crate::error::retry_after;
use crate::proto::work_act::Act;
use crate::proto::{UpdateTaskRequest, WorkAnswer};
use crate::retry::{CallPolicy, NodeClient, jittered};
use crate::worker::MAX_CLAIMED;
use crate::{Error, Task};

/// How long a claim waits at the server before it is sent again.
const CLAIM_WAIT: Duration = Duration::from_secs(20);
/// How long a worker polls before it tries the stream again, which a gateway may have rejected only briefly.
const POLLING_PERIOD: Duration = Duration::from_secs(300);

impl Session {
    /// Polls until the stream is worth another try. Fails if the server rejects the worker from the start.
    pub(super) async fn poll(&self) -> Result<(), Error> {
        let warning = "the worker stream is not available; using long polling";
        self.client.nodes.warn_once(&[warning.into()]);
        self.use_calls();

        let error = match self.drained.run_until_cancelled(self.claim_tasks()).await {
            None => return std::future::pending().await,
            Some(Ok(())) => return Ok(()),
            Some(Err(error)) => error,
        };
        if let Error::Refused(status) = &error {
            let nodes = &self.client.nodes;
            nodes.report_failure(nodes.preferred(), status);
        }
        let may_pass = matches!(&error, Error::Refused(status) if status.code() == Code::Unauthenticated)
            || matches!(error, Error::Exhausted(_))
            || self.state().was_accepted;
        match error {
            // The client itself logs that no node responds.
            Error::Unavailable { last, .. } => {
                sleep(retry_after(last.metadata()).unwrap_or_default()).await
            }
            _ if may_pass => tracing::warn!(%error, "claim failed"),
            _ => return Err(error),
        }
        sleep(jittered(MAX_BACKOFF)).await;
        Ok(())
    }

    async fn claim_tasks(&self) -> Result<(), Error> {
        // The first claim doesn't wait, so it shows immediately whether the server accepts the worker.
        let (end, mut wait) = (Instant::now() + POLLING_PERIOD, Duration::ZERO);
        while Instant::now() < end {
            let free = self.free_capacity();
            if free == 0 || self.stopping.is_cancelled() {
                self.changed.notified().await;
                continue;
            }

            let claim = self.settings.claim.clone().wait(wait);
            let call =
                CallPolicy::write().with_header(abandoned::header(self.abandoned_handlers()));
            let (max, asked) = (free.min(MAX_CLAIMED), Instant::now());
            let response = tokio::select! {
                response = self.client.send_claim(claim, max, call) => response?,
                () = self.claim_is_unwanted(max) => continue,
            };
            (self.state().was_accepted, wait) = (true, CLAIM_WAIT);
            if !response.message.tasks.is_empty() {
                self.set_capabilities(&response.message.capabilities);
                let is_late = response.tries > 1 || asked.elapsed() > self.settings.lease / 2;
                self.receive(response.message.tasks, usize::MAX, is_late);
            }
        }
        Ok(())
    }

    pub(super) fn free_capacity(&self) -> u32 {
        let held = self.state().held.len() as u32;
        self.usable_capacity().saturating_sub(held)
    }

    /// Returns shortly after the capacity has fallen below a claim's size, so that tasks in transit still arrive.
    async fn claim_is_unwanted(&self, size: u32) {
        while self.free_capacity() >= size {
            self.changed.notified().await;
        }
        sleep(DRAIN_TIMEOUT).await;
    }

    async fn send_move(&self, request: UpdateTaskRequest) -> Result<(), Error> {
        let call = CallPolicy::with_key(self.key_of(&request))?;
        let nodes = &self.client.nodes;
        let response = nodes.call(&call, request, NodeClient::update_task).await?;
        response.message.task.map(drop).ok_or(Error::NotFound)
    }

    pub(super) async fn send_as_call(
        &self,
        task: &Task,
        act: Act,
        within: Duration,
    ) -> Result<WorkAnswer, Error> {
        let (client, mut answer) = (&self.client, WorkAnswer::default());
        match act {
            Act::Complete(request) => _ = client.send_completion(request).await?,
            Act::Extend(mut request) => {
                request.omit_payload = true;
                let call = CallPolicy::write()
                    .with_timeout(within.min(client.nodes.options().retry_for))
                    .with_header(abandoned::header(self.abandoned_handlers()));
                let response = client
                    .nodes
                    .call(&call, request, NodeClient::extend_task)
                    .await?;
                if let limit_s @ 1.. = response.message.exceeded_time_limit {
                    self.state().lose((task.uuid, task.attempt), limit_s);
                }
                let task = response.message.task.ok_or(Error::NotFound)?;
                (answer.is_canceling, answer.is_reserved) = (task.is_canceling, task.is_reserved);
            }
            Act::Fail(request) => answer.state = client.send_failure(request).await?.state,
            Act::Update(request) => self.send_move(request).await?,
            Act::Release(request) => {
                let response = client.write(request, NodeClient::release_task).await?;
                client.nodes.warn_once(&response.warnings);
                answer.state = response.task.ok_or(Error::NotFound)?.current_state;
            }
            Act::BeginStep(request) => {
                let response = client.write(request, NodeClient::begin_step).await?;
                client.nodes.warn_once(&response.warnings);
                answer.steps.extend(response.step);
            }
            Act::SaveStep(request) => {
                let response = client.write(request, NodeClient::save_step).await?;
                answer.steps.extend(response.step);
            }
            Act::Suspend(request) => {
                let response = client.write(request, NodeClient::suspend_task).await?;
                response.task.ok_or(Error::NotFound)?;
                (answer.suspended, answer.steps) = (response.suspended, response.steps);
            }
            Act::Submit(_) | Act::Cancel(_) => unreachable!("not an operation on a held task"),
        }
        Ok(answer)
    }
}
