//! Cascading changes, which are applied in the same step as their cause: when a task ends, the task that waits for its
//! unique key is released, joins update their counts of parts, its parent gets its result, and its steps are deleted.

use std::collections::VecDeque;

use bytes::Bytes;
use uuid::Uuid;

use super::base::document;
use super::base::payloads::PayloadBudget;
use super::handlers::holds;
use super::limits::{consumption, group_review, max_wait, ordering, paid_costs};
use super::rules::{cancellation, due_order, kept_payloads, unique_keys};
use super::schedule_outcomes;
use super::steps::{children, discard, handover, recovery};
use super::workflows::{cancel_run, joins, links, retained_parts, runs};
use crate::proto::durable::{Canceling, EndedSteps, ReleasedParts};
use crate::store::reserved::{CHANGED_PARTS, ENDED_STEPS};
use crate::store::rows::{LinkKey, Name};
use crate::store::{Change, StoreError, View, ViewMut};

/// After this many changes, the remaining work is deferred to later steps.
const MAX_CHANGES_PER_STEP: usize = 1000;
/// How many tasks of a canceled run each step cancels. The number is small because other calls wait for the step.
const MAX_CANCELED_PER_STEP: usize = 100;

/// Records the changes in order, and only then their cascading changes, because a later change in the list may affect
/// the same tasks.
pub(super) fn record_all(store: &mut impl ViewMut, changes: Vec<Change>) -> Result<(), StoreError> {
    let mut budget = PayloadBudget::for_step(store);
    record_within(store, changes, &mut budget)
}

/// Like [`record_all`], for a step that records several lists, whose cascading changes share a budget.
pub(super) fn record_within(
    store: &mut impl ViewMut,
    changes: Vec<Change>,
    budget: &mut PayloadBudget,
) -> Result<(), StoreError> {
    let mut then = Cascade::default();
    for change in changes {
        #[cfg(debug_assertions)]
        let change = super::admin::test_version::apply_rules(&*store, change);
        then.record(store, change)?;
    }
    then.propagate(store, budget)
}

/// Cancels or requeues children, one after the other.
pub(super) fn change_children(
    store: &mut impl ViewMut,
    operations: Vec<children::ChildOperation>,
) -> Result<(), StoreError> {
    if operations.is_empty() {
        return Ok(());
    }
    let mut then = Cascade::default();
    for operation in operations {
        if let Some(change) = operation.plan(&*store)? {
            then.record(store, change)?;
        }
    }
    let mut budget = PayloadBudget::for_step(store);
    then.propagate(store, &mut budget)
}

/// Continues the work that earlier steps deferred. Costs nothing if there is none.
pub(super) fn resume(store: &mut impl ViewMut) -> Result<(), StoreError> {
    if !has_pending(store) {
        return Ok(());
    }
    retained_parts::resume(store)?;
    let left = store.documents().of_kind(CHANGED_PARTS);
    let left: Vec<(Name, u64)> = left
        .take(MAX_CHANGES_PER_STEP)
        .map(|(part, from)| {
            (
                part.clone(),
                from[..].try_into().map_or(0, u64::from_be_bytes),
            )
        })
        .collect();
    let mut then = Cascade::default();
    for (part, from) in left {
        let uuid = Uuid::parse_str(&part);
        let damaged =
            |_| StoreError::corrupt("documents", format!("{part:?} is not a valid part uuid"));
        then.parts.push_back(ChangedPart {
            uuid: uuid.map_err(damaged)?,
            from,
            is_requeued: false,
        });
        store.record(document::replace(store, CHANGED_PARTS, part, None))?;
    }
    for (ended, taken) in discard::take_deferred(&*store, MAX_CHANGES_PER_STEP)? {
        then.steps.push_back(ended);
        store.record(taken)?;
    }
    for change in cancel_run::cancel_next_batch(&*store, MAX_CANCELED_PER_STEP)? {
        then.record(store, change)?;
    }
    let mut budget = PayloadBudget::for_step(store);
    then.propagate(store, &mut budget)
}

