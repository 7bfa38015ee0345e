//! The worker's stream, which delivers tasks and carries their completions and heartbeats back to the server.
//!
//! A broken stream is reopened, on another node if there is one. The session name stays the same, so the server knows
//! which tasks this worker holds, and redelivers those that never arrived. Operations that received no response are
//! resent too. Each specifies its attempt, so it takes effect only once.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::codegen::tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Code, Status, Streaming};
use uuid::Uuid;

use crate::error::retry_after;
use crate::proto::work_act::Act;
use crate::proto::{
    GetNextTaskRequest, WorkAct, WorkAnswer, WorkHello, WorkLease, WorkRequest, WorkResponse,
};
use crate::retry::Nodes;
use crate::{Error, Task};

/// A server that sends nothing for this long is considered down. A healthy server sends a message every ten seconds.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum request size. A larger request could terminate the stream.
pub const MAX_REQUEST_BYTES: usize = 4 << 20;
/// How long opening a stream may take.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);

/// An event from the server.
#[derive(Debug)]
pub enum StreamEvent {
    /// A task for a free slot. The token is cancelled when the lease is lost.
    Task(Box<Task>, CancellationToken),
    /// The worker is shutting down, and no more tasks are in transit.
    Drained,
    /// The server rejected the worker's claim.
    Refused(Error),
    /// The server is too old to support worker streams.
    Unknown,
}

/// A request from the worker to its stream.
enum StreamCommand {
    Act(Box<Act>, oneshot::Sender<WorkAnswer>),
    /// The slot that held this task is free again.
    Free(Uuid, i64),
    Drain,
}

/// A handle to the stream. Clones share the stream, which closes when the last one is dropped.
#[derive(Clone)]
pub struct StreamHandle {
    orders: mpsc::UnboundedSender<StreamCommand>,
    /// How long an operation is retried.
    patience: Duration,
    takes_further_tasks: Arc<AtomicBool>,
    _open: Arc<DropGuard>,
}

impl StreamHandle {
    /// Opens a stream that never delivers more tasks than there are free slots.
    pub fn open(
        nodes: Arc<Nodes>,
        claim: GetNextTaskRequest,
        slots: u32,
    ) -> (Self, mpsc::UnboundedReceiver<StreamEvent>) {
        let (orders, ordered) = mpsc::unbounded_channel();
        let (tell, news) = mpsc::unbounded_channel();
        let open = CancellationToken::new();
        let patience = nodes.options().retry_for;
        let takes_further_tasks = Arc::default();
        let line = StreamSession {
            takes_further_tasks: Arc::clone(&takes_further_tasks),
            nodes,
            claim,
            session: Uuid::new_v4().to_string(),
            orders: ordered,
            news: tell,
            slots: slots.into(),
            held: HashMap::new(),
            unanswered: BTreeMap::new(),
            last_id: 0,
            is_draining: false,
        };
        let closed = open.clone();
        tokio::spawn(async move { closed.run_until_cancelled(line.run()).await });
        let link = Self {
            orders,
            patience,
            takes_further_tasks,
            _open: Arc::new(open.drop_guard()),
        };
        (link, news)
    }

    /// Sends an operation and waits for its response. Returns `None` if the operation must be sent as a unary call
    /// instead.
    ///
    /// # Errors
    /// As the unary call. [`Error::Unavailable`] if there is no response within `within` or the client's own limit.
    pub async fn send_operation(
        &self,
        act: Act,
        within: Duration,
    ) -> Result<Option<WorkAnswer>, Error> {
        let (answer, answered) = oneshot::channel();
        let within = within.min(self.patience);
        // If the stream has closed, there is no response.
        let _ = self.orders.send(StreamCommand::Act(Box::new(act), answer));
        let Ok(answer) = timeout(within, answered).await else {
            return Err(Error::Unavailable {
                tries: 1,
                elapsed: within,
                last: Box::new(Status::deadline_exceeded(
                    "no response on the worker stream",
                )),
            });
        };
        let Ok(answer) = answer else {
            return Ok(None);
        };
        match Code::from(answer.code) {
            Code::Ok => Ok(Some(answer)),
            Code::NotFound => Err(Error::NotFound),
            code => Err(Status::new(code, answer.message).into()),
        }
    }

    /// Whether the stream is permanently closed, because the server is too old to support streams.
    pub fn is_closed(&self) -> bool {
        self.orders.is_closed()
    }

