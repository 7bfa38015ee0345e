//! Divides the limit between namespaces by max-min fairness: small ones keep all their records, and the largest share
//! the rest equally.

use std::cmp::Reverse;

use super::celery;
use crate::proto::durable::WriteRecords;
use crate::queue::records;
use crate::store::history_size::Pool;
use crate::store::rows::Name;
use crate::store::{StoreError, View};

/// How far a namespace may exceed its share, so that writes continue while the leader looks for its oldest records.
const HEADROOM_PERCENT: u64 = 25;
/// A bulk cancellation fills at most this part of the limit with notices, which would otherwise evict many results.
const NOTICE_DIVISOR: u64 = 4;

/// A namespace that exceeds its share.
#[derive(Debug)]
pub struct Oversized {
    /// Its name.
    pub namespace: Name,
    /// Its size.
    pub bytes: u64,
    /// The size to which eviction reduces it.
    pub share_bytes: u64,
}

impl Oversized {
    /// Whether writes that add data are rejected.
    pub fn is_full(&self) -> bool {
        without_headroom(self.bytes) > self.share_bytes
    }

    /// How many bytes must be evicted, given the current sizes.
    pub fn excess(&self, sizes: &Pool, max_bytes: u64) -> u64 {
        let own = sizes.namespace_bytes(&self.namespace);
        let total = sizes.bytes();
        own.saturating_sub(self.share_bytes)
            .min(total.saturating_sub(max_bytes))
    }
}

fn without_headroom(bytes: u64) -> u64 {
    bytes.saturating_mul(100) / (100 + HEADROOM_PERCENT)
}

/// The total size if no namespace were larger than `cap`.
fn capped_total(sizes: &Pool, cap: u64) -> u64 {
    let namespaces = sizes.namespaces().iter();
    namespaces.map(|(_, bytes)| cap.min(*bytes)).sum()
}

/// The namespaces that exceed their share, largest first.
pub fn oversized(sizes: &Pool, max_bytes: u64) -> Vec<Oversized> {
    if sizes.bytes() <= max_bytes {
        return Vec::new();
    }
    let (mut share_bytes, mut too_large) = (0, max_bytes + 1);
    while share_bytes + 1 < too_large {
        let cap = u64::midpoint(share_bytes, too_large);
        match capped_total(sizes, cap) <= max_bytes {
            true => share_bytes = cap,
            false => too_large = cap,
        }
    }
    let namespaces = sizes.namespaces().iter();
    let mut found: Vec<_> = namespaces
        .filter(|(_, bytes)| **bytes > share_bytes)
        .map(|(namespace, &bytes)| Oversized {
            namespace: namespace.clone(),
            bytes,
            share_bytes,
        })
        .collect();
    found.sort_by_key(|one| Reverse(one.bytes));
    found
}

/// Whether a command may be proposed. One that adds no data always may, so that finished chords release their space,
/// and workers can declare their bindings again.
///
/// # Errors
/// If the store can't read a record.
pub fn admits(view: &dyn View, command: &WriteRecords, max_bytes: u64) -> Result<bool, StoreError> {
    let sizes = view.ledger().history().pool_of(&command.namespace);
    let own = sizes.namespace_bytes(&command.namespace);
    let written = command.writes.iter().map(|write| write.value.len() as u64);
    // Not their sum, because eviction makes space only after the write.
    let needed = without_headroom(own.max(written.sum()));
    Ok(fits(sizes, &command.namespace, needed, max_bytes) || !records::adds_data(view, command)?)
}

/// Whether a namespace's share is at least `needed`.
fn fits(sizes: &Pool, namespace: &str, needed: u64, max_bytes: u64) -> bool {
    let own = sizes.namespace_bytes(namespace);
    let leaves_space = |others: u64| others + needed <= max_bytes;
    leaves_space(sizes.bytes() - own) || leaves_space(capped_total(sizes, needed) - own.min(needed))
}

/// Whether a bulk cancellation may add notices of this size to a queue's namespace.
pub fn admits_notices(view: &dyn View, queue: &str, bytes: u64, max_bytes: u64) -> bool {
    let sizes = view.ledger().history().records();
    let needed = sizes.namespace_bytes(queue) + bytes;
    needed <= max_bytes / NOTICE_DIVISOR && fits(sizes, queue, needed, max_bytes)
}

/// Whether a command adds an entry to a namespace whose entries alone exceed its share. They are never evicted, and a
/// chord releases them only once it is complete, so waiting would not help.
///
/// # Errors
/// If the store can't read a record.
pub fn is_full_of_entries(
    view: &dyn View,
    command: &WriteRecords,
    max_bytes: u64,
) -> Result<bool, StoreError> {
    let (sizes, namespace) = (view.ledger().history().records(), &command.namespace);
    let mut writes = command.writes.iter();
    let Some(write) = writes.find(|write| write.ttl_s > 0 && !write.entry.is_empty()) else {
        return Ok(false);
    };
    // A chord with a saved header also keeps each part's result.
    let header = celery::header_of(&write.key).map(|key| records::row_key(namespace, &key));
    let copies = match header {
        Some(header) if records::get(view, &header)?.is_some() => 2,
        _ => 1,
    };
    let needed = copies * (sizes.entry_bytes(namespace) + write.value.len() as u64);
    Ok(!fits(sizes, namespace, needed, max_bytes))
}
