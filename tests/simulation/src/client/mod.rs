//! Clients that submit, claim, complete, release, let leases expire and read, and record the responses (`history`).

use std::error::Error;
use std::time::Duration;

use corndogs_protocol::proto::v1alpha1::corndogs_service_client::CorndogsServiceClient;
use corndogs_protocol::proto::v1alpha1::*;
use hyper_util::rt::TokioIo;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Code, Request, Status};
use tower::service_fn;
use turmoil::net::TcpStream;

use crate::node::{NODES, PORT, host_name};
use crate::payload;
use crate::world::with_world;

mod explain;
mod handler_worker;
mod history;
mod joins;
mod keyed_limits;
mod messages;
mod records;
mod reruns;
mod sagas;
mod steps;
mod stream_worker;
mod unique_keys;

pub use explain::ExplainClient;
pub use handler_worker::{Backlog, SingleAttempts, run_handlers};
pub use history::with_history;
use history::{
    LEASE_S, Lease, NAME_KEY, check_payload, check_payload_name, check_read, expected_result,
    now_ms, report_violation,
};
pub use stream_worker::StreamWorker;

type Client = CorndogsServiceClient<Channel>;

const QUEUES: u64 = 2;
/// A call that takes longer has an unknown outcome.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_TRIES: u64 = 8;
/// The share of calls that are never retried, so that each "nothing was done" can be compared with the state.
const NO_RETRY_PROBABILITY: f64 = 0.2;
/// How long the chat and the sagas may take to finish after the last fault.
const DRAIN_MS: u64 = 8_000;

/// Connections to a node's public services, opened at first use.
pub fn channel(id: u64) -> Channel {
    let to = format!("http://{}:{PORT}", host_name(id));
    let endpoint = Endpoint::from_shared(to).expect("a URI");
    endpoint.connect_with_connector_lazy(service_fn(|uri: Uri| async move {
        let (host, port) = (uri.host().unwrap_or(""), uri.port_u16().unwrap_or(0));
        TcpStream::connect((host, port)).await.map(TokioIo::new)
    }))
}

/// A client's connections and random numbers.
pub struct Caller {
    name: String,
    chance: StdRng,
    nodes: Vec<Client>,
    /// The same connections, for other services.
    channels: Vec<Channel>,
    calls: u64,
    /// Whether the servers have said of every try of the last call that nothing was done.
    did_nothing: bool,
}

impl Caller {
    /// A client that connects with its first call.
    pub fn new(name: &str, seed: u64) -> Self {
        let channels: Vec<_> = (1..=NODES).map(channel).collect();
        Self {
            name: name.to_owned(),
            chance: StdRng::seed_from_u64(seed),
            nodes: channels.iter().cloned().map(Client::new).collect(),
            channels,
            calls: 0,
            did_nothing: false,
        }
    }

    /// Calls one node after the other, always with the same key, until it gets an answer. None if the outcome is unknown, or if nothing was done.
    async fn call<Q: Clone, A>(
        &mut self,
        what: &'static str,
        request: Q,
        call: impl AsyncFn(&mut Client, Request<Q>) -> Result<A, Status>,
    ) -> Option<A> {
        self.calls += 1;
        let key = format!("{}-{}", self.name, self.calls);
        self.did_nothing = false;
        let mut may_be_done = false;
        let tries = match self.chance.random_bool(NO_RETRY_PROBABILITY) {
            true => 1,
            false => MAX_TRIES,
        };
        for _ in 0..tries {
            let node = self.chance.random_range(0..self.nodes.len());
            let mut keyed = Request::new(request.clone());
            let header = key.parse().expect("a header");
            keyed.metadata_mut().insert("idempotency-key", header);
            let answer =
                tokio::time::timeout(CALL_TIMEOUT, call(&mut self.nodes[node], keyed)).await;
            let told = format!("{} {key} at {}: ", self.name, host_name(node as u64 + 1));
            match answer {
                Ok(Ok(answer)) => {
                    with_world(|world| world.record_event(what, &(told + "ok")));
                    return Some(answer);
                }
                Ok(Err(status)) if status.code() == Code::FailedPrecondition => {
                    with_world(|world| world.record_event("refused", &(told + status.message())));
                    return None;
                }
                Ok(Err(status)) => {
                    // An error with a source is a broken connection, not a server's answer.
                    may_be_done |= status.code() != Code::Unavailable || status.source().is_some();
                    with_world(|world| world.record_event("error", &(told + status.message())));
                }
                Err(_) => {
                    may_be_done = true;
                    with_world(|world| world.record_event("late", &told));
                }
            }
            self.pause(50..400).await;
        }
        self.did_nothing = !may_be_done;
        let end = match may_be_done {
            true => "unknown",
            false => "no effect",
        };
        with_world(|world| world.record_event(end, &format!("{} {what}", self.name)));
        None
    }