    /// Whether the cluster accepts completions with several next tasks.
    pub fn supports_further_tasks(&self) -> bool {
        self.takes_further_tasks.load(Ordering::Relaxed)
    }

    /// Frees this task's slot.
    pub fn free_slot(&self, uuid: Uuid, attempt: i64) {
        let _ = self.orders.send(StreamCommand::Free(uuid, attempt));
    }

    /// Asks the server to stop delivering tasks. [`StreamEvent::Drained`] follows the last task.
    pub fn drain(&self) {
        let _ = self.orders.send(StreamCommand::Drain);
    }
}

/// Whether this operation is the last that the worker needs for its task. A completion with a next task may have to
/// wait for queue capacity.
fn is_final_operation(act: &Act) -> bool {
    matches!(act, Act::Complete(complete) if complete.next_task.is_none())
}

/// The state that outlives a broken stream.
struct StreamSession {
    nodes: Arc<Nodes>,
    claim: GetNextTaskRequest,
    session: String,
    orders: mpsc::UnboundedReceiver<StreamCommand>,
    news: mpsc::UnboundedSender<StreamEvent>,
    slots: i64,
    /// The attempts in the slots, each with the token to cancel if its lease is lost. A task's next attempt can arrive
    /// before the previous one has freed its slot.
    held: HashMap<(Uuid, i64), CancellationToken>,
    unanswered: BTreeMap<i64, (Box<Act>, oneshot::Sender<WorkAnswer>)>,
    last_id: i64,
    is_draining: bool,
    takes_further_tasks: Arc<AtomicBool>,
}

impl StreamSession {
    async fn run(mut self) {
        let mut tries = 0;
        let mut has_served = false;
        loop {
            let (number, mut service) = self.nodes.preferred_node();
            let (requests, stream) = mpsc::unbounded_channel();
            // This can't fail, because the receiver is passed to the call below.
            let _ = requests.send(self.hello_request());
            let opened = service.work(self.nodes.request(UnboundedReceiverStream::new(stream)));
            let status = match timeout(OPEN_TIMEOUT, opened).await {
                Ok(Ok(response)) if retry_after(response.metadata()).is_some() => {
                    Status::with_metadata(Code::Unavailable, "throttled", response.into_parts().0)
                }
                Ok(Ok(response)) => {
                    let served = self.serve(&requests, response.into_inner(), number).await;
                    if served.has_spoken {
                        tries = 0;
                        has_served = true;
                    }
                    served.status
                }
                Ok(Err(status)) => status,
                Err(_) => Status::deadline_exceeded("the node did not respond in time"),
            };
            if let Code::InvalidArgument | Code::ResourceExhausted | Code::OutOfRange =
                status.code()
            {
                // An operation that the server can't accept would terminate every stream. As a unary call, it fails on
                // its own.
                self.unanswered.clear();
            }
            let is_refused = match status.code() {
                Code::Unimplemented => {
                    let _ = self.news.send(StreamEvent::Unknown);
                    return;
                }
                Code::InvalidArgument | Code::PermissionDenied => true,
                // Either the token or the server's access file may change, so the worker keeps trying.
                Code::Unauthenticated => {
                    self.nodes.reload_token();
                    false
                }
                _ => false,
            };
            if is_refused && !has_served {
                let _ = self.news.send(StreamEvent::Refused(status.into()));
                return;
            }
            tries += 1;
            sleep(self.nodes.record_failure(number, &status, tries)).await;
        }
    }

    /// Builds the first message, which lists the tasks that the worker holds and specifies what it claims.
    fn hello_request(&self) -> WorkRequest {
        let held = self.held.keys().map(|(uuid, attempt)| WorkLease {
            uuid: uuid.to_string(),
            attempt: *attempt,
        });
        let acts = self.unanswered.iter().map(|(id, (act, _))| WorkAct {
            id: *id,
            act: Some(Act::clone(act)),
            key: String::new(),
        });
        WorkRequest {
            hello: Some(WorkHello {
                claim: Some(self.claim.clone()),
                held: held.collect(),
                session: self.session.clone(),
            }),
            credit: self.free_slots(),
            acts: acts.collect(),
            drain: self.is_draining,
        }
    }

