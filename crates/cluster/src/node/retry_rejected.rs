//! Retries calls that were rejected for a transient reason.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;

use super::disk_growth::shorten_errors;
use super::disk_space::SPACE_TIMEOUT;
use super::health::Health;
use super::{Node, NodeError};
use crate::clock;
use crate::proto::durable::Command;
use crate::queue::Outcome;

const RETRY_INTERVAL: Duration = Duration::from_millis(20);

impl Node {
    /// How long to retry a call that was rejected with this error.
    fn retry_timeout(&self, refusal: &NodeError) -> Duration {
        let is_short = matches!(self.health.get(), Health::Tight(_) | Health::ReadOnly(_));
        match refusal {
            NodeError::AwaitsSpace(_) => SPACE_TIMEOUT,
            NodeError::Unavailable(_) | NodeError::DiskFull(_)
                if is_short && self.makes_room.load(Ordering::Relaxed) =>
            {
                SPACE_TIMEOUT
            }
            _ => Duration::ZERO,
        }
    }

    /// Proposes commands that were just rejected with `refusal`, if its cause clears soon.
    pub(super) fn propose_when_accepted(
        &self,
        commands: Vec<Command>,
        refusal: NodeError,
    ) -> BoxFuture<'static, Result<Vec<Outcome>, NodeError>> {
        let (proposer, accepted) = (self.proposer.clone(), self.when_accepted(commands, refusal));
        Box::pin(async move { proposer.propose_all(&accepted.await?).await })
    }

    /// Returns such commands once they may be proposed.
    pub(super) fn when_accepted(
        &self,
        mut commands: Vec<Command>,
        mut refusal: NodeError,
    ) -> BoxFuture<'static, Result<Vec<Command>, NodeError>> {
        let node = self.clone();
        let held = match self.retry_timeout(&refusal) {
            Duration::ZERO => None,
            _ => self.proposer.reserve(&commands).ok(),
        };
        Box::pin(async move {
            let Some(held) = held else {
                return Err(refusal);
            };
            let began = clock::monotonic();
            while clock::monotonic().saturating_sub(began) < node.retry_timeout(&refusal) {
                tokio::time::sleep(RETRY_INTERVAL).await;
                if !node.health.accepts_all_writes() {
                    shorten_errors(&mut commands);
                }
                match node.check_writes(&commands) {
                    Ok(()) => {
                        drop(held);
                        return Ok(commands);
                    }
                    Err(error) => refusal = error,
                }
            }
            Err(refusal)
        })
    }
}
