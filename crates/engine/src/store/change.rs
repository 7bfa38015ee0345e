//! The changes of the state, one by one.

use std::sync::Arc;

use bytes::Bytes;

use crate::store::rows::{
    Bucket, BucketKey, DocumentKey, ExpiringRow, Expiry, Footprint, Link, LinkKey, Name, Task,
};

/// One change of the state; the store updates rows, indexes, counts, totals and hash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A new live task. Its `seq` is the header's `next_seq`, which goes up by one.
    Submit(Arc<Task>),
    /// A live task got new fields: a claim, an update, or it became claimable.
    Replace {
        /// The row as the view gave it.
        before: Arc<Task>,
        /// The row that takes its place.
        after: Arc<Task>,
    },
    /// An operator changed a live task. This is no sign of life from the worker that holds it.
    Amend {
        /// The row as the view gave it.
        before: Arc<Task>,
        /// The row that takes its place.
        after: Arc<Task>,
    },
    /// A live task timed out.
    TimeOut {
        /// The row as the view gave it.
        before: Arc<Task>,
        /// The row that takes its place.
        after: Arc<Task>,
    },
    /// A worker gave a live task back as failed.
    Fail {
        /// The row as the view gave it.
        before: Arc<Task>,
        /// The row that takes its place.
        after: Arc<Task>,
    },
    /// A live task ended as completed and goes to the archive.
    Complete {
        /// The row as the view gave it.
        before: Arc<Task>,
        /// The archived row, without payload.
        after: Arc<Task>,
        /// The task that is submitted in the same step.
        next: Option<Arc<Task>>,
    },
    /// A live task ended as canceled and goes to the archive.
    Cancel {
        /// The row as the view gave it.
        before: Arc<Task>,
        /// The archived row, without payload.
        after: Arc<Task>,
    },
    /// A bucket of the archive is forgotten, with all its tasks.
    PurgeArchive {
        /// Which one.
        key: BucketKey,
        /// The bucket as the view gave it.
        bucket: Bucket,
    },
    /// A task of a bucket that was just purged stays in the archive, in the bucket of the current log entry.
    Rearchive(Arc<Task>),
    /// A row that expires is added, under a key that holds none.
    Remember {
        /// Its key.
        key: Name,
        /// The row.
        row: ExpiringRow,
        /// Its footprint, which covers the key.
        footprint: Footprint,
    },
    /// A row that expires is removed.
    Forget {
        /// Which one.
        expiry: Expiry,
        /// Its footprint as the view gave it.
        footprint: Footprint,
    },
    /// A link between tasks is added, changed or removed.
    Link {
        /// Which one.
        key: LinkKey,
        /// What it led to, as the view gave it; none if it was not there.
        before: Option<Link>,
        /// What it leads to; `None` removes it.
        after: Option<Link>,
    },
    /// The cluster has a higher version from now on.
    RaiseVersion(u32),
    /// Another worker stream continues a session. This changes no row, only who gets the session's news.
    TakeOver {
        /// The session.
        session: Name,
        /// The stream that gets them.
        stream: u64,
    },
    /// A full queue refused tasks. Only figures keep this.
    Refuse {
        /// The queue.
        queue: Name,
        /// The state under which they are counted.
        state: Name,
        /// How many.
        tasks: usize,
    },
    /// A document is added, changed or removed.
    Document {
        /// Which one.
        key: DocumentKey,
        /// Its value as the view gave it; none if it was not there.
        before: Option<Bytes>,
        /// Its new value; `None` removes the document.
        after: Option<Bytes>,
    },
}

impl Change {
    /// Adds a row that expires, under a key that holds none.
    pub fn remember(key: Name, row: ExpiringRow) -> Self {
        let footprint = row.footprint(&key);
        Self::Remember {
            key,
            row,
            footprint,
        }
    }

    /// The live row that the change removes, and the one that it adds. Code that follows live tasks uses this, so that it
    /// misses no kind of change.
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
