//! The client of one node.

use std::io;
use std::net::SocketAddr;

use tonic::Status;
use tonic::transport::{Channel, Endpoint};

use super::convert::{self, with_idempotency_key};
use super::failure::classify_failure;
use super::http::{CALL_TIMEOUT, http_get};
use super::{effects, steps};
use crate::RunError;
use crate::history::{
    Claim, ObservedTask, OperationKind, Outcome, Request, Response, Totals, WorkerOperation,
};
use crate::proto::cluster::cluster_service_client::ClusterServiceClient;
use crate::proto::cluster::{NoteBackupRequest, StatusRequest};
use crate::proto::v1alpha1::corndogs_service_client::CorndogsServiceClient;
use crate::proto::v1alpha1::*;

/// How long a client waits for a task's end: well within the limit.
const WAIT_MS: i64 = 1_000;
/// More keys than a limit has in any workload.
const MAX_KEYS: i32 = 1_000;
/// The number of tasks on a page of a list.
const PAGE_SIZE: i32 = 1_000;

/// A node's addresses.
#[derive(Debug, Clone, Copy)]
pub struct NodeAddrs {
    /// Its id.
    pub node: u64,
    /// The address for clients.
    pub grpc: SocketAddr,
    /// The address of its metrics.
    pub http: SocketAddr,
}

/// A client of one node.
pub struct NodeClient {
    /// Its id.
    pub node: u64,
    pub(super) service: CorndogsServiceClient<Channel>,
    cluster: ClusterServiceClient<Channel>,
    channel: Channel,
    http: SocketAddr,
}

impl NodeClient {
    /// Connects with the first call, and again whenever the connection is lost.
    ///
    /// # Errors
    /// If the address is malformed.
    pub fn new(place: &NodeAddrs) -> Result<Self, RunError> {
        let endpoint = Endpoint::from_shared(format!("http://{}", place.grpc))?;
        let endpoint = endpoint.timeout(CALL_TIMEOUT).connect_timeout(CALL_TIMEOUT);
        let channel = endpoint.connect_lazy();
        // A page of a list may be larger than the default limit of clients.
        let service = CorndogsServiceClient::new(channel.clone());
        Ok(Self {
            node: place.node,
            service: service.max_decoding_message_size(64 << 20),
            cluster: ClusterServiceClient::new(channel.clone()),
            channel,
            http: place.http,
        })
    }

    /// Makes a call, with an idempotency key if there is one, and returns its outcome.
    pub async fn call(&self, request: &Request, key: Option<&str>) -> Outcome {
        match self.try_call(request, key).await {
            Ok(answer) => Outcome::Ok(answer),
            Err(status) => classify_failure(&status),
        }
    }

    /// Makes a write that changes no task, and returns whether it was acknowledged.
    pub async fn probe_write(&self) -> bool {
        let request = NoteBackupRequest {
            bytes: 1,
            ..NoteBackupRequest::default()
        };
        self.cluster.clone().note_backup(request).await.is_ok()
    }

    async fn try_call(&self, request: &Request, key: Option<&str>) -> Result<Response, Status> {
        let mut service = self.service.clone();
        let task = match request {
            Request::Submit(task) => {
                let message = with_idempotency_key(convert::submit_request(task), key);
                service.submit_task(message).await?.into_inner().task
            }
            Request::Claim(claim) => {
                let message = with_idempotency_key(convert::claim_request(claim), key);
                service.get_next_task(message).await?.into_inner().task
            }
            Request::Act(act) => return self.call_task_operation(act, key).await,
            Request::Get { uuid } => return self.get(uuid, 0).await,
            Request::Wait { uuid } => return self.get(uuid, WAIT_MS).await,
            Request::List { queue } => return self.list(queue).await,
            Request::Effects { queue } => return effects::read(self.channel.clone(), queue).await,
            Request::States { queue } => {
                let queue = queue.clone();
                let request = GetTaskStateCountsRequest { queue };
                let answer = service.get_task_state_counts(request).await?.into_inner();
                return Ok(Response::States {
                    count: answer.count,
                    states: answer.state_counts.into_iter().collect(),
                });
            }
            Request::CancelRun { run } => {
                let request = CancelRunRequest {
                    run: run.clone(),
                    ..Default::default()
                };
                let message = with_idempotency_key(request, key);
                let is_known = service.cancel_run(message).await?.into_inner().is_known;
                return Ok(Response::Run { is_known });
            }
            Request::SetLimit(_)
            | Request::SetStage(_)
            | Request::RemoveLimit { .. }
            | Request::Limits { .. }
            | Request::SetQueue { .. } => return self.call_limit_operation(request, key).await,
            Request::Steps(request) => {
                return steps::call(service, request, key)
                    .await
                    .map(Response::Steps);
            }
            Request::Totals { .. } => return self.totals().await.map(Response::Totals),
            Request::Status => {
                let answer = self.cluster.clone().status(StatusRequest {}).await?;
                return Ok(Response::Status(convert::to_cluster_view(
                    answer.into_inner(),
                )));
            }
        };
        Ok(convert::task_response(task, None))
    }

    async fn get(&self, uuid: &str, wait_ms: i64) -> Result<Response, Status> {
        let request = GetTaskRequest {
            uuid: uuid.to_owned(),
            wait_ms,
            ..Default::default()
        };
        let answer = self.service.clone().get_task(request).await?.into_inner();
        let (is_archived, result) = (answer.is_archived, answer.result);
        let task = answer.task.map(|task| ObservedTask {
            is_archived,
            result: result.map(|result| String::from_utf8_lossy(&result).into_owned()),
            ..convert::to_observed_task(task)
        });
        let task = task.map(Box::new);
        Ok(Response::Task { task, next: None })
    }

