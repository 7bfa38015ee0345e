//! Lets concurrent submits share a `SubmitEach` message for their first try.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use prost::Message;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};

use crate::Error;
use crate::error::{is_retryable, rejection};
use crate::placeholder::Placeholder;
use crate::proto::{
    KeyedSubmit, SubmitEachRequest, SubmitResult, SubmitTaskRequest, SubmitTaskResponse,
};
use crate::retry::{CallPolicy, NodeClient, Nodes};

/// Submits wait for a shared message only while this many messages are in flight. Fewer gain nothing by sharing.
const MAX_IN_FLIGHT: usize = 4;
/// How long they wait at most, so that a slow or stuck message doesn't hold them.
const MAX_WAIT: Duration = Duration::from_millis(5);
const MAX_SUBMITS: usize = 100;
/// Below nginx's default limit for a request.
const MAX_MESSAGE_BYTES: usize = 256 << 10;
/// A larger submit is sent alone.
const MAX_SUBMIT_BYTES: usize = 64 << 10;
/// How long submits are sent alone after a gateway has rejected `SubmitEach`.
const SHARE_AGAIN_AFTER: Duration = Duration::from_mins(5);

/// The submits of a client and its clones.
pub struct SharedSubmits {
    nodes: Arc<Nodes>,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    in_flight: usize,
    waiting: Vec<Waiting>,
    bytes: usize,
    /// Identifies the message that the waiting submits will share.
    message: u64,
    alone_until: Option<Instant>,
}

struct Waiting {
    submit: KeyedSubmit,
    reply: oneshot::Sender<FirstTry>,
}

/// How a submit continues.
enum FirstTry {
    /// The server has accepted or rejected the submit.
    Served(Box<SubmitResult>),
    /// The submit may have taken effect, and is retried after this delay.
    Failed(Status, Duration),
    /// The submit starts again on its own.
    Alone(Option<InFlight>),
}

/// Counts a message as in flight. Dropping it sends the submits that have waited in the meantime.
struct InFlight(Arc<SharedSubmits>);

impl Drop for InFlight {
    fn drop(&mut self) {
        let mut queue = self.0.lock();
        queue.in_flight -= 1;
        self.0.flush(queue);
    }
}

impl SharedSubmits {
    pub fn new(nodes: Arc<Nodes>) -> Self {
        Self {
            nodes,
            queue: Mutex::default(),
        }
    }

    /// Has the same effect and response as a retried `SubmitTask` call.
    pub async fn submit(
        self: &Arc<Self>,
        request: SubmitTaskRequest,
    ) -> Result<SubmitTaskResponse, Error> {
        let (policy, begin) = (CallPolicy::write(), Instant::now());
        let retry_for = self.nodes.options().retry_for;
        let (earlier_tries, _in_flight) = match self.first_try(&request, &policy).await {
            FirstTry::Served(result) => return into_response(*result, request),
            FirstTry::Alone(in_flight) => (0, in_flight),
            FirstTry::Failed(status, pause) if begin.elapsed() + pause >= retry_for => {
                return Err(Error::Unavailable {
                    tries: 1,
                    elapsed: begin.elapsed(),
                    last: Box::new(status),
                });
            }
            FirstTry::Failed(_, pause) => {
                sleep(pause).await;
                (1, None)
            }
        };
        let policy = policy.with_timeout(retry_for.saturating_sub(begin.elapsed()));
        let placeholder = Placeholder::new(std::slice::from_ref(&request));
        let policy = policy.with_header(placeholder.header());
        let rpc = NodeClient::submit_task;
        match self.nodes.call(&policy, request, rpc).await {
            Err(Error::Unavailable { tries, last, .. }) => Err(Error::Unavailable {
                tries: tries + earlier_tries,
                elapsed: begin.elapsed(),
                last,
            }),
            response => {
                let mut response = response?.message;
                placeholder.restore_payloads(response.task.as_mut_slice());
                Ok(response)
            }
        }
    }

    async fn first_try(
        self: &Arc<Self>,
        request: &SubmitTaskRequest,
        policy: &CallPolicy,
    ) -> FirstTry {
        // `SubmitEach` returns no payloads, and that of an existing task may differ from the request's.
        let may_exist = !request.unique_key.is_empty() || !request.uuid.is_empty();
        let bytes = request.encoded_len();
        if may_exist || bytes > MAX_SUBMIT_BYTES {
            return FirstTry::Alone(None);
        }
        let (message, mut reply) = match self.enqueue(request, policy, bytes) {
            Ok(waiting) => waiting,
            Err(in_flight) => return FirstTry::Alone(Some(in_flight)),
        };
        let mut replied = timeout(MAX_WAIT, &mut reply).await;
        if replied.is_err() {
            self.flush_if_unsent(message);
            replied = timeout(self.nodes.options().try_timeout() + MAX_WAIT, reply).await;
        }
        match replied {
            Ok(Ok(first_try)) => first_try,
            // The runtime that sends the message is blocked, or has shut down.
            _ => FirstTry::Alone(None),
        }
    }