/// Whether earlier steps have deferred any work.
pub(crate) fn has_pending(view: &(impl View + ?Sized)) -> bool {
    let has = |kind| view.documents().of_kind(kind).next().is_some();
    has(CHANGED_PARTS)
        || has(ENDED_STEPS)
        || cancel_run::has_pending(view)
        || retained_parts::has_pending(view)
}

/// A part whose joins must be re-evaluated.
struct ChangedPart {
    uuid: Uuid,
    /// The sequence number of the first such join.
    from: u64,
    is_requeued: bool,
}

#[derive(Default)]
struct Cascade {
    /// Tasks that were just submitted to a canceled run.
    unwanted: VecDeque<Uuid>,
    /// Holders of unique keys that have new followers.
    overtaken: VecDeque<unique_keys::Overtaken>,
    runs: runs::RunDeltas,
    /// Tasks that have ended or died while another task waits for their unique key.
    ended: VecDeque<unique_keys::EndedHolder>,
    parts: VecDeque<ChangedPart>,
    /// New links from finished parts. They are never deferred, because the command's size bounds their number.
    new_links: VecDeque<LinkKey>,
    /// The parts of joins that have ended.
    released: Vec<ReleasedParts>,
    children: VecDeque<children::EndedChild>,
    /// Archived tasks whose steps must be deleted.
    steps: VecDeque<EndedSteps>,
    /// Softly canceled tasks that have no work left to finish.
    stopped: VecDeque<Uuid>,
    revivals: VecDeque<recovery::Revival>,
    /// Dead tasks whose messages follow their unique key.
    displaced: VecDeque<Uuid>,
    lane_moves: VecDeque<ordering::LaneMove>,
    /// Tasks that have become due, and move to the end of their queues.
    due: VecDeque<Uuid>,
    /// Tasks that have begun a wait, and need or lose the deadline of a `max_wait`.
    waits: Vec<Uuid>,
    /// Resumed tasks whose estimated costs must be refunded.
    refunds: VecDeque<Uuid>,
    changes: usize,
}

impl Cascade {
    fn record(&mut self, store: &mut impl ViewMut, mut change: Change) -> Result<(), StoreError> {
        if let Some(kept) = kept_payloads::keep(&*store, &mut change)? {
            store.record(kept)?;
        }
        self.ended.extend(unique_keys::ended_holder(&change));
        self.overtaken
            .extend(unique_keys::overtaken_by(&*store, &change));
        match (joins::changed_part(&*store, &change)?, &change) {
            (Some(_), Change::Link { key, .. }) if retained_parts::is_enabled(&*store) => {
                self.new_links.push_back(*key);
            }
            (part, _) => self.parts.extend(part.map(|uuid| ChangedPart {
                uuid,
                from: 0,
                is_requeued: change.live_rows().1.is_some_and(|after| !after.is_dead()),
            })),
        }
        self.unwanted
            .extend(cancel_run::submitted_to_canceled_run(&*store, &change)?);
        self.children.extend(children::ended_by(&change));
        self.steps.extend(discard::ended_by(&change));
        self.stopped.extend(cancellation::stopped_by(&change));
        self.revivals.extend(recovery::revivals(&*store, &change));
        self.displaced
            .extend(handover::displaced_by(&*store, &change));
        self.lane_moves
            .extend(ordering::move_after(&*store, &change));
        self.due.extend(due_order::due_after(&*store, &change));
        self.waits.extend(max_wait::begun_by(&*store, &change));
        self.refunds.extend(paid_costs::resumed_by(&change));
        self.runs.add(&change);
        let forgotten = links::unlink_parts(&*store, &change)?;
        self.released
            .extend(retained_parts::released_by(&*store, &change, &forgotten));
        let spent = consumption::charge_attempt_end(&*store, &change)?;
        for review in group_review::start_reviews(&*store, &change)? {
            store.record(review)?;
        }
        if let Some(outcomes) = schedule_outcomes::updated_by(&*store, &change)? {
            store.record(outcomes)?;
        }
        let hold = holds::begun_by(&*store, &change);
        store.record(change)?;
        spent
            .into_iter()
            .chain(hold)
            .chain(forgotten)
            .try_for_each(|change| store.record(change))
    }

