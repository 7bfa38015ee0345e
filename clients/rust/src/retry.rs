//! Retries and failover: a call is tried on one node after another until one responds.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::Instant;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Response, Status};
use uuid::Uuid;

use crate::error::{is_retryable, no_response, retry_after};
use crate::gateway::GatewayChannel;
use crate::logging::outages::OutageLog;
use crate::proto::GetTaskStateCountsRequest;
use crate::proto::corndogs_service_client::CorndogsServiceClient;
use crate::token::Token;
use crate::{Error, Event, Options};

/// The generated client of one node.
pub type NodeClient = CorndogsServiceClient<InterceptedService<GatewayChannel, Token>>;
/// The generated client as applications use it.
pub type PublicClient = CorndogsServiceClient<InterceptedService<Channel, Token>>;

/// The metadata by which the server recognizes a retry.
const IDEMPOTENCY_KEY_HEADER: &str = "idempotency-key";
/// How many distinct warnings a client logs.
const MAX_WARNINGS: usize = 1000;
/// After callers have dropped this many tries on a silent node, it is considered hung.
const MAX_DROPPED_TRIES: u32 = 2;

/// How a call is made: its idempotency key and its timeouts.
#[derive(Clone)]
pub struct CallPolicy {
    /// The idempotency key of a write, which is the same for all tries. `None` for reads.
    key: Option<MetadataValue<Ascii>>,
    header: Option<(&'static str, MetadataValue<Ascii>)>,
    /// How long the server may wait before it responds.
    wait: Duration,
    /// How long the call is retried, excluding `wait`. The client's own limit applies if it is shorter.
    within: Duration,
}

impl CallPolicy {
    /// The policy for a read-only call.
    pub fn read() -> Self {
        Self {
            key: None,
            header: None,
            wait: Duration::ZERO,
            within: Duration::MAX,
        }
    }

    /// The policy for a write, which takes effect once however often it is retried.
    pub fn write() -> Self {
        // The server stores ascending keys more cheaply than random ones.
        let key = Uuid::now_v7().to_string();
        Self {
            // A uuid is ASCII, so there always is a key.
            key: MetadataValue::try_from(key).ok(),
            ..Self::read()
        }
    }

    /// The policy for a write with the application's own idempotency key.
    pub fn with_key(key: String) -> Result<Self, Error> {
        let invalid = |_| Error::Invalid("an idempotency key must be printable ASCII".into());
        Ok(Self {
            key: Some(MetadataValue::try_from(key.as_bytes()).map_err(invalid)?),
            ..Self::read()
        })
    }

    /// The idempotency key, which is empty for a read.
    pub fn key(&self) -> &str {
        let key = self.key.as_ref().and_then(|key| key.to_str().ok());
        key.unwrap_or_default()
    }

    /// Sends an additional header with each try.
    pub fn with_header(self, header: Option<(&'static str, MetadataValue<Ascii>)>) -> Self {
        Self { header, ..self }
    }

    /// Allows the server this much additional time to respond.
    pub fn with_wait(self, wait: Duration) -> Self {
        Self { wait, ..self }
    }

    /// Limits how long the call is retried.
    pub fn with_timeout(self, within: Duration) -> Self {
        Self { within, ..self }
    }
}

/// A response, and the number of tries that it took.
pub struct TriedResponse<R> {
    /// The response.
    pub message: R,
    /// The number of tries. If there were several, the call may have taken effect well before the response arrived.
    pub tries: u32,
}

/// The connection to one node.
struct Node {
    endpoint: Endpoint,
    channel: Channel,
    /// When the node last responded on this channel.
    last_response: Option<Instant>,
    dropped_tries: u32,
}

/// Notices a try that its caller drops. A caller with a short deadline would otherwise never leave a hung node.
struct TryGuard<'a> {
    nodes: &'a Nodes,
    number: usize,
    begin: Instant,
}

impl Drop for TryGuard<'_> {
    fn drop(&mut self) {
        self.nodes.record_silence(self.number, self.begin, 1);
    }
}

