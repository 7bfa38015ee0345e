//! The sizes of queues in responses.

use std::collections::BTreeMap;

use super::responses::saturating_i64;
use crate::proto::v1alpha1::QueueStorage;
use crate::store::queue_sizes::{SizeSummary, StoredBytes};

const LARGEST_QUEUES: usize = 5;

/// Converts sizes, including those that are 0.
pub fn to_proto(bytes: StoredBytes) -> BTreeMap<String, i64> {
    let kinds = bytes.by_kind();
    kinds
        .map(|(kind, bytes)| (kind.to_owned(), saturating_i64(bytes)))
        .into()
}

pub fn largest_to_proto(summary: &SizeSummary) -> Vec<QueueStorage> {
    let largest = summary.largest.iter().take(LARGEST_QUEUES);
    let largest = largest.map(|(queue, bytes)| QueueStorage {
        queue: queue.to_string(),
        stored_bytes: to_proto(*bytes),
    });
    largest.collect()
}
