//! A worker stream that the workers of one connection share.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use corndogs_clock::background;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::cli::connection::client::TaskService;
use crate::clock;
use crate::proto::v1alpha1::{
    GetNextTaskRequest, Task, WorkAct, WorkAnswer, WorkHello, WorkLease, WorkRequest, WorkResponse,
    work_act::Act,
};

/// The maximum number of worker operations in one message.
const MAX_OPERATIONS_PER_MESSAGE: usize = 500;
/// How often an idle worker checks whether a task can still arrive.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The workers' end of the stream.
#[derive(Debug)]
pub struct BenchStream {
    asks: mpsc::UnboundedSender<WorkerRequest>,
    /// Why the stream ended.
    end: Arc<OnceLock<Status>>,
}

/// A request from a worker to the stream driver.
enum WorkerRequest {
    Act(Box<Act>, oneshot::Sender<WorkAnswer>),
    Task(oneshot::Sender<Task>),
    /// A worker has stopped waiting for a task.
    NoTask,
}

impl BenchStream {
    /// Opens a stream that claims the tasks which match `claim`.
    pub async fn open(service: TaskService, claim: GetNextTaskRequest) -> Result<Self, Status> {
        let (asks, asked) = mpsc::unbounded_channel();
        let end = Arc::new(OnceLock::new());
        let mut link = StreamDriver::open(service, claim).await?;
        let why = end.clone();
        background::spawn(async move {
            if let Err(status) = link.run(asked).await {
                // Workers read the status once the driver is dropped, which closes their response channels.
                let _ = why.set(status);
            }
        });
        Ok(Self { asks, end })
    }

    /// Performs a worker operation. Returns false if no task matches.
    pub async fn execute(&self, act: Act) -> Result<bool, Status> {
        let (worker, answer) = oneshot::channel();
        let asked = self.asks.send(WorkerRequest::Act(Box::new(act), worker));
        asked.map_err(|_| self.end_status())?;
        let answer = answer.await.map_err(|_| self.end_status())?;
        match tonic::Code::from(answer.code) {
            tonic::Code::Ok => Ok(true),
            tonic::Code::NotFound => Ok(false),
            code => Err(Status::new(code, answer.message)),
        }
    }

    /// Waits for a task. Returns `None` once no further task can arrive.
    pub async fn claim(&self, may_come: impl Fn() -> bool) -> Result<Option<Task>, Status> {
        let (worker, mut task) = oneshot::channel();
        let asked = self.asks.send(WorkerRequest::Task(worker));
        asked.map_err(|_| self.end_status())?;
        loop {
            match tokio::time::timeout(POLL_INTERVAL, &mut task).await {
                Ok(task) => return task.map(Some).map_err(|_| self.end_status()),
                Err(_) if may_come() => {}
                Err(_) => {
                    drop(task);
                    // Ignore a send error: a closed stream delivers no tasks either.
                    let _ = self.asks.send(WorkerRequest::NoTask);
                    return Ok(None);
                }
            }
        }
    }

    fn end_status(&self) -> Status {
        let why = self.end.get().cloned();
        why.unwrap_or_else(|| Status::unknown("the stream has ended"))
    }
}

/// Owns the stream to the server, and tracks the workers that are waiting for responses or tasks.
struct StreamDriver {
    service: TaskService,
    hello: WorkHello,
    requests: mpsc::Sender<WorkRequest>,
    responses: Streaming<WorkResponse>,
    /// The next message to send.
    next: WorkRequest,
    last_id: i64,
    acting: HashMap<i64, (Option<String>, oneshot::Sender<WorkAnswer>)>,
    claiming: VecDeque<oneshot::Sender<Task>>,
    /// Tasks that arrived after their workers had stopped waiting.
    spare: VecDeque<Task>,
    /// The number of tasks requested on this stream. `came` is the number received.
    credit: i64,
    came: i64,
    /// The attempt number of each task that is not yet completed.
    held: HashMap<String, i64>,
    is_leaving: bool,
}

impl StreamDriver {
    async fn open(service: TaskService, claim: GetNextTaskRequest) -> Result<Self, Status> {
        let hello = WorkHello {
            claim: Some(claim),
            held: Vec::new(),
            session: clock::random_uuid().to_string(),
        };
        let (requests, responses) = handshake(&service, hello.clone()).await?;
        Ok(Self {
            service,
            hello,
            requests,
            responses,
            next: WorkRequest::default(),
            last_id: 0,
            acting: HashMap::new(),
            claiming: VecDeque::new(),
            spare: VecDeque::new(),
            credit: 0,
            came: 0,
            held: HashMap::new(),
            is_leaving: false,
        })
    }

