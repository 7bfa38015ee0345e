//! Individual changes to the state.

use std::sync::Arc;

use bytes::Bytes;

use crate::store::rows::{
    Bucket, BucketKey, DocumentKey, ExpiringRow, Expiry, Footprint, Link, LinkKey, Name, Task,
};

/// One change to the state. The store applies it to rows, indexes, counts, totals and the state hash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Adds a live task. Its `seq` is the header's `next_seq`, which is then incremented.
    Submit(Arc<Task>),
    /// A live task's fields changed: it was claimed or updated, or became claimable.
    Replace {
        /// The previous row, as read from the view.
        before: Arc<Task>,
        /// The new row.
        after: Arc<Task>,
    },
    /// An operator changed a live task. This does not count as a heartbeat from the worker that holds it.
    Amend {
        /// The previous row, as read from the view.
        before: Arc<Task>,
        /// The new row.
        after: Arc<Task>,
    },
    /// A live task timed out.
    TimeOut {
        /// The previous row, as read from the view.
        before: Arc<Task>,
        /// The new row.
        after: Arc<Task>,
    },
    /// A worker reported a failed attempt of a live task.
    Fail {
        /// The previous row, as read from the view.
        before: Arc<Task>,
        /// The new row.
        after: Arc<Task>,
    },
    /// A live task was completed and moves to the archive.
    Complete {
        /// The previous row, as read from the view.
        before: Arc<Task>,
        /// The archived row, without payload.
        after: Arc<Task>,
        /// The task that is submitted in the same step.
        next: Option<Arc<Task>>,
    },
    /// A live task was canceled and moves to the archive.
    Cancel {
        /// The previous row, as read from the view.
        before: Arc<Task>,
        /// The archived row, without payload.
        after: Arc<Task>,
    },
    /// Deletes an archive bucket and all its tasks.
    PurgeArchive {
        /// The bucket's key.
        key: BucketKey,
        /// The bucket as read from the view.
        bucket: Bucket,
    },
    /// Keeps a task from a just-purged bucket in the archive, in the bucket of the current log entry.
    Rearchive(Arc<Task>),
    /// Replaces an archived task's row, which keeps its bucket, labels and counted size.
    AmendArchived {
        /// The key of its bucket.
        key: BucketKey,
        /// The bucket with its new sum of hashes.
        bucket: Bucket,
        /// The previous row, as read from the view.
        before: Arc<Task>,
        /// The new row.
        after: Arc<Task>,
    },
    /// Errors were erased, so the node must count the causes of failures again. This changes no row.
    ForgetCauses,
    /// Adds an expiring row under an unused key.
    Remember {
        /// Its key.
        key: Name,
        /// The row.
        row: ExpiringRow,
        /// Its footprint, which covers the key.
        footprint: Footprint,
    },
    /// Removes an expiring row.
    Forget {
        /// The row's expiry time and key.
        expiry: Expiry,
        /// Its footprint as read from the view.
        footprint: Footprint,
    },
    /// A link between tasks is added, changed or removed.
    Link {
        /// The link's key.
        key: LinkKey,
        /// The previous value as read from the view; `None` if the link did not exist.
        before: Option<Link>,
        /// The new value; `None` removes the link.
        after: Option<Link>,
    },
    /// Raises the cluster version.
    RaiseVersion(u32),
    /// Another worker stream takes over a session. This changes no row, only which stream receives the session's lease
    /// events.
    TakeOver {
        /// The session.
        session: Name,
        /// The stream that receives the events from now on.
        stream: u64,
    },
    /// A full queue rejected tasks. This is recorded only in the statistics.
    Refuse {
        /// The queue.
        queue: Name,
        /// The state under which they are counted.
        state: Name,
        /// The number of rejected tasks.
        tasks: usize,
    },
    /// A document is added, changed or removed.
    Document {
        /// The document's key.
        key: DocumentKey,
        /// The previous value as read from the view; `None` if the document did not exist.
        before: Option<Bytes>,
        /// Its new value; `None` removes the document.
        after: Option<Bytes>,
    },
}

impl Change {
    /// Builds a change that adds an expiring row under an unused key.
    pub fn insert_expiring(key: Name, row: ExpiringRow) -> Self {
        let footprint = row.footprint(&key);
        Self::Remember {
            key,
            row,
            footprint,
        }
    }

    /// A task's rows before and after the change, if it ends a lease.
    pub fn ended_lease(&self) -> Option<(&Task, &Task)> {
        let (before, after) = match self {
            Self::Complete { before, after, .. } | Self::Cancel { before, after } => {
                (before, after)
            }
            _ => self.live_rows().0.zip(self.live_rows().1)?,
        };
        (before.is_in_flight() && !after.is_in_flight()).then_some((before, after))
    }

    /// A task's rows before and after the change, if it moves to another queue.
    pub fn moved_task(&self) -> Option<(&Task, &Task)> {
        match self {
            Self::Amend { before, after } if before.queue != after.queue => Some((before, after)),
            _ => None,
        }
    }

    /// The live row that the change removes, and the one that it adds. Code that tracks live tasks uses this so that it
    /// covers every kind of change.
    pub fn live_rows(&self) -> (Option<&Arc<Task>>, Option<&Arc<Task>>) {
        match self {
            Self::Submit(task) => (None, Some(task)),
            Self::Replace { before, after }
            | Self::Amend { before, after }
            | Self::TimeOut { before, after }
            | Self::Fail { before, after } => (Some(before), Some(after)),
            Self::Complete { before, .. } | Self::Cancel { before, .. } => (Some(before), None),
            Self::PurgeArchive { .. }
            | Self::Rearchive(_)
            | Self::AmendArchived { .. }
            | Self::ForgetCauses
            | Self::Remember { .. }
            | Self::Forget { .. }
            | Self::Link { .. }
            | Self::RaiseVersion(_)
            | Self::TakeOver { .. }
            | Self::Refuse { .. }
            | Self::Document { .. } => (None, None),
        }
    }
}
