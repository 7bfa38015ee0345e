//! The causes with which tasks have died lately. Each new one is worth a notification.

use std::cmp::Reverse;

use crate::api::convert::formatting::{escape_bidi, quote};
use crate::failure_counts::CauseGroup;
use crate::incident_log::DAY_NS;

const RECENT_NS: i64 = DAY_NS / 2;
const MAX_RECENT: usize = 100;

/// Describes the groups, given with their cause and queue, in which tasks have died lately, newest first.
pub fn recent(mut groups: Vec<(&str, &str, &CauseGroup)>, now_ns: i64) -> Vec<String> {
    groups.retain(|(.., group)| group.dead > 0 && group.last_death_ns > now_ns - RECENT_NS);
    groups.sort_unstable_by_key(|(cause, queue, group)| {
        (Reverse(group.last_death_ns), *cause, *queue)
    });
    groups
        .iter()
        .take(MAX_RECENT)
        .map(|(cause, queue, _)| describe(cause, queue))
        .collect()
}

pub fn describe(cause: &str, queue: &str) -> String {
    escape_bidi(&format!("{} in {queue}", quote(cause)))
}
