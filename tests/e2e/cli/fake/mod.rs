//! A server whose responses echo the request, for CLI tests.

pub mod inspect;
pub mod keyed_limits;
pub mod monitoring;
pub mod queues;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use corndogs::proto::cluster::change_request::Change;
use corndogs::proto::cluster::cluster_service_server::{ClusterService, ClusterServiceServer};
use corndogs::proto::cluster::{
    AuditRecord, AuditRequest, AuditResponse, BackupChunk, BackupRequest, ChangeRequest,
    ChangeResponse, MarkRequest, MarkResponse, Node, NoteBackupRequest, NoteBackupResponse,
    StatusRequest, StatusResponse, WhoAmIRequest, WhoAmIResponse,
};
use corndogs::proto::v1alpha1::corndogs_service_server::{CorndogsService, CorndogsServiceServer};
use corndogs::proto::v1alpha1::*;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status, async_trait};

/// The uuid of a task that doesn't exist; also the name of an empty queue.
pub const NONE: &str = "none";
/// The name of a queue that always has more tasks to requeue.
pub const ENDLESS: &str = "endless";
/// The number of requeue calls for that queue.
pub static ENDLESS_CALLS: AtomicUsize = AtomicUsize::new(0);

/// Serves in the background until the tests end.
pub fn start() -> SocketAddr {
    serve(FakeServer {
        backup_breaks: false,
    })
}

/// The same, but backups end with an error.
pub fn start_with_failing_backups() -> SocketAddr {
    serve(FakeServer {
        backup_breaks: true,
    })
}

fn serve(fake: FakeServer) -> SocketAddr {
    let (tell, address) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(async {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            tell.send(listener.local_addr().unwrap()).unwrap();
            tonic::transport::Server::builder()
                .add_service(CorndogsServiceServer::new(fake).max_decoding_message_size(1 << 30))
                .add_service(ClusterServiceServer::new(fake))
                .serve_with_incoming(TcpListenerStream::new(listener))
                .await
                .unwrap();
        });
    });
    address.recv().unwrap()
}

#[derive(Clone, Copy)]
struct FakeServer {
    backup_breaks: bool,
}

type RpcResult<T> = Result<Response<T>, Status>;

/// The task with the request's fields, unless its uuid is the one that doesn't exist.
fn echo_task(uuid: &str, queue: &str, current_state: &str) -> Option<Task> {
    (uuid != NONE && queue != NONE).then(|| Task {
        uuid: uuid.into(),
        queue: queue.into(),
        current_state: current_state.into(),
        ..Task::default()
    })
}

/// The submitted task with all its fields.
fn submitted_task(request: SubmitTaskRequest) -> Task {
    Task {
        uuid: request.uuid,
        queue: request.queue,
        current_state: request.current_state,
        auto_target_state: request.auto_target_state,
        timeout: request.timeout,
        payload: request.payload,
        priority: request.priority,
        not_before: request.not_before,
        unique_key: request.unique_key,
        metadata: request.metadata,
        claim_timeout: request.claim_timeout,
        max_attempts: request.max_attempts,
        retry_backoff: request.retry_backoff,
        costs: request.costs,
        ..Task::default()
    }
}

/// A claimed task that shows the request's fields.
fn claimed_task(request: &GetNextTaskRequest) -> Option<Task> {
    let mut task = echo_task("", &request.queue, &request.override_current_state)?;
    task.auto_target_state = request.override_auto_target_state.clone();
    task.timeout = request.override_timeout;
    task.worker = request.worker.clone();
    task.unique_key = request.queues.join("+");
    task.attempt = request.wait_ms;
    Some(task)
}

fn complete_response(request: CompleteTaskRequest) -> CompleteTaskResponse {
    let mut task = echo_task(&request.uuid, &request.queue, "completed");
    if let Some(task) = &mut task {
        task.used = request.used;
    }
    let next_task = task.as_ref().and(request.next_task).map(submitted_task);
    CompleteTaskResponse {
        task,
        next_task,
        ..Default::default()
    }
}

#[async_trait]
impl CorndogsService for FakeServer {
    async fn submit_task(
        &self,
        request: Request<SubmitTaskRequest>,
    ) -> RpcResult<SubmitTaskResponse> {
        let key = request.metadata().get("idempotency-key").cloned();
        match request.get_ref().queue.as_str() {
            "refuse" => return Err(Status::invalid_argument("queue: no\x1b[2J")),
            "doubt" => return Err(Status::unknown("the outcome is not known: no leader")),
            "hang" => tokio::time::sleep(Duration::from_secs(60)).await,
            _ => {}
        }
        let mut task = submitted_task(request.into_inner());
        if let Some(key) = key {
            task.worker = key.to_str().unwrap().to_owned();
        }
        queues::submit(&task);
        Ok(Response::new(SubmitTaskResponse {
            task: Some(task),
            ..Default::default()
        }))
    }

