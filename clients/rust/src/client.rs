//! The client, with a method for each call.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use tonic::{Request, Response, Status};
use uuid::Uuid;

use crate::placeholder::Placeholder;
use crate::proto::{
    CancelTaskRequest, CompleteTaskRequest, ExtendTaskRequest, FailTaskRequest,
    GetNextTasksRequest, GetNextTasksResponse, GetQueueAndStateCountsRequest, GetQueuesRequest,
    GetTaskRequest, GetTaskStateCountsRequest, SubmitTaskRequest, SubmitTasksRequest,
};
use crate::results::MAX_BATCH_TASKS;
use crate::retry::{CallPolicy, NodeClient, Nodes, PublicClient, TriedResponse};
use crate::shared_keys::KeyedLabels;
use crate::shared_submits::SharedSubmits;
use crate::task::Origin;
use crate::task_requests::{extend_request, progress_request};
use crate::{Claim, Completion, Error, Failure, Options, Progress, Submit, Task, Update, proto};

/// The number of live tasks in a queue.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StateCounts {
    /// The total over all states.
    pub total: i64,
    /// The count for each state.
    pub states: BTreeMap<String, i64>,
}

/// A client for a cluster. Clones share their connections.
///
/// A failed call is retried on one node after another, with backoff, for up to [`Options::retry_for`]. All tries of a
/// write carry the same idempotency key, so the write takes effect once even if the outcome of a try is unknown. Any
/// call can fail with [`Error::Unavailable`] after that time, and with [`Error::Invalid`] if a field exceeds a limit.
#[derive(Clone)]
pub struct Client {
    pub(crate) nodes: Arc<Nodes>,
    submits: Arc<SharedSubmits>,
}

impl fmt::Debug for Client {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let options = self.nodes.options();
        to.debug_struct("Client").field("options", options).finish()
    }
}

impl Options {
    /// Creates a client that connects on first use. Must be called within a tokio runtime, which drives the connections
    /// and must keep running while other runtimes use the client.
    ///
    /// # Errors
    /// [`Error::Options`] if there is no address, an address is invalid, a duration is out of range, or the token file
    /// can't be read.
    pub fn build(self) -> Result<Client, Error> {
        let (endpoints, token) = self.connections()?;
        let nodes = Arc::new(Nodes::new(endpoints, &token, self));
        let submits = Arc::new(SharedSubmits::new(nodes.clone()));
        Ok(Client { nodes, submits })
    }
}

impl Submit<Client> {
    /// Submits the task. Retries don't create duplicates. Concurrent submits share messages, but each has its own
    /// result and error.
    ///
    /// # Errors
    /// [`Error::Payload`] if the payload can't be serialized; [`Error::AlreadyExists`] if the uuid belongs to another
    /// task; the errors of any [`Client`] call.
    pub async fn send(self) -> Result<Task, Error> {
        let client = self.client.clone();
        client.send_submit(self.into_request()?).await
    }
}

impl Client {
    /// Creates a client for the nodes at these addresses (`HOST:PORT`), and waits until one of them is available. See
    /// [`Options`] for more settings.
    ///
    /// # Errors
    /// [`Error::Options`] if an address is invalid; [`Error::Unavailable`] if no node is available within 30 seconds.
    pub async fn connect<A: Into<String>>(
        addresses: impl IntoIterator<Item = A>,
    ) -> Result<Self, Error> {
        let client = Options::new(addresses).build()?;
        client.get(Uuid::nil()).await?;
        Ok(client)
    }

    /// The addresses of the nodes, with their ports.
    #[must_use]
    pub fn addresses(&self) -> &[String] {
        &self.nodes.options().addresses
    }

    /// Returns the generated gRPC client for the node that responded last, for calls that have no method here. It does
    /// not retry calls or send idempotency keys.
    #[must_use]
    pub fn service(&self) -> PublicClient {
        self.nodes.public_client()
    }

    /// Builds a task with a JSON payload. Call [`Submit::send`] to submit it.
    pub fn submit<T: Serialize + ?Sized>(
        &self,
        queue: impl Into<String>,
        payload: &T,
    ) -> Submit<Self> {
        Submit::json(queue, payload).with_client(self.clone())
    }

