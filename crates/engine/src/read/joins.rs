//! Queries for the parts of a join and for the critical path of a run.

use uuid::Uuid;

use crate::proto::durable::Found;
use crate::queue::TaskRow;
use crate::queue::base::lookup;
use crate::queue::base::payloads::PayloadBudget;
use crate::queue::workflows::joins::PartStatus;
use crate::queue::workflows::links::{PARTS_PER_LINK, parts_key};
use crate::queue::workflows::results;
use crate::store::rows::{IfPartFails, Task};
use crate::store::{StoreError, View};

/// The maximum number of parts that are scanned to find unfinished ones.
const MAX_SCANNED_PARTS: u64 = 1000;
/// The maximum length of a critical path, and the maximum number of lookups to find it.
const MAX_PATH_LEN: usize = 50;
const MAX_PATH_LOOKUPS: usize = 500;

/// A part of a join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// Its uuid.
    pub uuid: Uuid,
    /// Its row, or `None` if it was purged.
    pub row: Option<TaskRow>,
    /// Its result.
    pub found: Option<Found>,
}

/// Visits the parts of a live join in the order in which they were added, starting at index `from`, until `goes_on`
/// returns false or the payload budget of a read is spent.
///
/// # Errors
/// If the store can't read them.
pub fn for_each_part(
    view: &dyn View,
    join: &Task,
    from: u64,
    mut goes_on: impl FnMut(&Part) -> bool,
) -> Result<(), StoreError> {
    let all = join.extras.join.as_ref().map_or(0, |join| join.parts);
    let mut budget = PayloadBudget::for_read();
    for number in from / PARTS_PER_LINK..all.div_ceil(PARTS_PER_LINK) {
        let link = view
            .link(&parts_key(join.uuid, number))?
            .unwrap_or_default();
        let first = number * PARTS_PER_LINK;
        for (uuid, at) in link.to.into_iter().zip(first..) {
            if at < from {
                continue;
            }
            let row = lookup::find_by_uuid(view, uuid)?.inspect(|task| budget.charge(task));
            let found = match &row {
                Some(row) if row.extras.keeps_result => results::get_even_if_expired(view, uuid)?,
                _ => None,
            };
            if !goes_on(&Part { uuid, row, found }) || budget.is_spent() {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Returns some of the parts that a join is still waiting for.
///
/// # Errors
/// If the store can't read them.
pub fn unfinished_parts(
    view: &dyn View,
    join: &Task,
    limit: usize,
) -> Result<Vec<Uuid>, StoreError> {
    let (mut uuids, mut looks) = (Vec::new(), 0);
    for_each_part(view, join, 0, |part| {
        looks += 1;
        let fate = part.row.as_ref().map(PartStatus::of);
        let waits = join
            .blocked_join()
            .map_or(IfPartFails::Run, |join| join.if_part_fails);
        if fate.is_some_and(|fate| !fate.is_finished(waits)) {
            uuids.push(part.uuid);
        }
        uuids.len() < limit && looks < MAX_SCANNED_PARTS
    })?;
    Ok(uuids)
}

/// Returns the chain of tasks that a run's last finished task had to wait for, earliest first. At each join, the chain
/// follows the part that finished last. Tasks in queues that the caller may not see are omitted.
///
/// # Errors
/// If the store can't read them.
pub fn critical_path(
    view: &dyn View,
    last_uuid: &[u8],
    may_see: &dyn Fn(&str) -> bool,
) -> Result<Vec<TaskRow>, StoreError> {
    let (mut way, mut looks) = (Vec::new(), 0);
    let mut next = Uuid::from_slice(last_uuid).ok();
    let mut budget = PayloadBudget::for_read();
    while !budget.is_spent()
        && let Some(uuid) = next.filter(|_| way.len() < MAX_PATH_LEN && looks < MAX_PATH_LOOKUPS)
        && let Some(task) = lookup::find_by_uuid(view, uuid)?
    {
        looks += 1;
        budget.charge(&task);
        let join = task.extras.join.as_ref();
        next = join
            .and_then(|join| join.last_part)
            .or(task.extras.previous_task);
        if may_see(&task.queue) {
            way.push(task);
        }
    }
    way.reverse();
    Ok(way)
}
