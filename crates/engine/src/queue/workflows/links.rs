//! The links between joins and their parts.
//!
//! They lead from a join to its parts, in their order, and from each part to its joins.

use std::sync::Arc;

use uuid::Uuid;

use crate::store::rows::{Link, LinkDirection, LinkKey, Task};
use crate::store::{Change, StoreError, View};

/// The maximum number of parts in one link.
pub(crate) const PARTS_PER_LINK: u64 = 250;

/// Returns the key of a join's link to a block of parts. The first [`PARTS_PER_LINK`] parts have number 0.
pub(crate) fn parts_key(join: Uuid, number: u64) -> LinkKey {
    LinkKey {
        leads: LinkDirection::ToParts,
        from: join,
        number,
    }
}

/// Returns the key of the link from a part to a join.
pub(crate) fn join_key(part: Uuid, join: &Task) -> LinkKey {
    LinkKey {
        leads: LinkDirection::ToJoin,
        from: part,
        number: join.seq,
    }
}

/// The change that links a part with a new join, or a new part with a join.
pub(crate) fn link_to_join(part: Uuid, join: &Task) -> Change {
    Change::Link {
        key: join_key(part, join),
        before: None,
        after: Some(Link {
            to: vec![join.uuid],
            is_over: false,
        }),
    }
}

/// The links from a part to its joins.
pub(crate) fn join_links(
    view: &(impl View + ?Sized),
    part: Uuid,
) -> Result<Vec<(LinkKey, Link)>, StoreError> {
    let mut links = Vec::new();
    let mut after = 0;
    while let Some(link) = next_join_link(view, part, after)? {
        after = link.0.number;
        links.push(link);
    }
    Ok(links)
}

/// The link from a part to its first join with a sequence number above `after`. A join's sequence number is never 0,
/// because its parts were submitted before it.
pub(crate) fn next_join_link(
    view: &(impl View + ?Sized),
    part: Uuid,
    after: u64,
) -> Result<Option<(LinkKey, Link)>, StoreError> {
    let next = view.next_link(&LinkKey {
        leads: LinkDirection::ToJoin,
        from: part,
        number: after,
    })?;
    Ok(next.filter(|(key, _)| (key.leads, key.from) == (LinkDirection::ToJoin, part)))
}

/// The live join that a link leads to.
pub(crate) fn linked_join(
    view: &(impl View + ?Sized),
    (key, link): &(LinkKey, Link),
) -> Result<Option<Arc<Task>>, StoreError> {
    let join = match link.to.first() {
        Some(join) => view.live(*join)?,
        None => None,
    };
    // The join's uuid may have been reused by another task.
    Ok(join.filter(|join| join.seq == key.number))
}

/// The changes that remove the links from a join that has ended to its parts.
pub(crate) fn unlink_parts(view: &impl View, change: &Change) -> Result<Vec<Change>, StoreError> {
    let mut changes = Vec::new();
    if let (Some(task), None) = change.live_rows()
        && let Some(join) = &task.extras.join
    {
        for number in 0..join.parts.div_ceil(PARTS_PER_LINK) {
            let key = parts_key(task.uuid, number);
            let before = view.link(&key)?;
            changes.push(Change::Link {
                key,
                before,
                after: None,
            });
        }
    }
    Ok(changes)
}

/// Whether any join is live.
pub(crate) fn has_live_joins(view: &impl View) -> Result<bool, StoreError> {
    let start = parts_key(Uuid::nil(), 0);
    Ok(next_parts_key(view, &start)?.is_some() || view.link(&start)?.is_some())
}

/// The key of the next block of parts, which may belong to another join.
pub(crate) fn next_parts_key(
    view: &impl View,
    after: &LinkKey,
) -> Result<Option<LinkKey>, StoreError> {
    let next = view.next_link(after)?.map(|(key, _)| key);
    Ok(next.filter(|key| key.leads == LinkDirection::ToParts))
}

/// Whether a live join depends on a part that has ended, in which case the part and its result are retained.
pub(crate) fn has_live_join(view: &impl View, part: Uuid) -> Result<bool, StoreError> {
    let mut after = 0;
    while let Some(link) = next_join_link(view, part, after)? {
        after = link.0.number;
        if linked_join(view, &link)?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the changes that remove the links from a part whose result is deleted.
pub(crate) fn unlink_joins(view: &impl View, part: Uuid) -> Result<Vec<Change>, StoreError> {
    let links = join_links(view, part)?.into_iter();
    let links = links.map(|(key, link)| Change::Link {
        key,
        before: Some(link),
        after: None,
    });
    Ok(links.collect())
}