    async fn pause(&mut self, ms: std::ops::Range<u64>) {
        let ms = self.chance.random_range(ms);
        tokio::time::sleep(Duration::from_millis(ms)).await;
    }

    fn random_below(&mut self, below: u64) -> u64 {
        self.chance.random_range(0..below)
    }

    fn random_queue(&mut self) -> String {
        format!("q{}", self.chance.random_range(0..QUEUES))
    }

    async fn submit_any(&mut self) -> Option<Task> {
        let request = SubmitTaskRequest {
            queue: self.random_queue(),
            priority: self.chance.random_range(0..3),
            claim_timeout: LEASE_S,
            keep_result: self.chance.random_bool(0.5),
            expires_in: i64::from(self.chance.random_bool(0.1)),
            ..Default::default()
        };
        self.submit(request).await
    }

    /// Submits a task under a name of its own, which determines its payload. None if that was not acknowledged.
    async fn submit(&mut self, mut request: SubmitTaskRequest) -> Option<Task> {
        // Half of the tasks are identified by their uuid, the others only by the call's key.
        let is_named = self.chance.random_bool(0.5);
        let uuid = uuid::Uuid::from_u128(self.chance.random()).to_string();
        let name = format!("{}/{}", self.name, self.calls);
        with_history(|told| match is_named {
            true => told.names.insert(name.clone(), false),
            false => told.submits.insert(uuid.clone(), false),
        });
        request.metadata.insert(NAME_KEY.to_owned(), name.clone());
        request.payload = payload::expand(&name).into();
        if !is_named {
            request.uuid.clone_from(&uuid);
        }
        let answer = self
            .call("submit", request, async |client, request| {
                client.submit_task(request).await
            })
            .await;
        let made = answer.and_then(|answer| answer.into_inner().task);
        if let Some(made) = &made {
            check_payload_name(made, Some(&name));
            with_history(|told| {
                told.names
                    .entry(name)
                    .and_modify(|is_known| *is_known = true);
                told.submits.insert(made.uuid.clone(), true);
                told.acknowledged.push(made.uuid.clone());
            });
        } else if self.did_nothing {
            // A task without this record would be one that nobody submitted.
            with_history(|told| match is_named {
                true => told.names.remove(&name),
                false => told.submits.remove(&uuid),
            });
        }
        made
    }

    async fn claim_any(&mut self) -> Option<Task> {
        let queue = match self.random_below(10) {
            0..2 => history::unique_keys::QUEUE.to_owned(),
            2..5 => history::keyed_limits::QUEUES[self.random_below(2) as usize].to_owned(),
            _ => self.random_queue(),
        };
        self.claim_from(&queue).await?
    }

    /// Claims a task for `LEASE_S` or longer. None if the outcome is unknown.
    async fn claim(&mut self, request: GetNextTaskRequest) -> Option<GetNextTaskResponse> {
        let asked_ms = now_ms();
        let answer = self
            .call("claim", request, async |client, request| {
                client.get_next_task(request).await
            })
            .await;
        let answer = answer?.into_inner();
        if let Some(task) = &answer.task {
            self.record_claim(task, asked_ms);
        }
        Some(answer)
    }

