//! Deletes the oldest archived tasks when the archive exceeds its size limit, except those that other features still need.

use std::sync::Arc;

use crate::now::Now;
use crate::proto::durable::{ArchiveTrimmed, TrimArchive};
use crate::queue::Outcome;
use crate::queue::base::document;
use crate::queue::base::step::{Step, limit_or_default};
use crate::queue::workflows::{links, results, retained_parts};
use crate::store::reserved::ARCHIVE_TRIMMED;
use crate::store::rows::{Bucket, BucketKey, Task};
use crate::store::{Change, StoreError, View};

/// Tasks with a client-supplied uuid are kept for this long after they finished, as are parts before cluster version 6.
const RECENT_NS: i64 = 24 * 3_600_000_000_000;

pub(crate) fn step(view: &impl View, now: Now, trim: TrimArchive) -> Result<Step, StoreError> {
    let limit = limit_or_default(trim.limit) as u64;
    let keeper = RetentionPolicy::new(view, now, &trim)?;
    let (mut deleted, mut kept, mut more) = (0, 0, false);
    let mut upto_ns = trimmed_upto_ns(view)?;
    let mut changes = Vec::new();
    let queues: std::collections::BTreeSet<&str> = trim.queues.iter().map(String::as_str).collect();
    for queue in queues {
        let mut after = BucketKey {
            queue: queue.into(),
            index: 0,
        };
        while let Some((key, bucket)) = view.next_bucket(Some(&after))?
            && key.queue == after.queue
            && bucket.archived_ns < trim.before_ns
            && !retained_parts::is_relinking(view)
        {
            more = deleted + kept >= limit;
            if more {
                break;
            }
            let needed = keeper.retained_tasks(view, &bucket)?;
            kept += needed.len() as u64;
            if needed.len() < bucket.uuids.len() {
                deleted += (bucket.uuids.len() - needed.len()) as u64;
                upto_ns = upto_ns.max(Some(bucket.archived_ns));
            }
            after = key.clone();
            changes.push(Change::PurgeArchive { key, bucket });
            changes.extend(needed.into_iter().map(Change::Rearchive));
        }
    }
    if let Some(upto_ns) = upto_ns.filter(|_| deleted > 0) {
        changes.push(document::write(
            view,
            ARCHIVE_TRIMMED,
            "",
            &ArchiveTrimmed { upto_ns },
        ));
    }
    Ok((
        Outcome::Trimmed {
            deleted,
            kept,
            more,
        },
        changes,
    ))
}

/// Returns the steady time at which the newest task deleted by the size limit was archived, or `None` if the size limit
/// has deleted no task.
///
/// # Errors
/// If the document is malformed.
pub fn trimmed_upto_ns(view: &(impl View + ?Sized)) -> Result<Option<i64>, StoreError> {
    let trimmed: Option<ArchiveTrimmed> = document::read(view, ARCHIVE_TRIMMED, "")?;
    Ok(trimmed.map(|trimmed| trimmed.upto_ns))
}

/// Decides which archived tasks are retained.
struct RetentionPolicy {
    has_results: bool,
    keeps_results: bool,
    keeps_parts: bool,
    keeps_client_uuids: bool,
    /// Wall time.
    recent_since_ns: i64,
}

impl RetentionPolicy {
    fn new(view: &impl View, now: Now, trim: &TrimArchive) -> Result<Self, StoreError> {
        Ok(Self {
            has_results: results::any_stored(view)?,
            keeps_results: trim.keeps_results,
            keeps_parts: trim.keeps_results
                && !retained_parts::is_enabled(view)
                && links::has_live_joins(view)?,
            keeps_client_uuids: trim.keeps_client_uuids,
            recent_since_ns: now.wall_ns.saturating_sub(RECENT_NS),
        })
    }

    /// Returns the tasks of a bucket that must be retained. Reads no rows if no retention rule can apply.
    fn retained_tasks(
        &self,
        view: &impl View,
        bucket: &Bucket,
    ) -> Result<Vec<Arc<Task>>, StoreError> {
        let may_retain = self.has_results || self.keeps_parts || self.keeps_client_uuids;
        let retains: retained_parts::TaskPredicate<'_> = &|task| self.retains(view, task);
        retained_parts::retained_tasks(view, bucket, may_retain.then_some(retains))
    }

    fn retains(&self, view: &impl View, task: &Task) -> Result<bool, StoreError> {
        let is_part = self.keeps_parts && task.extras.joins > 0;
        let detects_duplicates = self.keeps_client_uuids && task.request_digest != 0;
        if (is_part || detects_duplicates) && task.update_time_ns >= self.recent_since_ns {
            return Ok(true);
        }
        let has_result = task.extras.keeps_result && results::exists(view, task.uuid)?;
        Ok(has_result && (self.keeps_results || links::has_live_join(view, task.uuid)?))
    }
}
