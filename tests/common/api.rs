//! The generated client; its calls return the task or the number that the response holds.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use corndogs::proto::v1alpha1::corndogs_service_client::CorndogsServiceClient;
use corndogs::proto::v1alpha1::record_service_client::RecordServiceClient;
use corndogs::proto::v1alpha1::schedule_service_client::ScheduleServiceClient;
use corndogs::proto::v1alpha1::*;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use super::TEST_TIMEOUT;

pub type Client = CorndogsServiceClient<Channel>;
pub type CallResult<T> = Result<T, Status>;

/// The largest message that the server may send, with some room.
const MAX_RESPONSE_BYTES: usize = 32 << 20;

/// A connection to a server.
#[derive(Clone)]
pub struct Api {
    pub client: Client,
    pub schedules: ScheduleServiceClient<Channel>,
    pub records: RecordServiceClient<Channel>,
}

/// The gRPC code of a result.
pub fn code<T>(answer: &CallResult<T>) -> Code {
    answer.as_ref().err().map_or(Code::Ok, Status::code)
}

/// Whether the error's text contains all these words.
pub fn error_mentions(status: &Status, words: &[&str]) -> bool {
    words.iter().all(|word| status.message().contains(word))
}

/// A request with an idempotency key.
pub fn with_idempotency_key<T>(key: &str, request: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(request);
    let key = key.parse().unwrap();
    request.metadata_mut().insert("idempotency-key", key);
    request
}

impl Api {
    pub async fn connect(address: SocketAddr) -> Self {
        Self::from_channel(endpoint(address).connect().await.unwrap())
    }