    async fn get_task_state_by_id(
        &self,
        request: Request<GetTaskStateByIdRequest>,
    ) -> RpcResult<GetTaskStateByIdResponse> {
        let request = request.into_inner();
        let task = echo_task(&request.uuid, &request.queue, "submitted");
        Ok(Response::new(GetTaskStateByIdResponse { task }))
    }

    async fn get_next_task(
        &self,
        request: Request<GetNextTaskRequest>,
    ) -> RpcResult<GetNextTaskResponse> {
        let kept = queues::claim(&request.get_ref().queue);
        let task = kept.unwrap_or_else(|| claimed_task(request.get_ref()));
        Ok(Response::new(GetNextTaskResponse {
            task,
            ..Default::default()
        }))
    }

    async fn update_task(
        &self,
        request: Request<UpdateTaskRequest>,
    ) -> RpcResult<UpdateTaskResponse> {
        let request = request.into_inner();
        let mut task = echo_task(&request.uuid, &request.queue, &request.new_state);
        if let Some(task) = &mut task {
            task.auto_target_state = request.auto_target_state;
            task.timeout = request.timeout;
            task.payload = request.payload;
            task.priority = request.priority.unwrap_or(task.priority);
            task.attempt = request.attempt;
            task.worker = request.current_state;
        }
        Ok(Response::new(UpdateTaskResponse {
            task,
            ..Default::default()
        }))
    }

    async fn complete_task(
        &self,
        request: Request<CompleteTaskRequest>,
    ) -> RpcResult<CompleteTaskResponse> {
        Ok(Response::new(complete_response(request.into_inner())))
    }

    async fn cancel_task(
        &self,
        request: Request<CancelTaskRequest>,
    ) -> RpcResult<CancelTaskResponse> {
        let request = request.into_inner();
        let task = echo_task(&request.uuid, &request.queue, "canceled");
        Ok(Response::new(CancelTaskResponse { task }))
    }

    async fn fail_task(&self, request: Request<FailTaskRequest>) -> RpcResult<FailTaskResponse> {
        let request = request.into_inner();
        let mut task = echo_task(&request.uuid, &request.queue, "failed");
        if let Some(task) = &mut task {
            task.timeout = request.retry_after;
            task.attempt = request.attempt;
            task.worker = request.current_state;
            task.last_error = request.message;
            task.used = request.used;
            task.unique_key = request.pause_limits.join("+");
        }
        Ok(Response::new(FailTaskResponse {
            task,
            warnings: Vec::new(),
        }))
    }

    async fn clean_up_timed_out(
        &self,
        request: Request<CleanUpTimedOutRequest>,
    ) -> RpcResult<CleanUpTimedOutResponse> {
        Ok(Response::new(CleanUpTimedOutResponse {
            timed_out: request.get_ref().at_time,
        }))
    }

    async fn get_queues(&self, _: Request<GetQueuesRequest>) -> RpcResult<GetQueuesResponse> {
        let queues = vec!["a".to_owned(), "b".to_owned()];
        Ok(Response::new(GetQueuesResponse {
            queues,
            total_task_count: 3,
        }))
    }

    async fn get_queue_task_counts(
        &self,
        _: Request<GetQueueTaskCountsRequest>,
    ) -> RpcResult<GetQueueTaskCountsResponse> {
        let queue_counts = [("a".to_owned(), 1), ("long".to_owned(), 2)].into();
        Ok(Response::new(GetQueueTaskCountsResponse {
            queue_counts,
            total_task_count: 3,
        }))
    }

    async fn get_task_state_counts(
        &self,
        request: Request<GetTaskStateCountsRequest>,
    ) -> RpcResult<GetTaskStateCountsResponse> {
        let queue = request.into_inner().queue;
        let state_counts = [("submitted".to_owned(), 1)].into();
        Ok(Response::new(GetTaskStateCountsResponse {
            queue,
            count: 1,
            state_counts,
        }))
    }

