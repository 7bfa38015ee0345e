//! Spreads the work that follows from a change of limits or settings over several log entries.
//!
//! Such a change can affect every group of a queue, and re-evaluating 100,000 groups in one entry would delay the calls of all queues. So a
//! queue with many groups gets a review document instead. While it exists, claims find nothing in that queue, and the leader's steps count
//! it down while the store re-evaluates the groups.

use crate::proto::durable::GroupReview;
use crate::queue::base::document;
use crate::store::controls::ControlChange;
use crate::store::keyed_limits::AffectedKeys;
use crate::store::reserved::GROUP_REVIEWS;
use crate::store::{Change, StoreError, View};
use crate::version;

/// Up to this many groups of a queue are re-evaluated immediately.
const MAX_IMMEDIATE_GROUPS: usize = 5000;
/// Re-evaluating this many groups costs about as much as changing one task.
const GROUPS_PER_TASK: u64 = 4;

/// The changes that start reviews. They must be recorded before `change`.
pub(crate) fn start_reviews(view: &impl View, change: &Change) -> Result<Vec<Change>, StoreError> {
    let Change::Document { key, after, .. } = change else {
        return Ok(Vec::new());
    };
    if !view.has(version::GROUP_REVIEWS) {
        return Ok(Vec::new());
    }
    let groups = view.counts().groups();
    let queues: Vec<_> = match view.controls().preview(key, after.as_ref())? {
        ControlChange::Queue(queue) => groups
            .queues()
            .filter(|(name, _)| **name == queue)
            .collect(),
        ControlChange::Limit(change) if change.affected_keys() == AffectedKeys::All => groups
            .queues()
            .filter(|(name, _)| change.covers(name))
            .collect(),
        ControlChange::Limit(_) | ControlChange::None | ControlChange::Hold { .. } => Vec::new(),
    };
    let sizes = queues
        .into_iter()
        .map(|(queue, groups)| (queue, groups.lane_count()));
    let large = sizes.filter(|(_, groups)| *groups > MAX_IMMEDIATE_GROUPS);
    let reviews = large.map(|(queue, groups)| {
        let groups_left = groups as u64;
        document::write(
            view,
            GROUP_REVIEWS,
            queue.clone(),
            &GroupReview { groups_left },
        )
    });
    Ok(reviews.collect())
}

/// The change that advances the shortest review by a step of `limit` tasks.
pub(crate) fn advance(view: &impl View, limit: usize) -> Result<Vec<Change>, StoreError> {
    let mut reviews = Vec::new();
    for (queue, value) in view.documents().of_kind(GROUP_REVIEWS) {
        let review: GroupReview = document::decode(GROUP_REVIEWS, value)?;
        reviews.push((review.groups_left, queue));
    }
    let advanced = reviews.into_iter().min().map(|(groups_left, queue)| {
        match groups_left.saturating_sub(limit as u64 * GROUPS_PER_TASK) {
            0 => document::replace(view, GROUP_REVIEWS, queue.clone(), None),
            groups_left => document::write(
                view,
                GROUP_REVIEWS,
                queue.clone(),
                &GroupReview { groups_left },
            ),
        }
    });
    Ok(advanced.into_iter().collect())
}

/// Whether the groups of any queue are being re-evaluated.
pub(crate) fn has_pending(view: &(impl View + ?Sized)) -> bool {
    view.documents().of_kind(GROUP_REVIEWS).next().is_some()
}

/// Whether claims in a queue are blocked until its review has finished.
pub fn blocks_claims(view: &(impl View + ?Sized), queue: &str) -> bool {
    view.counts().groups().queue(queue).is_some()
        && view.documents().get(GROUP_REVIEWS, queue).is_some()
}