    pub fn from_channel(channel: Channel) -> Self {
        Self {
            schedules: ScheduleServiceClient::new(channel.clone()),
            records: RecordServiceClient::new(channel.clone()),
            client: Client::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES),
        }
    }

    /// Connects with the first call, and again whenever the connection is lost.
    pub fn connect_lazy(address: SocketAddr) -> Self {
        Self::connect_lazy_with_timeout(address, TEST_TIMEOUT)
    }

    /// The same; each call fails after this time.
    pub fn connect_lazy_with_timeout(address: SocketAddr, limit: Duration) -> Self {
        Self::from_channel(endpoint(address).timeout(limit).connect_lazy())
    }

    pub async fn submit(&mut self, request: SubmitTaskRequest) -> CallResult<Task> {
        let answer = self.client.submit_task(request).await?.into_inner();
        Ok(answer.task.expect("a submit answers with a task"))
    }

    pub async fn get(&mut self, uuid: &str) -> CallResult<Option<Task>> {
        let request = GetTaskStateByIdRequest {
            uuid: uuid.into(),
            queue: String::new(),
        };
        Ok(self
            .client
            .get_task_state_by_id(request)
            .await?
            .into_inner()
            .task)
    }

    pub async fn claim(&mut self, request: GetNextTaskRequest) -> CallResult<Option<Task>> {
        Ok(self.client.get_next_task(request).await?.into_inner().task)
    }

    pub async fn update(&mut self, request: UpdateTaskRequest) -> CallResult<Option<Task>> {
        Ok(self.client.update_task(request).await?.into_inner().task)
    }

    pub async fn complete(&mut self, request: CompleteTaskRequest) -> CallResult<Option<Task>> {
        Ok(self.client.complete_task(request).await?.into_inner().task)
    }

    /// Both tasks of a completion's response.
    pub async fn complete_with_next(
        &mut self,
        request: CompleteTaskRequest,
    ) -> CallResult<(Option<Task>, Option<Task>)> {
        let answer = self.client.complete_task(request).await?.into_inner();
        Ok((answer.task, answer.next_task))
    }

    pub async fn cancel(&mut self, request: CancelTaskRequest) -> CallResult<Option<Task>> {
        Ok(self.client.cancel_task(request).await?.into_inner().task)
    }

    pub async fn extend(&mut self, request: ExtendTaskRequest) -> CallResult<Option<Task>> {
        Ok(self.client.extend_task(request).await?.into_inner().task)
    }

    pub async fn fail(&mut self, request: FailTaskRequest) -> CallResult<Option<Task>> {
        Ok(self.client.fail_task(request).await?.into_inner().task)
    }

    pub async fn submit_tasks(&mut self, tasks: Vec<SubmitTaskRequest>) -> CallResult<Vec<Task>> {
        let request = SubmitTasksRequest { tasks };
        Ok(self.client.submit_tasks(request).await?.into_inner().tasks)
    }

    pub async fn claim_tasks(
        &mut self,
        next: GetNextTaskRequest,
        max_tasks: i32,
    ) -> CallResult<Vec<Task>> {
        let request = GetNextTasksRequest {
            next: Some(next),
            max_tasks,
        };
        let answer = self.client.get_next_tasks(request).await?.into_inner();
        Ok(answer.tasks)
    }

    pub async fn complete_tasks(
        &mut self,
        tasks: Vec<CompleteTaskRequest>,
    ) -> CallResult<Vec<CompleteTaskResponse>> {
        let request = CompleteTasksRequest { tasks };
        let answer = self.client.complete_tasks(request).await?.into_inner();
        Ok(answer.results)
    }

    pub async fn task_history(&mut self, uuid: &str) -> CallResult<GetTaskHistoryResponse> {
        let request = GetTaskHistoryRequest { uuid: uuid.into() };
        Ok(self.client.get_task_history(request).await?.into_inner())
    }

    /// All tasks of a list, and the number of its pages.
    pub async fn list(
        &mut self,
        request: ListTasksRequest,
    ) -> CallResult<(Vec<ListedTask>, usize)> {
        let (mut tasks, mut pages, mut page_token) = (Vec::new(), 0, String::new());
        loop {
            let request = ListTasksRequest {
                page_token,
                ..request.clone()
            };
            let page = self.client.list_tasks(request).await?.into_inner();
            tasks.extend(page.tasks);
            pages += 1;
            page_token = page.next_page_token;
            if page_token.is_empty() {
                return Ok((tasks, pages));
            }
        }
    }

    pub async fn sweep_timeouts(&mut self, at_time: i64, queue: &str) -> CallResult<i64> {
        let request = CleanUpTimedOutRequest {
            at_time,
            queue: queue.into(),
        };
        Ok(self
            .client
            .clean_up_timed_out(request)
            .await?
            .into_inner()
            .timed_out)
    }

    pub async fn queues(&mut self) -> CallResult<(Vec<String>, i64)> {
        let answer = self
            .client
            .get_queues(GetQueuesRequest {})
            .await?
            .into_inner();
        Ok((answer.queues, answer.total_task_count))
    }

    pub async fn queue_counts(&mut self) -> CallResult<(BTreeMap<String, i64>, i64)> {
        let answer = self
            .client
            .get_queue_task_counts(GetQueueTaskCountsRequest {})
            .await?
            .into_inner();
        Ok((answer.queue_counts, answer.total_task_count))
    }

    pub async fn state_counts(&mut self, queue: &str) -> CallResult<GetTaskStateCountsResponse> {
        let request = GetTaskStateCountsRequest {
            queue: queue.into(),
        };
        Ok(self
            .client
            .get_task_state_counts(request)
            .await?
            .into_inner())
    }

    /// The counts of every queue and state.
    pub async fn all_counts(&mut self) -> CallResult<BTreeMap<String, QueueAndStateCounts>> {
        let request = GetQueueAndStateCountsRequest {};
        Ok(self
            .client
            .get_queue_and_state_counts(request)
            .await?
            .into_inner()
            .queue_and_state_counts)
    }

    pub async fn queue_stats(
        &mut self,
        request: GetQueueFiguresRequest,
    ) -> CallResult<GetQueueFiguresResponse> {
        Ok(self.client.get_queue_figures(request).await?.into_inner())
    }

    pub async fn workers(&mut self, request: GetWorkersRequest) -> CallResult<GetWorkersResponse> {
        Ok(self.client.get_workers(request).await?.into_inner())
    }

    pub async fn stats_history(
        &mut self,
        request: GetHistoryRequest,
    ) -> CallResult<GetHistoryResponse> {
        Ok(self.client.get_history(request).await?.into_inner())
    }

    /// Submits and claims a task, to show that the server serves.
    pub async fn assert_serves(&mut self) {
        let queue = "assert-serves".to_owned();
        let task = self
            .submit(SubmitTaskRequest {
                queue: queue.clone(),
                ..Default::default()
            })
            .await
            .unwrap();
        let claimed = self
            .claim(GetNextTaskRequest {
                queue,
                ..Default::default()
            })
            .await
            .unwrap()
            .unwrap();
        assert_eq!(claimed.uuid, task.uuid);
        assert!(
            self.complete(complete_request(&claimed))
                .await
                .unwrap()
                .is_some()
        );
    }
}

fn endpoint(address: SocketAddr) -> Endpoint {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
    // A call without an answer makes its test fail instead of hang.
    endpoint
        .timeout(TEST_TIMEOUT)
        .connect_timeout(Duration::from_secs(10))
        .tcp_nodelay(true)
}

/// The request that completes a task as it was returned.
fn complete_request(task: &Task) -> CompleteTaskRequest {
    CompleteTaskRequest {
        uuid: task.uuid.clone(),
        queue: task.queue.clone(),
        current_state: task.current_state.clone(),
        ..Default::default()
    }
}
