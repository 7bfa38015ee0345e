//! Keyed records: expiring values, and sets of entries, which frameworks use for results, counting and broadcasts.
//!
//! Each record and each entry is an expiring row, and is visible until the leader's clean-up deletes it. Writing an
//! entry also rewrites its record, so a reader waits for only one row.
//!
//! Entries can outlast their record, because deleting all of them would be unbounded work. Their row keys therefore
//! contain the record's generation.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;

use crate::now::Now;
use crate::proto::durable::{RecordWrite, StoredRecord, WriteRecords};
use crate::queue::{Outcome, Rejection};
use crate::store::rows::{ExpiringKey, ExpiringKind, ExpiringRow, Expiry, Footprint, Name};
use crate::store::{Change, StoreError, View, ViewMut};

/// Added to expiry times, so that records have their own range of the expiry index, before that of results.
const EXPIRY_OFFSET_NS: i64 = 1 << 61;
/// The longest time to live, in seconds.
pub const MAX_TTL_S: u32 = 365 * 86_400;

/// The row key of a record.
pub fn row_key(namespace: &str, key: &str) -> Name {
    ExpiringKey::Record(namespace, key, "").name()
}

/// The row key of an entry. The newest generation sorts first.
fn entry_key(row_key: &str, generation: u64, entry: &str) -> String {
    format!("{row_key}{:016x}{entry}", !generation)
}

/// The generation and the name of an entry, from the end of its row key.
pub(crate) fn split_entry(suffix: &str) -> Option<(u64, &str)> {
    let (inverted, entry) = suffix.split_at_checked(16)?;
    Some((!u64::from_str_radix(inverted, 16).ok()?, entry))
}

/// A generation that no remaining entry has.
fn unused_generation(view: &impl View, row_key: &str) -> Result<u64, StoreError> {
    let newest = view
        .next_expiring_row(row_key)?
        .and_then(|(name, _)| Some(split_entry(name.strip_prefix(row_key)?)?.0));
    Ok(newest.map_or(1, |newest| newest.saturating_add(1)))
}

/// Reads the record with this row key.
///
/// # Errors
/// If the store can't read it.
pub fn get(view: &dyn View, row_key: &str) -> Result<Option<StoredRecord>, StoreError> {
    view.expiring_row(row_key)?.as_ref().map(decode).transpose()
}

/// The first entry whose name sorts after `after`, in the record with this row key and generation.
///
/// # Errors
/// If the store can't read it.
pub fn next_entry(
    view: &dyn View,
    row_key: &str,
    generation: u64,
    after: &str,
) -> Result<Option<(String, StoredRecord)>, StoreError> {
    let prefix = entry_key(row_key, generation, "");
    if let Some((name, row)) = view.next_expiring_row(&format!("{prefix}{after}"))?
        && let Some(entry) = name.strip_prefix(prefix.as_str())
    {
        return Ok(Some((entry.to_owned(), decode(&row)?)));
    }
    Ok(None)
}

pub(crate) fn decode(row: &ExpiringRow) -> Result<StoredRecord, StoreError> {
    StoredRecord::decode(row.value.clone())
        .map_err(|error| StoreError::corrupt("records", error.to_string()))
}

/// When a record expires, steady time.
pub(crate) fn expires_ns(row: &ExpiringRow) -> i64 {
    row.expires_ns.saturating_sub(EXPIRY_OFFSET_NS)
}

/// The position in the expiry index before the records that expire at this steady time.
fn expiry_position(steady_ns: i64) -> Expiry {
    Expiry {
        expires_ns: steady_ns.saturating_add(EXPIRY_OFFSET_NS),
        key: Name::default(),
    }
}

/// Up to `limit` rows that have expired.
pub(crate) fn expired(
    view: &(impl View + ?Sized),
    steady_ns: i64,
    limit: usize,
) -> Result<Vec<(Expiry, Footprint)>, StoreError> {
    let (mut rows, mut after) = (Vec::new(), expiry_position(0));
    while rows.len() < limit
        && let Some((expiry, footprint)) = view.next_expiry(Some(&after))?
        && expiry.expires_ns - EXPIRY_OFFSET_NS <= steady_ns
        && ExpiringKind::of(&expiry.key) == Some(ExpiringKind::Record)
    {
        after = expiry.clone();
        rows.push((expiry, footprint));
    }
    Ok(rows)
}

/// Whether a row is a record whose last write may have been that of an entry, which can leave its expiry unchanged.
pub(crate) fn has_gained_entry(
    view: &dyn View,
    row_key: &str,
    footprint: Footprint,
) -> Result<bool, StoreError> {
    // Such a write clears the value, so larger rows need not be loaded.
    const MAX_BYTES_WITHOUT_VALUE: u64 = 40;
    Ok(footprint.value_bytes <= MAX_BYTES_WITHOUT_VALUE
        && ExpiringKind::of(row_key) == Some(ExpiringKind::Record)
        && get(view, row_key)?.is_some_and(|record| record.generation != 0))
}