    /// Builds a task with a binary payload. Call [`Submit::send`] to submit it.
    pub fn submit_bytes(
        &self,
        queue: impl Into<String>,
        payload: impl Into<Bytes>,
    ) -> Submit<Self> {
        Submit::bytes(queue, payload).with_client(self.clone())
    }

    /// Makes a read-only call.
    pub(crate) async fn read<Q: Clone, R>(
        &self,
        request: Q,
        rpc: impl AsyncFn(&mut NodeClient, Request<Q>) -> Result<Response<R>, Status>,
    ) -> Result<R, Error> {
        let answer = self.nodes.call(&CallPolicy::read(), request, rpc).await?;
        Ok(answer.message)
    }

    /// Makes a call that changes state.
    pub(crate) async fn write<Q: Clone, R>(
        &self,
        request: Q,
        rpc: impl AsyncFn(&mut NodeClient, Request<Q>) -> Result<Response<R>, Status>,
    ) -> Result<R, Error> {
        let answer = self.nodes.call(&CallPolicy::write(), request, rpc).await?;
        Ok(answer.message)
    }

    pub(crate) async fn send_submit(&self, request: SubmitTaskRequest) -> Result<Task, Error> {
        let labels = KeyedLabels::of(&request);
        let answer = self.submits.submit(request).await?;
        self.nodes.warn_once(&answer.warnings);
        let existing = answer.existing;
        let task = submitted_task(answer.task.ok_or(Error::NotFound)?)?;
        Ok(labels.check(Task { existing, ..task }))
    }

    /// Submits up to 1,000 tasks atomically, and returns them in the same order. For more tasks, see
    /// [`Self::submit_in_batches`].
    ///
    /// # Errors
    /// As [`Submit::send`], for any of the tasks.
    pub async fn submit_many<C>(
        &self,
        tasks: impl IntoIterator<Item = Submit<C>>,
    ) -> Result<Vec<Task>, Error> {
        let tasks = tasks.into_iter().map(Submit::into_request);
        let tasks = tasks.collect::<Result<Vec<_>, _>>()?;
        if tasks.is_empty() {
            return Ok(Vec::new());
        }
        let labels: Vec<_> = tasks.iter().map(KeyedLabels::of).collect();
        let request = SubmitTasksRequest {
            tasks,
            ..Default::default()
        };
        let placeholder = Placeholder::new(&request.tasks);
        let policy = CallPolicy::write().with_header(placeholder.header());
        let rpc = NodeClient::submit_tasks;
        let mut answer = self.nodes.call(&policy, request, rpc).await?.message;
        placeholder.restore_payloads(&mut answer.tasks);
        self.nodes.warn_once(&answer.warnings);
        let pairs = answer.tasks.into_iter().zip(labels);
        pairs
            .map(|(task, labels)| Ok(labels.check(submitted_task(task)?)))
            .collect()
    }

    /// Submits any number of tasks in batches of 1,000, and returns them in the same order. Only each batch is atomic,
    /// so give the tasks uuids if you repeat a failed call.
    ///
    /// # Errors
    /// As [`Self::submit_many`].
    pub async fn submit_in_batches<C>(
        &self,
        tasks: impl IntoIterator<Item = Submit<C>>,
    ) -> Result<Vec<Task>, Error> {
        let mut tasks = Vec::from_iter(tasks).into_iter();
        let mut submitted = Vec::with_capacity(tasks.len());
        while tasks.len() > 0 {
            let batch: Vec<_> = tasks.by_ref().take(MAX_BATCH_TASKS).collect();
            submitted.extend(self.submit_many(batch).await?);
        }
        Ok(submitted)
    }

    /// Returns a task, live or archived; `None` if there is none with this uuid.
    ///
    /// # Errors
    /// The errors of any [`Client`] call.
    pub async fn get(&self, uuid: Uuid) -> Result<Option<Task>, Error> {
        let uuid = uuid.to_string();
        self.look_up(GetTaskRequest {
            uuid,
            ..Default::default()
        })
        .await
    }

    pub(crate) async fn look_up(&self, mut request: GetTaskRequest) -> Result<Option<Task>, Error> {
        request.with_kept_payload = true;
        let found = self.read(request, NodeClient::get_task).await?;
        found
            .task
            .map(|task| Task::with_status(task, found.status))
            .transpose()
    }

