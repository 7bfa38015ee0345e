//! Applies changes to rows and indexes.

mod expiring_rows;
mod retention;
mod sessions;
mod workflows;

use std::sync::Arc;

use super::failed_tasks::FailedTaskTracker;
use super::offers::Offers;
use super::span_collector;
use super::state::StoreState;
use crate::now::Now;
use crate::store::change::Change;
use crate::store::error::{Result, StoreError, check_version};
use crate::store::rows::schema::Live;
use crate::store::rows::{DEAD, IndexEntry, Position, RowSizes, Task, Timer};
use crate::store::view::{View, ViewMut};
use crate::traces;

impl ViewMut for StoreState {
    fn begin_entry(&mut self, now: Now) -> Now {
        self.in_entry = true;
        // Tasks expire before the first command, so their spans are reported with that command.
        self.traced.begin_command(0);
        self.ledger.begin_entry(now)
    }

    fn release_due_capacity(&mut self) -> Result<()> {
        self.skip_expired_heads()?;
        match self.offers.is_due(self.header().now.steady_ns) {
            true => self.update_offers(Offers::fire_timers),
            false => Ok(()),
        }
    }

    fn rewind_clock(&mut self, now: Now, back_ns: i64) {
        self.ledger.rewind_clock(now, back_ns);
    }

    fn begin_command(&mut self, number: usize) {
        self.traced.begin_command(number);
    }

    fn record(&mut self, change: Change) -> Result<()> {
        match &change {
            Change::Submit(task) => self.submit(task)?,
            Change::Replace { before, after }
            | Change::Amend { before, after }
            | Change::TimeOut { before, after }
            | Change::Fail { before, after } => {
                self.replace(before, after)?;
            }
            Change::Complete { before, after, .. } | Change::Cancel { before, after } => {
                self.archive(before, after)?;
            }
            Change::PurgeArchive { key, bucket } => self.purge_bucket(key, bucket)?,
            Change::Rearchive(task) => {
                self.tables.labels.insert(task, true);
                self.insert_archived(task)?;
            }
            Change::AmendArchived {
                key, bucket, after, ..
            } => self.amend_archived(key, bucket, after),
            Change::ForgetCauses => self.troubled = FailedTaskTracker::default(),
            Change::Remember {
                key,
                row,
                footprint,
            } => self.insert_expiring(key, row, *footprint)?,
            Change::Forget { expiry, footprint } => self.remove_expiring(expiry, footprint)?,
            Change::Link { key, before, after } => self.update_link(key, before, after)?,
            Change::RaiseVersion(version) => check_version(*version, self.known_version)?,
            Change::TakeOver { session, stream } => self.take_over(session, *stream)?,
            // Only the ledger keeps these.
            Change::Document { .. } | Change::Refuse { .. } => {}
        }
        self.signal_freed_capacity(&change);
        let (before, after) = change.live_rows();
        self.watched.notify(before, after);
        if let Some(before) = before {
            self.task_changes.notify(&before.uuid);
        }
        self.troubled
            .record(before.map(Arc::as_ref), after.map(Arc::as_ref));
        if let Some(before) = before
            && after.is_none_or(|after| *after.current_state == *DEAD)
        {
            self.ends.notify(&before.uuid);
        }
        if traces::is_enabled()
            && let Some(ended) = span_collector::spans_ended_by(&*self, &change)?
        {
            self.traced.record(ended);
        }
        let control = self.ledger.apply(&change)?;
        self.notify_run_finished(&change);
        self.on_control_change(control)?;
        self.on_review_progress(&change)?;
        self.on_limit_row_change(&change)?;
        if let Change::RaiseVersion(_) = change {
            self.on_version_change()?;
        }
        self.update_groups(&change)
    }

    fn end_entry(&mut self, position: Position) -> Result<()> {
        for (key, bucket) in self.ledger.end_entry(position)? {
            self.sizes
                .insert(RowSizes::without_blobs(bucket.disk_bytes()));
            self.tables.buckets.insert(key, bucket);
        }
        self.in_entry = false;
        let header = self.ledger.header();
        self.hashes.record(header.position.index, header.state_hash);
        // Stale bounds are still correct, and the next search encounters a store error itself.
        if let Ok(disk) = self.disk() {
            let _ = self.tables.timers.limit_stale_bounds(disk);
        }
        Ok(())
    }
}

impl StoreState {
    /// Checks that `before` is the current row.
    fn check_row(&self, before: &Arc<Task>) -> Result<()> {
        let is_same = |row: &Arc<Task>| Arc::ptr_eq(row, before) || row == before;
        let is_row = match self.tables.live.get_in_overlays(&before.uuid) {
            Some(row) => row.is_some_and(is_same),
            None => {
                let last_read = self.last_read.borrow();
                let was_read = last_read
                    .as_ref()
                    .is_some_and(|row| Arc::ptr_eq(row, before));
                let row = || self.disk()?.get::<Live>(&before.uuid);
                was_read || row()?.as_ref().is_some_and(is_same)
            }
        };
        if is_row {
            return Ok(());
        }
        Err(StoreError::corrupt(
            "tasks",
            format!("task {} does not match the row to be changed", before.uuid),
        ))
    }

