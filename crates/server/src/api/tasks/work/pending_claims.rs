//! The claims that a worker stream has in progress: either several pipelined ones, or one that may wait.
//!
//! The two kinds never overlap, because the leader may release a waiting claim's tasks until that claim ends, and lease
//! events don't tell which claim caused them.

use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesOrdered;
use futures::{FutureExt, StreamExt};

use crate::node::DeliveryPermit;

/// Enough for a claim in each log entry, even if they arrive unevenly.
const MAX_PIPELINED: usize = 32;

pub struct FinishedClaim {
    /// The memory for its tasks.
    pub memory: Option<DeliveryPermit>,
    /// The duration of a pipelined claim that got all its tasks.
    pub filled_after: Option<Duration>,
    /// Whether a pipelined claim left all of its free slots without a task.
    pub was_futile: bool,
}

#[derive(Default)]
pub struct PendingClaims {
    claims: FuturesOrdered<BoxFuture<'static, (u64, FinishedClaim)>>,
    tasks: u64,
    is_exclusive: bool,
    /// Repeating a futile claim without a wakeup could spin.
    was_futile: bool,
}

impl PendingClaims {
    pub fn is_empty(&self) -> bool {
        self.claims.is_empty()
    }

    /// How many tasks the pipelined claims have requested.
    pub fn tasks(&self) -> u64 {
        self.tasks
    }

    pub fn can_pipeline(&self) -> bool {
        !self.is_exclusive && !self.was_futile && self.claims.len() < MAX_PIPELINED
    }

    pub fn push_pipelined(
        &mut self,
        tasks: u64,
        claim: impl Future<Output = FinishedClaim> + Send + 'static,
    ) {
        self.tasks += tasks;
        self.claims
            .push_back(claim.map(move |finished| (tasks, finished)).boxed());
    }

    /// Starts a claim that may wait, or a redelivery.
    pub fn push_exclusive(
        &mut self,
        claim: impl Future<Output = Option<DeliveryPermit>> + Send + 'static,
    ) {
        debug_assert!(self.is_empty());
        self.is_exclusive = true;
        self.push_pipelined(
            0,
            claim.map(|memory| FinishedClaim {
                memory,
                filled_after: None,
                was_futile: false,
            }),
        );
    }

    /// Waits for the oldest claim. Cancel-safe.
    pub async fn next(&mut self) -> Option<FinishedClaim> {
        let (tasks, finished) = self.claims.next().await?;
        self.tasks -= tasks;
        (self.is_exclusive, self.was_futile) = (false, finished.was_futile);
        Some(finished)
    }
}
