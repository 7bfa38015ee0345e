//! Task results, which are stored if the submit requested that.
//!
//! A result is an expiring row, like an idempotency record, under a key that no request can use. A client that waits
//! for a task can therefore read it on any node. Results sort after all idempotency records in the expiry index, and
//! are deleted when they expire or when newer results need the space. Results that a live join needs are retained
//! regardless of the size limit.

use bytes::Bytes;
use prost::Message;
use uuid::Uuid;

use super::links;
use crate::now::Now;
use crate::proto::durable::{Complete, Found, ResultsHeld, Retention};
use crate::queue::base::document;
use crate::queue::base::payloads::PayloadBudget;
use crate::store::reserved::{RESULT_BYTES, SEPARATOR};
use crate::store::rows::{ExpiringKey, ExpiringRow, Expiry, Footprint, Name, Task};
use crate::store::{Change, StoreError, View};

/// The offset added to a result's expiry time, so that results sort after idempotency records in the expiry index.
const EXPIRY_OFFSET_NS: i64 = 1 << 62;
/// The maximum number of results that one new result evicts.
const MAX_EVICTIONS: usize = 1000;

/// How much longer a result is retained if a join needs it. It is then checked again.
const RETENTION_EXTENSION_NS: i64 = 3_600_000_000_000;
/// How many results needed by joins are skipped before a new result is allowed to exceed the size limit.
const MAX_PINNED_SKIPS: usize = 10;

/// Returns the row key of a task's result.
fn row_key(uuid: Uuid) -> Name {
    ExpiringKey::Result(uuid.hyphenated().encode_lower(&mut Uuid::encode_buffer())).name()
}

/// Returns the task's uuid if the entry belongs to a result.
fn task_of(expiry: &Expiry) -> Option<&str> {
    match ExpiringKey::parse(&expiry.key)? {
        ExpiringKey::Result(uuid) => Some(uuid),
        _ => None,
    }
}

/// Returns a task's result, or `None` if it has none or the result is no longer retained.
///
/// # Errors
/// If the store can't read it.
pub fn get(
    view: &(impl View + ?Sized),
    now: Now,
    task: &Task,
) -> Result<Option<Found>, StoreError> {
    if !task.extras.keeps_result {
        return Ok(None);
    }
    let answer = view.expiring_row(&row_key(task.uuid))?;
    let kept = answer.filter(|answer| is_retained(answer, now));
    kept.map(decode).transpose()
}

pub(crate) fn is_retained(row: &ExpiringRow, now: Now) -> bool {
    row.expires_ns - EXPIRY_OFFSET_NS > now.steady_ns
}

/// Returns a result that is still stored. Parents and joins get their results however short the retention is.
pub(crate) fn get_even_if_expired(
    view: &(impl View + ?Sized),
    task: Uuid,
) -> Result<Option<Found>, StoreError> {
    view.expiring_row(&row_key(task))?.map(decode).transpose()
}

fn decode(row: ExpiringRow) -> Result<Found, StoreError> {
    Found::decode(row.value).map_err(|error| StoreError::corrupt("results", error.to_string()))
}

/// Returns the changes that store the result of a completion, if the task's submit requested that.
pub(crate) fn save(
    view: &impl View,
    now: Now,
    task: &Task,
    complete: &Complete,
) -> Result<Vec<Change>, StoreError> {
    let Some(found) = complete.found.as_ref().filter(|_| task.extras.keeps_result) else {
        return Ok(Vec::new());
    };
    let is_child = !task.extras.parents.is_empty();
    let value = match is_child && !complete.child_result.is_empty() {
        true => Found {
            result: complete.child_result.clone(),
            ..Found::default()
        }
        .encode_to_vec(),
        false => found.encode_to_vec(),
    };
    let retention = Retention {
        kept_ns: complete.kept_ns,
        most_bytes: complete.most_bytes,
    };
    store(view, now, &[(row_key(task.uuid), value.into())], retention)
}

/// Returns the changes that store rows with distinct keys as results, and evict the oldest results if necessary.
pub(crate) fn store(
    view: &impl View,
    now: Now,
    rows: &[(Name, Bytes)],
    retention: Retention,
) -> Result<Vec<Change>, StoreError> {
    let mut held = ResultBytes::read(view)?;
    let (mut changes, mut inserts) = (Vec::new(), Vec::new());
    for (name, value) in rows {
        let row = ExpiringRow {
            request_digest: 0,
            expires_ns: now
                .steady_ns
                .saturating_add(retention.kept_ns)
                .saturating_add(EXPIRY_OFFSET_NS),
            value: value.clone(),
            payloads: Vec::new(),
        };
        // An earlier task with the same uuid may have left a result and since been purged from the archive.
        if let Some(earlier) = view.expiring_row(name)? {
            changes.push(held.remove(earlier.expiry(name), earlier.footprint(name)));
        }
        held.bytes += row.footprint(name).disk_bytes();
        inserts.push(Change::insert_expiring(name.clone(), row));
    }

    let mut next = next_to_expire(view)?;
    let mut needed = 0;
    while held.bytes > retention.most_bytes
        && changes.len() < MAX_EVICTIONS
        && needed < MAX_PINNED_SKIPS
        && let Some((expiry, footprint)) = next
        // Rows that never expire follow the last result.
        && task_of(&expiry).is_some()
    {
        next = view.next_expiry(Some(&expiry))?;
        if rows.iter().all(|(name, _)| expiry.key != *name)
            && !held.evict_or_extend(view, now, (expiry, footprint), &mut changes)?
        {
            needed += 1;
        }
    }
    changes.extend(inserts);
    changes.push(held.write(view));
    Ok(changes)
}

