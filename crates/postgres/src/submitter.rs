//! Submits rows in order, with as many per call as possible. A call is atomic, so after a rejection the submitter
//! halves the number of rows until it has isolated the offending one, and then doubles the number again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use corndogs_clock::clock;
use corndogs_clock::durations;
use corndogs_console::escape::escape_control;
use corndogs_console::notice::{print_note, print_warnings};
use corndogs_console::rpc_error::{format_status, is_node_failure, start_server_hint};
use corndogs_console::token::TokenInterceptor;
use corndogs_engine::store::rows::digest::digest;
use corndogs_protocol::proto::v1alpha1::corndogs_service_client::CorndogsServiceClient;
use corndogs_protocol::proto::v1alpha1::{GetQueueRequest, SubmitTaskRequest, SubmitTasksRequest};
use prost::Message;
use tokio::time::timeout;
use tonic::metadata::MetadataValue;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use super::batch::{Batch, RowOutcome, may_replace};
use super::full_queues::FullQueues;
use super::peer_error::{Peer, PeerError};
use super::proxy_error::{self, CONTENT_TOO_LARGE, http_status};

/// The total size of a call's tasks. With their framing, they stay below nginx's default limit of 1 MiB.
const MAX_CALL_BYTES: usize = 1_000_000;
/// No further call for a batch starts after this time, so that the database doesn't treat the transaction as abandoned.
const BATCH_TIME_LIMIT: Duration = Duration::from_secs(10);
/// The delay before a full queue is retried: the first if it has just accepted rows, otherwise the second.
const FULL_QUEUE_DELAYS: (Duration, Duration) =
    (Duration::from_millis(100), Duration::from_secs(1));
const SAFE_RETENTION_S: i64 = 24 * 3600;
/// The number of distinct warnings from the server that are logged.
const MAX_WARNINGS: usize = 1000;
/// The interval at which a warning about the same queue is repeated.
const WARNING_INTERVAL: Duration = Duration::from_secs(3600);

type TaskService = CorndogsServiceClient<InterceptedService<Channel, TokenInterceptor>>;

/// The connection to the Corndogs server that receives the tasks.
pub struct ServerConnection {
    /// A client for each address, which connects at its first call, and reconnects automatically.
    pub nodes: Vec<TaskService>,
    /// The client's token, which is reloaded after an authentication error.
    pub token: TokenInterceptor,
    /// The addresses, for messages.
    pub target: String,
    /// The deadline of each call, also to the database.
    pub deadline: Duration,
}

pub struct Submitter {
    nodes: Vec<TaskService>,
    /// The index of the node in use.
    current: AtomicUsize,
    token: TokenInterceptor,
    pub target: String,
    pub deadline: Duration,
    pub full: FullQueues,
    /// Queues that have received tasks, and whether their retention has been checked.
    used: BTreeMap<String, bool>,
    /// Queues that have already been logged as full.
    told_full: BTreeSet<String>,
    logged_warnings: Mutex<BTreeSet<String>>,
    used_since: Duration,
    /// Reduced whenever a proxy rejects a call as too large.
    max_call_bytes: usize,
}

impl Submitter {
    pub fn new(server: ServerConnection) -> Self {
        Self {
            nodes: server.nodes,
            current: AtomicUsize::new(0),
            token: server.token,
            target: server.target,
            deadline: server.deadline,
            full: FullQueues::default(),
            used: BTreeMap::new(),
            told_full: BTreeSet::new(),
            logged_warnings: Mutex::default(),
            used_since: clock::monotonic(),
            max_call_bytes: MAX_CALL_BYTES,
        }
    }

    /// Checks that the server is reachable and that this caller may submit. If so, the server rejects an empty batch
    /// only as an invalid argument.
    pub async fn probe_server(&self) -> Result<(), PeerError> {
        let empty = Request::new(SubmitTasksRequest::default());
        match self.call(empty, TaskService::submit_tasks).await {
            Err(status) if status.code() != Code::InvalidArgument => {
                Err(self.to_peer_error(&status))
            }
            _ => Ok(()),
        }
    }

