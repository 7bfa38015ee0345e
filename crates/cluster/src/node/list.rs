//! Task lists, read in chunks so that they don't block other work.

use std::time::Duration;

use super::scan::TimeSlice;
use super::{Node, NodeError};
use crate::clock;
use crate::queue::TaskRow;
use crate::read::list::{self, Cursor, ListPage, Search};

/// The number of tasks scanned per lock acquisition, which takes a few hundred microseconds.
pub(super) const SCAN_CHUNK_TASKS: usize = 256;
/// The number of scanned tasks after which a call stops, provided that it has found a match.
const MAX_SCANNED_TASKS: usize = 10_000;
/// The same limit for the payloads of tasks that the filter or the caller has skipped.
const MAX_SCANNED_BYTES: usize = 64 << 20;
/// How long a call keeps scanning while it has no match, since an empty page suggests that there are none.
const SCAN_TIMEOUT: Duration = Duration::from_secs(1);

/// What the caller did with a matching task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowDecision {
    /// The task was added to the page.
    Taken,
    /// The task was skipped, because it is not for this caller.
    Passed,
    /// The page is full, and the task was not added.
    Full,
}

impl Node {
    /// Passes the tasks that match `search` to `take` in its order, starting after `after`. Stops when the page is
    /// full or enough tasks have been scanned.
    ///
    /// The state is at least as new as the call. Returns the cursor for the next call; `None` if all tasks were
    /// scanned.
    ///
    /// # Errors
    /// If the state can't be guaranteed to be that new, or can't be read.
    pub async fn list(
        &self,
        search: Search<'_>,
        mut after: Option<Cursor>,
        mut take: impl FnMut(&TaskRow) -> RowDecision,
    ) -> Result<Option<Cursor>, NodeError> {
        self.read(|_| Ok(())).await?;
        let (mut looked_at, mut payload_bytes, mut has_found) = (0, 0, false);
        let until = clock::monotonic() + SCAN_TIMEOUT;
        loop {
            let piece = self.scan_chunk(search, after, SCAN_CHUNK_TASKS).await?;
            let mut slice = TimeSlice::start();
            for row in &piece.rows {
                slice.step().await;
                match take(row) {
                    RowDecision::Taken => has_found = true,
                    RowDecision::Passed => payload_bytes += row.payload.len(),
                    RowDecision::Full => return Ok(after),
                }
                after = Some(search.cursor(row));
            }
            looked_at += piece.looked_at;
            payload_bytes += piece.skipped_bytes;
            after = piece.resume;
            // Few tasks take long to scan if their payloads are large.
            let is_large = looked_at >= MAX_SCANNED_TASKS || payload_bytes >= MAX_SCANNED_BYTES;
            let is_enough = has_found || clock::monotonic() >= until;
            if after.is_none() || (is_large && is_enough) {
                return Ok(after);
            }
        }
    }

    /// Reads one chunk of a list from this node's local state. Yields first, so that other work can run.
    ///
    /// # Errors
    /// If the state can't be read.
    pub async fn scan_chunk(
        &self,
        search: Search<'_>,
        after: Option<Cursor>,
        limit: usize,
    ) -> Result<ListPage, NodeError> {
        tokio::task::yield_now().await;
        self.read_local(|view| list::read_page(view, search, after, limit))
    }
}