    async fn call_task_operation(
        &self,
        act: &WorkerOperation,
        key: Option<&str>,
    ) -> Result<Response, Status> {
        if let Some(effect) = &act.effect {
            return effects::finish_attempt(self.channel.clone(), act, effect, key).await;
        }
        let mut service = self.service.clone();
        let mut next = None;
        let task = match &act.deed {
            OperationKind::Update {
                new_state,
                priority,
            } => {
                let message =
                    with_idempotency_key(convert::update_request(act, new_state, *priority), key);
                service.update_task(message).await?.into_inner().task
            }
            OperationKind::Complete { next: submitted } => {
                let message =
                    with_idempotency_key(convert::complete_request(act, submitted.as_ref()), key);
                let answer = service.complete_task(message).await?.into_inner();
                next = answer.next_task;
                answer.task
            }
            OperationKind::Cancel => {
                let message = with_idempotency_key(convert::cancel_request(act), key);
                service.cancel_task(message).await?.into_inner().task
            }
            OperationKind::Fail => {
                let message = with_idempotency_key(convert::fail_request(act), key);
                service.fail_task(message).await?.into_inner().task
            }
            OperationKind::Release => {
                let message = with_idempotency_key(convert::release_request(act), key);
                service.release_task(message).await?.into_inner().task
            }
            OperationKind::Extend => {
                let message = with_idempotency_key(convert::extend_request(act), key);
                service.extend_task(message).await?.into_inner().task
            }
        };
        Ok(convert::task_response(task, next))
    }

    /// Changes or reads a limit, or how a queue takes turns.
    async fn call_limit_operation(
        &self,
        request: &Request,
        key: Option<&str>,
    ) -> Result<Response, Status> {
        let mut service = self.service.clone();
        let answer = match request {
            Request::SetLimit(limit) => {
                service
                    .set_limit(with_idempotency_key(convert::set_limit_request(limit), key))
                    .await?
            }
            Request::RemoveLimit { name } => {
                let limit = Limit {
                    name: name.clone(),
                    ..Default::default()
                };
                let request = SetLimitRequest {
                    limit: Some(limit),
                    remove: true,
                };
                service
                    .set_limit(with_idempotency_key(request, key))
                    .await?
            }
            Request::SetQueue {
                queue,
                order_by,
                fair_by,
            } => {
                let request = SetQueueRequest {
                    queue: queue.clone(),
                    order_by: order_by.clone(),
                    group_by: (!fair_by.is_empty()).then(|| fair_by.clone()),
                    fair: (!fair_by.is_empty()).then_some(true),
                    ..Default::default()
                };
                service
                    .set_queue(with_idempotency_key(request, key))
                    .await?;
                return Ok(Response::Queue);
            }
            Request::SetStage(limit) => {
                let message = with_idempotency_key(convert::set_stage_request(limit), key);
                service.set_queue(message).await?;
                return Ok(Response::Queue);
            }
            Request::Limits { name } => {
                let request = GetLimitsRequest {
                    name: name.clone(),
                    max_keys: MAX_KEYS,
                    ..GetLimitsRequest::default()
                };
                service.get_limits(request).await?
            }
            _ => return Err(Status::invalid_argument("not a limit request")),
        };
        Ok(convert::limits_response(answer.into_inner()))
    }

    async fn list(&self, queue: &str) -> Result<Response, Status> {
        let mut service = self.service.clone();
        let mut tasks = Vec::new();
        let mut page_token = String::new();
        loop {
            let filter = TaskFilter {
                queue: queue.to_owned(),
                or_archived: true,
                ..Default::default()
            };
            let request = ListTasksRequest {
                filter: Some(filter),
                page_size: PAGE_SIZE,
                page_token,
                with_payload: true,
                ..Default::default()
            };
            let page = service.list_tasks(request).await?.into_inner();
            tasks.extend(page.tasks.into_iter().filter_map(convert::from_listed_task));
            page_token = page.next_page_token;
            if page_token.is_empty() {
                return Ok(Response::List { tasks });
            }
        }
    }

    /// One page of metrics shows one state of the server, as fresh as a linearizable read.
    async fn totals(&self) -> Result<Totals, Status> {
        let unreadable =
            |error: io::Error| Status::unknown(format!("cannot read the metrics: {error}"));
        let (_, text) = http_get(self.http, "/metrics").await.map_err(unreadable)?;
        let metric = |name: &str| {
            let numbers = text.lines().filter_map(|line| line.strip_prefix(name));
            let numbers = numbers.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
            numbers.sum::<f64>() as i64
        };
        // A node whose state may be stale leaves these metrics out.
        if !text.contains("\ncorndogs_tasks_total ") {
            return Err(Status::unknown("the metrics contain no task counts"));
        }
        let ended = [
            "corndogs_completed_tasks_total ",
            "corndogs_canceled_tasks_total ",
            "corndogs_expired_tasks_total ",
        ];
        Ok(Totals {
            live: metric("corndogs_tasks_in_queue{"),
            submitted: metric("corndogs_tasks_total "),
            archived: ended.into_iter().map(metric).sum(),
        })
    }
}

/// The first message of a worker that continues a session, and still holds these tasks.
pub fn work_hello(claim: &Claim, held: &[ObservedTask], session: &str) -> WorkHello {
    let held = held.iter().map(|task| WorkLease {
        uuid: task.uuid.clone(),
        attempt: task.attempt,
        ..WorkLease::default()
    });
    WorkHello {
        claim: Some(convert::claim_request(claim)),
        held: held.collect(),
        session: session.to_owned(),
    }
}