/// Returns the changes that delete up to `limit` expired results, and whether more have expired.
pub(crate) fn purge_expired(
    view: &impl View,
    now: Now,
    limit: usize,
) -> Result<(Vec<Change>, bool), StoreError> {
    let mut next = next_to_expire(view)?.filter(|(expiry, _)| is_expired(expiry, now.steady_ns));
    if next.is_none() {
        return Ok((Vec::new(), false));
    }
    let mut held = ResultBytes::read(view)?;
    let mut changes = Vec::new();
    let mut budget = PayloadBudget::for_step(view);
    while let Some((expiry, footprint)) =
        next.take_if(|_| changes.len() < limit && !budget.is_spent())
    {
        next = view
            .next_expiry(Some(&expiry))?
            .filter(|(expiry, _)| is_expired(expiry, now.steady_ns));
        if !held.evict_or_extend(view, now, (expiry, footprint), &mut changes)? {
            budget.charge_bytes(usize::try_from(footprint.value_bytes).unwrap_or(usize::MAX));
        }
    }
    changes.push(held.write(view));
    Ok((changes, next.is_some()))
}

/// Returns the changes that delete a result without reading it, even if a join needs it.
pub(crate) fn discard(
    view: &impl View,
    expiry: Expiry,
    footprint: Footprint,
) -> Result<Vec<Change>, StoreError> {
    let mut changes = match task_of(&expiry).and_then(|task| Uuid::parse_str(task).ok()) {
        Some(task) if !links::has_live_join(view, task)? => links::unlink_joins(view, task)?,
        _ => Vec::new(),
    };
    let mut held = ResultBytes::read(view)?;
    changes.extend([held.remove(expiry, footprint), held.write(view)]);
    Ok(changes)
}

/// Whether a task that has ended still has its result.
pub(crate) fn exists(view: &impl View, task: Uuid) -> Result<bool, StoreError> {
    Ok(view.expiring_row(&row_key(task))?.is_some())
}

/// Whether any task has a result.
pub(crate) fn any_stored(view: &impl View) -> Result<bool, StoreError> {
    Ok(next_to_expire(view)?.is_some())
}

/// Whether any result has expired.
///
/// # Errors
/// If the store can't read the expiry index.
pub(crate) fn any_expired(view: &(impl View + ?Sized), steady_ns: i64) -> Result<bool, StoreError> {
    Ok(next_to_expire(view)?.is_some_and(|(expiry, _)| is_expired(&expiry, steady_ns)))
}

fn is_expired(expiry: &Expiry, steady_ns: i64) -> bool {
    expiry.expires_ns - EXPIRY_OFFSET_NS <= steady_ns
}

/// Returns the result that expires first.
fn next_to_expire(view: &(impl View + ?Sized)) -> Result<Option<(Expiry, Footprint)>, StoreError> {
    let first = view.next_expiry(Some(&Expiry {
        expires_ns: EXPIRY_OFFSET_NS,
        key: Name::default(),
    }))?;
    Ok(first.filter(|(expiry, _)| task_of(expiry).is_some()))
}

/// The total size of all results.
struct ResultBytes {
    bytes: u64,
}

impl ResultBytes {
    fn read(view: &impl View) -> Result<Self, StoreError> {
        let held: ResultsHeld = document::read(view, RESULT_BYTES, "")?.unwrap_or_default();
        Ok(Self { bytes: held.bytes })
    }

    /// Deletes a result, or extends its retention if a live join needs it. Returns whether it was deleted.
    fn evict_or_extend(
        &mut self,
        view: &impl View,
        now: Now,
        (expiry, footprint): (Expiry, Footprint),
        changes: &mut Vec<Change>,
    ) -> Result<bool, StoreError> {
        // No join needs a published value.
        if task_of(&expiry).is_some_and(|key| key.contains(SEPARATOR)) {
            changes.push(self.remove(expiry, footprint));
            return Ok(true);
        }
        let task = task_of(&expiry).and_then(|task| Uuid::parse_str(task).ok());
        let Some(task) = task else {
            return Err(StoreError::corrupt(
                "results",
                format!("{:?} does not refer to a task", expiry.key),
            ));
        };
        let needed = match links::has_live_join(view, task)? {
            true => view.expiring_row(&expiry.key)?,
            false => None,
        };
        let Some(answer) = needed else {
            changes.extend(links::unlink_joins(view, task)?);
            changes.push(self.remove(expiry, footprint));
            return Ok(true);
        };
        let longer = ExpiringRow {
            expires_ns: now
                .steady_ns
                .saturating_add(RETENTION_EXTENSION_NS)
                .saturating_add(EXPIRY_OFFSET_NS),
            ..answer
        };
        let key = expiry.key.clone();
        changes.extend([
            Change::Forget { expiry, footprint },
            Change::insert_expiring(key, longer),
        ]);
        Ok(false)
    }

    fn remove(&mut self, expiry: Expiry, footprint: Footprint) -> Change {
        self.bytes = self.bytes.saturating_sub(footprint.disk_bytes());
        Change::Forget { expiry, footprint }
    }

    fn write(&self, view: &impl View) -> Change {
        let held = ResultsHeld { bytes: self.bytes };
        document::write(view, RESULT_BYTES, "", &held)
    }
}
