//! Applies changes to rows and indexes.

use std::sync::Arc;

use super::offers::Offers;
use super::state::StoreState;
use super::traced;
use crate::now::Now;
use crate::store::change::Change;
use crate::store::error::{Result, StoreError, check_version};
use crate::store::reserved::SEPARATOR;
use crate::store::rows::schema::Live;
use crate::store::rows::{
    Bucket, BucketKey, DEAD, ExpiringRow, Expiry, Footprint, IndexEntry, Link, LinkKey, Name,
    Position, Task,
};
use crate::store::view::{Changes, View};
use crate::traces;

impl Changes for StoreState {
    fn begin_entry(&mut self, now: Now) -> Now {
        self.in_entry = true;
        // Tasks that expire do so before the first command, and are told with it.
        self.traced.begin(0);
        self.ledger.begin_entry(now)
    }

    fn pass_time(&mut self) -> Result<()> {
        self.skip_expired_heads()?;
        match self.offers.is_due(self.header().now.steady_ns) {
            true => self.offer(Offers::pass_time),
            false => Ok(()),
        }
    }

    fn turn_back(&mut self, now: Now, back_ns: i64) {
        self.ledger.turn_back(now, back_ns);
    }

    fn begin_command(&mut self, number: usize) {
        self.traced.begin(number);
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
            Change::PurgeArchive { key, bucket } => self.expire(key, bucket)?,
            Change::Rearchive(task) => self.insert_archived(task)?,
            Change::Remember {
                key,
                row,
                footprint,
            } => self.remember(key, row, *footprint)?,
            Change::Forget { expiry, footprint } => self.forget(expiry, footprint)?,
            Change::Link { key, before, after } => self.link(key, before, after)?,
            Change::RaiseVersion(version) => check_version(*version, self.known_version)?,
            Change::TakeOver { session, stream } => self.take_over(session, *stream)?,
            // Only the ledger keeps these.
            Change::Document { .. } | Change::Refuse { .. } => {}
        }
        self.note_loosened(&change);
        let (before, after) = change.live_rows();
        self.watched.tell(before, after);
        self.troubled
            .note(before.map(Arc::as_ref), after.map(Arc::as_ref));
        if let Some(before) = before
            && after.is_none_or(|after| *after.current_state == *DEAD)
        {
            self.ends.tell(&before.uuid);
        }
        if traces::are_on()
            && let Some(ended) = traced::ended_by(&*self, &change)?
        {
            self.traced.note(ended);
        }
        let control = self.ledger.absorb(&change)?;
        self.tell_run(&change);
        self.follow_control(control)?;
        self.follow_review(&change)?;
        self.follow_limit_rows(&change)?;
        if let Change::RaiseVersion(_) = change {
            self.skip_expired_heads()?;
        }
        self.follow_groups(&change)
    }

    fn end_entry(&mut self, position: Position) -> Result<()> {
        for (key, bucket) in self.ledger.end_entry(position)? {
            self.held_bytes += bucket.held_bytes();
            self.tables.buckets.insert(key, bucket);
        }
        self.in_entry = false;
        let header = self.ledger.header();
        self.hashes.note(header.position.index, header.state_hash);
        Ok(())
    }
}