    /// Submits the batch and records each task's outcome. Stops early if the time limit expires or an error occurs.
    pub async fn submit_batch(&mut self, batch: &mut Batch) -> Result<(), PeerError> {
        let until = clock::monotonic() + BATCH_TIME_LIMIT;
        let mut had_room = BTreeSet::new();
        let mut most = batch.tasks.len();
        while clock::monotonic() < until {
            let picked =
                batch.select_for_call(most, self.max_call_bytes, |task| self.full.blocks(task));
            let tasks: Vec<_> = picked.iter().map(|&at| &batch.tasks[at]).collect();
            let fate = match (&tasks[..], self.submit(&tasks).await) {
                ([], _) => break,
                (_, Ok(queues)) => {
                    for queue in queues {
                        self.used.entry(queue).or_default();
                    }
                    had_room.extend(tasks.iter().map(|task| task.queue.clone()));
                    most = batch.tasks.len().min(2 * most);
                    RowOutcome::Submitted
                }
                ([one], Err(status)) => {
                    self.handle_rejection(one, had_room.contains(&one.queue), &status)
                        .await?
                }
                (_, Err(status)) if classify_rejection(&status).is_none() => {
                    return Err(self.to_peer_error(&status));
                }
                (many, Err(status)) if http_status(&status) == Some(CONTENT_TOO_LARGE) => {
                    self.max_call_bytes =
                        many.iter().map(|task| task.encoded_len()).sum::<usize>() / 2;
                    continue;
                }
                (many, Err(_)) => {
                    most = many.len() / 2;
                    continue;
                }
            };
            batch.set_outcome(&picked, &fate);
        }
        Ok(())
    }

    /// Handles the rejection of a single task, and returns the row's outcome.
    async fn handle_rejection(
        &mut self,
        task: &SubmitTaskRequest,
        had_room: bool,
        status: &Status,
    ) -> Result<RowOutcome, PeerError> {
        // If the caller may not submit at all, the row is not at fault.
        if status.code() == Code::PermissionDenied {
            self.probe_server().await?;
        }
        let fate = classify_rejection(status).ok_or_else(|| self.to_peer_error(status))?;
        if fate == RowOutcome::Waits {
            if self.told_full.insert(task.queue.clone()) {
                print_note(&format!(
                    "{}; rows for this queue remain pending",
                    escape_control(status.message())
                ));
            }
            let pause = if had_room {
                FULL_QUEUE_DELAYS.0
            } else {
                FULL_QUEUE_DELAYS.1
            };
            self.full
                .insert(task, status.message(), clock::monotonic() + pause);
        }
        Ok(fate)
    }

    /// Submits the tasks, and returns their queue names as the server reports them.
    async fn submit(&self, tasks: &[&SubmitTaskRequest]) -> Result<Vec<String>, Status> {
        let (made, mut warnings) = match tasks {
            [] => Default::default(),
            [one] => {
                let answer = self.call(with_idempotency_key(one), TaskService::submit_task);
                let answer = answer.await?;
                (Vec::from_iter(answer.task), answer.warnings)
            }
            many => {
                let tasks = many.iter().map(|&task| task.clone()).collect();
                let request = Request::new(SubmitTasksRequest { tasks });
                let answer = self.call(request, TaskService::submit_tasks).await?;
                (answer.tasks, answer.warnings)
            }
        };
        let mut logged = self
            .logged_warnings
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        warnings.retain(|text| logged.len() < MAX_WARNINGS && logged.insert(text.clone()));
        print_warnings(&warnings);
        Ok(made.into_iter().map(|task| task.queue).collect())
    }

    /// Warns about queues whose retention is so short that a resubmitted row might create a duplicate task.
    pub async fn check_retentions(&mut self) {
        let unchecked = self.used.iter().filter(|(_, is_checked)| !**is_checked);
        for queue in unchecked
            .map(|(queue, _)| queue.clone())
            .collect::<Vec<_>>()
        {
            let request = Request::new(GetQueueRequest {
                queue: queue.clone(),
                ..Default::default()
            });
            let retention_s = match self.call(request, TaskService::get_queue).await {
                Ok(found) if found.trimmed_retention > 0 => found.trimmed_retention,
                Ok(found) => found.retention,
                Err(status) if classify_rejection(&status).is_some() => 0,
                Err(_) => return,
            };
            if (1..SAFE_RETENTION_S).contains(&retention_s) {
                let kept = durations::compact(retention_s);
                print_note(&format!(
                    "queue {queue:?} has a retention of {kept}, so a row may be submitted twice after a crash and an outage of that length; \
                     increase it with `corndogs queue set QUEUE --retention 1d`"
                ));
            }
            self.used.insert(queue, true);
        }
        if clock::monotonic() > self.used_since + WARNING_INTERVAL {
            self.used.clear();
            self.told_full.clear();
            self.used_since = clock::monotonic();
        }
    }

