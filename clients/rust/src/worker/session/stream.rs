//! The worker's stream.
//!
//! All streams of a worker have the same session name, so the server redelivers tasks that never arrived. Operations
//! that received no response are resent. Each specifies its attempt, so it takes effect only once.

use std::error::Error as _;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout, timeout_at};
use tonic::codegen::tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::metadata::AsciiMetadataValue;
use tonic::{Code, Status};
use uuid::Uuid;

use super::{Operation, Session, Transport, abandoned, is_move};
use crate::Error;
use crate::error::{is_retryable, no_response, reason_header, rejection};
use crate::proto::work_act::Act;
use crate::proto::{
    AbandonedHandlers, GetTaskStateCountsRequest, WorkAct, WorkAnswer, WorkHello, WorkLease,
    WorkRequest, WorkResponse,
};

const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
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
    /// The last operation that is older than this stream.
    last_earlier_id: i64,
    delivered: usize,
    credit: usize,
    abandoned: AbandonedHandlers,
    allowed_slots: u32,
    /// Credit can only be withdrawn as a whole, by a drain. Only a new stream then delivers tasks again.
    has_withdrawn_credit: bool,
    is_drained: bool,
}

impl Position {
    /// Whether an operation frees its slot as soon as the server receives it.
    fn frees_slot(&self, id: i64, act: &Act) -> bool {
        match act {
            // A next task may have to wait for queue capacity.
            Act::Complete(done) => done.next_task.is_none(),
            // After a reconnect, a move may be rejected for its state, and the credit would claim its task again.
            Act::Update(update) => is_move(update) && id > self.last_earlier_id,
            _ => false,
        }
    }
}