impl StoreState {
    /// Checks that `before` is the current row.
    fn check_row(&self, before: &Arc<Task>) -> Result<()> {
        let is_same = |row: &Arc<Task>| Arc::ptr_eq(row, before) || row == before;
        let is_row = match self.tables.live.recent(&before.uuid) {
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
        Err(StoreError::damaged(
            "tasks",
            format!("task {} is not the row to be changed", before.uuid),
        ))
    }

    fn submit(&mut self, task: &Arc<Task>) -> Result<()> {
        let damaged = |what: &str, detail: &str| {
            StoreError::damaged(what, format!("task {} {detail}", task.uuid))
        };
        let is_there = match self.tables.live.recent(&task.uuid) {
            Some(row) => row.is_some(),
            // The caller has checked this already; only debug builds check it again.
            None => cfg!(debug_assertions) && self.live(task.uuid)?.is_some(),
        };
        if is_there {
            return Err(damaged("tasks", "exists already"));
        }
        let key = &task.extras.unique_key;
        if !key.is_empty() && self.unique(&task.queue, key)?.is_some() {
            return Err(damaged("unique keys", "has the key of another task"));
        }
        self.loose_bytes += task.memory_bytes();
        self.held_bytes += task.held_bytes();
        self.tables.live.insert(task.uuid, task.clone());
        self.index(None, Some(task));
        Ok(())
    }

    fn replace(&mut self, before: &Arc<Task>, after: &Arc<Task>) -> Result<()> {
        self.check_row(before)?;
        let recent = self.tables.live.replace(after.uuid, after.clone());
        self.leave_lists(before, recent.as_ref());
        self.forget_row(recent);
        self.loose_bytes += after.memory_bytes();
        let grown = self.held_bytes + after.held_bytes();
        self.held_bytes = grown.saturating_sub(before.held_bytes());
        self.index(Some(before), Some(after));
        Ok(())
    }

    fn archive(&mut self, before: &Arc<Task>, after: &Arc<Task>) -> Result<()> {
        self.check_row(before)?;
        let recent = self.tables.live.remove(&before.uuid);
        self.leave_lists(before, recent.as_ref());
        self.forget_row(recent);
        self.held_bytes = self.held_bytes.saturating_sub(before.held_bytes());
        self.index(Some(before), None);
        self.insert_archived(after)
    }

    fn insert_archived(&mut self, task: &Arc<Task>) -> Result<()> {
        if self.tables.archive.recent(&task.uuid).flatten().is_some() {
            return Err(StoreError::damaged(
                "archive",
                format!("task {} is archived already", task.uuid),
            ));
        }
        self.loose_bytes += task.memory_bytes();
        self.tables.archive.insert(task.uuid, task.clone());
        Ok(())
    }

    fn expire(&mut self, key: &BucketKey, bucket: &Bucket) -> Result<()> {
        let there = self.tables.buckets.get(key, self.disk()?)?;
        if there.as_ref() != Some(bucket) {
            return Err(StoreError::damaged(
                "buckets",
                format!("bucket {key:?} is not the one to be forgotten"),
            ));
        }
        self.tables.buckets.remove(key);
        for uuid in &bucket.uuids {
            if cfg!(debug_assertions) && self.archived(*uuid)?.is_none() {
                return Err(StoreError::damaged(
                    "archive",
                    format!("task {uuid} of bucket {key:?} is not there"),
                ));
            }
            let recent = self.tables.archive.remove(uuid);
            if recent.is_none() {
                self.outdated.forgotten(&key.queue, *uuid);
            }
            self.forget_row(recent);
        }
        self.held_bytes = self.held_bytes.saturating_sub(bucket.held_bytes());
        let oldest = self.oldest_bucket(&key.queue)?;
        self.ledger.note_purged(key, bucket, oldest.as_ref());
        Ok(())
    }

    fn remember(&mut self, key: &Name, row: &ExpiringRow, footprint: Footprint) -> Result<()> {
        let is_there = match self.tables.expiring.recent(key) {
            Some(row) => row.is_some(),
            // The caller has checked this already; only debug builds check it again.
            None => cfg!(debug_assertions) && self.expiring(key)?.is_some(),
        };
        if is_there {
            return Err(damaged_row(key, "is remembered already"));
        }
        self.loose_bytes += row.value.len();
        self.held_bytes += footprint.held_bytes();
        self.limit_rows.invalidate(key);
        self.tables.expiring.insert(key.clone(), row.clone());
        self.tables.expiries.insert(row.expiry(key), footprint);
        self.awaited.tell(key);
        Ok(())
    }

    fn forget(&mut self, expiry: &Expiry, footprint: &Footprint) -> Result<()> {
        let there = self.tables.expiries.get(expiry, self.disk()?)?;
        if there.as_ref() != Some(footprint) {
            return Err(damaged_row(&expiry.key, "is not the one to be forgotten"));
        }
        if cfg!(debug_assertions) && self.expiring(&expiry.key)?.is_none() {
            return Err(damaged_row(&expiry.key, "is missing"));
        }
        self.limit_rows.invalidate(&expiry.key);
        self.tables.expiries.remove(expiry);
        let recent = self.tables.expiring.remove(&expiry.key);
        let in_memory = recent.map_or(0, |row| row.value.len());
        self.loose_bytes = self.loose_bytes.saturating_sub(in_memory);
        self.held_bytes = self.held_bytes.saturating_sub(footprint.held_bytes());
        Ok(())
    }

    fn link(&mut self, key: &LinkKey, before: &Option<Link>, after: &Option<Link>) -> Result<()> {
        if View::link(self, key)? != *before {
            let detail = format!("{key:?} is not the one to be changed");
            return Err(StoreError::damaged("links", detail));
        }
        let recent = match (before, after) {
            (None, None) => None,
            (None, Some(after)) => {
                self.tables.links.insert(*key, after.clone());
                None
            }
            (Some(_), Some(after)) => self.tables.links.replace(*key, after.clone()),
            (Some(_), None) => self.tables.links.remove(key),
        };
        let in_memory = |link: &Option<Link>| link.as_ref().map_or(0, Link::memory_bytes);
        let on_disk = |link: &Option<Link>| link.as_ref().map_or(0, Link::held_bytes);
        let grown = self.loose_bytes + in_memory(after);
        self.loose_bytes = grown.saturating_sub(in_memory(&recent));
        let grown = self.held_bytes + on_disk(after);
        self.held_bytes = grown.saturating_sub(on_disk(before));
        Ok(())
    }

    /// Updates the indexes after a live task was added, changed or removed.
    fn index(&mut self, before: Option<&Task>, after: Option<&Task>) {
        let uuid = after.map(|after| after.uuid);
        let before = before.map(Task::entries).unwrap_or_default();
        let after = after.map(Task::entries).unwrap_or_default();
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
            if let Some(IndexEntry::Ready { queue, state, .. }) = after {
                self.notes.filled(queue, state);
            }
        }
    }

