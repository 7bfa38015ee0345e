//! Detects a pooler in transaction mode. A `LISTEN` through it would stay on a server connection that the application
//! uses next.

use std::time::Duration;

use tokio::time::timeout;

use super::peer_error::PeerError;
use super::session::Session;

/// A pooler in session mode makes the second client wait while its pool is exhausted.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether other clients use this session's server process. A busy pooler moves the session between processes, and an
/// idle one gives its process to the next client.
pub async fn shares_server_connections(session: &Session) -> Result<bool, PeerError> {
    let first = backend_pid(session).await?;
    let probe = async { backend_pid(&session.open_another().await?).await };
    if matches!(timeout(PROBE_TIMEOUT, probe).await, Ok(Ok(pid)) if pid == first) {
        return Ok(true);
    }
    for _ in 0..8 {
        if backend_pid(session).await? != first {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn backend_pid(session: &Session) -> Result<Option<i32>, PeerError> {
    // In a transaction, so that a pooler doesn't route the query to a replica.
    let rows = session
        .query_in_transaction("SELECT pg_backend_pid() AS pid", &[])
        .await?;
    rows.first()
        .map(|row| session.get_column(row, "pid"))
        .transpose()
}