    fn has_capacity(&self, budget: &PayloadBudget) -> bool {
        self.changes < MAX_CHANGES_PER_STEP && !budget.is_spent()
    }

    fn evaluate_part(
        &self,
        view: &impl View,
        part: &ChangedPart,
        budget: &mut PayloadBudget,
    ) -> Result<Vec<Change>, StoreError> {
        // A join that still counted a requeued part as finished could become claimable too early.
        let mut unlimited = PayloadBudget::UNLIMITED;
        let budget = match part.is_requeued {
            true => &mut unlimited,
            false => budget,
        };
        let (mut changes, rest) = match self.has_capacity(budget) {
            true => joins::evaluate_joins(view, part.uuid, part.from, budget)?,
            false => (Vec::new(), Some(part.from)),
        };
        changes.extend(rest.and_then(|from| defer_part(view, part.uuid, from)));
        Ok(changes)
    }

    fn propagate(
        mut self,
        store: &mut impl ViewMut,
        budget: &mut PayloadBudget,
    ) -> Result<(), StoreError> {
        loop {
            ordering::record_all(store, &mut self.lane_moves)?;
            while let Some(task) = self.due.pop_front() {
                due_order::record(store, task)?;
            }
            let changes = if let Some(ended) = self.ended.pop_front() {
                unique_keys::release_key(&*store, ended)?
            } else if let Some(overtaken) = self.overtaken.pop_front() {
                Vec::from_iter(overtaken.plan(&*store)?)
            } else if let Some(task) = self.stopped.pop_front() {
                let task = store.live(task)?;
                Vec::from_iter(task.and_then(|task| cancellation::cancel_softly(&*store, task)))
            } else if let Some(revival) = self.revivals.pop_front() {
                revival.plan(&*store)?
            } else if let Some(ended) = self.children.pop_front() {
                children::report_to_parent(&*store, ended)?
            } else if let Some(ended) = self.steps.pop_front() {
                match self.has_capacity(budget) && discard::fits_in_entry(&*store) {
                    true => discard::delete_all(&*store, ended, budget)?,
                    false => vec![discard::defer(&*store, &ended)],
                }
            } else if let Some(part) = self.parts.pop_front() {
                self.evaluate_part(&*store, &part, budget)?
            } else if let Some(task) = self.refunds.pop_front() {
                paid_costs::refund(&*store, task)?
            } else if let Some(key) = self.new_links.pop_front() {
                joins::evaluate_new_link(&*store, key)?
            } else if let Some(task) = self.unwanted.pop_front() {
                let task = store.live(task)?;
                let canceled =
                    task.map(|task| cancel_run::cancel_task(&*store, task, &Canceling::default()));
                Vec::from_iter(canceled.transpose()?.flatten())
            } else if let Some(dead) = self.displaced.pop_front() {
                // Last, because the key's new holder may have been submitted to a canceled run.
                handover::pass_on_from_dead(&*store, dead)?
            } else {
                for task in self.waits {
                    max_wait::record_start(store, task)?;
                }
                retained_parts::release(store, self.released)?;
                let remembered = std::mem::take(&mut self.runs).into_changes(&*store)?;
                return remembered
                    .into_iter()
                    .try_for_each(|change| store.record(change));
            };
            self.changes += changes.len();
            for change in changes {
                self.record(store, change)?;
            }
        }
    }
}

/// Defers a part's joins from a sequence number on, unless they are already deferred. The document holds that number,
/// or is empty for all joins.
fn defer_part(view: &impl View, part: Uuid, from: u64) -> Option<Change> {
    let name = Name::from(part.to_string());
    let from = match from {
        0 => Bytes::new(),
        from => Bytes::copy_from_slice(&from.to_be_bytes()),
    };
    let known = view.documents().get(CHANGED_PARTS, &name);
    known
        .is_none_or(|known| from < *known)
        .then(|| document::replace(view, CHANGED_PARTS, name, Some(from)))
}
