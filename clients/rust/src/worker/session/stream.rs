//! The worker's stream.
//!
//! All streams of a worker have the same session name, so the server redelivers tasks that never arrived. Operations
//! that received no response are resent. Each specifies its attempt, so it takes effect only once.

use std::convert::Infallible;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout, timeout_at};
use tonic::codegen::tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::metadata::AsciiMetadataValue;
use tonic::{Code, Status};
use uuid::Uuid;

use super::{Session, Transport, abandoned};
use crate::Error;
use crate::error::{no_response, rejection};
use crate::proto::work_act::Act;
use crate::proto::{
    AbandonedHandlers, WorkAct, WorkAnswer, WorkHello, WorkLease, WorkRequest, WorkResponse,
};

/// A server that sends nothing for this long is considered down. A healthy server sends a message every ten seconds.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// After a silence of a whole lease, the process or the connection may have stalled. The leases of the tasks that arrive
/// within this time are confirmed before they start.
const DOUBT_PERIOD: Duration = Duration::from_secs(1);
const MAX_OPERATIONS_PER_REQUEST: usize = 1000;
/// The maximum number of tasks that the server delivers beyond the credit.
const MAX_AUTO_PREFETCH: usize = 1000;

/// What one stream has carried so far.
#[derive(Default)]
struct Position {
    last_id: i64,
    delivered: usize,
    credit: usize,
    abandoned: AbandonedHandlers,
}

impl Session {
    /// Returns `None` if the operation must be sent as a unary call instead.
    pub(super) async fn send_on_stream(
        &self,
        act: &Act,
        within: Duration,
    ) -> Option<Result<WorkAnswer, Error>> {
        let within = within.min(self.client.nodes.options().retry_for);
        let (id, answer) = self.enqueue(act)?;
        let Ok(answer) = timeout(within, answer).await else {
            self.state().pending.remove(&id);
            return Some(Err(Error::Unavailable {
                tries: 1,
                elapsed: within,
                last: Box::new(no_response()),
            }));
        };
        answer.ok().map(|answer| match Code::from(answer.code) {
            Code::Ok => Ok(answer),
            Code::NotFound if answer.reason != "dependency_not_found" => Err(Error::NotFound),
            code => Err(rejection(code, answer.message, &answer.reason).into()),
        })
    }

    fn enqueue(&self, act: &Act) -> Option<(i64, oneshot::Receiver<WorkAnswer>)> {
        let state = &mut *self.state();
        match state.transport {
            Transport::Polling => return None,
            // An update needs a call's idempotency key.
            _ if matches!(act, Act::Update(_)) => return None,
            _ => state.last_id += 1,
        }
        let (reply, answer) = oneshot::channel();
        state.pending.insert(state.last_id, (act.clone(), reply));
        self.changed.notify_one();
        Some((state.last_id, answer))
    }

    /// Serves one stream, and returns why it ended. Resets `tries` if the node has responded.
    pub(super) async fn stream(&self, node: usize, tries: &mut u32) -> Status {
        let Err(status) = self.exchange_messages(node).await;
        let mut state = self.state();
        if state.transport == Transport::Streaming {
            (state.transport, *tries) = (Transport::Connecting, 0);
        }
        if let Code::InvalidArgument | Code::ResourceExhausted | Code::OutOfRange = status.code() {
            // An operation that the server can't accept would terminate every stream. As a unary call, it fails alone.
            state.pending.clear();
        }
        status
    }

    async fn exchange_messages(&self, node: usize) -> Result<Infallible, Status> {
        let nodes = &self.client.nodes;
        let mut position = Position {
            abandoned: self.abandoned_handlers(),
            ..Position::default()
        };
        let (requests, outgoing) = mpsc::unbounded_channel();
        // Errors in sending are ignored, because the responses show why a stream has ended.
        let _ = requests.send(WorkRequest {
            hello: Some(self.hello()),
            ..self.next_request(&mut position)
        });
        let mut request = nodes.request(UnboundedReceiverStream::new(outgoing));
        let prefetch = match self.settings.prefetch {
            Some(tasks) => AsciiMetadataValue::from(tasks),
            None => AsciiMetadataValue::from_static("auto"),
        };
        request.metadata_mut().insert("corndogs-prefetch", prefetch);
        if let Some((name, value)) = abandoned::header(position.abandoned) {
            request.metadata_mut().insert(name, value);
        }
        let (mut heard_at, mut doubt_until) = (Instant::now(), Instant::now());
        let mut service = nodes.client(node);
        let opened = nodes.try_once(node, OPEN_TIMEOUT, service.work(request));
        let mut responses = opened.await?.into_inner();

        let closed = || Status::unavailable("the node closed the worker stream");
        loop {
            tokio::select! {
                biased;
                response = timeout_at(heard_at + IDLE_TIMEOUT, responses.message()) => {
                    let response = response.map_err(|_| no_response())??.ok_or_else(closed)?;
                    nodes.record_success(node);
                    let now = Instant::now();
                    if now - heard_at > self.settings.lease {
                        doubt_until = now + DOUBT_PERIOD;
                    }
                    heard_at = now;
                    let unused_credit = position.credit.saturating_sub(position.delivered);
                    position.delivered += response.tasks.len();
                    if !self.handle_response(response, unused_credit, now < doubt_until) {
                        return Err(closed());
                    }
                }
                () = self.changed.notified() => {
                    let request = self.next_request(&mut position);
                    if request != WorkRequest::default() {
                        let _ = requests.send(request);
                    }
                }
            }
        }
    }

