//! Lists of tasks, read in pieces so that nothing else waits for them.

use std::time::Duration;

use uuid::Uuid;

use super::{Node, NodeError};
use crate::clock;
use crate::queue::TaskRow;
use crate::queue::read::list::{self, ListPage, Search};

/// Tasks that are looked at under one lock: some hundred microseconds.
pub(super) const PIECE: usize = 256;
/// How many tasks one call looks at, once it has found something ...
const MOST_LOOKED_AT: usize = 10_000;
/// ... and how long it goes on until then: an empty page would look as if there were nothing.
const PATIENCE: Duration = Duration::from_secs(1);

/// What became of a task that was found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Take {
    /// It is on the page.
    Taken,
    /// It is not for this caller.
    Passed,
    /// The page has no room for it.
    Full,
}

impl Node {
    /// Passes the tasks that are searched for to `take`, in the order of their uuids, starting behind `after`.
    /// Stops when the page is full, or when it has looked at enough tasks.
    ///
    /// The state is at least as new as the call. Returns where the next call continues; none if all tasks were looked at.
    ///
    /// # Errors
    /// If the state can't be guaranteed to be that new, or can't be read.
    pub async fn list(
        &self,
        search: Search<'_>,
        mut after: Option<Uuid>,
        mut take: impl FnMut(&TaskRow) -> Take,
    ) -> Result<Option<Uuid>, NodeError> {
        self.read(|_| Ok(())).await?;
        let (mut looked_at, mut has_found) = (0, false);
        let until = clock::monotonic() + PATIENCE;
        loop {
            let piece = self.piece(search, after, PIECE).await?;
            for row in &piece.rows {
                match take(row) {
                    Take::Taken => has_found = true,
                    Take::Passed => {}
                    Take::Full => return Ok(after),
                }
                after = Some(row.uuid);
            }
            looked_at += piece.looked_at;
            after = piece.resume;
            let is_enough = has_found || clock::monotonic() >= until;
            if after.is_none() || (looked_at >= MOST_LOOKED_AT && is_enough) {
                return Ok(after);
            }
        }
    }

    /// A piece of a list, from this node's state. Yields first, so that other work gets its turn.
    pub(super) async fn piece(
        &self,
        search: Search<'_>,
        after: Option<Uuid>,
        limit: usize,
    ) -> Result<ListPage, NodeError> {
        tokio::task::yield_now().await;
        self.local(|view| list::piece(view, search, after, limit))
    }
}
