//! Reads and writes the rows of steps. They are expiring rows that never expire, keyed by the task's `seq` and the name.

use crate::store::rows::encoding::{decode, encode};
use crate::store::rows::{ExpiringKey, ExpiringRow, Name, OpenWait, StepRow, StepValue, Task};
use crate::store::{Change, StoreError, View};

fn row_key(seq: u64, name: &str) -> Name {
    ExpiringKey::Step(seq, name).name()
}

/// Returns the row of one of a live task's names.
pub(crate) fn get(
    view: &impl View,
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
    let prefix = row_key(seq, "");
    let mut after = Name::from(prefix.trim_end_matches(':'));
    let mut rows = Vec::new();
    for _ in 0..names {
        let next = view.next_expiring_row(&after)?;
        let Some((key, row)) = next.filter(|(key, _)| key.starts_with(&*prefix)) else {
            return Err(StoreError::corrupt(
                "steps",
                format!("task number {seq} lacks a step"),
            ));
        };
        rows.push(decode("a step", &row.value)?);
        after = key;
    }
    Ok(rows)
}

/// Returns a live task's values in the order in which they were written, and its open waits, oldest first.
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
        match row {
            StepRow::Written(value) => values.push(value),
            StepRow::Open(wait) => waits.push(wait),
        }
    }
    values.sort_unstable_by_key(|value| value.number);
    waits.sort_by_key(|wait| wait.since_ns);
    Ok((values, waits))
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

fn to_stored(seq: u64, row: &StepRow) -> Result<(Name, ExpiringRow), StoreError> {
    let stored = ExpiringRow {
        request_digest: 0,
        expires_ns: i64::MAX,
        value: encode(row)?.into(),
        payloads: Vec::new(),
    };
    Ok((row_key(seq, row.name()), stored))
}

/// The change that adds a row under an unused name.
pub(crate) fn insert(seq: u64, row: &StepRow) -> Result<Change, StoreError> {
    let (key, stored) = to_stored(seq, row)?;
    Ok(Change::insert_expiring(key, stored))
}

/// The change that removes a row, which must be given as it was read.
pub(crate) fn remove(seq: u64, row: &StepRow) -> Result<Change, StoreError> {
    let (key, stored) = to_stored(seq, row)?;
    Ok(Change::Forget {
        expiry: stored.expiry(&key),
        footprint: stored.footprint(&key),
    })
}