    /// Serves the workers until they have all exited, or the stream ends.
    async fn run(
        &mut self,
        mut asks: mpsc::UnboundedReceiver<WorkerRequest>,
    ) -> Result<(), Status> {
        let mut asked = Vec::new();
        loop {
            // Reconnect only once every operation that was sent has received its response.
            if self.is_leaving && self.acting.len() == self.next.acts.len() {
                self.reconnect().await?;
            }
            let has_room = self.next.acts.len() < MAX_OPERATIONS_PER_MESSAGE;
            let is_due = !self.next.acts.is_empty() || self.next.credit > 0;
            let requests = self.requests.clone();
            tokio::select! {
                count = asks.recv_many(&mut asked, MAX_OPERATIONS_PER_MESSAGE), if has_room => match count {
                    0 => return Ok(()),
                    _ => asked.drain(..).for_each(|ask| self.handle_request(ask)),
                },
                Ok(room) = requests.reserve(), if is_due && !self.is_leaving => {
                    room.send(std::mem::take(&mut self.next));
                }
                response = self.responses.message() => match response? {
                    Some(response) => self.handle_response(response),
                    None => return Err(Status::unknown("the server closed the stream")),
                },
            }
        }
    }

    fn handle_request(&mut self, ask: WorkerRequest) {
        match ask {
            WorkerRequest::Act(act, worker) => {
                self.last_id += 1;
                let id = self.last_id;
                let ends = match &*act {
                    Act::Complete(complete) => Some(complete.uuid.clone()),
                    _ => None,
                };
                self.acting.insert(id, (ends, worker));
                self.next.acts.push(WorkAct {
                    id,
                    act: Some(*act),
                    key: String::new(),
                });
            }
            WorkerRequest::Task(worker) => {
                self.claiming.push_back(worker);
                self.dispatch_tasks();
            }
            WorkerRequest::NoTask => {
                self.claiming.retain(|worker| !worker.is_closed());
                // A task delivered here now would be unavailable to other workers, and only a new stream revokes
                // credit.
                self.is_leaving |= self.claiming.is_empty() && self.credit > self.came;
            }
        }
    }

    /// Hands spare tasks to waiting workers, and requests one more task for each worker that is still waiting.
    fn dispatch_tasks(&mut self) {
        self.claiming.retain(|worker| !worker.is_closed());
        while let Some(task) = self.spare.pop_front() {
            let Some(worker) = self.claiming.pop_front() else {
                self.spare.push_front(task);
                return;
            };
            if let Err(task) = worker.send(task) {
                self.spare.push_front(task);
            }
        }
        let wanted = self.came + self.claiming.len() as i64;
        if wanted > self.credit {
            self.credit = wanted;
            self.next.credit = wanted;
        }
    }

    fn handle_response(&mut self, response: WorkResponse) {
        for answer in response.answers {
            if let Some((ends, worker)) = self.acting.remove(&answer.id) {
                if let Some(uuid) = ends {
                    self.held.remove(&uuid);
                }
                // A halted worker no longer waits for its response.
                drop(worker.send(answer));
            }
        }
        self.came += response.tasks.len() as i64;
        let leases = response.tasks.iter();
        self.held
            .extend(leases.map(|task| (task.uuid.clone(), task.attempt)));
        self.spare.extend(response.tasks);
        self.dispatch_tasks();
        self.is_leaving |= response.is_leaving;
    }

    /// Resumes the session on a new stream. Servers close a stream after some time.
    async fn reconnect(&mut self) -> Result<(), Status> {
        let held = self.held.iter().map(|(uuid, attempt)| WorkLease {
            uuid: uuid.clone(),
            attempt: *attempt,
            ..WorkLease::default()
        });
        let hello = WorkHello {
            held: held.collect(),
            ..self.hello.clone()
        };
        (self.requests, self.responses) = handshake(&self.service, hello).await?;
        (self.credit, self.came, self.is_leaving) = (0, 0, false);
        // Unsent credit counts the tasks of the previous stream.
        self.next.credit = 0;
        self.dispatch_tasks();
        Ok(())
    }
}

async fn handshake(
    service: &TaskService,
    hello: WorkHello,
) -> Result<(mpsc::Sender<WorkRequest>, Streaming<WorkResponse>), Status> {
    let (requests, outgoing) = mpsc::channel(1);
    // The response to an empty operation confirms that the session now uses this stream. Wait for it, so that the next
    // stream can't overtake this one.
    let first = WorkRequest {
        hello: Some(hello),
        acts: vec![WorkAct::default()],
        ..WorkRequest::default()
    };
    // This can't fail: the receiver is alive and the channel is empty.
    let _ = requests.try_send(first);
    let mut service = service.clone();
    let responses = service.work(ReceiverStream::new(outgoing)).await?;
    let mut responses = responses.into_inner();
    // The first response contains no task, because none has been requested.
    responses.message().await?;
    Ok((requests, responses))
}
