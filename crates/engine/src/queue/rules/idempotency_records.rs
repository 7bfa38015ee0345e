//! Idempotency keys: the first response to a command is stored, and retries of the same request receive it again.
//!
//! Keys are scoped to the caller. Those that cluster version 1 stored apply to all callers until they
//! expire.
//!
//! Idempotency records are part of the replicated state. A record is written in the same step as the command's effect,
//! so a retry finds both or neither, on any node and under any leader. Keys are looked up only while a log entry is
//! applied, so a retry never has to wait for a call that is tracked in memory.

use bytes::Bytes;

use super::stored_outcome;
use crate::now::Now;
use crate::proto::durable::RequestKey;
use crate::queue::{Outcome, Rejection};
use crate::store::rows::{ExpiringKey, ExpiringRow, Name};
use crate::store::{Change, StoreError, View, ViewMut};
use crate::version;

/// Returns the row key of a request's idempotency record.
pub fn record_key(view: &(impl View + ?Sized), key: &RequestKey) -> Name {
    if has_global_keys(view) {
        return ExpiringKey::GlobalResponse(&key.key).name();
    }
    ExpiringKey::Response(&key.caller, &key.key).name()
}

fn has_global_keys(view: &(impl View + ?Sized)) -> bool {
    !view.has(version::CALLER_SCOPES)
}

/// Returns the unexpired idempotency record for a key, if there is one.
///
/// # Errors
/// If the store can't read it.
pub fn find(
    view: &(impl View + ?Sized),
    now: Now,
    key: &RequestKey,
) -> Result<Option<ExpiringRow>, StoreError> {
    match view.expiring_row(&record_key(view, key))? {
        Some(own) if is_unexpired(now, &own) => Ok(Some(own)),
        _ => find_legacy(view, now, key),
    }
}

/// Returns the stored outcome of a submit that can no longer be built. It lacks a large payload.
///
/// # Errors
/// If the store can't read it.
pub fn find_submitted(
    view: &(impl View + ?Sized),
    now: Now,
    key: &RequestKey,
) -> Result<Option<Outcome>, StoreError> {
    find(view, now, key)?
        .filter(|row| row.request_digest.to_be_bytes() == *key.request_digest)
        .map(|row| stored_outcome::decode(&row, &[Bytes::new()]))
        .transpose()
}

fn is_unexpired(now: Now, answer: &ExpiringRow) -> bool {
    answer.expires_ns > now.steady_ns
}

/// Returns the record that was stored for all callers, before keys were scoped to the caller.
fn find_legacy(
    view: &(impl View + ?Sized),
    now: Now,
    key: &RequestKey,
) -> Result<Option<ExpiringRow>, StoreError> {
    match has_global_keys(view) {
        true => Ok(None),
        false => Ok(view
            .expiring_row(&key.key)?
            .filter(|answer| is_unexpired(now, answer))),
    }
}

/// Returns the stored outcome if there is one. Otherwise, applies the command and stores its outcome.
pub(crate) fn apply_once<S: ViewMut>(
    store: &mut S,
    now: Now,
    key: RequestKey,
    request_payloads: &[Bytes],
    perform_once: impl FnOnce(&mut S) -> Result<Outcome, StoreError>,
) -> Result<Outcome, StoreError> {
    let Ok(digest) = <[u8; 16]>::try_from(&key.request_digest[..]) else {
        return Ok(Outcome::Refused(Rejection::Malformed {
            reason: "its request digest is not 16 bytes long",
        }));
    };
    let request_digest = u128::from_be_bytes(digest);
    let name = record_key(store, &key);
    let (answer, expired) = match store.expiring_row(&name)? {
        Some(own) if is_unexpired(now, &own) => (Some(own), None),
        expired => (find_legacy(store, now, &key)?, expired),
    };
    if let Some(answer) = answer {
        return match answer.request_digest == request_digest {
            true => stored_outcome::decode(&answer, request_payloads),
            false => Ok(Outcome::Refused(Rejection::KeyReused)),
        };
    }
    let outcome = perform_once(store)?;
    if key.skips_empty && outcome.is_empty() {
        return Ok(outcome);
    }
    if outcome.needs_idempotency_record() {
        if let Some(expired) = expired {
            store.record(Change::Forget {
                expiry: expired.expiry(&name),
                footprint: expired.footprint(&name),
            })?;
        }
        let (value, payloads) = stored_outcome::encode(store, &outcome, request_payloads)?;
        let answer = ExpiringRow {
            request_digest,
            expires_ns: now.steady_ns.saturating_add(key.window_ns),
            value,
            payloads,
        };
        store.record(Change::insert_expiring(name, answer))?;
    }
    Ok(outcome)
}
