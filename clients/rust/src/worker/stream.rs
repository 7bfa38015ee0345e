//! The worker's stream: tasks come over it, and their ends and heartbeats go back.
//!
//! The stream is opened again when it breaks, at another node if there is one. The session's name is the same, so the server
//! knows which tasks this worker has, and sends those again that never arrived. Acts without an answer are sent again, too:
//! they name their attempt, so each is done once.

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

use crate::proto::work_act::Act;
use crate::proto::{
    GetNextTaskRequest, WorkAct, WorkAnswer, WorkHello, WorkLease, WorkRequest, WorkResponse,
};
use crate::retry::Nodes;
use crate::{Error, Task};

/// A server that says nothing for this long is gone: a healthy one says something every ten seconds.
const SILENCE: Duration = Duration::from_secs(30);
/// How long opening a stream may take.
const OPENING: Duration = Duration::from_secs(5);

/// What comes from the server.
#[derive(Debug)]
pub enum ServerNews {
    /// A task for a free slot. The token is cancelled when the lease is lost.
    Task(Box<Task>, CancellationToken),
    /// There are no more tasks on their way, since the worker stops.
    Drained,
    /// The server refuses the worker's claim.
    Refused(Error),
    /// The server is older than worker streams.
    Unknown,
}

/// What the worker wants of the server.
enum Order {
    Act(Box<Act>, oneshot::Sender<WorkAnswer>),
    /// A slot is free again, which had this task.
    Free(Uuid),
    Drain,
}

/// A handle to the stream; clones share it. The stream ends with the last one.
#[derive(Clone)]
pub struct SessionStream {
    orders: mpsc::UnboundedSender<Order>,
    /// How long an act is tried.
    patience: Duration,
    takes_further_tasks: Arc<AtomicBool>,
    _open: Arc<DropGuard>,
}

