//! Logs outages, in which no node responds, and the recovery from them.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tonic::{Code, Status};

use crate::error::{reason_header, retry_after};
use crate::logging::throttle::LogThrottle;

/// How long all nodes must be unresponsive before an outage is logged. This is longer than an election takes.
const LOG_AFTER: Duration = Duration::from_secs(2);
const LOG_INTERVAL: Duration = Duration::from_secs(300);

/// Logs the start and the end of an outage.
pub struct OutageLog {
    since: Mutex<Option<Instant>>,
    notice: LogThrottle,
}

impl OutageLog {
    pub const fn new() -> Self {
        Self {
            since: Mutex::new(None),
            notice: LogThrottle::every(LOG_INTERVAL),
        }
    }

    /// Whether an outage has been logged, and its end has not.
    pub fn is_logged(&self) -> bool {
        self.notice.was_logged()
    }

    /// Records that a node did not respond, or rejected this client.
    pub fn record_failure(&self, addresses: &[String], why: &Status) {
        let mut since = self.since.lock().unwrap_or_else(PoisonError::into_inner);
        if since.get_or_insert_with(Instant::now).elapsed() < LOG_AFTER || !self.notice.should_log()
        {
            return;
        }
        let (addresses, said) = (addresses.join(", "), why.message());
        match why.code() {
            _ if retry_after(why.metadata()).is_some() => {
                tracing::warn!("the gateway at {addresses} is throttling this client; retrying");
            }
            _ if reason_header(why) == Some("disk_full") => {
                tracing::warn!(
                    "the server at {addresses} lacks disk space or memory; retrying: {said}"
                );
            }
            Code::Unauthenticated | Code::PermissionDenied | Code::InvalidArgument => {
                tracing::warn!("the server at {addresses} rejected this client; retrying: {said}");
            }
            _ => tracing::warn!(
                "cannot reach a server at {addresses} (start one with `corndogs run`); retrying: {said} (if it is running, check the TLS settings)"
            ),
        }
    }

    /// Records that a node responded.
    pub fn record_success(&self, address: &str) {
        let mut since = self.since.lock().unwrap_or_else(PoisonError::into_inner);
        if since.take().is_some() && self.notice.reset() {
            tracing::info!("the server at {address} is reachable again");
        }
    }
}