    fn record_claim(&self, task: &Task, asked_ms: u64) {
        let lease = Lease {
            holder: format!("{}-{}", self.name, self.calls),
            asked_ms,
            told_ms: now_ms(),
        };
        with_history(|told| {
            told.record_lease(task, lease);
            told.newest.check(task, asked_ms);
        });
    }

    async fn complete(&mut self, task: &Task) {
        self.complete_and_claim(task, false).await;
    }

    /// Completes a task. With `claims_next`, returns the next task of its queue, if the same call has claimed one.
    async fn complete_and_claim(&mut self, task: &Task, claims_next: bool) -> Option<Task> {
        let claim = GetNextTaskRequest {
            queue: task.queue.clone(),
            worker: self.name.clone(),
            ..Default::default()
        };
        let used = self.chance.random_range(0..5);
        let is_said = !task.costs.is_empty() && self.chance.random_bool(0.7);
        let used = is_said.then_some(used);
        with_history(|told| told.limited.record_possible_end(task, used));
        let request = CompleteTaskRequest {
            uuid: task.uuid.clone(),
            queue: task.queue.clone(),
            current_state: task.current_state.clone(),
            attempt: task.attempt,
            result: Some(expected_result(&task.uuid, task.attempt).into()),
            used: used
                .map(|used| (history::keyed_limits::UNIT.to_owned(), used))
                .into_iter()
                .collect(),
            claim_next: claims_next.then(|| Box::new(claim)),
            ..Default::default()
        };
        let asked_ms = now_ms();
        let answer = self
            .call("complete", request, async |client, request| {
                client.complete_task(request).await
            })
            .await;
        let answer = answer?.into_inner();
        if answer.task.is_some() {
            with_history(|told| told.record_completion(task, asked_ms));
        }
        let claimed = *answer.claimed_task?;
        if answer.task.is_none() {
            report_violation(format!(
                "{} was claimed by a call that completed nothing",
                claimed.uuid
            ));
        }
        with_world(|world| world.record_event("claim next", &self.name));
        self.record_claim(&claimed, asked_ms);
        Some(claimed)
    }

    /// Claims a task and ends its attempt, as well as those of the tasks that its completions claim.
    async fn run_any(&mut self) {
        let mut held = self.claim_any().await;
        while let Some(task) = held.take() {
            match self.chance.random_range(0..10) {
                0..7 => self.pause(0..200).await,
                // Usually, its lease has ended by then.
                7..9 => self.pause(800..3000).await,
                _ => return,
            }
            match self.random_below(4) {
                0 => self.release(&task).await,
                choice => held = self.complete_and_claim(&task, choice == 1).await,
            }
        }
    }

    async fn release(&mut self, task: &Task) {
        let has_begun = self.chance.random_bool(0.5);
        with_history(|told| told.record_possible_release(task, has_begun));
        // A newer payload would supersede a declined task.
        let declines = task.unique_key.is_empty() && self.chance.random_bool(0.5);
        let cause = match declines {
            true => ReleaseCause::UnknownFunction,
            false => ReleaseCause::Unfinished,
        };
        let request = ReleaseTaskRequest {
            uuid: task.uuid.clone(),
            attempt: task.attempt,
            has_begun,
            cause: cause.into(),
            ..Default::default()
        };
        let release = async |client: &mut Client, request| client.release_task(request).await;
        let response = self.call("release", request, release).await;
        if let Some(released) = response.and_then(|response| response.into_inner().task) {
            history::check_release(task, has_begun, &released);
        }
    }