    fn submit(&mut self, task: &Arc<Task>) -> Result<()> {
        let damaged = |what: &str, detail: &str| {
            StoreError::corrupt(what, format!("task {} {detail}", task.uuid))
        };
        let is_there = match self.tables.live.get_in_overlays(&task.uuid) {
            Some(row) => row.is_some(),
            // The caller has checked this already; only debug builds check it again.
            None => cfg!(debug_assertions) && self.live(task.uuid)?.is_some(),
        };
        if is_there {
            return Err(damaged("tasks", "already exists"));
        }
        let key = &task.extras.unique_key;
        if !key.is_empty() && self.unique_key_holder(&task.queue, key)?.is_some() {
            return Err(damaged("unique keys", "has the unique key of another task"));
        }
        self.loose_bytes += task.memory_bytes();
        self.sizes.insert(RowSizes::of_task(task));
        self.tables.live.insert(task.uuid, task.clone());
        self.tables.labels.insert(task, false);
        self.update_indexes(None, Some(task));
        Ok(())
    }

    fn replace(&mut self, before: &Arc<Task>, after: &Arc<Task>) -> Result<()> {
        self.check_row(before)?;
        self.loose_bytes += after.memory_bytes();
        let recent = self.tables.live.replace(after.uuid, after.clone());
        self.mark_lists_stale(before, recent.as_ref());
        self.release_row_memory(recent);
        self.sizes.insert(RowSizes::of_task(after));
        match before.payload.hash() == after.payload.hash() {
            true => self.sizes.remove(RowSizes::of_task(before)),
            false => self.release_disk_space(RowSizes::of_task(before)),
        }
        if before.queue != after.queue {
            self.tables.labels.change_queue(before, &after.queue);
        }
        self.update_indexes(Some(before), Some(after));
        Ok(())
    }

    fn archive(&mut self, before: &Arc<Task>, after: &Arc<Task>) -> Result<()> {
        self.check_row(before)?;
        let recent = self.tables.live.remove(&before.uuid);
        self.mark_lists_stale(before, recent.as_ref());
        self.release_row_memory(recent);
        self.release_disk_space(RowSizes::of_task(before));
        self.update_indexes(Some(before), None);
        self.tables.labels.archive(after);
        self.insert_archived(after)
    }

    fn insert_archived(&mut self, task: &Arc<Task>) -> Result<()> {
        if self
            .tables
            .archive
            .get_in_overlays(&task.uuid)
            .flatten()
            .is_some()
        {
            return Err(StoreError::corrupt(
                "archive",
                format!("task {} is already archived", task.uuid),
            ));
        }
        self.loose_bytes += task.memory_bytes();
        self.tables.archive.insert(task.uuid, task.clone());
        Ok(())
    }

    /// Updates the indexes after a live task was added, changed or removed.
    fn update_indexes(&mut self, before: Option<&Task>, after: Option<&Task>) {
        let uuid = after.map(|after| after.uuid);
        let before = before.map(Task::index_entries).unwrap_or_default();
        let after = after.map(Task::index_entries).unwrap_or_default();
        for (before, after) in before.into_iter().zip(after) {
            if before == after {
                continue;
            }
            if let Some(entry) = before {
                self.tables.set(entry, None);
            }
            if let Some(entry) = after {
                self.tables.set(entry, uuid);
            }
            match after {
                Some(IndexEntry::Ready { queue, state, .. }) => self.notes.wake_lane(queue, state),
                Some(IndexEntry::Timer {
                    timer: Timer::Declined,
                    ..
                }) => self.declines.notify(&()),
                _ => {}
            }
        }
    }

    /// On a task's first change since the last freeze, records the checkpoint's list entries for it as stale. `recent`
    /// is the row that the change removed from the active overlay.
    fn mark_lists_stale(&mut self, before: &Task, recent: Option<&Arc<Task>>) {
        if recent.is_none() {
            self.outdated.add_live(before);
        }
    }

    fn release_disk_space(&mut self, row: RowSizes) {
        self.sizes.remove(row);
        self.released_blob_bytes += row.blobs;
    }

    /// Subtracts the memory of a row that has left the active overlays.
    fn release_row_memory(&mut self, row: Option<Arc<Task>>) {
        let held = row.map_or(0, |row| row.memory_bytes());
        self.loose_bytes = self.loose_bytes.saturating_sub(held);
    }
}