/// Whether another node, or another connection with a new token, may serve the operation.
fn is_unserved(answer: &WorkAnswer) -> bool {
    use Code::{DeadlineExceeded, Unauthenticated, Unavailable, Unknown};
    let code = Code::from(answer.code);
    matches!(
        code,
        Unavailable | Unknown | DeadlineExceeded | Unauthenticated
    ) && answer.reason != "disk_full"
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
        if state.transport == Transport::Polling {
            return None;
        }
        let key = match act {
            Act::Update(update) => self.key_of(update),
            _ => String::new(),
        };
        let (act, (reply, answer)) = (act.clone(), oneshot::channel());
        state.last_id += 1;
        state
            .pending
            .insert(state.last_id, Operation { act, key, reply });
        self.changed.notify_one();
        Some((state.last_id, answer))
    }

    /// Serves one stream, and resets `tries` if the node has responded. Fails unless the stream has ended as planned, and
    /// with `Unimplemented` if the worker should poll.
    pub(super) async fn stream(&self, node: usize, tries: &mut u32) -> Result<(), Status> {
        let result = self.exchange_messages(node).await;
        let was_served = self.is_streaming();
        if was_served {
            (self.state().transport, *tries) = (Transport::Connecting, 0);
        }
        let code = result.as_ref().map_or_else(Status::code, |()| Code::Ok);
        if let Code::InvalidArgument | Code::ResourceExhausted | Code::OutOfRange = code {
            // An operation that the server can't accept would terminate every stream. As a unary call, it fails alone.
            self.state().pending.clear();
        }
        // A load balancer may then choose another node. After a timeout, the channel may still be connecting.
        if code != Code::DeadlineExceeded {
            self.client.nodes.reconnect(node);
        }
        match result {
            Err(status) if !was_served && self.is_blocked(node, &status).await => {
                Err(Status::unimplemented(status.message()))
            }
            result => result,
        }
    }

    /// Whether a node serves calls although its stream did not open, as behind a proxy that buffers whole requests.
    async fn is_blocked(&self, node: usize, status: &Status) -> bool {
        use Code::{DeadlineExceeded, Internal, ResourceExhausted, Unknown};
        // A status with a source comes from a broken connection.
        if !matches!(
            status.code(),
            DeadlineExceeded | Internal | ResourceExhausted | Unknown
        ) || status.source().is_some()
            || reason_header(status) == Some("message_too_large")
        {
            return false;
        }
        let request = GetTaskStateCountsRequest {
            queue: self.settings.claim.request.queue.clone(),
            ..Default::default()
        };
        let mut service = self.client.nodes.client(node);
        let probe = timeout(PROBE_TIMEOUT, service.get_task_state_counts(request)).await;
        probe.is_ok_and(|response| !response.is_err_and(|status| is_retryable(&status)))
    }

    async fn exchange_messages(&self, node: usize) -> Result<(), Status> {
        let nodes = &self.client.nodes;
        let mut position = Position {
            abandoned: self.abandoned_handlers(),
            ..Position::default()
        };
        position.last_earlier_id = self.state().last_id;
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
                response = timeout_at(heard_at + self.settings.idle_timeout, responses.message()) => {
                    let response = response.map_err(|_| no_response())??.ok_or_else(closed)?;
                    nodes.record_success(node);
                    let now = Instant::now();
                    if now - heard_at > self.settings.lease {
                        doubt_until = now + DOUBT_PERIOD;
                    }
                    heard_at = now;
                    let unused_credit = position.credit.saturating_sub(position.delivered);
                    position.delivered += response.tasks.len();
                    position.is_drained |= response.is_drained;
                    let is_leaving = response.is_leaving;
                    self.handle_response(node, response, unused_credit, now < doubt_until)?;
                    if is_leaving {
                        nodes.prefer_next(node);
                        return Ok(());
                    }
                }
                () = self.changed.notified() => {
                    let request = self.next_request(&mut position);
                    if request != WorkRequest::default() {
                        let _ = requests.send(request);
                    }
                }
            }
            if position.is_drained && self.resumes_claims() {
                return Ok(());
            }
        }
    }

    /// A new stream would resend pending operations, so it waits for their responses.
    fn resumes_claims(&self) -> bool {
        !self.stopping.is_cancelled() && self.free_capacity() > 0 && self.state().pending.is_empty()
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
        for (&id, operation) in state.pending.range(position.last_id + 1..) {
            if request.acts.len() == MAX_OPERATIONS_PER_REQUEST {
                self.changed.notify_one();
                break;
            }
            let (act, key) = (Some(operation.act.clone()), operation.key.clone());
            request.acts.push(WorkAct { id, act, key });
            position.last_id = id;
        }

        // The credit for the next task is sent with an outcome, so the server needs only one log entry for both.
        let pending = state.pending.iter();
        let completing = pending.filter(|(id, each)| position.frees_slot(**id, &each.act));
        let slots = self.settings.allowed_slots();
        let prefetch = self
            .settings
            .prefetch
            .filter(|_| slots == self.settings.concurrency);
        let capacity = (capacity + prefetch.unwrap_or(0)) as usize;
        let allowance = match state.has_prefetched {
            true => capacity + MAX_AUTO_PREFETCH,
            false => capacity,
        };
        // The subtraction comes last, because prefetched tasks can exceed the capacity.
        let credit = (position.delivered + capacity + completing.count().min(allowance))
            .saturating_sub(state.held.len());
        let is_lowered = slots < std::mem::replace(&mut position.allowed_slots, slots);
        if is_lowered && credit.max(position.delivered) < position.credit {
            (position.has_withdrawn_credit, request.drain) = (true, true);
        }
        if credit > position.credit && slots > 0 && !position.has_withdrawn_credit {
            position.credit = credit;
            request.credit = position.credit as i64;
        }
        request.drain |= self.stopping.is_cancelled();
        request
    }

    /// Fails if the node has not served an operation.
    fn handle_response(
        &self,
        node: usize,
        response: WorkResponse,
        unused_credit: usize,
        follows_silence: bool,
    ) -> Result<(), Status> {
        if !response.capabilities.is_empty() {
            self.set_capabilities(&response.capabilities);
        }
        let mut tasks = response.tasks.iter();
        let is_late =
            follows_silence && tasks.any(|task| task.reports_handler && !task.is_reserved);
        self.receive(response.tasks, unused_credit, is_late);
        if response.is_drained && self.stopping.is_cancelled() {
            self.drained.cancel();
        }

        let nodes = &self.client.nodes;
        for answer in &response.answers {
            nodes.warn_once(&answer.warnings);
        }

        let mut state = self.state();
        (state.transport, state.was_accepted) = (Transport::Streaming, true);
        for lease in response.lost {
            let uuid = Uuid::try_parse(&lease.uuid).unwrap_or_default();
            state.lose((uuid, lease.attempt), lease.exceeded_time_limit);
        }

        // A node may accept the stream, and then fail every operation.
        let is_proven = !response.answers.is_empty() || state.pending.is_empty();
        let mut failure = None;
        for answer in response.answers {
            if is_unserved(&answer) {
                failure = Some(Status::new(answer.code.into(), answer.message));
            } else if let Some(operation) = state.pending.remove(&answer.id) {
                let _ = operation.reply.send(answer);
            }
        }
        drop(state);

        if let Some(status) = failure {
            tracing::warn!(reason = ?status.message(), "an operation failed; retrying");
            return Err(status);
        }
        if is_proven {
            nodes.report_connected(node);
        }
        Ok(())
    }
}
