//! One client, which rotates through the nodes and records requests and responses.

use std::sync::Arc;
use std::time::Duration;

use crate::RunError;
use crate::api::{NodeAddrs, NodeClient, WorkerStream};
use crate::history::{OperationKind, Outcome, Request};
use crate::proto::v1alpha1::WorkHello;
use crate::random::Random;
use crate::recorder::Recorder;

/// A client's connections, its random numbers, and the record.
pub struct Session {
    pub name: Arc<str>,
    pub random: Random,
    nodes: Vec<NodeClient>,
    at: usize,
    record: Arc<Recorder>,
    /// Makes payloads and keys unique.
    made: u64,
}

impl Session {
    /// A client that starts with the node at index `at`. Its name must be unique in the run.
    pub fn new(
        name: String,
        places: &[NodeAddrs],
        at: usize,
        random: Random,
        record: Arc<Recorder>,
    ) -> Result<Self, RunError> {
        let nodes = places
            .iter()
            .map(NodeClient::new)
            .collect::<Result<_, RunError>>()?;
        Ok(Self {
            name: name.into(),
            random,
            nodes,
            at,
            record,
            made: 0,
        })
    }

    /// Its number among its workload's clients, from 1.
    pub fn client_number(&self) -> u64 {
        let number = self.name.rsplit('.').next();
        number.and_then(|number| number.parse().ok()).unwrap_or(0)
    }

    /// Whether any client has made such a request in this round.
    pub fn round_has(&self, matches: impl Fn(&Request) -> bool) -> bool {
        self.record
            .with_operations(|all| all.iter().any(|one| matches(&one.request)))
    }

    /// Chooses one of the ways to return a task to its queue.
    pub fn fail_or_release(&mut self) -> OperationKind {
        match self.chance(50) {
            true => OperationKind::Release,
            false => OperationKind::Fail,
        }
    }

    /// A name that is unique in this run.
    pub fn unique_name(&mut self) -> String {
        self.made += 1;
        format!("{}-{}", self.name, self.made)
    }

    /// Moves on to the next node.
    pub fn next_node(&mut self) {
        self.at = self.at.wrapping_add(1);
    }

    /// Returns true in this percentage of cases.
    pub fn chance(&mut self, percent: u64) -> bool {
        self.random.below(100) < percent
    }

    /// Rests for a random time, at most this long.
    pub async fn sleep_up_to(&mut self, ms: u64) {
        let ms = self.random.below(ms);
        tokio::time::sleep(Duration::from_millis(ms)).await;
    }

    /// Asks the current node; moves on to the next one if that could not answer.
    pub async fn call(&mut self, request: Request) -> Outcome {
        self.call_with_key(&request, None).await
    }

    /// The same with an idempotency key.
    pub async fn call_with_key(&mut self, request: &Request, key: Option<&str>) -> Outcome {
        let outcome = self.call_node(self.at, request, key).await;
        if matches!(outcome, Outcome::Fail(_) | Outcome::Unknown(_)) {
            self.next_node();
        }
        outcome
    }

    /// Sends the same request with the same key to this node and to the next, at the same time.
    pub async fn call_two_nodes(&self, request: &Request, key: &str) -> [Outcome; 2] {
        let next = self.at.wrapping_add(1);
        let key = Some(key);
        let both = futures::future::join(
            self.call_node(self.at, request, key),
            self.call_node(next, request, key),
        );
        both.await.into()
    }

    /// Opens a worker stream to the current node.
    ///
    /// # Errors
    /// If the node refuses it.
    pub async fn open_stream(
        &self,
        hello: WorkHello,
        credit: i64,
        reporting_slots: Option<usize>,
    ) -> Result<WorkerStream, tonic::Status> {
        match self.nodes.get(self.at % self.nodes.len().max(1)) {
            Some(api) => api.open_stream(hello, credit, reporting_slots).await,
            None => Err(tonic::Status::unavailable("no nodes")),
        }
    }

    /// Records that a request is about to be sent over a stream; returns its index.
    pub fn record_invoke(&self, node: u64, request: &Request, key: Option<&str>) -> usize {
        self.record.invoke(&self.name, node, request, key)
    }

    /// Records its outcome. Without one, it is unknown.
    pub fn record_outcome(&self, call: usize, outcome: &Outcome) {
        self.record.finish(call, outcome);
    }

    async fn call_node(&self, at: usize, request: &Request, key: Option<&str>) -> Outcome {
        let Some(api) = self.nodes.get(at % self.nodes.len().max(1)) else {
            return Outcome::Fail("no nodes".into());
        };
        let call = self.record.invoke(&self.name, api.node, request, key);
        let outcome = api.call(request, key).await;
        self.record.finish(call, &outcome);
        outcome
    }
}
