//! Reads and writes the rows of steps. They are expiring rows that never expire, keyed by the task's `seq` and the name.

use serde::Serialize;

use crate::now::Now;
use crate::queue::rules::kept_payloads;
use crate::store::rows::encoding::{decode, encode};
use crate::store::rows::{ExpiringKey, ExpiringRow, Name, OpenWait, StepRow, StepValue, Task};
use crate::store::{Change, StoreError, View};

pub(super) fn row_key(seq: u64, name: &str) -> Name {
    ExpiringKey::Step(seq, name).name()
}

pub(super) fn kept_row_key(payload_key: &str, name: &str) -> Name {
    format!("{payload_key}/{name}").into()
}

/// Returns the row of one of a live task's names.
pub(crate) fn get(
    view: &(impl View + ?Sized),
    task: &Task,
    name: &str,
) -> Result<Option<StepRow>, StoreError> {
    if task.extras.steps.is_none() {
        return Ok(None);
    }
    let row = view.expiring_row(&row_key(task.seq, name))?;
    row.map(|row| decode("a step", &row.value)).transpose()
}

/// Returns a task's rows in the order of their names. Knowing their number avoids a scan past the last one, which could
/// pass the deleted rows of many other tasks.
pub(crate) fn scan(
    view: &(impl View + ?Sized),
    seq: u64,
    names: u32,
) -> Result<Vec<StepRow>, StoreError> {
    let rows = with_prefix(view, &row_key(seq, ""), names)?;
    if rows.len() < names as usize {
        return Err(StoreError::corrupt(
            "steps",
            format!("task number {seq} lacks a step"),
        ));
    }
    rows.iter()
        .map(|row| decode("a step", &row.value))
        .collect()
}

/// Returns up to `limit` expiring rows whose keys begin with a prefix.
pub(super) fn with_prefix(
    view: &(impl View + ?Sized),
    prefix: &Name,
    limit: u32,
) -> Result<Vec<ExpiringRow>, StoreError> {
    if limit == 0 {
        return Ok(Vec::new());
    }
    let mut rows = Vec::from_iter(view.expiring_row(prefix)?);
    let mut after = prefix.clone();
    while rows.len() < limit as usize
        && let Some((key, row)) = view.next_expiring_row(&after)?
        && key.starts_with(&**prefix)
    {
        rows.push(row);
        after = key;
    }
    Ok(rows)
}

/// Returns a live task's values and pending steps in the order of writing, and its open waits, oldest first.
///
/// # Errors
/// If the view can't be read.
pub fn list(
    view: &(impl View + ?Sized),
    task: &Task,
) -> Result<(Vec<StepValue>, Vec<OpenWait>), StoreError> {
    let names = task.extras.steps.as_ref().map_or(0, |steps| steps.names);
    let (mut values, mut waits) = (Vec::new(), Vec::new());
    for row in scan(view, task.seq, names)? {
        values.extend(row.to_value());
        if !row.is_ready()
            && let StepRow::Open(wait) = row
        {
            waits.push(wait);
        }
    }
    values.sort_unstable_by_key(|value| value.number);
    waits.sort_by_key(|wait| wait.since_ns);
    Ok((values, waits))
}

/// Returns an archived task's values in the order of writing if they are kept, and otherwise its timeline.
///
/// # Errors
/// If the view can't be read.
pub fn list_archived(
    view: &(impl View + ?Sized),
    now: Now,
    task: &Task,
) -> Result<Vec<StepValue>, StoreError> {
    let Some(steps) = &task.extras.steps else {
        return Ok(Vec::new());
    };
    let is_kept = kept_payloads::is_kept(view, now, task)?;
    let Some(key) = kept_payloads::row_key(task).filter(|_| is_kept) else {
        return Ok(steps.timeline.clone());
    };
    let mut rows = with_prefix(view, &kept_row_key(&key, ""), steps.values)?;
    if rows.len() < steps.values as usize {
        // Moving the others was deferred.
        rows.extend(with_prefix(view, &row_key(task.seq, ""), steps.names)?);
    }
    let mut values = Vec::new();
    for row in rows {
        if let StepRow::Written(value) = decode("a step", &row.value)? {
            values.push(value);
        }
    }
    values.sort_unstable_by_key(|value| value.number);
    Ok(values)
}

/// Returns the waits on which a task is suspended.
///
/// # Errors
/// If the view can't be read.
pub fn awaited(view: &(impl View + ?Sized), task: &Task) -> Result<Vec<OpenWait>, StoreError> {
    if !task.is_suspended() {
        return Ok(Vec::new());
    }
    let (_, mut waits) = list(view, task)?;
    waits.retain(|wait| task.awaits(wait));
    Ok(waits)
}

fn to_stored(value: &impl Serialize) -> Result<ExpiringRow, StoreError> {
    Ok(ExpiringRow {
        request_digest: 0,
        expires_ns: i64::MAX,
        value: encode(value)?.into(),
        payloads: Vec::new(),
    })
}

/// The change that adds a row under an unused key.
pub(crate) fn insert(key: Name, value: &impl Serialize) -> Result<Change, StoreError> {
    Ok(Change::insert_expiring(key, to_stored(value)?))
}

/// The change that removes a row, which must be given as it was read.
pub(super) fn remove(key: &Name, value: &impl Serialize) -> Result<Change, StoreError> {
    let stored = to_stored(value)?;
    Ok(Change::Forget {
        expiry: stored.expiry(key),
        footprint: stored.footprint(key),
    })
}