    fn tell_run(&mut self, change: &Change) {
        let (before, after) = change.live_rows();
        if let Some(task) = before.or(after)
            && !task.extras.run.is_empty()
            && self.run_ends.has(&task.extras.run)
            && self.counts().runs().has_finished(task)
        {
            self.run_ends.tell(&task.extras.run);
        }
    }

    fn take_over(&mut self, session: &Name, stream: u64) -> Result<()> {
        self.watched.take_over(session, stream);
        let Some((_, earlier)) = session.split_once(SEPARATOR) else {
            return Ok(());
        };
        // Before cluster version 2, sessions had no callers. One that holds tasks keeps its name, and may be another caller's.
        let earlier = Name::from(earlier);
        if self.watched.has(&earlier) && self.leases_of(&earlier)?.is_empty() {
            self.watched.take_over(&earlier, stream);
        }
        Ok(())
    }

    /// Notes where the checkpoint lists a task, at its first change since the last freeze: `recent` is the row that the change took
    /// from the active overlay.
    fn leave_lists(&mut self, before: &Task, recent: Option<&Arc<Task>>) {
        if recent.is_none() {
            self.outdated.changed(before);
        }
    }

    /// Subtracts the memory of a row that has left the active overlays.
    fn forget_row(&mut self, row: Option<Arc<Task>>) {
        let held = row.map_or(0, |row| row.memory_bytes());
        self.loose_bytes = self.loose_bytes.saturating_sub(held);
    }
}

fn damaged_row(key: &str, detail: &str) -> StoreError {
    StoreError::damaged("answers", format!("the answer of key {key:?} {detail}"))
}
