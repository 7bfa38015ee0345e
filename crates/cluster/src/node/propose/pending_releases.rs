//! Tracks the claims that this node may still have to release, so that a graceful shutdown can wait for them.

use std::time::Duration;

use tokio::sync::watch;

/// How long a shutdown waits. Without a quorum, the leases are left to expire.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// Clones share the claims. The value is whether the node is shutting down.
#[derive(Clone, Default)]
pub struct PendingReleases(watch::Sender<bool>);

/// Delays a shutdown until it is dropped.
#[derive(Clone)]
pub struct PendingRelease(watch::Receiver<bool>);

impl PendingReleases {
    pub(in crate::node) fn begin(&self) -> PendingRelease {
        PendingRelease(self.0.subscribe())
    }

    /// Releases unreceived claims from now on without keeping them for a retry.
    pub fn begin_shutdown(&self) {
        self.0.send_replace(true);
    }

    /// Waits for the releases. The node must no longer accept calls.
    pub async fn finish(&self) {
        if tokio::time::timeout(SHUTDOWN_TIMEOUT, self.0.closed())
            .await
            .is_err()
        {
            tracing::warn!(
                "cannot release claims that no worker has received; their leases will expire"
            );
        }
    }
}

impl PendingRelease {
    /// Sleeps, unless the node is shutting down.
    pub(super) async fn sleep(&mut self, duration: Duration) {
        drop(tokio::time::timeout(duration, self.0.wait_for(|is_stopping| *is_stopping)).await);
    }
}