impl SessionStream {
    /// Opens a stream that never brings more tasks than there are free slots.
    pub fn open(
        nodes: Arc<Nodes>,
        claim: GetNextTaskRequest,
        slots: u32,
    ) -> (Self, mpsc::UnboundedReceiver<ServerNews>) {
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

    /// Does an act, and waits for its answer. None if it has to go by a call.
    ///
    /// # Errors
    /// As the unary call. [`Error::Unavailable`] if there is no answer within `within` or the client's own limit.
    pub async fn act(&self, act: Act, within: Duration) -> Result<Option<WorkAnswer>, Error> {
        let (answer, answered) = oneshot::channel();
        let within = within.min(self.patience);
        // If the stream is gone, there is no answer.
        let _ = self.orders.send(Order::Act(Box::new(act), answer));
        let Ok(answer) = timeout(within, answered).await else {
            return Err(Error::Unavailable {
                tries: 1,
                elapsed: within,
                last: Box::new(Status::deadline_exceeded(
                    "no answer over the worker's stream",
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

    /// Whether there is no stream, and never will be: the server is older than these.
    pub fn is_closed(&self) -> bool {
        self.orders.is_closed()
    }

    /// Whether the cluster takes completions with several next tasks.
    pub fn takes_further_tasks(&self) -> bool {
        self.takes_further_tasks.load(Ordering::Relaxed)
    }

    /// The slot of this task is free again.
    pub fn free(&self, uuid: Uuid) {
        let _ = self.orders.send(Order::Free(uuid));
    }

    /// Asks for no more tasks. [`ServerNews::Drained`] follows the last one.
    pub fn drain(&self) {
        let _ = self.orders.send(Order::Drain);
    }
}

/// Whether the worker needs nothing more for the task of this act. A completion with a next task may have to wait for room.
fn is_last(act: &Act) -> bool {
    matches!(act, Act::Complete(complete) if complete.next_task.is_none())
}

/// The state that outlives a broken stream.
struct StreamSession {
    nodes: Arc<Nodes>,
    claim: GetNextTaskRequest,
    session: String,
    orders: mpsc::UnboundedReceiver<Order>,
    news: mpsc::UnboundedSender<ServerNews>,
    slots: i64,
    /// The tasks in the slots: their attempts, and who must know if the lease is lost.
    held: HashMap<Uuid, (i64, CancellationToken)>,
    unanswered: BTreeMap<i64, (Box<Act>, oneshot::Sender<WorkAnswer>)>,
    last_id: i64,
    is_draining: bool,
    takes_further_tasks: Arc<AtomicBool>,
}

impl StreamSession {
    async fn run(mut self) {
        let mut tries = 0;
        let (mut has_served, mut was_refused) = (false, false);
        loop {
            let (number, mut service) = self.nodes.first();
            let (requests, stream) = mpsc::unbounded_channel();
            // The receiver is in the call that follows.
            let _ = requests.send(self.hello());
            let opened = service.work(UnboundedReceiverStream::new(stream));
            let status = match timeout(OPENING, opened).await {
                Ok(Ok(response)) => {
                    let served = self.serve(&requests, response.into_inner(), number).await;
                    if served.has_spoken {
                        tries = 0;
                        has_served = true;
                    }
                    served.status
                }
                Ok(Err(status)) => status,
                Err(_) => Status::deadline_exceeded("the node did not answer in time"),
            };
            if let Code::InvalidArgument | Code::ResourceExhausted = status.code() {
                // An act that the server won't read would end each stream. In a call, it is refused alone.
                self.unanswered.clear();
            }
            let is_refused = match status.code() {
                Code::Unimplemented => {
                    let _ = self.news.send(ServerNews::Unknown);
                    return;
                }
                Code::InvalidArgument | Code::PermissionDenied => true,
                // While its token is being replaced, a worker may show the old one: it tries once more.
                Code::Unauthenticated => {
                    !self.nodes.has_new_token() && std::mem::replace(&mut was_refused, true)
                }
                _ => false,
            };
            if is_refused && !has_served {
                let _ = self.news.send(ServerNews::Refused(status.into()));
                return;
            }
            tries += 1;
            sleep(self.nodes.failed(number, &status, tries)).await;
        }
    }

    /// The first message: what this worker has, and what it wants.
    fn hello(&self) -> WorkRequest {
        let held = self.held.iter().map(|(uuid, (attempt, _))| WorkLease {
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

    /// A task whose completion is under way needs its slot no more: so the claim of the next one travels with it, and both cost
    /// the server one log entry. That holds for as many tasks as there are slots.
    fn free_slots(&self) -> i64 {
        let acts = self.unanswered.values().map(|(act, _)| &**act);
        let completed = acts.filter(|act| is_last(act)).count();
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
    ) -> Served {
        let mut served = Served {
            has_spoken: false,
            status: Status::unavailable("the node has ended the worker's stream"),
        };
        // How many tasks this stream has brought, and how many it was asked for.
        let (mut brought, mut credit) = (0, self.free_slots());
        let mut orders = Vec::new();
        loop {
            tokio::select! {
                biased;
                response = timeout(SILENCE, responses.message()) => match response {
                    Ok(Ok(Some(response))) => {
                        served.has_spoken = true;
                        self.nodes.answered(number);
                        brought += i64::try_from(response.tasks.len()).unwrap_or(i64::MAX);
                        let is_leaving = response.is_leaving;
                        if !self.take(response) || is_leaving {
                            return served;
                        }
                    }
                    Ok(Ok(None)) => return served,
                    Ok(Err(status)) => return Served { status, ..served },
                    Err(_) => return served,
                },
                count = self.orders.recv_many(&mut orders, 1000) => {
                    if count == 0 {
                        return served;
                    }
                    let mut request = WorkRequest::default();
                    for order in orders.drain(..) {
                        self.obey(order, &mut request);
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

    fn obey(&mut self, order: Order, request: &mut WorkRequest) {
        match order {
            Order::Act(act, answer) => {
                self.last_id += 1;
                request.acts.push(WorkAct {
                    id: self.last_id,
                    act: Some(Act::clone(&act)),
                    key: String::new(),
                });
                self.unanswered.insert(self.last_id, (act, answer));
            }
            Order::Free(uuid) => drop(self.held.remove(&uuid)),
            Order::Drain => {
                self.is_draining = true;
                request.drain = true;
            }
        }
    }

    /// Passes on what the server said. False if an act must be sent again, over the next stream.
    fn take(&mut self, response: WorkResponse) -> bool {
        if response.takes_further_tasks {
            self.takes_further_tasks.store(true, Ordering::Relaxed);
        }
        let mut is_served = true;
        for answer in response.answers {
            if let Code::Unavailable | Code::Unknown = Code::from(answer.code) {
                is_served = false;
            } else if let Some((_, waiter)) = self.unanswered.remove(&answer.id) {
                let _ = waiter.send(answer);
            }
        }
        for lost in response.lost {
            let uuid = Uuid::try_parse(&lost.uuid).unwrap_or_default();
            if let Some((attempt, lease)) = self.held.get(&uuid)
                && *attempt == lost.attempt
            {
                lease.cancel();
            }
        }
        for task in response.tasks {
            let Ok(task) = Task::try_from(task) else {
                tracing::warn!("the server sent a task without a valid uuid");
                continue;
            };
            let lease = CancellationToken::new();
            self.held.insert(task.uuid, (task.attempt, lease.clone()));
            let _ = self.news.send(ServerNews::Task(Box::new(task), lease));
        }
        if response.is_drained {
            let _ = self.news.send(ServerNews::Drained);
        }
        is_served
    }
}

/// How a stream ended.
struct Served {
    has_spoken: bool,
    status: Status,
}
