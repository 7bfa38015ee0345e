//! The calls of a worker. Individual calls return the response that the stream would have sent.

use std::time::Duration;

use corndogs_console::CommandError;
use corndogs_console::rpc_error::is_outcome_unknown;
use futures::stream::{self, LocalBoxStream};
use futures::{StreamExt, TryStreamExt};
use tokio::sync::mpsc::{self, UnboundedSender};
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Request, Response, Status};

use crate::cli::connection::client::{ClientFlags, ServiceClient, TaskService};
use crate::clock;
use crate::proto::v1alpha1::work_act::Act;
use crate::proto::v1alpha1::{
    GetNextTasksRequest, WorkAnswer, WorkLease, WorkRequest, WorkResponse,
};

/// How long a claim waits at the server before it is sent again.
pub const CLAIM_WAIT: Duration = Duration::from_secs(20);
/// The delay after an empty claim, in case the server responded without waiting.
const EMPTY_CLAIM_DELAY: Duration = Duration::from_millis(100);

pub type Responses = LocalBoxStream<'static, Result<WorkResponse, Status>>;

#[derive(Clone)]
pub struct Client {
    service: TaskService,
    /// They describe this worker in `corndogs worker list`.
    headers: MetadataMap,
    deadline: Duration,
}

impl Client {
    /// Connects on the first call, so the server need not be running yet.
    pub fn new(flags: &ClientFlags, slots: usize, is_push: bool) -> Result<Self, CommandError> {
        let mut headers = MetadataMap::new();
        let version = match is_push {
            true => concat!("cli/", env!("CARGO_PKG_VERSION"), "+push"),
            false => concat!("cli/", env!("CARGO_PKG_VERSION")),
        };
        headers.insert("corndogs-client", MetadataValue::from_static(version));
        headers.insert("corndogs-reports", MetadataValue::from_static("handlers"));
        headers.insert("corndogs-confirms", MetadataValue::from_static("late"));
        headers.insert("corndogs-slots", slots.into());
        headers.insert("corndogs-instance", clock::random_u64().into());
        Ok(Self {
            service: TaskService::from_channel(flags.connect_lazily()?),
            headers,
            deadline: flags.deadline,
        })
    }

    /// A new connection rereads the credentials, and lets a load balancer choose another node. If a credential file is
    /// invalid at the moment, the previous connection still has its last valid version.
    pub fn reconnect(&mut self, flags: &ClientFlags) {
        if let Ok(channel) = flags.connect_lazily() {
            self.service = TaskService::from_channel(channel);
        }
    }

    /// The channel's length is bounded by the number of unacknowledged operations.
    pub fn open_stream(mut self) -> (UnboundedSender<WorkRequest>, Responses) {
        let (requests, receiver) = mpsc::unbounded_channel();
        let mut request = Request::new(UnboundedReceiverStream::new(receiver));
        *request.metadata_mut() = self.headers;
        let opened = async move { self.service.work(request).await.map(Response::into_inner) };
        let end = stream::iter([Err(Status::unavailable("the node closed the stream"))]);
        let responses = stream::once(opened).try_flatten().chain(end);
        (requests, responses.boxed_local())
    }

    pub async fn claim(
        mut self,
        claim: GetNextTasksRequest,
        key: String,
    ) -> Result<WorkResponse, Status> {
        self.set_idempotency_key(&key);
        self.deadline = self.deadline.saturating_add(CLAIM_WAIT);
        let claimed = self.call(claim, TaskService::get_next_tasks).await?;
        if claimed.tasks.is_empty() {
            sleep(EMPTY_CLAIM_DELAY).await;
        }
        Ok(WorkResponse {
            tasks: claimed.tasks,
            ..WorkResponse::default()
        })
    }

    pub async fn apply(mut self, id: i64, act: Act, key: String) -> Result<WorkResponse, Status> {
        self.set_idempotency_key(&key);
        let mut answer = WorkAnswer {
            id,
            ..WorkAnswer::default()
        };
        let mut lost = Vec::new();
        match self.call_operation(act, &mut lost).await {
            Ok(Some(found)) => (answer.is_reserved, answer.warnings) = found,
            Ok(None) => {
                (answer.code, answer.message) = (Code::NotFound.into(), "no matching task".into())
            }
            Err(status) if is_outcome_unknown(&status) => return Err(status),
            Err(status) => {
                (answer.code, answer.message) = (status.code().into(), status.message().into());
                answer.reason = reason(&status).into();
            }
        }
        Ok(WorkResponse {
            answers: vec![answer],
            lost,
            ..WorkResponse::default()
        })
    }

    fn set_idempotency_key(&mut self, key: &str) {
        if !key.is_empty()
            && let Ok(key) = key.parse()
        {
            self.headers.insert("idempotency-key", key);
        }
    }

    /// Returns whether the task is still reserved, and the server's warnings, or `None` if no task matched.
    async fn call_operation(
        self,
        act: Act,
        lost: &mut Vec<WorkLease>,
    ) -> Result<Option<(bool, Vec<String>)>, Status> {
        let (task, warnings) = match act {
            Act::Complete(act) => {
                let response = self.call(act, TaskService::complete_task).await?;
                (response.task, response.warnings)
            }
            Act::Fail(act) => {
                let response = self.call(act, TaskService::fail_task).await?;
                (response.task, response.warnings)
            }
            Act::Release(act) => {
                let response = self.call(act, TaskService::release_task).await?;
                (response.task, response.warnings)
            }
            Act::Extend(act) => {
                let (uuid, attempt) = (act.uuid.clone(), act.attempt);
                let response = self.call(act, TaskService::extend_task).await?;
                if let exceeded_time_limit @ 1.. = response.exceeded_time_limit {
                    lost.push(WorkLease {
                        uuid,
                        attempt,
                        exceeded_time_limit,
                    });
                }
                (response.task, vec![])
            }
            Act::Update(act) => (self.call(act, TaskService::update_task).await?.task, vec![]),
            _ => return Err(Status::internal("unexpected worker operation")),
        };
        Ok(task.map(|task| (task.is_reserved, warnings)))
    }

    async fn call<Q, R>(
        mut self,
        message: Q,
        rpc: impl AsyncFnOnce(&mut TaskService, Request<Q>) -> Result<Response<R>, Status>,
    ) -> Result<R, Status> {
        let mut request = Request::new(message);
        *request.metadata_mut() = self.headers;
        request.set_timeout(self.deadline);
        match timeout(self.deadline, rpc(&mut self.service, request)).await {
            Ok(response) => response.map(Response::into_inner),
            Err(_) => Err(Status::deadline_exceeded("no response before the deadline")),
        }
    }
}

/// Whether tonic derived the error from an HTTP status, which only its message reveals.
pub fn is_from_gateway(status: &Status) -> bool {
    status.message().starts_with("grpc-status header missing")
}

pub fn reason(status: &Status) -> &str {
    let reason = status.metadata().get("corndogs-reason");
    let reason = reason.and_then(|reason| reason.to_str().ok());
    reason.unwrap_or_default()
}
