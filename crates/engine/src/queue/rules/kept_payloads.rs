//! The payloads and step values of archived tasks, in queues with a payload retention.
//!
//! They are expiring rows, which share a large payload with the live task that had it. They are ordered by queue and
//! archive time, and have no expiry time: the leader purges them by the current retention and the archive's size.

use std::sync::Arc;

use bytes::Bytes;

use crate::now::Now;
use crate::proto::durable::{PayloadRetention, PurgePayloads};
use crate::queue::base::document;
use crate::queue::base::step::{Step, limit_or_default};
use crate::queue::{Outcome, TaskRow};
use crate::store::reserved::PAYLOAD_RETENTION;
use crate::store::rows::{ExpiringKey, ExpiringRow, Expiry, Footprint, Name, Task};
use crate::store::{Change, StoreError, View};

/// The metadata key with the uuid of the archived task that a task repeats.
pub const RERUN_OF_KEY: &str = "corndogs.rerun_of";

/// The retention of queues that have none of their own; 0 if payloads are not kept.
///
/// # Errors
/// If its document is malformed.
pub fn default_retention_ns(view: &(impl View + ?Sized)) -> Result<i64, StoreError> {
    let default: Option<PayloadRetention> = document::read(view, PAYLOAD_RETENTION, "")?;
    Ok(default.map_or(0, |default| default.kept_ns.max(0)))
}

/// A queue's effective retention; 0 if payloads are not kept.
///
/// # Errors
/// As [`default_retention_ns`].
pub fn retention_ns(view: &(impl View + ?Sized), queue: &str) -> Result<i64, StoreError> {
    let control = view.controls().get(queue);
    match control.map_or(0, |control| control.settings.payload_retention_s) {
        0 => default_retention_ns(view),
        own_s => Ok(own_s.max(0).saturating_mul(1_000_000_000)),
    }
}

pub(crate) fn set_default(view: &impl View, default: PayloadRetention) -> Step {
    let change = document::write(view, PAYLOAD_RETENTION, "", &default);
    (Outcome::Task(None), vec![change])
}

/// The key of a task's kept payload. The keys of its steps begin with it.
pub(crate) fn row_key(task: &Task) -> Option<Name> {
    let position = format!("{:016x}{:016x}:", task.extras.kept_since_ns?, task.seq);
    Some(ExpiringKey::Kept(&task.queue, &position).name())
}

/// If a change archives a task whose payload must be kept, marks the task and returns the change that keeps it.
pub(crate) fn keep(view: &impl View, change: &mut Change) -> Result<Option<Change>, StoreError> {
    let (Change::Complete { before, after, .. } | Change::Cancel { before, after }) = change else {
        return Ok(None);
    };
    if retention_ns(view, &after.queue)? == 0 || before.extras.has_lost_payload {
        return Ok(None);
    }
    let now_ns = view.header().now.steady_ns.max(0);
    *after = Arc::new(Task {
        extras: after
            .extras
            .with(|extras| extras.kept_since_ns = Some(now_ns)),
        ..Task::clone(after)
    });
    let row = ExpiringRow {
        request_digest: 0,
        expires_ns: i64::MAX,
        value: Bytes::new(),
        payloads: vec![(before.uuid, before.payload.clone())],
    };
    Ok(row_key(after).map(|key| Change::insert_expiring(key, row)))
}

/// Whether an archived task's payload is still available. Doesn't read the payload.
///
/// # Errors
/// If the view can't be read.
pub fn is_kept(view: &(impl View + ?Sized), now: Now, task: &Task) -> Result<bool, StoreError> {
    let (Some(since_ns), Some(key)) = (task.extras.kept_since_ns, row_key(task)) else {
        return Ok(false);
    };
    if now.steady_ns.saturating_sub(since_ns).max(0) >= retention_ns(view, &task.queue)? {
        return Ok(false);
    }
    let next = next_row(view, key.trim_end_matches(':').into())?;
    Ok(next.is_some_and(|row| row.expiry.key == key))
}

/// Returns an archived task with its kept payload, and any other task unchanged.
///
/// # Errors
/// If the view can't be read.
pub fn attach(view: &(impl View + ?Sized), now: Now, row: TaskRow) -> Result<TaskRow, StoreError> {
    if is_kept(view, now, &row)?
        && let Some(key) = row_key(&row)
        && let Some((_, payload)) = view
            .expiring_row(&key)?
            .and_then(|mut kept| kept.payloads.pop())
    {
        return Ok(TaskRow::Archived(Arc::new(Task {
            payload,
            ..Task::clone(&row)
        })));
    }
    Ok(row)
}

/// A kept payload or step, without its contents.
#[derive(Debug)]
pub struct KeptRow {
    /// Its task's queue.
    pub queue: Name,
    /// When its task was archived, steady time.
    pub since_ns: i64,
    /// Its hash and size.
    pub footprint: Footprint,
    expiry: Expiry,
}

impl KeptRow {
    /// The oldest row of the first queue after this one that has any.
    ///
    /// # Errors
    /// If the view can't be read.
    pub fn first_after_queue(
        view: &(impl View + ?Sized),
        queue: &str,
    ) -> Result<Option<Self>, StoreError> {
        next_row(view, ExpiringKey::Kept(queue, "~").name())
    }

    /// The next row of the same queue.
    ///
    /// # Errors
    /// If the view can't be read.
    pub fn successor(&self, view: &(impl View + ?Sized)) -> Result<Option<Self>, StoreError> {
        Ok(next_row(view, self.expiry.key.clone())?.filter(|next| next.queue == self.queue))
    }
}

fn next_row(view: &(impl View + ?Sized), key: Name) -> Result<Option<KeptRow>, StoreError> {
    let expires_ns = i64::MAX;
    let next = view.next_expiry(Some(&Expiry { expires_ns, key }))?;
    Ok(next.and_then(|(expiry, footprint)| {
        let ExpiringKey::Kept(queue, position) = ExpiringKey::parse(&expiry.key)? else {
            return None;
        };
        Some(KeptRow {
            queue: queue.into(),
            since_ns: i64::from_str_radix(position.get(..16)?, 16).ok()?,
            footprint,
            expiry,
        })
    }))
}

pub(crate) fn purge(view: &impl View, purge: &PurgePayloads) -> Result<Step, StoreError> {
    let is_due = |row: &KeptRow| *row.queue == *purge.queue && row.since_ns < purge.before_ns;
    let mut next = next_row(view, ExpiringKey::Kept(&purge.queue, "").name())?.filter(is_due);
    let mut changes = Vec::new();
    while let Some(row) = next.take_if(|_| changes.len() < limit_or_default(purge.limit)) {
        next = row.successor(view)?.filter(is_due);
        changes.push(Change::Forget {
            expiry: row.expiry,
            footprint: row.footprint,
        });
    }
    let (answers, more) = (changes.len() as u64, next.is_some());
    Ok((Outcome::Forgotten { answers, more }, changes))
}
