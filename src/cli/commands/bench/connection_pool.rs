//! The connection pool, and the operations that workers perform over its connections.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use clap::ValueEnum;
use corndogs_console::CommandError;
use corndogs_console::rpc_error::format_status;
use corndogs_console::token::TokenInterceptor;
use corndogs_engine::traces::{Context, context};
use tonic::Status;

use super::batch::BatchClient;
use super::stream::BenchStream;
use crate::cli::connection::client::{ClusterService, ServiceClient, TaskService};
use crate::cli::connection::endpoint::{Channel, Dialer};
use crate::clock;
use crate::proto::cluster::WhoAmIRequest;
use crate::proto::v1alpha1::{
    CompleteTaskRequest, GetNextTaskRequest, SubmitTaskRequest, Task, work_act::Act,
};
use crate::tls::Connector;

/// Disables the task timeout. With the server's default, a task could legitimately be delivered twice.
const NO_TIMEOUT: i64 = -1;

/// The transport for operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Transport {
    /// One call per operation.
    Unary,
    /// Batch calls, shared by the workers of a connection.
    Batch,
    /// One worker stream per connection.
    Stream,
}

/// The servers' addresses and the connection settings.
pub struct PoolConfig<'a> {
    /// Connections are assigned to the targets round-robin.
    pub targets: &'a [String],
    pub connections: usize,
    pub tls: Option<&'a Connector>,
    pub token: TokenInterceptor,
    /// The deadline of each operation.
    pub deadline: Duration,
    pub over: Transport,
    /// The percentage of tasks that belong to a trace.
    pub traced_percent: u8,
}

/// All connections of a benchmark run.
#[derive(Debug)]
pub struct ConnectionPool {
    connections: Vec<SharedConnection>,
    /// Whether any of the servers is a debug build.
    pub has_debug_server: bool,
}

/// One connection, shared by several workers.
#[derive(Debug, Clone)]
pub struct SharedConnection {
    target: String,
    queue: Arc<str>,
    way: TransportClient,
    deadline: Duration,
    traced_percent: u8,
}

#[derive(Debug, Clone)]
enum TransportClient {
    Unary(TaskService),
    Batch(Arc<BatchClient>),
    Stream(Arc<BenchStream>),
}

impl ConnectionPool {
    /// Opens the connections, which all operate on `queue`.
    pub async fn connect(plan: &PoolConfig<'_>, queue: &str) -> Result<Self, CommandError> {
        let mut fleet = Self {
            connections: Vec::with_capacity(plan.connections),
            has_debug_server: false,
        };
        let dialer = Dialer {
            tls: plan.tls.cloned(),
            token: plan.token.clone(),
            max_silence: None,
        };
        for target in plan.targets.iter().cycle().take(plan.connections) {
            let channel = dialer.connect(target, plan.deadline).await?;
            if fleet.len() < plan.targets.len() {
                fleet.has_debug_server |= is_debug_build(channel.clone(), plan.deadline).await;
            }
            let service = TaskService::from_channel(channel);
            let way = match plan.over {
                Transport::Unary => TransportClient::Unary(service),
                Transport::Batch => TransportClient::Batch(Arc::new(BatchClient::new(
                    &service,
                    claim_request(queue),
                ))),
                Transport::Stream => {
                    let opened = BenchStream::open(service, claim_request(queue)).await;
                    let failed = |status| {
                        CommandError::Failed(format!("{target}: Work: {}", format_status(&status)))
                    };
                    TransportClient::Stream(Arc::new(opened.map_err(failed)?))
                }
            };
            fleet.connections.push(SharedConnection {
                target: target.clone(),
                queue: queue.into(),
                way,
                deadline: plan.deadline,
                traced_percent: plan.traced_percent,
            });
        }
        Ok(fleet)
    }

    /// The number of connections.
    pub fn len(&self) -> usize {
        self.connections.len()
    }

    /// Assigns a connection to each worker, round-robin.
    pub fn assign_to_workers(&self, workers: u32) -> impl Iterator<Item = SharedConnection> {
        let all = self.connections.iter().cycle();
        all.take(workers as usize).cloned()
    }
}

