//! Spreads the work that follows from a change of limits or settings, or from the end of a limit's pause, over several log entries.
//!
//! Such a change can affect every group of a queue, and re-evaluating 100,000 groups in one entry would delay the calls of all queues. So a
//! queue with many groups gets a review document instead. While it exists, claims find nothing in that queue, and the leader's steps count
//! it down while the store re-evaluates the groups.

use std::collections::HashSet;

use crate::now::Now;
use crate::proto::durable::GroupReview;
use crate::queue::base::document;
use crate::store::controls::ControlChange;
use crate::store::group_counts::QueueGroups;
use crate::store::keyed_limits::AffectedKeys;
use crate::store::limit_capacity::INDEFINITELY;
use crate::store::reserved::{GROUP_REVIEWS, SEPARATOR};
use crate::store::rows::Name;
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
    Ok(match view.controls().preview(key, after.as_ref())? {
        ControlChange::Queue(changed) => reviews_of(view, |queue, _| *queue == changed),
        ControlChange::Limit(change) => match change.affected_keys() {
            AffectedKeys::All => reviews_of(view, |queue, _| change.covers(queue)),
            AffectedKeys::Some(keys)
                if change.counts_units() && view.has(version::MORE_GROUP_REVIEWS) =>
            {
                reviews_of(view, |queue, groups| {
                    change.covers(queue) && has_many_below(groups, &keys)
                })
            }
            AffectedKeys::Some(_) => Vec::new(),
        },
        ControlChange::None | ControlChange::Hold { .. } => Vec::new(),
    })
}

/// The changes that start reviews because pauses of whole limits have expired since the previous entry. They must be
/// recorded before the store releases the capacity that is due.
pub(crate) fn start_after_pauses(view: &impl View, before: Now, now: Now) -> Vec<Change> {
    let ends = view.controls().limits().pause_ends_after(before.steady_ns);
    let ended: Vec<_> = ends.filter(|(at_ns, _)| *at_ns <= now.steady_ns).collect();
    if ended.is_empty() || !view.has(version::MORE_GROUP_REVIEWS) {
        return Vec::new();
    }
    reviews_of(view, |queue, _| {
        ended.iter().any(|(_, limit)| limit.covers(queue))
    })
}

/// The steady time at which the end of a limit's pause may start a review. The leader proposes an entry then, so that
/// the review doesn't wait for the next claim.
pub(crate) fn next_pause_end(view: &(impl View + ?Sized)) -> Option<i64> {
    let limits = view.controls().limits();
    let ends = limits.pause_ends_after(view.header().now.steady_ns);
    let first_ns = ends.map(|(at_ns, _)| *at_ns).min()?;
    let may_be_large = view.counts().total() > MAX_IMMEDIATE_GROUPS as u64;
    (may_be_large && first_ns != INDEFINITELY).then_some(first_ns)
}

/// The changes that start a review in each affected queue that has many groups.
fn reviews_of(view: &impl View, is_affected: impl Fn(&Name, &QueueGroups) -> bool) -> Vec<Change> {
    let mut reviews = Vec::new();
    for (queue, groups) in view.counts().groups().queues() {
        if groups.lane_count() > MAX_IMMEDIATE_GROUPS && is_affected(queue, groups) {
            let groups_left = groups.lane_count() as u64;
            let review = GroupReview { groups_left };
            reviews.push(document::write(view, GROUP_REVIEWS, queue.clone(), &review));
        }
    }
    reviews
}

/// Whether too many groups to re-evaluate immediately begin with one of these keys.
fn has_many_below(groups: &QueueGroups, keys: &HashSet<Name>) -> bool {
    let below = keys.iter().map(|key| {
        let prefix = format!("{key}{SEPARATOR}");
        let below = groups.iter_after(&prefix).take(MAX_IMMEDIATE_GROUPS + 1);
        below
            .take_while(|(group, _)| group.starts_with(&prefix))
            .count()
    });
    below.sum::<usize>() > MAX_IMMEDIATE_GROUPS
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