    /// Adds a submit to the next message, unless it can be sent immediately.
    fn enqueue(
        self: &Arc<Self>,
        request: &SubmitTaskRequest,
        policy: &CallPolicy,
        bytes: usize,
    ) -> Result<(u64, oneshot::Receiver<FirstTry>), InFlight> {
        let mut queue = self.lock();
        while queue.bytes + bytes > MAX_MESSAGE_BYTES {
            self.flush(queue);
            queue = self.lock();
        }
        let is_rejected = queue.alone_until.is_some_and(|end| Instant::now() < end);
        if queue.in_flight < MAX_IN_FLIGHT || is_rejected {
            return Err(self.begin_message(&mut queue));
        }
        let submit = KeyedSubmit {
            task: Some(request.clone()),
            key: policy.key().to_owned(),
        };
        let (reply, replied) = oneshot::channel();
        queue.waiting.push(Waiting { submit, reply });
        queue.bytes += bytes;
        let message = queue.message;
        if queue.waiting.len() == MAX_SUBMITS {
            self.flush(queue);
        }
        Ok((message, replied))
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn begin_message(self: &Arc<Self>, queue: &mut Queue) -> InFlight {
        queue.in_flight += 1;
        InFlight(self.clone())
    }

    fn flush_if_unsent(self: &Arc<Self>, message: u64) {
        let queue = self.lock();
        if queue.message == message {
            self.flush(queue);
        }
    }

    fn flush(self: &Arc<Self>, mut queue: MutexGuard<'_, Queue>) {
        if queue.waiting.is_empty() {
            return;
        }
        let waiting = std::mem::take(&mut queue.waiting);
        queue.bytes = 0;
        queue.message += 1;
        let in_flight = self.begin_message(&mut queue);
        // Dropping `in_flight` takes the lock.
        drop(queue);
        // The caller's runtime may stop running as soon as its own submit has returned.
        let message = self.clone().send(waiting, in_flight);
        self.nodes.runtime.spawn(message);
    }

    /// Makes the first try of the submits that have not been canceled.
    async fn send(self: Arc<Self>, mut waiting: Vec<Waiting>, in_flight: InFlight) {
        waiting.retain(|each| !each.reply.is_closed());
        if waiting.len() < 2 {
            if let Some(only) = waiting.pop() {
                let _ = only.reply.send(FirstTry::Alone(Some(in_flight)));
            }
            return;
        }
        let parts = waiting.into_iter().map(|each| (each.submit, each.reply));
        let (submits, replies): (Vec<_>, Vec<_>) = parts.unzip();
        let node = self.nodes.preferred();
        let response = self.try_message(node, submits).await;
        match response.as_ref().map_err(Status::code) {
            Ok(_) => self.nodes.record_success(node),
            Err(Code::Unimplemented | Code::PermissionDenied) => {
                self.lock().alone_until = Some(Instant::now() + SHARE_AGAIN_AFTER);
            }
            Err(_) => {}
        }
        drop(in_flight);
        let mut results = response.map(Vec::into_iter);
        for reply in replies {
            let first_try = match results.as_mut().map(Iterator::next) {
                Ok(Some(result)) => match status_of(&result).filter(is_retryable) {
                    Some(status) => self.record_failure(node, status),
                    None => FirstTry::Served(Box::new(result)),
                },
                Err(status) if is_retryable(status) => self.record_failure(node, status.clone()),
                // The message may have been rejected for the sake of one submit.
                Ok(None) | Err(_) => FirstTry::Alone(None),
            };
            let _ = reply.send(first_try);
        }
    }

    async fn try_message(
        &self,
        node: usize,
        submits: Vec<KeyedSubmit>,
    ) -> Result<Vec<SubmitResult>, Status> {
        let (mut service, limit) = (self.nodes.client(node), self.nodes.options().try_timeout());
        let mut request = self.nodes.request(SubmitEachRequest { submits });
        request.set_timeout(limit);
        let response = service.submit_each(request);
        let response = self.nodes.try_once(node, limit, response).await?;
        Ok(response.into_inner().results)
    }

    fn record_failure(&self, node: usize, status: Status) -> FirstTry {
        let pause = self.nodes.record_failure(node, &status, 1);
        FirstTry::Failed(status, pause)
    }
}

fn status_of(result: &SubmitResult) -> Option<Status> {
    let code = Code::from(result.code);
    (code != Code::Ok).then(|| rejection(code, &result.message, &result.reason))
}

fn into_response(
    mut result: SubmitResult,
    request: SubmitTaskRequest,
) -> Result<SubmitTaskResponse, Error> {
    if let Some(status) = status_of(&result) {
        return Err(status.into());
    }
    if let Some(task) = &mut result.task {
        task.payload = request.payload;
    }
    Ok(SubmitTaskResponse {
        task: result.task,
        existing: result.existing,
        warnings: result.warnings,
    })
}