/// Errors are ignored, because the benchmark also runs against servers and proxies that lack this call.
async fn is_debug_build(channel: Channel, deadline: Duration) -> bool {
    let mut service = ClusterService::from_channel(channel);
    let response = tokio::time::timeout(deadline, service.who_am_i(WhoAmIRequest {})).await;
    matches!(response, Ok(Ok(node)) if node.get_ref().is_debug_build)
}

fn claim_request(queue: &str) -> GetNextTaskRequest {
    GetNextTaskRequest {
        queue: queue.to_owned(),
        ..GetNextTaskRequest::default()
    }
}

impl SharedConnection {
    /// Submits a task.
    pub async fn submit(&mut self, payload: Bytes) -> Result<(), CommandError> {
        let request = SubmitTaskRequest {
            queue: self.queue.to_string(),
            payload,
            timeout: NO_TIMEOUT,
            metadata: self.trace_metadata(),
            ..SubmitTaskRequest::default()
        };
        let way = self.way.clone();
        let submitted = async move {
            match way {
                TransportClient::Unary(mut service) => {
                    let answer = service.submit_task(request).await?;
                    Ok(answer.into_inner().task.is_some())
                }
                TransportClient::Batch(batches) => batches.submit(request).await.map(|()| true),
                TransportClient::Stream(stream) => stream.execute(Act::Submit(request)).await,
            }
        };
        match self.with_deadline("SubmitTask", submitted).await? {
            true => Ok(()),
            false => Err(self.call_error("SubmitTask", "the response contains no task")),
        }
    }

    /// Returns a task's metadata: a new trace context for sampled tasks, and otherwise nothing.
    fn trace_metadata(&self) -> BTreeMap<String, String> {
        // If tracing is off, avoid even the cost of a random number.
        if self.traced_percent == 0 || clock::random_u64() % 100 >= u64::from(self.traced_percent) {
            return BTreeMap::new();
        }
        let root = Context {
            trace_id: clock::random_uuid().as_u128(),
            span_id: clock::random_u64().max(1),
            flags: 1,
        };
        [(context::TRACEPARENT.to_owned(), root.to_string())].into()
    }

    /// Claims a task, if there is one. On a stream, waits for as long as `may_come` returns true.
    pub async fn claim(
        &mut self,
        may_come: impl Fn() -> bool + Send,
    ) -> Result<Option<Task>, CommandError> {
        let (way, queue) = (self.way.clone(), self.queue.clone());
        let claimed = async move {
            match way {
                TransportClient::Unary(mut service) => {
                    let answer = service.get_next_task(claim_request(&queue)).await?;
                    Ok(answer.into_inner().task)
                }
                TransportClient::Batch(batches) => batches.claim().await,
                TransportClient::Stream(stream) => stream.claim(may_come).await,
            }
        };
        self.with_deadline("GetNextTask", claimed).await
    }

    /// Completes a task that was claimed.
    pub async fn complete(&mut self, task: Task) -> Result<(), CommandError> {
        let uuid = task.uuid.clone();
        let request = CompleteTaskRequest {
            uuid: task.uuid,
            queue: task.queue,
            current_state: task.current_state,
            attempt: task.attempt,
            ..CompleteTaskRequest::default()
        };
        let way = self.way.clone();
        let completed = async move {
            match way {
                TransportClient::Unary(mut service) => {
                    let answer = service.complete_task(request).await?;
                    Ok(answer.into_inner().task.is_some())
                }
                TransportClient::Batch(batches) => batches.complete(request).await,
                TransportClient::Stream(stream) => stream.execute(Act::Complete(request)).await,
            }
        };
        match self.with_deadline("CompleteTask", completed).await? {
            true => Ok(()),
            false => {
                let reason = format!("task {uuid} was claimed, but completing it had no effect");
                Err(self.call_error("CompleteTask", &reason))
            }
        }
    }

    /// Builds the error for a failed operation on this connection.
    pub fn call_error(&self, call: &str, reason: &str) -> CommandError {
        CommandError::Failed(format!("{}: {call}: {reason}", self.target))
    }

    async fn with_deadline<R>(
        &self,
        call: &str,
        answer: impl Future<Output = Result<R, Status>>,
    ) -> Result<R, CommandError> {
        match tokio::time::timeout(self.deadline, answer).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(status)) => Err(self.call_error(call, &format_status(&status))),
            Err(_) => {
                let reason = format!("no response within {:?}", self.deadline);
                Err(self.call_error(call, &reason))
            }
        }
    }
}