    /// A task whose completion is pending no longer needs its slot. The claim for the next task is therefore sent with
    /// the completion, and the server needs only one log entry for both. This applies to at most as many tasks as there
    /// are slots.
    fn free_slots(&self) -> i64 {
        let acts = self.unanswered.values().map(|(act, _)| &**act);
        let completed = acts.filter(|act| is_final_operation(act)).count();
        let count = |tasks: usize| i64::try_from(tasks).unwrap_or(i64::MAX);
        let free = self.slots + count(completed).min(self.slots);
        free.saturating_sub(count(self.held.len())).max(0)
    }

    /// Serves one stream until it ends.
    async fn serve(
        &mut self,
        requests: &mpsc::UnboundedSender<WorkRequest>,
        mut responses: Streaming<WorkResponse>,
        number: usize,
    ) -> StreamEnd {
        let mut served = StreamEnd {
            has_spoken: false,
            status: Status::unavailable("the node closed the worker stream"),
        };
        // The number of tasks that this stream has delivered, and the credit granted to it.
        let (mut brought, mut credit) = (0, self.free_slots());
        let mut orders = Vec::new();
        loop {
            tokio::select! {
                biased;
                response = timeout(IDLE_TIMEOUT, responses.message()) => match response {
                    Ok(Ok(Some(response))) => {
                        served.has_spoken = true;
                        self.nodes.record_success(number);
                        brought += i64::try_from(response.tasks.len()).unwrap_or(i64::MAX);
                        let is_leaving = response.is_leaving;
                        if !self.handle_response(response) || is_leaving {
                            return served;
                        }
                    }
                    Ok(Ok(None)) => return served,
                    Ok(Err(status)) => return StreamEnd { status, ..served },
                    Err(_) => return served,
                },
                count = self.orders.recv_many(&mut orders, 1000) => {
                    if count == 0 {
                        return served;
                    }
                    let mut request = WorkRequest::default();
                    for order in orders.drain(..) {
                        self.handle_command(order, &mut request);
                    }
                    let wanted = brought + self.free_slots();
                    if wanted > credit {
                        credit = wanted;
                        request.credit = credit;
                    }
                    let says_nothing = request == WorkRequest::default();
                    if !says_nothing && requests.send(request).is_err() {
                        return served;
                    }
                }
            }
        }
    }

    fn handle_command(&mut self, order: StreamCommand, request: &mut WorkRequest) {
        match order {
            StreamCommand::Act(act, answer) => {
                self.last_id += 1;
                request.acts.push(WorkAct {
                    id: self.last_id,
                    act: Some(Act::clone(&act)),
                    key: String::new(),
                });
                self.unanswered.insert(self.last_id, (act, answer));
            }
            StreamCommand::Free(uuid, attempt) => drop(self.held.remove(&(uuid, attempt))),
            StreamCommand::Drain => {
                self.is_draining = true;
                request.drain = true;
            }
        }
    }

    /// Dispatches a response from the server. Returns false if an operation must be resent on the next stream.
    fn handle_response(&mut self, response: WorkResponse) -> bool {
        if response.takes_further_tasks {
            self.takes_further_tasks.store(true, Ordering::Relaxed);
        }
        let mut is_served = true;
        for answer in response.answers {
            self.nodes.warn_once(&answer.warnings);
            if let Code::Unavailable | Code::Unknown = Code::from(answer.code) {
                if is_served {
                    tracing::warn!(reason = ?answer.message, "an operation failed; retrying");
                }
                is_served = false;
            } else if let Some((_, waiter)) = self.unanswered.remove(&answer.id) {
                let _ = waiter.send(answer);
            }
        }
        for lost in response.lost {
            let uuid = Uuid::try_parse(&lost.uuid).unwrap_or_default();
            if let Some(lease) = self.held.get(&(uuid, lost.attempt)) {
                lease.cancel();
            }
        }
        for task in response.tasks {
            let Ok(task) = Task::try_from(task) else {
                tracing::warn!("the server sent a task without a valid uuid");
                continue;
            };
            let lease = CancellationToken::new();
            self.held.insert((task.uuid, task.attempt), lease.clone());
            let _ = self.news.send(StreamEvent::Task(Box::new(task), lease));
        }
        if response.is_drained {
            let _ = self.news.send(StreamEvent::Drained);
        }
        is_served
    }
}

/// How a stream ended.
struct StreamEnd {
    has_spoken: bool,
    status: Status,
}
