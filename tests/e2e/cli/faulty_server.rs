//! A server with the faults that a real one doesn't show on demand. Mostly, the request's queue selects the fault.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use corndogs::proto::cluster::cluster_service_server::{ClusterService, ClusterServiceServer};
use corndogs::proto::cluster::{BackupChunk, BackupRequest};
use corndogs::proto::v1alpha1::corndogs_service_server::{CorndogsService, CorndogsServiceServer};
use corndogs::proto::v1alpha1::*;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status, async_trait};

/// Rejects a submit, with a control character in the message.
pub const REJECTING: &str = "rejecting";
/// Reports that the outcome of a submit is unknown.
pub const UNCERTAIN: &str = "uncertain";
/// Never responds to a submit.
pub const HANGING: &str = "hanging";
/// Delivers the first task repeatedly.
pub const DUPLICATING: &str = "duplicating";
/// Loses one task.
pub const LOSSY: &str = "lossy";
/// Delivers a task that was never submitted.
pub const PHANTOM: &str = "phantom";

pub struct FaultyServer {
    pub address: SocketAddr,
    tasks: Mutex<VecDeque<Task>>,
    requeue_calls: AtomicUsize,
}

impl FaultyServer {
    pub fn requeue_calls(&self) -> usize {
        self.requeue_calls.load(Ordering::SeqCst)
    }
}

/// Serves in the background until the tests end.
pub fn start() -> Arc<FaultyServer> {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let server = Arc::new(FaultyServer {
        address: listener.local_addr().unwrap(),
        tasks: Mutex::default(),
        requeue_calls: AtomicUsize::new(0),
    });
    let router = tonic::transport::Server::builder()
        .add_service(CorndogsServiceServer::from_arc(server.clone()))
        .add_service(ClusterServiceServer::from_arc(server.clone()));
    let serve = async move {
        let listener = tokio::net::TcpListener::from_std(listener).unwrap();
        let incoming = TcpListenerStream::new(listener);
        router.serve_with_incoming(incoming).await.unwrap();
    };
    std::thread::spawn(move || {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_all().build().unwrap().block_on(serve);
    });
    server
}

type RpcResult<T> = Result<Response<T>, Status>;

#[async_trait]
impl CorndogsService for FaultyServer {
    async fn submit_task(
        &self,
        request: Request<SubmitTaskRequest>,
    ) -> RpcResult<SubmitTaskResponse> {
        let SubmitTaskRequest { queue, payload, .. } = request.into_inner();
        match queue.as_str() {
            REJECTING => return Err(Status::invalid_argument("queue: no\x1b[2J")),
            UNCERTAIN => return Err(Status::unknown("the outcome is not known: no leader")),
            HANGING => std::future::pending().await,
            _ => {}
        }
        let task = Task {
            queue,
            payload,
            ..Task::default()
        };
        self.tasks.lock().unwrap().push_back(task.clone());
        Ok(Response::new(SubmitTaskResponse {
            task: Some(task),
            ..Default::default()
        }))
    }

    async fn get_next_task(
        &self,
        request: Request<GetNextTaskRequest>,
    ) -> RpcResult<GetNextTaskResponse> {
        let mut tasks = self.tasks.lock().unwrap();
        let task = match request.get_ref().queue.as_str() {
            DUPLICATING => tasks.front().cloned(),
            LOSSY if tasks.len() == 1 => None,
            PHANTOM => Some(Task::default()),
            _ => tasks.pop_front(),
        };
        Ok(Response::new(GetNextTaskResponse {
            task,
            ..Default::default()
        }))
    }

    async fn complete_task(
        &self,
        _: Request<CompleteTaskRequest>,
    ) -> RpcResult<CompleteTaskResponse> {
        Ok(Response::new(CompleteTaskResponse {
            task: Some(Task::default()),
            ..Default::default()
        }))
    }

    /// Every queue has a task.
    async fn get_queue_figures(
        &self,
        request: Request<GetQueueFiguresRequest>,
    ) -> RpcResult<GetQueueFiguresResponse> {
        let line = LineFigures {
            queue: request.into_inner().queue,
            live: 1,
            ..Default::default()
        };
        Ok(Response::new(GetQueueFiguresResponse {
            lines: vec![line],
            is_complete: true,
            ..Default::default()
        }))
    }

    /// Announces no capability, like a server that would ignore some filters.
    async fn list_tasks(&self, _: Request<ListTasksRequest>) -> RpcResult<ListTasksResponse> {
        Ok(Response::new(ListTasksResponse::default()))
    }

    /// There are always more tasks, but only for a page token of the same operation.
    async fn requeue_tasks(
        &self,
        request: Request<RequeueTasksRequest>,
    ) -> RpcResult<RequeueTasksResponse> {
        self.requeue_calls.fetch_add(1, Ordering::SeqCst);
        tokio::time::sleep(Duration::from_millis(100)).await;
        let target = request.into_inner().target.unwrap();
        let (matched, id) = (target.max_tasks.unwrap(), target.act.unwrap().id);
        let is_same = target.page_token.is_empty() || target.page_token == id;
        Ok(Response::new(RequeueTasksResponse {
            matched,
            changed: matched * i64::from(is_same),
            next_page_token: id,
            ..Default::default()
        }))
    }
}

#[async_trait]
impl ClusterService for FaultyServer {
    /// Fails after the first chunk.
    async fn backup(&self, _: Request<BackupRequest>) -> RpcResult<BoxStream<BackupChunk>> {
        let chunks = [
            Ok(BackupChunk { data: "ab".into() }),
            Err(Status::unavailable("shutting down")),
        ];
        Ok(Response::new(Box::pin(tokio_stream::iter(chunks))))
    }
}
