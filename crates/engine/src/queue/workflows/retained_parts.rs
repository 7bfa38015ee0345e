//! Keeps the parts of live joins in the archive, so that a join can always read their outcomes.
//!
//! The link from a part to a join exists until that join ends, and no archived task with a link
//! to a live join is deleted. Cluster versions before 6 removed the links of a part that ended without a result. Raising the
//! version rebuilds them in steps, and nothing is deleted from the archive meanwhile.

use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use super::links;
use crate::proto::durable::{ReleasedParts, RelinkCursor};
use crate::queue::base::document;
use crate::queue::base::payloads::PayloadBudget;
use crate::store::reserved::{RELEASED_PARTS, RELINK_CURSOR};
use crate::store::rows::{Bucket, Link, LinkDirection, LinkKey, Task};
use crate::store::{Change, StoreError, View, ViewMut};
use crate::version;

/// After this many parts, the remaining work is deferred to later log entries.
const MAX_PARTS_PER_STEP: usize = 1000;

pub(crate) fn is_enabled(view: &impl View) -> bool {
    view.has(version::RETAINED_PARTS)
}

/// Returns the tasks of an archive bucket that are parts of live joins, or that `also_retains` selects.
pub(crate) fn retained_tasks(
    view: &impl View,
    bucket: &Bucket,
    also_retains: Option<TaskPredicate<'_>>,
) -> Result<Vec<Arc<Task>>, StoreError> {
    let has_joins = is_enabled(view) && links::has_live_joins(view)?;
    let mut retained = Vec::new();
    for &uuid in &bucket.uuids {
        let read = || {
            let missing = || StoreError::corrupt("archive", format!("task {uuid} is missing"));
            view.archived(uuid)?.ok_or_else(missing)
        };
        if has_joins && links::has_live_join(view, uuid)? {
            retained.push(read()?);
        } else if let Some(retains) = also_retains {
            let task = read()?;
            retained.extend(retains(&task)?.then_some(task));
        }
    }
    Ok(retained)
}

pub(crate) type TaskPredicate<'a> = &'a dyn Fn(&Task) -> Result<bool, StoreError>;

/// Returns the parts of the join that a change ends. `unlinked` is the result of [`links::unlink_parts`].
pub(crate) fn released_by(
    view: &impl View,
    change: &Change,
    unlinked: &[Change],
) -> Vec<ReleasedParts> {
    let blocks = unlinked.iter().filter_map(|unlink| match unlink {
        Change::Link {
            key,
            before: Some(link),
            ..
        } if is_enabled(view) => Some(ReleasedParts {
            join_seq: change.live_rows().0?.seq,
            number: key.number,
            parts: link.to.iter().map(encode_uuid).collect(),
        }),
        _ => None,
    });
    blocks.collect()
}

/// Removes the links from parts to joins that have ended, and defers what exceeds one step.
pub(crate) fn release(
    store: &mut impl ViewMut,
    blocks: Vec<ReleasedParts>,
) -> Result<(), StoreError> {
    let mut parts = 0;
    for block in blocks {
        if parts < MAX_PARTS_PER_STEP {
            parts += block.parts.len();
            unlink(store, &block)?;
        } else {
            let name = format!("{:016x}{:08x}", block.join_seq, block.number);
            store.record(document::write(&*store, RELEASED_PARTS, name, &block))?;
        }
    }
    Ok(())
}

fn unlink(store: &mut impl ViewMut, block: &ReleasedParts) -> Result<(), StoreError> {
    for part in &block.parts {
        let key = LinkKey {
            leads: LinkDirection::ToJoin,
            from: decode_uuid(part)?,
            number: block.join_seq,
        };
        if let before @ Some(_) = store.link(&key)? {
            store.record(Change::Link {
                key,
                before,
                after: None,
            })?;
        }
    }
    Ok(())
}

/// Returns the change that starts to rebuild the links, if the cluster leaves a version that removed them.
pub(crate) fn start_relinking(view: &impl View, new_version: u32) -> Option<Change> {
    let removes_links = view.has(version::WORKFLOWS) && !is_enabled(view);
    let is_needed = removes_links && version::RETAINED_PARTS.is_in(new_version);
    is_needed.then(|| write_cursor(view, links::parts_key(Uuid::nil(), 0)))
}

/// Whether some parts of live joins may still lack their links.
pub(crate) fn is_relinking(view: &(impl View + ?Sized)) -> bool {
    view.documents().get(RELINK_CURSOR, "").is_some()
}

pub(crate) fn has_pending(view: &(impl View + ?Sized)) -> bool {
    is_relinking(view) || view.documents().of_kind(RELEASED_PARTS).next().is_some()
}

/// Performs one step of the deferred work.
pub(crate) fn resume(store: &mut impl ViewMut) -> Result<(), StoreError> {
    let mut parts = 0;
    while parts < MAX_PARTS_PER_STEP {
        let Some((name, value)) = store.documents().of_kind(RELEASED_PARTS).next() else {
            break;
        };
        let block: ReleasedParts = document::decode(RELEASED_PARTS, value)?;
        let taken = document::replace(&*store, RELEASED_PARTS, name.clone(), None);
        store.record(taken)?;
        parts += block.parts.len();
        unlink(store, &block)?;
    }
    resume_relinking(store)
}

fn resume_relinking(store: &mut impl ViewMut) -> Result<(), StoreError> {
    let Some(cursor) = document::read::<RelinkCursor>(&*store, RELINK_CURSOR, "")? else {
        return Ok(());
    };
    let mut key = links::parts_key(decode_uuid(&cursor.join)?, cursor.number);
    let mut parts = 0;
    let mut budget = PayloadBudget::for_step(store);
    while parts < MAX_PARTS_PER_STEP && !budget.is_spent() {
        // The join at the cursor may have ended since the last step.
        if let (Some(join), Some(link)) = (store.live(key.from)?, store.link(&key)?) {
            parts += link.to.len();
            budget.charge(&join);
            relink(store, &join, &link.to)?;
        }
        key = match links::next_parts_key(&*store, &key)? {
            Some(next) => next,
            None => return store.record(document::replace(&*store, RELINK_CURSOR, "", None)),
        };
    }
    store.record(write_cursor(&*store, key))
}

fn relink(store: &mut impl ViewMut, join: &Task, parts: &[Uuid]) -> Result<(), StoreError> {
    for &part in parts {
        let key = links::join_key(part, join);
        if store.link(&key)?.is_none() && store.archived(part)?.is_some() {
            // The join counted the part as finished when the link was removed.
            let after = Some(Link {
                to: vec![join.uuid],
                is_over: true,
            });
            store.record(Change::Link {
                key,
                before: None,
                after,
            })?;
        }
    }
    Ok(())
}

fn write_cursor(view: &impl View, next: LinkKey) -> Change {
    let cursor = RelinkCursor {
        join: encode_uuid(&next.from),
        number: next.number,
    };
    document::write(view, RELINK_CURSOR, "", &cursor)
}

fn encode_uuid(uuid: &Uuid) -> Bytes {
    Bytes::copy_from_slice(uuid.as_bytes())
}

fn decode_uuid(bytes: &[u8]) -> Result<Uuid, StoreError> {
    Uuid::from_slice(bytes).map_err(|error| StoreError::corrupt("documents", error.to_string()))
}