    async fn get_queue_and_state_counts(
        &self,
        _: Request<GetQueueAndStateCountsRequest>,
    ) -> RpcResult<GetQueueAndStateCountsResponse> {
        let state_counts = [("submitted".to_owned(), 1)].into();
        let queue = QueueAndStateCounts {
            queue: "a".to_owned(),
            count: 1,
            state_counts,
        };
        let queue_and_state_counts = [("a".to_owned(), queue)].into();
        Ok(Response::new(GetQueueAndStateCountsResponse {
            queue_and_state_counts,
        }))
    }

    async fn get_task(&self, request: Request<GetTaskRequest>) -> RpcResult<GetTaskResponse> {
        let uuid = request.into_inner().uuid;
        let mut task = echo_task(&uuid, "", "submitted");
        if let Some(task) = task.as_mut().filter(|_| uuid == "big") {
            task.payload = vec![b'x'; 20 << 20].into();
        }
        Ok(Response::new(GetTaskResponse {
            task,
            is_archived: uuid == "archived",
            status: if uuid == "archived" { "completed" } else { "" }.into(),
            ..GetTaskResponse::default()
        }))
    }

    async fn get_task_history(
        &self,
        request: Request<GetTaskHistoryRequest>,
    ) -> RpcResult<GetTaskHistoryResponse> {
        Ok(Response::new(inspect::task_history(&request.into_inner())))
    }

    async fn get_parts(&self, request: Request<GetPartsRequest>) -> RpcResult<GetPartsResponse> {
        Ok(Response::new(inspect::parts(request.into_inner())))
    }

    async fn get_run(&self, request: Request<GetRunRequest>) -> RpcResult<GetRunResponse> {
        Ok(Response::new(inspect::run(&request.into_inner())))
    }

    async fn cancel_run(&self, request: Request<CancelRunRequest>) -> RpcResult<CancelRunResponse> {
        let is_known = request.into_inner().run != NONE;
        Ok(Response::new(CancelRunResponse {
            is_known,
            others_left: false,
            tasks: 0,
        }))
    }

    async fn list_tasks(&self, request: Request<ListTasksRequest>) -> RpcResult<ListTasksResponse> {
        let filter = request.get_ref().filter.as_ref();
        let is_earlier = filter.is_some_and(|filter| filter.queue == "earlier");
        let mut page = inspect::list(request.into_inner());
        page.capabilities
            .extend((!is_earlier).then(|| "stages".into()));
        Ok(Response::new(page))
    }

    async fn cancel_tasks(
        &self,
        request: Request<CancelTasksRequest>,
    ) -> RpcResult<CancelTasksResponse> {
        let (matched, changed, next_page_token) = inspect::bulk(request.into_inner().target);
        Ok(Response::new(CancelTasksResponse {
            matched,
            changed,
            next_page_token,
            dropped_notices: 0,
        }))
    }

