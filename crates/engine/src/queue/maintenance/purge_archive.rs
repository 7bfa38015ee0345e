//! Purge archive: deletes a queue's tasks that were archived before a given time, oldest first. The parts of live
//! joins are archived again instead.

use crate::proto::durable::PurgeArchive;
use crate::queue::Outcome;
use crate::queue::base::step::{Step, limit_or_default};
use crate::queue::workflows::retained_parts;
use crate::store::rows::{Bucket, BucketKey};
use crate::store::{Change, StoreError, View};

pub(crate) fn step(view: &impl View, purge: PurgeArchive) -> Result<Step, StoreError> {
    let limit = limit_or_default(purge.limit);
    let (mut tasks, mut kept) = (0, 0);
    let queue = purge.queue.as_str();
    // The first log entry archives no task, so all of the queue's buckets sort after this key.
    let mut after = Some(BucketKey {
        queue: queue.into(),
        index: 0,
    });
    let mut changes = Vec::new();
    let more = loop {
        if retained_parts::is_relinking(view) {
            break false;
        }
        let next = view.next_bucket(after.as_ref())?;
        let is_due = |(key, bucket): &(BucketKey, Bucket)| {
            *key.queue == *queue && bucket.archived_ns < purge.before_ns
        };
        let Some((key, bucket)) = next.filter(is_due) else {
            break false;
        };
        if tasks + kept >= limit as u64 {
            break true;
        }
        let retained = retained_parts::retained_tasks(view, &bucket, None)?;
        kept += retained.len() as u64;
        tasks += (bucket.uuids.len() - retained.len()) as u64;
        after = Some(key.clone());
        changes.push(Change::PurgeArchive { key, bucket });
        changes.extend(retained.into_iter().map(Change::Rearchive));
    };
    Ok((Outcome::Purged { tasks, kept, more }, changes))
}
