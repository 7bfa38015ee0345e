//! How the listeners share the process's threads, its open files, and its memory for messages in transit.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::connection_limiter::ConnectionLimiter;
use super::connection_threads::ConnectionThreads;
use super::disk_watchdog::Standby;
use crate::blocking;
use crate::config::Config;

/// The maximum number of client connections, even if the file limit allows more. An idle connection uses about ten
/// kilobytes.
const MAX_CLIENTS: usize = 16_384;
const MAX_PEERS: usize = 256;
const MAX_OPERATORS: usize = 64;
/// A reserve for files that the log, the state and snapshots may open between two counts.
const SPARE_FILES: usize = 256;
/// If the file limit is low, peers get one in this many files, and so does the reserve for the log, the state and
/// snapshots.
const FILE_SHARE_DIVISOR: usize = 8;
/// The minimum limit on client connections, even if the file limit allows fewer.
const MIN_CLIENTS: usize = 8;
/// How often the node's own open files are counted: the log has one for each 8 MiB.
const FILE_COUNT_INTERVAL: Duration = Duration::from_secs(5);

/// The memory budget for a listener's messages; larger if [`MAX_SIZE_MESSAGE_SLOTS`] messages of the maximum size need
/// more.
const CLIENT_MEMORY_BYTES: usize = 128 << 20;
const OPERATOR_MEMORY_BYTES: usize = 64 << 20;
/// How many messages of the maximum size a listener must be able to hold concurrently.
const MAX_SIZE_MESSAGE_SLOTS: usize = 4;
/// How much a peer's message may contain in addition to the largest command.
const PEER_MESSAGE_OVERHEAD_BYTES: usize = 8 << 20;

/// The connection limiters of all listeners.
#[derive(Clone)]
pub struct ResourceLimits {
    /// On `--listen`.
    pub clients: Arc<ConnectionLimiter>,
    /// On `--peer-listen`.
    pub peers: Arc<ConnectionLimiter>,
    /// On `--http-listen` and `--admin-listen`.
    pub operators: Arc<ConnectionLimiter>,
    /// The threads that serve all of them.
    pub threads: ConnectionThreads,
    /// Takes over if those threads are blocked on the disk.
    pub standby: Standby,
}

impl ResourceLimits {
    /// Starts with the highest limits.
    pub fn new(config: &Config, threads: ConnectionThreads) -> Self {
        let messages = |bytes: usize| CLIENT_MEMORY_BYTES.max(MAX_SIZE_MESSAGE_SLOTS * bytes);
        let (command, entries) = (
            config.max_message,
            config.max_message + PEER_MESSAGE_OVERHEAD_BYTES,
        );
        Self {
            clients: ConnectionLimiter::new("clients", MAX_CLIENTS, messages(command)),
            peers: ConnectionLimiter::new("peers", MAX_PEERS, messages(entries)),
            operators: ConnectionLimiter::new("operators", MAX_OPERATORS, OPERATOR_MEMORY_BYTES),
            threads,
            standby: Standby::default(),
        }
    }

    /// Raises the limit on open files as far as this process is allowed to. Then runs indefinitely, limiting
    /// connections to the file descriptors that the node itself doesn't use.
    pub async fn enforce_file_limit(self) {
        let Some(limit) = raise_file_limit() else {
            return;
        };
        loop {
            // Some connections open or close between the two counts; the spare files absorb the difference.
            let connections = [&self.clients, &self.peers, &self.operators].map(|all| all.len());
            let open = blocking::run(count_open_files).await.ok().flatten();
            let own = open.unwrap_or(0).saturating_sub(connections.iter().sum());
            let share = ConnectionQuotas::from_file_limit(limit, own);
            self.clients.set_limit(share.clients);
            self.peers.set_limit(share.peers);
            self.operators.set_limit(share.operators);
            tokio::time::sleep(FILE_COUNT_INTERVAL).await;
        }
    }
}

/// Raises the limit on open files to the hard limit and returns it; `None` if there is no limit.
fn raise_file_limit() -> Option<usize> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let wanted = match cfg!(target_os = "macos") {
        true => macos_file_limit(current, maximum),
        false => maximum,
    };
    let raised = Rlimit {
        current: wanted,
        maximum,
    };
    let limit = match setrlimit(Resource::Nofile, raised) {
        Ok(()) => wanted,
        Err(error) => {
            tracing::debug!(%error, "cannot raise the open file limit");
            current
        }
    };
    limit.map(|limit| usize::try_from(limit).unwrap_or(usize::MAX))
}

/// macOS reports no hard limit by default, but enforces `kern.maxfilesperproc`, whose default is at least `OPEN_MAX`.
fn macos_file_limit(current: Option<u64>, maximum: Option<u64>) -> Option<u64> {
    const OPEN_MAX: u64 = 10_240;
    current.max(Some(maximum.unwrap_or(OPEN_MAX).min(OPEN_MAX)))
}

/// How many files this process has open; `None` if the system doesn't report it.
fn count_open_files() -> Option<usize> {
    Some(fs::read_dir("/dev/fd").ok()?.count())
}

/// The maximum number of connections for each listener.
#[derive(Debug, PartialEq, Eq)]
struct ConnectionQuotas {
    clients: usize,
    peers: usize,
    operators: usize,
}

impl ConnectionQuotas {
    /// Divides `limit` files among the listeners, given that the node itself has `own` of them open.
    fn from_file_limit(limit: usize, own: usize) -> Self {
        let peers = MAX_PEERS.min(limit / FILE_SHARE_DIVISOR);
        let operators = MAX_OPERATORS.min(limit / FILE_SHARE_DIVISOR / 2);
        let spare = SPARE_FILES.min(limit / FILE_SHARE_DIVISOR);
        let left = limit.saturating_sub(own + peers + operators + spare);
        Self {
            clients: left.clamp(MIN_CLIENTS, MAX_CLIENTS),
            peers,
            operators,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn macos_file_limit_is_finite_and_keeps_a_higher_setting() {
        assert_eq!(macos_file_limit(Some(256), None), Some(10_240));
        assert_eq!(macos_file_limit(None, None), Some(10_240));
        assert_eq!(macos_file_limit(Some(256), Some(1024)), Some(1024));
        assert_eq!(macos_file_limit(Some(50_000), None), Some(50_000));
    }

    #[test]
    fn connections_leave_files_to_the_node() {
        let share = ConnectionQuotas::from_file_limit(1024, 30);
        assert_eq!((share.peers, share.operators), (128, 64));
        assert_eq!(share.clients, 1024 - 30 - 128 - 128 - 64);
        assert_eq!(
            ConnectionQuotas::from_file_limit(1 << 20, 30).clients,
            MAX_CLIENTS
        );
        // The log alone has more files than the limit.
        assert_eq!(
            ConnectionQuotas::from_file_limit(1024, 2000).clients,
            MIN_CLIENTS
        );
    }
}