    async fn requeue_tasks(
        &self,
        request: Request<RequeueTasksRequest>,
    ) -> RpcResult<RequeueTasksResponse> {
        let target = request.into_inner().target.unwrap_or_default();
        if target
            .filter
            .as_ref()
            .is_some_and(|filter| filter.queue == ENDLESS)
        {
            ENDLESS_CALLS.fetch_add(1, Ordering::SeqCst);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        let (matched, changed, next_page_token) = inspect::bulk(Some(target));
        Ok(Response::new(RequeueTasksResponse {
            matched,
            changed,
            next_page_token,
            ..RequeueTasksResponse::default()
        }))
    }

    async fn update_tasks(
        &self,
        request: Request<UpdateTasksRequest>,
    ) -> RpcResult<UpdateTasksResponse> {
        let (matched, changed, next_page_token) = inspect::bulk(request.into_inner().target);
        Ok(Response::new(UpdateTasksResponse {
            matched,
            changed,
            next_page_token,
            ..Default::default()
        }))
    }

    async fn extend_task(
        &self,
        request: Request<ExtendTaskRequest>,
    ) -> RpcResult<ExtendTaskResponse> {
        let request = request.into_inner();
        let mut task = echo_task(&request.uuid, &request.queue, &request.current_state);
        if let Some(task) = &mut task {
            task.timeout = request.timeout;
            task.attempt = request.attempt;
        }
        Ok(Response::new(ExtendTaskResponse {
            task,
            ..Default::default()
        }))
    }

    async fn submit_tasks(
        &self,
        request: Request<SubmitTasksRequest>,
    ) -> RpcResult<SubmitTasksResponse> {
        let tasks = request
            .into_inner()
            .tasks
            .into_iter()
            .map(submitted_task)
            .collect();
        Ok(Response::new(SubmitTasksResponse {
            tasks,
            ..Default::default()
        }))
    }

    async fn get_next_tasks(
        &self,
        request: Request<GetNextTasksRequest>,
    ) -> RpcResult<GetNextTasksResponse> {
        let request = request.into_inner();
        let task = claimed_task(&request.next.unwrap_or_default());
        let tasks = (0..request.max_tasks)
            .filter_map(|_| task.clone())
            .collect();
        Ok(Response::new(GetNextTasksResponse {
            tasks,
            ..Default::default()
        }))
    }

    async fn complete_tasks(
        &self,
        request: Request<CompleteTasksRequest>,
    ) -> RpcResult<CompleteTasksResponse> {
        let results = request
            .into_inner()
            .tasks
            .into_iter()
            .map(complete_response)
            .collect();
        Ok(Response::new(CompleteTasksResponse { results }))
    }

    async fn get_queue_figures(
        &self,
        request: Request<GetQueueFiguresRequest>,
    ) -> RpcResult<GetQueueFiguresResponse> {
        Ok(Response::new(monitoring::queue_stats(request.get_ref())))
    }

    async fn get_overview(
        &self,
        request: Request<GetOverviewRequest>,
    ) -> RpcResult<GetOverviewResponse> {
        Ok(Response::new(monitoring::overview(request.get_ref())))
    }

    async fn list_dead_causes(
        &self,
        request: Request<ListDeadCausesRequest>,
    ) -> RpcResult<ListDeadCausesResponse> {
        Ok(Response::new(monitoring::dead_causes(request.get_ref())))
    }

    async fn list_causes(
        &self,
        request: Request<ListCausesRequest>,
    ) -> RpcResult<ListCausesResponse> {
        Ok(Response::new(monitoring::causes(request.get_ref())))
    }

    async fn list_runs(&self, request: Request<ListRunsRequest>) -> RpcResult<ListRunsResponse> {
        Ok(Response::new(monitoring::runs(request.get_ref())))
    }

    async fn get_workers(&self, _: Request<GetWorkersRequest>) -> RpcResult<GetWorkersResponse> {
        Ok(Response::new(GetWorkersResponse::default()))
    }

    async fn get_history(
        &self,
        request: Request<GetHistoryRequest>,
    ) -> RpcResult<GetHistoryResponse> {
        Ok(Response::new(monitoring::stats_history(request.get_ref())))
    }

    async fn set_queue(&self, request: Request<SetQueueRequest>) -> RpcResult<SetQueueResponse> {
        let request = request.into_inner();
        let settings = QueueSettings {
            queue: request.queue,
            paused: request.paused.unwrap_or_default(),
            max_in_flight: request.max_in_flight.unwrap_or_default(),
            group_by: request.group_by.unwrap_or_default(),
            max_in_flight_per_group: request.max_in_flight_per_group.unwrap_or_default(),
            max_claims_per_s: request.max_claims_per_s.unwrap_or_default(),
            max_waiting: request.max_waiting.unwrap_or_default(),
            default_timeout: request.default_timeout.unwrap_or_default(),
            default_claim_timeout: request.default_claim_timeout.unwrap_or_default(),
            retention: request.retention.unwrap_or_default(),
            default_max_attempts: request.default_max_attempts.unwrap_or_default(),
            default_retry_backoff: request.default_retry_backoff,
            fair: request.fair.unwrap_or_default(),
            weights: request.weights,
            order_by: request.order_by,
            dead_stops_order: request.dead_stops_order.unwrap_or_default(),
            due_order: request.due_order.unwrap_or_default(),
            paused_until: request.pause_for * 1_000_000_000,
            pause_reason: request.pause_reason.unwrap_or_default(),
            max_waiting_per_group: request.max_waiting_per_group.unwrap_or_default(),
            ..QueueSettings::default()
        };
        let settings = Some(settings);
        Ok(Response::new(SetQueueResponse {
            settings,
            ..Default::default()
        }))
    }

    async fn set_limit(&self, request: Request<SetLimitRequest>) -> RpcResult<GetLimitsResponse> {
        Ok(Response::new(keyed_limits::set(request.into_inner())))
    }

    async fn get_limits(&self, request: Request<GetLimitsRequest>) -> RpcResult<GetLimitsResponse> {
        Ok(Response::new(keyed_limits::get(&request.into_inner())))
    }

    async fn pause_limit(
        &self,
        request: Request<PauseLimitRequest>,
    ) -> RpcResult<GetLimitsResponse> {
        Ok(Response::new(keyed_limits::pause(&request.into_inner())))
    }

    async fn get_queue(&self, request: Request<GetQueueRequest>) -> RpcResult<GetQueueResponse> {
        let queue = request.into_inner().queue;
        if queue == NONE {
            return Ok(Response::new(GetQueueResponse::default()));
        }
        let settings = QueueSettings {
            queue,
            paused: true,
            ..QueueSettings::default()
        };
        let figures = QueueFigures {
            waiting: 3,
            in_flight: 2,
            paused_since: 1_700_000_000_000_000_000,
            ..QueueFigures::default()
        };
        Ok(Response::new(GetQueueResponse {
            settings: Some(settings),
            figures: Some(figures),
            ..GetQueueResponse::default()
        }))
    }

    async fn list_queue_settings(
        &self,
        request: Request<ListQueueSettingsRequest>,
    ) -> RpcResult<ListQueueSettingsResponse> {
        let request = request.into_inner();
        let settings = QueueSettings {
            queue: format!("{}-next", request.after_queue),
            max_in_flight: request.limit,
            ..QueueSettings::default()
        };
        Ok(Response::new(ListQueueSettingsResponse {
            queues: vec![settings],
            more: request.limit == 1,
        }))
    }
}

#[async_trait]
impl ClusterService for FakeServer {
    async fn change(&self, request: Request<ChangeRequest>) -> RpcResult<ChangeResponse> {
        match request.into_inner().change {
            Some(Change::Remove(1)) => Err(Status::failed_precondition("node 1 is the only voter")),
            _ => Ok(Response::new(ChangeResponse {
                leader: 1,
                ..Default::default()
            })),
        }
    }

