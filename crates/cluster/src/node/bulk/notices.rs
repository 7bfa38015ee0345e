//! Supplies a step of a bulk cancellation with the payloads for its [notices].

use std::collections::BTreeMap;

use crate::node::{Node, NodeError};
use crate::proto::durable::{Bulk, CancelAll, Notices, bulk::Act};
use crate::queue::TaskRow;
use crate::queue::record_limit::shares;
use crate::queue::rules::notices;

/// A step gets no further payloads once it has this many bytes.
const STEP_BYTES: usize = 1 << 20;

/// Whether the operation leaves notices, and one of these tasks needs one.
pub(super) fn are_needed(bulk: &Bulk, matches: &[TaskRow]) -> bool {
    matches!(&bulk.act, Some(Act::Cancel(cancel)) if cancel.notices.is_some())
        && matches.iter().any(|task| notices::is_needed(task))
}

fn notices_of(bulk: &mut Bulk) -> Option<&mut Notices> {
    match &mut bulk.act {
        Some(Act::Cancel(CancelAll { notices, .. })) => notices.as_mut(),
        _ => None,
    }
}

/// Adds the payloads of the first matches. A cancellation must always succeed, so a lack of space drops only notices.
pub(super) fn add(node: &Node, bulk: &mut Bulk, matches: &[TaskRow]) -> Result<(), NodeError> {
    let is_included = |task: &&TaskRow| bulk.include_in_flight || !task.is_in_flight();
    let tasks = matches.iter().filter(is_included);
    let (mut payloads, mut bytes) = (BTreeMap::new(), 0);
    let max_bytes = node.max_result_bytes();
    for task in tasks.filter(|task| notices::is_needed(task)) {
        let needed = (bytes + task.payload.len()) as u64;
        let has_space = node.health.accepts_all_writes()
            && node.read_local(|view| {
                Ok(shares::admits_notices(view, &task.queue, needed, max_bytes))
            })?;
        let payload = has_space.then(|| task.payload.load_for_call().ok());
        let payload = payload.flatten().unwrap_or_default();
        bytes += payload.len();
        payloads.insert(task.uuid.to_string(), payload);
        if bytes >= STEP_BYTES {
            break;
        }
    }
    if let Some(notices) = notices_of(bulk) {
        notices.payloads = payloads;
    }
    Ok(())
}

/// Limits a step to a number of tasks, and removes the payloads that it cannot reach.
pub(super) fn with_limit(mut bulk: Bulk, limit: u32) -> Bulk {
    if let Some(notices) = notices_of(&mut bulk) {
        while notices.payloads.len() > limit.max(1) as usize {
            notices.payloads.pop_last();
        }
    }
    Bulk { limit, ..bulk }
}