/// The nodes of a cluster.
pub struct Nodes {
    nodes: Vec<Mutex<Node>>,
    /// The runtime that drives the connections.
    pub runtime: Handle,
    /// The index of the node to try first, which is the last one that responded.
    preferred: AtomicUsize,
    outage: OutageLog,
    /// Whether [`Event::Connected`] has been reported since the last failure.
    is_connected: AtomicBool,
    token: Token,
    options: Options,
    /// The headers that describe a worker, if these are a worker's connections.
    worker_headers: OnceLock<MetadataMap>,
    logged_warnings: Mutex<HashSet<String>>,
}

impl Nodes {
    pub fn new(endpoints: Vec<Endpoint>, token: &Token, options: Options) -> Self {
        let first = match options.starts_with_first_node {
            true => 0,
            false => random_below(endpoints.len() as u64) as usize,
        };
        let nodes = endpoints.into_iter().map(|endpoint| Node {
            channel: options.open(&endpoint),
            endpoint,
            last_response: None,
            dropped_tries: 0,
        });
        Self {
            nodes: nodes.map(Mutex::new).collect(),
            runtime: Handle::current(),
            preferred: AtomicUsize::new(first),
            outage: OutageLog::new(),
            is_connected: AtomicBool::new(false),
            token: token.clone(),
            options,
            worker_headers: OnceLock::new(),
            logged_warnings: Mutex::default(),
        }
    }

    /// Identifies all later requests as those of a worker with this many slots.
    pub fn describe_worker(&self, client: &'static str, slots: u32) {
        self.worker_headers.get_or_init(|| {
            let mut headers = MetadataMap::new();
            if let Ok(client) = client.parse() {
                headers.insert("corndogs-client", client);
            }
            headers.insert("corndogs-reports", MetadataValue::from_static("handlers"));
            headers.insert("corndogs-confirms", MetadataValue::from_static("late"));
            headers.insert("corndogs-slots", slots.into());
            headers.insert("corndogs-instance", random_below(u64::MAX).into());
            headers
        });
    }

    /// Wraps a message in a request, with the worker's headers if there are any.
    pub fn request<Q>(&self, message: Q) -> Request<Q> {
        let headers = self.worker_headers.get().cloned().unwrap_or_default();
        Request::from_parts(headers, tonic::Extensions::new(), message)
    }

    /// Logs the warnings that have not been logged before.
    pub fn warn_once(&self, warnings: &[String]) {
        for warning in warnings {
            let mut logged = self
                .logged_warnings
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            if logged.len() < MAX_WARNINGS && logged.insert(warning.clone()) {
                drop(logged);
                tracing::warn!("{warning}");
                self.options.emit(Event::Warning(warning));
            }
        }
    }

    fn node(&self, number: usize) -> MutexGuard<'_, Node> {
        self.nodes[number]
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// The index of the node to try first.
    pub fn preferred(&self) -> usize {
        self.preferred.load(Ordering::Relaxed)
    }

    pub fn client(&self, number: usize) -> NodeClient {
        let channel = GatewayChannel(self.node(number).channel.clone());
        NodeClient::new(InterceptedService::new(channel, self.token.clone()))
            .max_decoding_message_size(self.options.max_message)
    }

    pub fn public_client(&self) -> PublicClient {
        let channel = self.node(self.preferred()).channel.clone();
        PublicClient::new(InterceptedService::new(channel, self.token.clone()))
            .max_decoding_message_size(self.options.max_message)
    }

    pub fn options(&self) -> &Options {
        &self.options
    }

    /// Records that a node served a call.
    pub fn record_success(&self, number: usize) {
        self.outage.record_success(self.options.address(number));
        let mut node = self.node(number);
        (node.last_response, node.dropped_tries) = (Some(Instant::now()), 0);
    }

