//! Forget: deletes expired idempotency records and runs in order of expiry, and expired results and keyed records.

use std::collections::BTreeSet;

use crate::now::Now;
use crate::proto::durable::{Forget, ForgetEarly};
use crate::queue::base::expiry_index::find_footprint;
use crate::queue::base::step::{Step, limit_or_default};
use crate::queue::record_limit::evictions;
use crate::queue::workflows::{results, runs};
use crate::queue::{Outcome, records};
use crate::store::rows::{ExpiringKind, Expiry, Name};
use crate::store::{Change, StoreError, View};
use crate::version;

/// Whether any row has expired at the given steady time.
///
/// # Errors
/// If the store can't read the expiry index.
pub fn is_due(view: &(impl View + ?Sized), steady_ns: i64) -> Result<bool, StoreError> {
    let first = view.next_expiry(None)?;
    let is_over = first.is_some_and(|(expiry, _)| expiry.expires_ns <= steady_ns);
    let has_record = !records::expired(view, steady_ns, 1)?.is_empty();
    Ok(is_over || has_record || results::any_expired(view, steady_ns)?)
}

pub(crate) fn step(view: &impl View, now: Now, forget: Forget) -> Result<Step, StoreError> {
    let limit = limit_or_default(forget.limit);
    let mut after = None;
    let mut changes = Vec::new();
    let more = loop {
        let next = view.next_expiry(after.as_ref())?;
        let Some((expiry, footprint)) = next.filter(|next| next.0.expires_ns <= now.steady_ns)
        else {
            break false;
        };
        if changes.len() >= limit {
            break true;
        }
        let room = limit.saturating_sub(changes.len()).max(1);
        let queues = runs::purge_queue_rows(view, &expiry.key, room)?;
        let is_part = queues.len() == room;
        changes.extend(queues);
        if is_part {
            break true;
        }
        after = Some(expiry.clone());
        changes.push(Change::Forget { expiry, footprint });
    };
    let (results, more) = match more {
        true => (Vec::new(), true),
        false => results::purge_expired(view, now, limit.saturating_sub(changes.len()).max(1))?,
    };
    changes.extend(results);
    let room = limit.saturating_sub(changes.len());
    let mut records = records::expired(view, now.steady_ns, room.saturating_add(1))?;
    // The first loop reaches the range of records if the clock is decades ahead.
    records.retain(|(expiry, _)| expiry.expires_ns > now.steady_ns);
    let more = more || records.len() > room;
    for (expiry, footprint) in records.into_iter().take(room) {
        changes.push(Change::Forget { expiry, footprint });
    }
    let mut answers = 0u64;
    for change in &changes {
        match change {
            Change::Forget { .. } => answers += 1,
            // A result whose retention was extended is reinserted, so it doesn't count as deleted.
            Change::Remember { .. } => answers -= 1,
            _ => {}
        }
    }
    Ok((Outcome::Forgotten { answers, more }, changes))
}

/// Deletes the given idempotency responses, finished runs and keyed records before they expire.
pub(crate) fn purge_early(view: &impl View, forget: ForgetEarly) -> Result<Step, StoreError> {
    let rows: BTreeSet<_> = forget
        .rows
        .into_iter()
        .map(|row| (row.expires_ns, row.key))
        .collect();
    let has_record_rules = view.has(version::RECORD_EVICTION);
    let (mut answers, mut changes) = (0, Vec::new());
    for (expires_ns, key) in rows {
        let key = Name::from(key);
        // Runs with live tasks never expire, and neither do the rows of their queues.
        let may_go = ExpiringKind::of(&key).is_some() && expires_ns < i64::MAX;
        let expiry = Expiry { expires_ns, key };
        if may_go
            && let Some(footprint) = find_footprint(view, &expiry)?
            && !(has_record_rules && records::has_gained_entry(view, &expiry.key, footprint)?)
        {
            changes.extend(runs::purge_queue_rows(view, &expiry.key, usize::MAX)?);
            changes.push(Change::Forget { expiry, footprint });
            answers += 1;
        }
    }
    if has_record_rules {
        changes.extend(evictions::count(view, &changes)?);
    }
    let more = false;
    Ok((Outcome::Forgotten { answers, more }, changes))
}