/// Whether any write creates a row or enlarges a value.
pub(crate) fn adds_data(view: &dyn View, command: &WriteRecords) -> Result<bool, StoreError> {
    for write in command.writes.iter().filter(|write| write.ttl_s > 0) {
        let mut row = Row::read(view, row_key(&command.namespace, &write.key))?;
        if !write.entry.is_empty() {
            row = row.entry(view, &write.entry)?;
        }
        if write.append || row.stored.is_none() || write.value.len() > row.content.value.len() {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(crate) fn apply(
    store: &mut impl ViewMut,
    now: Now,
    command: WriteRecords,
) -> Result<Outcome, StoreError> {
    match check_totals(store, &command)? {
        Some(rejection) => Ok(Outcome::Refused(rejection)),
        None => write_all(store, now, command),
    }
}

/// Returns the rejection if a write would reach its `unless_total`. The API ensures that a record has only such writes.
pub(crate) fn check_totals(
    view: &impl View,
    command: &WriteRecords,
) -> Result<Option<Rejection>, StoreError> {
    let (mut totals, mut amounts) = (BTreeMap::new(), BTreeMap::new());
    for write in command
        .writes
        .iter()
        .filter(|write| write.unless_total != 0)
    {
        let record = Row::read(view, row_key(&command.namespace, &write.key))?;
        let entry = record.entry(view, &write.entry)?;
        if record.content.is_final || entry.content.is_final {
            continue;
        }
        let previous = amounts
            .insert(entry.key, write.amount)
            .unwrap_or(entry.content.amount);
        let total = totals.entry(record.key).or_insert(record.content.amount);
        *total = total.wrapping_add(write.amount.wrapping_sub(previous));
        if *total == write.unless_total {
            return Ok(Some(Rejection::RecordTotal {
                key: write.key.as_str().into(),
            }));
        }
    }
    Ok(None)
}

pub(crate) fn write_all(
    store: &mut impl ViewMut,
    now: Now,
    command: WriteRecords,
) -> Result<Outcome, StoreError> {
    let WriteRecords { namespace, writes } = command;
    let totals = writes.into_iter().map(|write| match write.ttl_s {
        0 => {
            let mut row = Row::read(store, row_key(&namespace, &write.key))?;
            if !write.entry.is_empty() {
                row = row.entry(store, &write.entry)?;
            }
            Ok(row.delete(store)?.then_some(0))
        }
        _ => put(store, now, &namespace, write),
    });
    totals.collect::<Result<_, _>>().map(Outcome::Records)
}

/// Returns the record's total, or `None` if the target is final.
fn put(
    store: &mut impl ViewMut,
    now: Now,
    namespace: &str,
    write: RecordWrite,
) -> Result<Option<i64>, StoreError> {
    let mut record = Row::read(store, row_key(namespace, &write.key))?;
    if record.content.is_final {
        return Ok(None);
    }
    let ttl_ns = i64::from(write.ttl_s.min(MAX_TTL_S)) * 1_000_000_000;
    let mut expires_ns = expiry_position(now.steady_ns.saturating_add(ttl_ns)).expires_ns;
    // The time keeps revisions increasing after the record has expired, and after a restore.
    let revision = record.content.revision.saturating_add(1).max(now.wall_ns);
    let mut total = record.content.amount;
    let content = |amount, generation| StoredRecord {
        value: write.value,
        revision,
        amount,
        is_final: write.is_final,
        generation,
    };
    let name = match write.append {
        true => format!("{revision:019}"),
        false => write.entry,
    };
    if name.is_empty() {
        record.content = content(total, record.content.generation);
    } else {
        if record.content.generation == 0 {
            record.content.generation = unused_generation(store, &record.key)?;
        }
        let mut entry = record.entry(store, &name)?;
        if entry.content.is_final {
            return Ok(None);
        }
        total = total.wrapping_add(write.amount.wrapping_sub(entry.content.amount));
        entry.content = content(write.amount, 0);
        entry.save(store, expires_ns)?;
        record.content = StoredRecord {
            value: Bytes::new(),
            revision,
            amount: total,
            is_final: false,
            generation: record.content.generation,
        };
        expires_ns = expires_ns.max(record.stored.as_ref().map_or(0, |row| row.expires_ns));
    }
    record.save(store, expires_ns)?;
    Ok(Some(total))
}

/// A record or an entry that is being changed.
struct Row {
    key: Name,
    stored: Option<ExpiringRow>,
    content: StoredRecord,
}

impl Row {
    fn read(view: &dyn View, key: Name) -> Result<Self, StoreError> {
        let stored = view.expiring_row(&key)?;
        let content = stored.as_ref().map(decode).transpose()?.unwrap_or_default();
        Ok(Self {
            key,
            stored,
            content,
        })
    }

    fn entry(&self, view: &dyn View, name: &str) -> Result<Self, StoreError> {
        let key = entry_key(&self.key, self.content.generation, name);
        Self::read(view, key.as_str().into())
    }

    /// Returns whether the row existed.
    fn delete(&self, store: &mut impl ViewMut) -> Result<bool, StoreError> {
        if let Some(row) = &self.stored {
            let (expiry, footprint) = (row.expiry(&self.key), row.footprint(&self.key));
            store.record(Change::Forget { expiry, footprint })?;
        }
        Ok(self.stored.is_some())
    }

    fn save(self, store: &mut impl ViewMut, expires_ns: i64) -> Result<(), StoreError> {
        self.delete(store)?;
        let row = ExpiringRow {
            request_digest: 0,
            expires_ns,
            value: self.content.encode_to_vec().into(),
            payloads: Vec::new(),
        };
        store.record(Change::insert_expiring(self.key, row))
    }
}