    /// Reports a node that has accepted the client's work, which a mere response doesn't prove.
    pub fn report_connected(&self, node: usize) {
        if !self.is_connected.swap(true, Ordering::Relaxed) {
            self.options.emit(Event::Connected { node });
        }
    }

    pub fn report_failure(&self, node: usize, status: &Status) {
        self.is_connected.store(false, Ordering::Relaxed);
        self.options.emit(Event::NodeFailed { node, status });
    }

    /// Makes later calls to a node use a new connection. Calls in progress keep the previous one.
    pub fn reconnect(&self, number: usize) {
        let (_runtime, mut node) = (self.runtime.enter(), self.node(number));
        node.channel = self.options.open(&node.endpoint);
    }

    /// Counts tries that ended without a response, unless the node has responded to another call since `begin`.
    fn record_silence(&self, number: usize, begin: Instant, tries: u32) {
        let mut node = self.node(number);
        if node.last_response < Some(begin) {
            node.dropped_tries += tries;
        }
        if node.dropped_tries < MAX_DROPPED_TRIES {
            return;
        }

        node.dropped_tries = 0;
        self.prefer_next(number);
        // A proxy may have dropped the connection silently. One that has never worked may still be connecting.
        if node.last_response.take().is_some() {
            drop(node);
            self.reconnect(number);
        }
    }

    /// Waits for the response to one try.
    pub async fn try_once<R>(
        &self,
        number: usize,
        limit: Duration,
        response: impl Future<Output = Result<R, Status>>,
    ) -> Result<R, Status> {
        let (nodes, begin) = (self, Instant::now());
        let guard = TryGuard {
            nodes,
            number,
            begin,
        };
        let response = tokio::time::timeout(limit, response).await;
        std::mem::forget(guard);

        let response = response.unwrap_or_else(|_| Err(no_response()));
        // tonic's own timer may have ended the try.
        if response.is_err() && begin.elapsed() >= limit {
            self.record_silence(number, begin, MAX_DROPPED_TRIES);
        }
        response
    }

    /// Records that a node failed to serve a call, and prefers the next node. Returns the delay before the next try.
    pub fn record_failure(&self, number: usize, why: &Status, tries: u32) -> Duration {
        self.prefer_next(number);
        self.report_failure(number, why);
        self.outage.record_failure(&self.options.addresses, why);
        let address = self.options.address(number);
        tracing::debug!(address, tries, code = ?why.code(), why = why.message(), "retrying the call");
        self.backoff(tries) + retry_after(why.metadata()).unwrap_or_default()
    }

    /// Reloads the token, and returns whether it has changed.
    pub fn reload_token(&self) -> bool {
        self.token.reload()
    }