    /// Checks that any node shows what any client was told.
    async fn read_and_check(&mut self, node: usize) {
        let known = with_history(|told| told.acknowledged.clone());
        if known.is_empty() {
            return;
        }
        // Usually a recent change, since a node may not know that one yet.
        let newest = known.len().saturating_sub(3);
        let first = if self.chance.random_bool(0.7) {
            newest
        } else {
            0
        };
        let uuid = known[self.chance.random_range(first..known.len())].clone();
        let completed_by =
            with_history(|told| told.completed.get(&uuid).map(|(attempt, _)| *attempt));
        let request = GetTaskRequest {
            uuid: uuid.clone(),
            wait_ms: 500 * i64::from(self.chance.random_bool(0.2)),
            ..Default::default()
        };
        let asked_ms = now_ms();
        let answer = self.nodes[node].get_task(request);
        let at = host_name(node as u64 + 1);
        if let Ok(Ok(answer)) = tokio::time::timeout(CALL_TIMEOUT, answer).await {
            with_world(|world| world.record_event("read", &format!("{} at {at}", self.name)));
            with_history(|told| told.joined.check_read(answer.get_ref(), asked_ms));
            check_read(&uuid, &at, completed_by, answer.get_ref());
        }
    }

    /// Works until the simulation stops it.
    pub async fn work(mut self) -> turmoil::Result {
        with_world(|world| world.working += 1);
        while !with_world(|world| world.is_over) {
            match self.chance.random_range(0..12) {
                0..2 => drop(self.submit_any().await),
                2 if with_history(|told| told.limited.is_ready) && self.random_below(2) == 0 => {
                    self.submit_limited().await;
                }
                2 => match self.random_below(3) {
                    0 => self.submit_join().await,
                    1 => self.submit_run().await,
                    _ => drop(self.submit_any().await),
                },
                3 => self.submit_replacing().await,
                4 => {
                    let node = self.chance.random_range(0..self.nodes.len());
                    self.read_and_check(node).await;
                }
                10.. => _ = self.advance_workflows().await,
                _ => self.run_any().await,
            }
            self.pause(1..40).await;
        }
        with_world(|world| world.working -= 1);
        Ok(())
    }

    /// Sends and receives messages, and runs sagas, until the simulation stops it.
    pub async fn work_on_chat_and_sagas(mut self) -> turmoil::Result {
        with_world(|world| world.working += 1);
        while !with_world(|world| world.is_over) {
            match self.random_below(10) {
                0..3 => self.send_message().await,
                3..5 => self.run_chat().await,
                5 => self.submit_order().await,
                6 => self.cancel_newest_order().await,
                _ => self.run_order().await,
            };
            self.pause(1..80).await;
        }
        with_world(|world| world.working -= 1);
        Ok(())
    }

    /// Receives the remaining messages, and finishes the orders that were charged.
    pub async fn drain_chat_and_sagas(mut self) {
        let until_ms = now_ms() + DRAIN_MS;
        while now_ms() < until_ms
            && !with_history(|told| told.messages.unread().is_none() && told.sagas.is_settled())
        {
            self.run_chat().await;
            self.run_order().await;
        }
    }

    /// Keeps asking one node, so that a request waits there when the node becomes reachable again.
    pub async fn poll_node(mut self, node: u64) {
        while !with_world(|world| world.is_over) {
            self.read_and_check(node as usize - 1).await;
            self.pause(20..120).await;
        }
    }

    /// Lists all tasks once nothing changes any more.
    pub async fn list_all(&mut self) -> Vec<ListedTask> {
        let (mut tasks, mut page_token) = (Vec::new(), String::new());
        loop {
            let request = ListTasksRequest {
                page_size: 1000,
                page_token: page_token.clone(),
                with_payload: true,
                filter: Some(TaskFilter {
                    or_archived: true,
                    ..Default::default()
                }),
                ..Default::default()
            };
            let node = self.chance.random_range(0..self.nodes.len());
            let answer = self.nodes[node].list_tasks(request);
            let Ok(Ok(page)) = tokio::time::timeout(CALL_TIMEOUT, answer).await else {
                self.pause(100..300).await;
                continue;
            };
            let page = page.into_inner();
            tasks.extend(page.tasks);
            page_token = page.next_page_token;
            if page_token.is_empty() {
                return tasks;
            }
        }
    }
}