    /// Claims a task. Returns `None` if no task becomes available within the claim's wait time.
    ///
    /// # Errors
    /// The errors of any [`Client`] call.
    pub async fn claim(&self, claim: Claim) -> Result<Option<Task>, Error> {
        Ok(self.claim_many(claim, 1).await?.pop())
    }

    /// Claims as many tasks as are available, up to `max` (1 to 1,000).
    ///
    /// # Errors
    /// The errors of any [`Client`] call.
    pub async fn claim_many(&self, claim: Claim, max: u32) -> Result<Vec<Task>, Error> {
        let tasks = self
            .send_claim(claim, max, CallPolicy::write())
            .await?
            .message
            .tasks;
        tasks.into_iter().map(Task::try_from).collect()
    }

    pub(crate) async fn send_claim(
        &self,
        claim: Claim,
        max: u32,
        call: CallPolicy,
    ) -> Result<TriedResponse<GetNextTasksResponse>, Error> {
        let call = call.with_wait(claim.wait);
        let request = GetNextTasksRequest {
            next: Some(claim.request),
            max_tasks: i32::try_from(max).unwrap_or(i32::MAX),
            ..Default::default()
        };
        self.nodes
            .call(&call, request, NodeClient::get_next_tasks)
            .await
    }

    /// Completes a task.
    ///
    /// # Errors
    /// [`Error::LeaseLost`] or [`Error::NotFound`] if the task's attempt or state no longer matches `held`.
    pub async fn complete(&self, held: &Task) -> Result<Task, Error> {
        Ok(self.complete_with(held, Completion::default()).await?.0)
    }

    /// Completes a task with a result of at most 64 KiB, which other clients can wait for.
    ///
    /// # Errors
    /// As [`Self::complete`].
    pub async fn complete_with_result(
        &self,
        held: &Task,
        result: impl Into<Bytes>,
    ) -> Result<Task, Error> {
        let completion = Completion::default().result(result);
        Ok(self.complete_with(held, completion).await?.0)
    }

    /// Completes a task and submits the next one atomically.
    ///
    /// # Errors
    /// As [`Self::complete`] and [`Submit::send`].
    pub async fn complete_with_next(
        &self,
        held: &Task,
        next: Submit,
    ) -> Result<(Task, Task), Error> {
        let completion = Completion::default().next(next);
        let (completed, next) = self.complete_with(held, completion).await?;
        Ok((completed, next.ok_or(Error::NotFound)?))
    }

    /// Completes a task with the options in a [`Completion`]. Also returns the next task, if there is one.
    ///
    /// # Errors
    /// As [`Self::complete`] and [`Submit::send`].
    pub async fn complete_with(
        &self,
        held: &Task,
        completion: Completion,
    ) -> Result<(Task, Option<Task>), Error> {
        self.send_completion(completion.into_request(held)?).await
    }

    pub(crate) async fn send_completion(
        &self,
        request: CompleteTaskRequest,
    ) -> Result<(Task, Option<Task>), Error> {
        let labels = request.next_task.as_ref().map(KeyedLabels::of);
        let answer = self.write(request, NodeClient::complete_task).await?;
        self.nodes.warn_once(&answer.warnings);
        let next = answer.next_task.map(submitted_task).transpose()?;
        let next = next.zip(labels).map(|(task, labels)| labels.check(task));
        Ok((required_task(answer.task)?, next))
    }

    /// Changes a task's state, and any other fields that the update specifies.
    ///
    /// # Errors
    /// [`Error::LeaseLost`] or [`Error::NotFound`] if the task's attempt or state no longer matches `held`.
    pub async fn update(&self, held: &Task, update: Update) -> Result<Task, Error> {
        let request = update.into_request(held);
        let answer = self.write(request, NodeClient::update_task).await?;
        required_task(answer.task)
    }

    /// Fails the current attempt of a claimed task, as if its lease had expired. If the task has no attempts left, it
    /// moves to the state `dead`.
    ///
    /// # Errors
    /// [`Error::LeaseLost`] or [`Error::NotFound`] if the task's attempt or state no longer matches `held`.
    pub async fn fail(&self, held: &Task, failure: Failure) -> Result<Task, Error> {
        self.send_failure(failure.into_request(held)).await
    }

