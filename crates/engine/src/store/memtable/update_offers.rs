//! Updates the groups' offers after each change, and wakes the waiting claims that may now succeed.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;

use super::state::StoreState;
use crate::proto::durable::{GroupReview, Hold};
use crate::store::change::Change;
use crate::store::error::Result;
use crate::store::ledger::controls::ControlChange;
use crate::store::ledger::keyed_limits::AffectedKeys;
use crate::store::reserved::{GROUP_REVIEWS, SETTINGS};
use crate::store::rows::{ExpiringKey, Name, Task, TaskCondition, VirtualClock};
use crate::store::view::View;
use crate::store::virtual_time::shared_quota;

impl StoreState {
    /// Updates the groups' offers after the ledger has applied a change. Costs nothing for tasks without a group.
    pub(super) fn update_groups(&mut self, change: &Change) -> Result<()> {
        let (before, after) = change.live_rows();
        let all = [before, after].into_iter().flatten();
        let grouped: Vec<&Arc<Task>> = all.filter(|task| task.group().is_some()).collect();
        if grouped.is_empty() {
            return Ok(());
        }
        let costs_other = before
            .zip(after)
            .is_some_and(|(before, after)| before.costs() != after.costs());
        self.update_offers(|offers, look| {
            for task in &grouped {
                let lane = (&task.queue, &task.current_state);
                offers.update_group(look, lane, &task.extras.group, costs_other)?;
            }
            let is_same = before.zip(after).is_some_and(|(before, after)| {
                before.condition() == after.condition()
                    && before.queue == after.queue
                    && before.group() == after.group()
                    && before.extras.limited_stage == after.extras.limited_stage
                    && before.extras.is_in_order == after.extras.is_in_order
                    && before.extras.has_released_key == after.extras.has_released_key
            });
            if is_same {
                return Ok(());
            }
            let keeps_others = |task: &&&Arc<Task>| match task.condition() {
                TaskCondition::InFlight(_) | TaskCondition::Dead { .. } => true,
                _ => task.waits_for_retry() || task.is_in_holder_lane(),
            };
            for task in grouped.iter().filter(keeps_others) {
                offers.evaluate_shared_keys(look, &task.queue, &task.extras.group)?;
            }
            Ok(())
        })
    }

    /// Applies the rules of a new cluster version to the heads and ranks of groups.
    pub(super) fn on_version_change(&mut self) -> Result<()> {
        self.skip_expired_heads()?;
        self.update_offers(|offers, look| {
            let state = look.state;
            offers.review_all(look, |queue| {
                let control = state.controls().get(queue);
                shared_quota(state, queue, "").is_some()
                    || control.is_some_and(|control| control.settings.dead_stops_order)
            })
        })
    }

    /// Moves the heads of groups past tasks that have expired.
    pub(super) fn skip_expired_heads(&mut self) -> Result<()> {
        while let Some(((queue, state), group)) = self.offers.expired_head(self.expired_upto_ns()) {
            self.update_offers(|offers, look| {
                offers.update_group(look, (&queue, &state), &group, false)
            })?;
        }
        Ok(())
    }

    /// Updates the groups' offers after a change to settings or limits.
    pub(super) fn on_control_change(&mut self, change: ControlChange) -> Result<()> {
        let change = match change {
            ControlChange::None => return Ok(()),
            ControlChange::Queue(queue) => {
                return self.update_offers(|offers, look| {
                    offers.review_all(look, |other| *other == queue)
                });
            }
            ControlChange::Hold { hold, .. } => return self.on_hold_change(&hold),
            ControlChange::Limit(change) => change,
        };
        for limit in change.versions() {
            self.notes.wake_limit_queues(limit);
        }
        let covers = |queue: &Name| change.covers(queue);
        self.update_offers(|offers, look| match change.affected_keys() {
            AffectedKeys::All => offers.review_all(look, covers),
            AffectedKeys::Some(keys) => {
                offers.review_keys(look, &keys, change.counts_units(), covers)
            }
        })
    }

    fn on_hold_change(&mut self, hold: &Hold) -> Result<()> {
        let queue = Name::from(hold.queue.as_str());
        self.notes.wake_queue(&queue);
        for limit in self.ledger.controls().limits().for_queue(&queue) {
            self.notes.wake_limit_queues(limit);
        }
        self.update_offers(|offers, look| offers.evaluate_shared_keys(look, &queue, &hold.group))
    }

    /// Re-evaluates more of a queue's groups as its review progresses, and all remaining ones when it ends.
    pub(super) fn on_review_progress(&mut self, change: &Change) -> Result<()> {
        let Change::Document { key, before, after } = change else {
            return Ok(());
        };
        if key.kind != GROUP_REVIEWS {
            return Ok(());
        }
        let left = |value: &Option<Bytes>| {
            let review = value
                .clone()
                .and_then(|value| GroupReview::decode(value).ok());
            review.map_or(0, |review| review.groups_left)
        };
        if after.is_none() {
            self.notes.wake_queue(&key.name);
        }
        let progress = (left(before), left(after));
        self.update_offers(|offers, look| offers.continue_review(look, &key.name, progress))
    }

    /// Updates the groups' offers after a change to the stored state of a limit's key, or to a group's virtual time.
    pub(super) fn on_limit_row_change(&mut self, change: &Change) -> Result<()> {
        let row = match change {
            Change::Remember { key, .. } => ExpiringKey::parse(key),
            // The state of a limit's key has no effect once it has expired, so its removal needs no update.
            Change::Forget { expiry, .. } => ExpiringKey::parse(&expiry.key)
                .filter(|row| matches!(row, ExpiringKey::VirtualTime(_))),
            _ => return Ok(()),
        };
        if let Some(ExpiringKey::VirtualTime(VirtualClock::Share(number, _))) = row
            && let Some(limit) = self.ledger.controls().limits().get_by_number(number)
        {
            self.notes.wake_limit_queues(limit);
        }
        if let Some(ExpiringKey::VirtualTime(VirtualClock::Group(queue, group))) = row {
            return self.update_offers(|offers, look| {
                offers.evaluate_key(look, group, |other| **other == *queue)
            });
        }
        let Some(ExpiringKey::LimitKey(number, key)) = row else {
            return Ok(());
        };
        let Some(limit) = self.controls().limits().get_by_number(number).cloned() else {
            return Ok(());
        };
        self.update_offers(|offers, look| {
            offers.evaluate_key(look, key, |queue| limit.covers(queue))
        })
    }

    /// Wakes a queue that may admit more claims, because its settings changed or one of its tasks is no longer in
    /// flight.
    pub(super) fn signal_freed_capacity(&mut self, change: &Change) {
        if let Change::Document { key, .. } = change
            && key.kind == SETTINGS
        {
            self.notes.wake_queue(&key.name);
        }
        if self.ledger.controls().is_empty() {
            return;
        }
        let (Some(before), after) = change.live_rows() else {
            return;
        };
        let limits = self.ledger.controls().limits().for_queue(&before.queue);
        let mut keyless = limits.filter(|limit| limit.depth() == 0);
        if before.is_in_flight() && !after.is_some_and(|after| after.is_in_flight()) {
            self.notes.wake_queue(&before.queue);
            keyless.for_each(|limit| self.notes.wake_limit_queues(limit));
        } else if before.is_claimable() && keyless.any(|limit| !limit.kept.unit.is_empty()) {
            // The task may have been too expensive to admit, and blocked the tasks behind it.
            self.notes.wake_queue(&before.queue);
        }
    }
}
