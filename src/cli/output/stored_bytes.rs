//! Formats the bytes that queues store, by kind of data.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use corndogs_console::escape::escape_name;
use corndogs_server::api::monitoring::archive_status::format_bytes;

use super::terminal::is_terminal;

pub type BytesByKind = BTreeMap<String, i64>;

/// Summaries don't single out smaller queues.
const NOTABLE_BYTES: u64 = 1 << 20;

pub fn total(bytes: &BytesByKind) -> u64 {
    bytes
        .values()
        .map(|bytes| bytes.unsigned_abs())
        .fold(0, u64::saturating_add)
}

/// The kinds that are in use, largest first.
pub fn pairs(bytes: &BytesByKind) -> Vec<(String, String)> {
    let mut kinds: Vec<_> = bytes.iter().filter(|(_, bytes)| **bytes > 0).collect();
    kinds.sort_by_key(|(_, bytes)| Reverse(**bytes));
    let kinds = kinds.into_iter();
    kinds
        .map(|(kind, bytes)| (escape_name(kind), format_bytes(bytes.unsigned_abs())))
        .collect()
}

/// The total and its two largest parts, such as `3.0 MiB (messages 2.0 MiB, tasks 1.0 MiB)`; `None` if nothing is stored.
pub fn summarize(bytes: &BytesByKind) -> Option<String> {
    let kinds = pairs(bytes).into_iter().take(2);
    let kinds: Vec<_> = kinds.map(|(kind, size)| format!("{kind} {size}")).collect();
    (!kinds.is_empty()).then(|| format!("{} ({})", format_bytes(total(bytes)), kinds.join(", ")))
}

/// A queue's name and summary, unless it is small.
pub fn describe_if_large(queue: &str, bytes: &BytesByKind) -> Option<String> {
    let summary = summarize(bytes).filter(|_| total(bytes) >= NOTABLE_BYTES)?;
    Some(format!("{} {summary}", escape_name(queue)))
}

/// A cell of the column `size`. It is empty except on a terminal, because the space in a size would split it into two columns.
pub fn cell(bytes: &BytesByKind) -> String {
    match is_terminal() && !bytes.is_empty() {
        true => format_bytes(total(bytes)),
        false => String::new(),
    }
}