    pub(crate) async fn send_failure(&self, request: FailTaskRequest) -> Result<Task, Error> {
        let answer = self.write(request, NodeClient::fail_task).await?;
        self.nodes.warn_once(&answer.warnings);
        required_task(answer.task)
    }

    /// Cancels a task. If a submit returned `known`, the task is canceled even if it is running or dead by now.
    ///
    /// # Errors
    /// [`Error::NotFound`] if the task has finished. If another call returned `known`, also [`Error::LeaseLost`] or
    /// [`Error::NotFound`] if the task's attempt or state has changed. In that case, fetch the task again.
    pub async fn cancel(&self, known: &Task) -> Result<Task, Error> {
        let mut request = CancelTaskRequest::from(known);
        if let Origin::Submit | Origin::Collision { .. } = known.origin {
            (request.current_state, request.attempt) = Default::default();
        }
        let answer = self.write(request, NodeClient::cancel_task).await?;
        required_task(answer.task)
    }

    /// Extends the lease of a claimed task (a heartbeat), so that it expires after `lease` from now. The duration is
    /// rounded up to whole seconds.
    ///
    /// # Errors
    /// [`Error::LeaseLost`] or [`Error::NotFound`] if the task's attempt or state no longer matches `held`.
    pub async fn extend(&self, held: &Task, lease: Duration) -> Result<Task, Error> {
        let request = extend_request(held, lease);
        self.extend_with_timeout(request, Duration::MAX).await
    }

    /// Reports the progress of a claimed task, which is visible to clients that inspect the task.
    ///
    /// # Errors
    /// As [`Self::extend`].
    pub async fn report(&self, held: &Task, progress: Progress) -> Result<(), Error> {
        let request = progress_request(held, progress);
        self.extend_with_timeout(request, Duration::MAX)
            .await
            .map(drop)
    }

    /// Extends a lease or reports progress, retrying for at most `within`.
    pub(crate) async fn extend_with_timeout(
        &self,
        request: ExtendTaskRequest,
        within: Duration,
    ) -> Result<Task, Error> {
        let call = CallPolicy::write().with_timeout(within);
        let answer = self
            .nodes
            .call(&call, request, NodeClient::extend_task)
            .await?;
        required_task(answer.message.task)
    }

    /// Returns the names of the queues that contain live tasks.
    ///
    /// # Errors
    /// The errors of any [`Client`] call.
    pub async fn queues(&self) -> Result<Vec<String>, Error> {
        let request = GetQueuesRequest::default();
        let answer = self.read(request, NodeClient::get_queues).await?;
        Ok(answer.queues)
    }

    /// The live tasks of one queue, counted by state.
    ///
    /// # Errors
    /// The errors of any [`Client`] call.
    pub async fn counts_of(&self, queue: impl Into<String>) -> Result<StateCounts, Error> {
        let request = GetTaskStateCountsRequest {
            queue: queue.into(),
            ..Default::default()
        };
        let answer = self
            .read(request, NodeClient::get_task_state_counts)
            .await?;
        Ok(StateCounts {
            total: answer.count,
            states: answer.state_counts,
        })
    }

    /// The live tasks of each queue, counted by state.
    ///
    /// # Errors
    /// The errors of any [`Client`] call.
    pub async fn counts(&self) -> Result<BTreeMap<String, StateCounts>, Error> {
        let request = GetQueueAndStateCountsRequest::default();
        let answer = self
            .read(request, NodeClient::get_queue_and_state_counts)
            .await?;
        let of = |counts: proto::QueueAndStateCounts| StateCounts {
            total: counts.count,
            states: counts.state_counts,
        };
        let queues = answer.queue_and_state_counts.into_iter();
        Ok(queues.map(|(queue, counts)| (queue, of(counts))).collect())
    }
}

/// Extracts the task from a response. A response without a task means that the call had no effect.
fn required_task(answered: Option<proto::Task>) -> Result<Task, Error> {
    answered.ok_or(Error::NotFound)?.try_into()
}

pub(crate) fn submitted_task(task: proto::Task) -> Result<Task, Error> {
    let origin = Origin::Submit;
    Task::try_from(task).map(|task| Task { origin, ..task })
}