    async fn status(&self, _: Request<StatusRequest>) -> RpcResult<StatusResponse> {
        let node = Node {
            id: 1,
            role: "leader".to_owned(),
            ..Node::default()
        };
        let status = StatusResponse {
            leader: 1,
            nodes: vec![node],
            ..StatusResponse::default()
        };
        Ok(Response::new(status))
    }

    async fn mark(&self, request: Request<MarkRequest>) -> RpcResult<MarkResponse> {
        match request.get_ref().text.as_str() {
            "shop 2.4.1" => Ok(Response::new(MarkResponse {})),
            text => Err(Status::invalid_argument(format!("text: {text}"))),
        }
    }

    async fn who_am_i(&self, _: Request<WhoAmIRequest>) -> RpcResult<WhoAmIResponse> {
        Ok(Response::new(WhoAmIResponse::default()))
    }

    /// Two records, and none from before 2.
    async fn audit(&self, request: Request<AuditRequest>) -> RpcResult<AuditResponse> {
        let record = AuditRecord {
            time: 1_700_000_000_000_000_000,
            caller: "ops".to_owned(),
            address: "10.0.0.7".to_owned(),
            call: "CancelTasks".to_owned(),
            subject: r#"{"queue":"mail"}"#.to_owned(),
            changed: 2,
            outcome: "OK".to_owned(),
            times: 1,
            ..AuditRecord::default()
        };
        let requeued = AuditRecord {
            time: corndogs::clock::wall_ns(),
            caller: "ann".to_owned(),
            call: "RequeueTasks".to_owned(),
            subject: r#"{"target":{"act":{"about":"queue none, state dead, error x"},"filt"#
                .to_owned(),
            changed: 2049,
            outcome: "OK".to_owned(),
            act: "7".to_owned(),
            left: Some(49),
            dead: Some(0),
            ..AuditRecord::default()
        };
        let is_empty = request.into_inner().before == 1;
        Ok(Response::new(AuditResponse {
            records: if is_empty {
                Vec::new()
            } else {
                vec![record, requeued]
            },
            more: false,
        }))
    }

    async fn note_backup(&self, _: Request<NoteBackupRequest>) -> RpcResult<NoteBackupResponse> {
        Ok(Response::new(NoteBackupResponse {}))
    }

    async fn backup(&self, _: Request<BackupRequest>) -> RpcResult<BoxStream<BackupChunk>> {
        let mut chunks = vec![
            Ok(BackupChunk { data: "ab".into() }),
            Ok(BackupChunk { data: "c".into() }),
        ];
        if self.backup_breaks {
            chunks.push(Err(Status::unavailable("shutting down")));
        }
        Ok(Response::new(Box::pin(tokio_stream::iter(chunks))))
    }
}