    /// Tries each node once, within one deadline. A row's uuid or idempotency key makes it safe to repeat a submit.
    async fn call<Q: Clone, R>(
        &self,
        request: Request<Q>,
        rpc: impl AsyncFn(&mut TaskService, Request<Q>) -> Result<Response<R>, Status>,
    ) -> Result<R, Status> {
        let (began, first) = (clock::monotonic(), self.current.load(Ordering::Relaxed));
        let (mut node, mut left) = (first, self.deadline);
        loop {
            let mut copy = Request::new(request.get_ref().clone());
            copy.metadata_mut().clone_from(request.metadata());
            copy.set_timeout(left);
            let status = match timeout(left, rpc(&mut self.nodes[node].clone(), copy)).await {
                Ok(Err(status))
                    if is_node_failure(&status) && classify_rejection(&status).is_none() =>
                {
                    status
                }
                Ok(response) => return response.map(Response::into_inner),
                Err(_) => Status::deadline_exceeded("the request timed out"),
            };
            node = (node + 1) % self.nodes.len();
            self.current.store(node, Ordering::Relaxed);
            left = self.deadline.saturating_sub(clock::monotonic() - began);
            if node == first || left.is_zero() {
                return Err(status);
            }
        }
    }

    fn to_peer_error(&self, status: &Status) -> PeerError {
        if status.code() == Code::Unauthenticated {
            self.token.reload();
        }
        let target = &self.target;
        let lasting = [
            Code::Unauthenticated,
            Code::PermissionDenied,
            Code::Unimplemented,
        ];
        PeerError {
            peer: Peer::Corndogs,
            why: format!(
                "{target}: {}{}",
                http_status(status).map_or_else(|| format_status(status), proxy_error::explain),
                start_server_hint(status, target)
            ),
            is_lasting: lasting.contains(&status.code()),
            is_data_error: false,
        }
    }
}

fn with_idempotency_key(task: &SubmitTaskRequest) -> Request<SubmitTaskRequest> {
    let mut request = Request::new(task.clone());
    if may_replace(task)
        && let Ok(key) = MetadataValue::try_from(format!("{:032x}", digest(&task.encode_to_vec())))
    {
        request.metadata_mut().insert("idempotency-key", key);
    }
    request
}

/// Maps a rejection to the row's outcome, or to `None` if the error is not specific to the task. Some codes have two
/// meanings, which only the message distinguishes.
fn classify_rejection(status: &Status) -> Option<RowOutcome> {
    if http_status(status) == Some(CONTENT_TOO_LARGE) {
        return Some(RowOutcome::Refused(proxy_error::explain(CONTENT_TOO_LARGE)));
    }
    let says = |words: &str| status.message().contains(words);
    Some(match status.code() {
        Code::ResourceExhausted if says("is full: max_waiting") => RowOutcome::Waits,
        Code::ResourceExhausted if says("its limit on this node") => return None,
        // An earlier attempt created the task, which has finished. Another task now has its unique key.
        Code::AlreadyExists if says("is not the one with unique_key") => RowOutcome::Submitted,
        Code::InvalidArgument
        | Code::AlreadyExists
        | Code::FailedPrecondition
        | Code::NotFound
        | Code::OutOfRange
        | Code::PermissionDenied
        | Code::ResourceExhausted => RowOutcome::Refused(format_status(status)),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use corndogs_engine::queue::Rejection;
    use corndogs_server::access::AccessDenied;

    #[test]
    fn the_words_are_the_servers() {
        let (uuid, holder, name) = (Uuid::nil(), Uuid::max(), || "a".into());
        let full = Rejection::QueueFull {
            queue: name(),
            max_waiting: 1,
        };
        assert_eq!(
            classify_rejection(&Status::resource_exhausted(full.to_string())),
            Some(RowOutcome::Waits)
        );
        let full = Rejection::QueueBytesFull {
            queue: name(),
            needed: 1,
            used: 1,
            max_bytes: 1,
        };
        assert_eq!(
            classify_rejection(&Status::resource_exhausted(full.to_string())),
            Some(RowOutcome::Waits)
        );
        let busy = AccessDenied::TooMuch {
            what: "calls",
            limit: 1,
        };
        assert_eq!(
            classify_rejection(&Status::resource_exhausted(busy.to_string())),
            None
        );
        let ended = Rejection::KeyTaken {
            uuid,
            unique_key: name(),
            holder,
        };
        assert_eq!(
            classify_rejection(&Status::already_exists(ended.to_string())),
            Some(RowOutcome::Submitted)
        );
        let other = Status::already_exists(Rejection::UuidTaken { uuid }.to_string());
        assert!(matches!(
            classify_rejection(&other),
            Some(RowOutcome::Refused(_))
        ));
    }
}