    /// Tries one node after another until one serves the call or the retry time has expired.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the retry time has expired, or the error of a node that rejected the call.
    pub async fn call<Q: Clone, R>(
        &self,
        call: &CallPolicy,
        request: Q,
        rpc: impl AsyncFn(&mut NodeClient, Request<Q>) -> Result<Response<R>, Status>,
    ) -> Result<TriedResponse<R>, Error> {
        let begin = Instant::now();
        let total = call.within.min(self.options.retry_for) + call.wait;
        let mut tries = 0;
        loop {
            tries += 1;
            let number = self.preferred();
            let left = total.saturating_sub(begin.elapsed());
            let limit = left.min(self.options.try_timeout() + call.wait);
            let limit = limit.max(Duration::from_millis(1));
            let mut service = self.client(number);
            let asked = async {
                if self.outage.is_logged() && !call.wait.is_zero() {
                    // A waiting claim doesn't reveal whether the server has recovered, but a call for counts returns
                    // immediately.
                    let counts = GetTaskStateCountsRequest::default();
                    service.get_task_state_counts(counts).await?;
                    self.record_success(number);
                }
                rpc(
                    &mut service,
                    apply_policy(self.request(request.clone()), call, limit),
                )
                .await
            };
            let status = match self.try_once(number, limit, asked).await {
                Ok(response) => {
                    self.record_success(number);
                    self.report_connected(number);
                    let message = response.into_inner();
                    return Ok(TriedResponse { message, tries });
                }
                Err(status) if is_retryable(&status) => status,
                // The token was replaced since the call began.
                Err(status) if status.code() == Code::Unauthenticated && self.token.reload() => {
                    status
                }
                Err(status) => {
                    self.record_success(number);
                    return Err(status.into());
                }
            };
            let pause = self.record_failure(number, &status, tries);
            if begin.elapsed() + pause >= total {
                return Err(Error::Unavailable {
                    tries,
                    elapsed: begin.elapsed(),
                    last: Box::new(status),
                });
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Prefers the next node from now on, unless another call has already switched nodes.
    pub fn prefer_next(&self, number: usize) {
        let next = (number + 1) % self.nodes.len();
        let _ = self
            .preferred
            .compare_exchange(number, next, Ordering::Relaxed, Ordering::Relaxed);
    }

    /// Exponential backoff with full jitter: a random fraction of a bound that doubles with each try.
    fn backoff(&self, tries: u32) -> Duration {
        let doubled = 1_u32.checked_shl(tries - 1).unwrap_or(u32::MAX);
        let span = self.options.first_backoff.saturating_mul(doubled);
        jittered(span.min(self.options.longest_backoff))
    }
}

/// Returns a random fraction of a duration, so that calls that failed together aren't retried together.
pub fn jittered(span: Duration) -> Duration {
    let span_us = u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
    Duration::from_micros(random_below(span_us.saturating_add(1)))
}

fn apply_policy<Q>(mut request: Request<Q>, call: &CallPolicy, limit: Duration) -> Request<Q> {
    request.set_timeout(limit);
    if let Some((name, value)) = call.header.clone() {
        request.metadata_mut().insert(name, value);
    }
    if let Some(key) = &call.key {
        request
            .metadata_mut()
            .insert(IDEMPOTENCY_KEY_HEADER, key.clone());
    }
    request
}

/// A random number below `end`; 0 if `end` is 0.
fn random_below(end: u64) -> u64 {
    let (random, _) = Uuid::new_v4().as_u64_pair();
    random.checked_rem(end).unwrap_or(0)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_unknown_outcome_is_asked_for_again_by_the_same_key() {
        let endpoint = Endpoint::from_static("http://127.0.0.1:1");
        let nodes = Nodes::new(
            vec![endpoint],
            &Token::default(),
            Options::new(["127.0.0.1:1"]),
        );
        let keys = Mutex::new(Vec::new());
        let change = CallPolicy::write();
        let rpc = async |_: &mut NodeClient, request: Request<()>| {
            let mut keys = keys.lock().unwrap();
            keys.push(request.metadata().get(IDEMPOTENCY_KEY_HEADER).cloned());
            match keys.len() {
                1 => Err(Status::unknown("the outcome is not known")),
                _ => Ok(Response::new(7)),
            }
        };
        let answer = nodes.call(&change, (), rpc);
        let answer = answer.await.unwrap();
        assert_eq!((answer.message, answer.tries), (7, 2));
        let keys = keys.into_inner().unwrap();
        assert!(keys[0].is_some());
        assert_eq!(keys[0], keys[1]);
    }

    #[tokio::test]
    async fn a_silent_node_leaves_time_for_another_try() {
        let options = Options::new(["127.0.0.1:1"]).retry_for(Duration::from_secs(3));
        let (nodes, tries) = (options.build().unwrap().nodes, AtomicUsize::new(0));
        let rpc = async |_: &mut NodeClient, _| match tries.fetch_add(1, Ordering::Relaxed) {
            0 => std::future::pending().await,
            _ => Ok(Response::new(())),
        };
        nodes.call(&CallPolicy::read(), (), rpc).await.unwrap();
    }
}
