//! Deletes and amends archived tasks.

use std::sync::Arc;

use crate::store::error::{Result, StoreError};
use crate::store::memtable::state::StoreState;
use crate::store::rows::{Bucket, BucketKey, RowSizes, Task};
use crate::store::view::View;

impl StoreState {
    pub(super) fn amend_archived(&mut self, key: &BucketKey, bucket: &Bucket, task: &Arc<Task>) {
        self.tables.buckets.replace(key.clone(), bucket.clone());
        self.loose_bytes += task.memory_bytes();
        let recent = self.tables.archive.replace(task.uuid, task.clone());
        // A purge assumes that a recent row has no entry in the checkpoint's list.
        if recent.is_none() {
            self.outdated.add_archived(&key.queue, task.uuid);
        }
        self.release_row_memory(recent);
    }

    pub(super) fn purge_bucket(&mut self, key: &BucketKey, bucket: &Bucket) -> Result<()> {
        let there = self.tables.buckets.get(key, self.disk()?)?;
        if there.as_ref() != Some(bucket) {
            return Err(StoreError::corrupt(
                "buckets",
                format!("bucket {key:?} does not match the bucket to be deleted"),
            ));
        }
        self.tables.buckets.remove(key);
        for uuid in &bucket.uuids {
            if cfg!(debug_assertions) && self.archived(*uuid)?.is_none() {
                return Err(StoreError::corrupt(
                    "archive",
                    format!("task {uuid} of bucket {key:?} is missing"),
                ));
            }
            let recent = self.tables.archive.remove(uuid);
            self.tables
                .labels
                .purge(&key.queue, *uuid, recent.as_deref());
            if recent.is_none() {
                self.outdated.add_archived(&key.queue, *uuid);
            }
            self.release_row_memory(recent);
        }
        self.sizes
            .remove(RowSizes::without_blobs(bucket.disk_bytes()));
        let oldest = self.oldest_bucket(&key.queue)?;
        self.ledger.record_purge(key, bucket, oldest.as_ref());
        Ok(())
    }
}
