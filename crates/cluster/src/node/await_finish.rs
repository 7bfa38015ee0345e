//! Waits, on any node and without polling, until a task has finished or is dead, or a run has finished.

use std::pin::pin;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::sleep;

use super::{Node, NodeError, WaitTime};
use crate::store::waiters::Waiter;
use crate::store::{StoreError, StoreState, View};

impl Node {
    /// Returns the result of a query about a task or a run as soon as `is_over` accepts it, or the current result after
    /// `wait`. Any waiter from `end` signals when to repeat the query.
    ///
    /// The first read is linearizable. Later reads use the local state, which can only be newer.
    ///
    /// # Errors
    /// As [`Node::read`]; also if the node starts rejecting reads during the wait.
    pub async fn read_when_finished<T, W: Into<Vec<Waiter>>>(
        &self,
        end: impl Fn(&mut StoreState) -> W,
        wait: Duration,
        waited: &WaitTime,
        query: impl Fn(&dyn View) -> Result<T, StoreError>,
        is_over: impl Fn(&T) -> bool,
    ) -> Result<T, NodeError> {
        let _asks = self.asks.clone();
        let mut health = self.health.subscribe();
        let mut until = pin!(sleep(wait));
        let mut answer = self.read(&query).await?;
        while !is_over(&answer) && !until.is_elapsed() {
            // The task or run may have finished since the last read.
            let ends: Vec<Waiter> = end(&mut self.store.lock()).into();
            let mut ends: FuturesUnordered<_> =
                ends.into_iter().map(Waiter::notified_or_closed).collect();
            answer = self.read_local(&query)?;
            if is_over(&answer) {
                break;
            }
            let _waits = waited.begin();
            tokio::select! {
                Some(_) = ends.next() => {}
                () = &mut until => {}
                Ok(()) = health.changed() => {
                    if let Some(why) = health.borrow_and_update().read_rejection() {
                        return Err(NodeError::Unavailable(why));
                    }
                }
            }
            answer = self.read_local(&query)?;
        }
        Ok(answer)
    }
}
