//! The tasks that a worker stream's session holds.

use std::sync::Arc;

use futures::future::BoxFuture;

use crate::node::{HeldTasks, Node, NodeError};
use crate::proto::durable::{self, command::Kind};
use crate::store::rows::{Name, Task};

impl Node {
    /// The tasks that a worker's session holds, as far as this node knows.
    ///
    /// # Errors
    /// If the state can't be read.
    pub fn leases_of(&self, session: &Name) -> Result<Vec<Arc<Task>>, NodeError> {
        let state = self.store.lock();
        let held = self
            .store
            .check_not_suspended()
            .and_then(|()| state.leases_of(session));
        drop(state);
        held.map_err(|error| self.fail_on_store_error(&error))
    }

    /// Ends a session's earlier worker streams on all nodes. Returns the tasks that the session holds, without
    /// their payloads, and a feed of later changes.
    ///
    /// # Errors
    /// As [`Node::execute`].
    pub fn take_over<'a>(
        &'a self,
        session: &'a Name,
        stream: u64,
    ) -> BoxFuture<'a, Result<HeldTasks, NodeError>> {
        Box::pin(async move {
            let mut news = self.store.lock().watch_session(session, stream);
            let take_over = durable::TakeOver {
                session: session.to_string(),
                stream,
            };
            self.execute(Kind::TakeOver(take_over), None).await?;
            let state = self.store.lock();
            // Discard pending changes, which the tasks read below already include.
            while news.try_recv().is_ok() {}
            let held = self
                .store
                .check_not_suspended()
                .and_then(|()| state.leases_of(session));
            drop(state);
            Ok((
                held.map_err(|error| self.fail_on_store_error(&error))?,
                news,
            ))
        })
    }
}
