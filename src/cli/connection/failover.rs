//! Chooses a node among a cluster's addresses, and decides whether a failed call moves to another one.

use std::collections::BTreeMap;
use std::time::Duration;

use corndogs_console::CommandError;
use corndogs_console::rpc_error::{format_error_chain, format_status, is_node_failure};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::{sleep, timeout};
use tonic::transport::Endpoint;
use tonic::{Code, Status};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use super::endpoint::{Channel, Dialer};
use crate::clock;

/// A node that is silent for this long counts as hung, if there is another one.
pub const MAX_SILENCE: Duration = Duration::from_secs(5);
/// How long a health check may take before the next node is checked too.
const HEAD_START: Duration = Duration::from_millis(500);
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Half of the shortest time for which a server at its size limit keeps an idempotency key.
const MAX_RETRY_PERIOD: Duration = Duration::from_secs(30);

/// The tries of one call.
pub struct Failover {
    addresses: Vec<String>,
    deadline: Duration,
    /// The index of the node in use.
    pub current: usize,
    /// The last error of each node that has failed.
    errors: BTreeMap<usize, String>,
    failing_since: Option<Duration>,
    /// Whether a failed try may have taken effect.
    pub is_in_doubt: bool,
}

impl Failover {
    pub fn new(addresses: Vec<String>, first: usize, deadline: Duration) -> Self {
        Self {
            current: first % addresses.len(),
            addresses,
            deadline,
            errors: BTreeMap::new(),
            failing_since: None,
            is_in_doubt: false,
        }
    }

    /// Connects to the first healthy node. Without one, it takes any node that responds: that may still serve reads,
    /// and can explain the problem. Returns `None` if no node responds.
    pub async fn connect(&mut self, dialer: &Dialer) -> Result<Option<Channel>, CommandError> {
        let (first, count) = (self.current, self.addresses.len());
        let limit = self.deadline.min(MAX_SILENCE);
        let mut unchecked = (first..count).chain(0..first);
        let (mut checks, mut fallback) = (FuturesUnordered::new(), None);
        let chosen = loop {
            if let Some(node) = unchecked.next() {
                let endpoint = dialer.endpoint(&self.addresses[node])?;
                checks.push(async move { (node, check_health(dialer, endpoint, limit).await) });
            }
            match timeout(HEAD_START, checks.next()).await {
                Ok(Some((node, Ok((channel, true))))) => break Some((node, channel)),
                Ok(Some((node, Ok((channel, false))))) => {
                    fallback.get_or_insert((node, channel));
                }
                Ok(Some((node, Err(why)))) => _ = self.errors.insert(node, why),
                Ok(None) => break fallback,
                Err(_) => {}
            }
        };
        Ok(chosen.map(|(node, channel)| {
            self.current = node;
            channel
        }))
    }

    /// Records the current node's failure. Returns whether to try again, starting with the next node.
    pub async fn retry_after(&mut self, status: &Status, is_repeatable: bool) -> bool {
        // A proxy also responds with UNAVAILABLE, even after it has forwarded the call.
        self.is_in_doubt |=
            status.code() != Code::Unavailable || !status.message().contains("nothing was done");
        self.errors.insert(self.current, format_status(status));
        self.current = (self.current + 1) % self.addresses.len();

        let now = clock::monotonic();
        let elapsed = now - *self.failing_since.get_or_insert(now);
        if elapsed >= self.deadline.min(MAX_RETRY_PERIOD) || (self.is_in_doubt && !is_repeatable) {
            return false;
        }
        sleep(RETRY_DELAY).await;
        true
    }

    /// Lists each node's error. `in_doubt` is added if the call may have taken effect.
    pub fn to_error(&self, in_doubt: &str) -> CommandError {
        let in_doubt = if self.is_in_doubt { in_doubt } else { "" };
        let mut lines = vec![format!("no node completed the request{in_doubt}")];
        for (node, why) in &self.errors {
            lines.push(format!("  {}: {why}", self.addresses[*node]));
        }
        CommandError::Failed(lines.join("\n"))
    }
}

/// Returns a connection to a node that responds, and whether the node accepts writes.
async fn check_health(
    dialer: &Dialer,
    endpoint: Endpoint,
    limit: Duration,
) -> Result<(Channel, bool), String> {
    let check = async {
        let opened = dialer.open(endpoint).await;
        let channel = opened.map_err(|error| format_error_chain(&error))?;
        let mut health = HealthClient::new(channel.clone());
        match health.check(HealthCheckRequest::default()).await {
            Ok(health) => Ok((channel, health.get_ref().status() == ServingStatus::Serving)),
            Err(status) if is_node_failure(&status) => Err(format_status(&status)),
            // A proxy may not forward health checks.
            Err(_) => Ok((channel, true)),
        }
    };
    let checked = timeout(limit, check).await;
    checked.unwrap_or_else(|_| Err(format!("no response within {limit:?}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn unrepeatable_call_is_retried_only_if_nothing_was_done() {
        for (status, is_safe) in [
            (Status::unavailable("no leader; nothing was done"), true),
            (Status::unavailable("HTTP status code 502"), false),
            (Status::unknown("no leader; nothing was done"), false),
            (Status::deadline_exceeded("no response"), false),
        ] {
            for is_repeatable in [false, true] {
                let mut nodes = Failover::new(vec!["a:1".into(), "b:1".into()], 1, MAX_SILENCE);
                let retries = nodes.retry_after(&status, is_repeatable).await;
                assert_eq!(retries, is_safe || is_repeatable, "{status}");
                assert_eq!((nodes.current, nodes.is_in_doubt), (0, !is_safe));
            }
        }
    }
}