    fn hello(&self) -> WorkHello {
        let lease = |&(uuid, attempt): &(Uuid, i64)| WorkLease {
            uuid: uuid.to_string(),
            attempt,
            ..WorkLease::default()
        };
        let state = self.state();
        let held = state.held.keys().chain(&state.abandoned);
        WorkHello {
            claim: Some(self.settings.claim.request.clone()),
            held: held.map(lease).collect(),
            session: self.name.clone(),
        }
    }

    fn next_request(&self, position: &mut Position) -> WorkRequest {
        let (abandoned, capacity) = (self.abandoned_handlers(), self.usable_capacity());
        let (state, mut request) = (self.state(), WorkRequest::default());
        if abandoned != position.abandoned {
            (position.abandoned, request.abandoned) = (abandoned, Some(abandoned));
        }
        for (&id, (act, _)) in state.pending.range(position.last_id + 1..) {
            if request.acts.len() == MAX_OPERATIONS_PER_REQUEST {
                self.changed.notify_one();
                break;
            }
            let (act, key) = (Some(act.clone()), String::new());
            request.acts.push(WorkAct { id, act, key });
            position.last_id = id;
        }

        // The credit for the next task is sent with a completion, so the server needs only one log entry for both. This
        // excludes completions with a next task, which may have to wait for queue capacity.
        let is_final = |act: &Act| matches!(act, Act::Complete(done) if done.next_task.is_none());
        let completing = state.pending.values().filter(|(act, _)| is_final(act));
        let capacity = (capacity + self.settings.prefetch.unwrap_or(0)) as usize;
        let allowance = match state.has_prefetched {
            true => capacity + MAX_AUTO_PREFETCH,
            false => capacity,
        };
        // The subtraction comes last, because prefetched tasks can exceed the capacity.
        let credit = (position.delivered + capacity + completing.count().min(allowance))
            .saturating_sub(state.held.len());
        if credit > position.credit {
            position.credit = credit;
            request.credit = position.credit as i64;
        }
        request.drain = self.stopping.is_cancelled();
        request
    }

    /// Returns false if the worker must reconnect.
    fn handle_response(
        &self,
        response: WorkResponse,
        unused_credit: usize,
        follows_silence: bool,
    ) -> bool {
        if !response.capabilities.is_empty() {
            self.set_capabilities(&response.capabilities);
        }
        let mut tasks = response.tasks.iter();
        let is_late =
            follows_silence && tasks.any(|task| task.reports_handler && !task.is_reserved);
        self.receive(response.tasks, unused_credit, is_late);
        if response.is_drained {
            self.drained.cancel();
        }

        let mut state = self.state();
        (state.transport, state.was_accepted) = (Transport::Streaming, true);
        for lease in response.lost {
            let uuid = Uuid::try_parse(&lease.uuid).unwrap_or_default();
            state.lose((uuid, lease.attempt), lease.exceeded_time_limit);
        }

        let mut failure = None;
        for answer in response.answers {
            self.client.nodes.warn_once(&answer.warnings);
            let is_unserved = matches!(Code::from(answer.code), Code::Unavailable | Code::Unknown);
            if is_unserved && answer.reason != "disk_full" {
                failure = Some(answer.message);
            } else if let Some((_, reply)) = state.pending.remove(&answer.id) {
                let _ = reply.send(answer);
            }
        }
        if let Some(reason) = &failure {
            tracing::warn!(?reason, "an operation failed; retrying");
        }
        failure.is_none() && !response.is_leaving
    }
}
