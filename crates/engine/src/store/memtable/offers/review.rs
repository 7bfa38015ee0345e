//! Re-evaluates groups after a change to limits or queue settings, or the end of a limit's pause.
//!
//! If the queue has a review document (`queue::limits::group_review`), its claims wait, and the work is spread over
//! several log entries. No command sees the intermediate state, so a node that restarts in the meantime and evaluates
//! everything in one step makes the same decisions.

use std::collections::HashSet;

use super::arena::Id;
use super::{EvalContext, OfferSource, Offers};
use crate::store::error::Result;
use crate::store::reserved::{GROUP_REVIEWS, SEPARATOR};
use crate::store::rows::Name;

impl Offers {
    /// Re-evaluates all groups of some queues, now or in the course of their reviews.
    pub fn review_all(
        &mut self,
        look: &mut EvalContext<'_, impl OfferSource>,
        is_affected: impl Fn(&Name) -> bool,
    ) -> Result<()> {
        let queues = self.lanes.keys().filter(|queue| is_affected(queue));
        for queue in queues.cloned().collect::<Vec<_>>() {
            let trees = self.lanes.get(&queue).into_iter().flatten();
            let nodes = trees.flat_map(|(_, tree)| self.trees[*tree].members.iter());
            self.unreviewed.insert(queue.clone(), nodes.collect());
            if look.state.documents().get(GROUP_REVIEWS, &queue).is_none() {
                self.continue_review(look, &queue, (0, 0))?;
            }
        }
        Ok(())
    }

    /// Re-evaluates a node, now or in the course of its queue's review.
    pub(super) fn review(
        &mut self,
        look: &mut EvalContext<'_, impl OfferSource>,
        id: Id,
    ) -> Result<()> {
        let queue = self.lane_of(id).0.clone();
        if look.state.documents().get(GROUP_REVIEWS, &queue).is_none() {
            return self.evaluate(look, id);
        }
        self.unreviewed.entry(queue).or_default().push(id);
        Ok(())
    }

    /// Re-evaluates some keys in some queues, and optionally the keys below them.
    pub fn review_keys(
        &mut self,
        look: &mut EvalContext<'_, impl OfferSource>,
        changed: &HashSet<Name>,
        includes_below: bool,
        is_affected: impl Fn(&Name) -> bool,
    ) -> Result<()> {
        for key in changed {
            let prefix = match &**key {
                "" => String::new(),
                key => format!("{key}{SEPARATOR}"),
            };
            let below = self.nodes_from(&prefix);
            let below =
                below.take_while(|id| includes_below && self.nodes[*id].key.starts_with(&prefix));
            let nodes = self.nodes_of(key).chain(below);
            let nodes: Vec<Id> = nodes
                .filter(|id| is_affected(&self.lane_of(*id).0))
                .collect();
            nodes.into_iter().try_for_each(|id| self.review(look, id))?;
        }
        Ok(())
    }

    /// Re-evaluates a share of the remaining keys, proportional to the decrease of the review's remainder from `before`
    /// to `after`.
    pub fn continue_review(
        &mut self,
        look: &mut EvalContext<'_, impl OfferSource>,
        queue: &Name,
        (before, after): (u64, u64),
    ) -> Result<()> {
        let Some(mut nodes) = self.unreviewed.remove(queue) else {
            return Ok(());
        };
        let left = (nodes.len() as u64).saturating_mul(after) / before.max(after).max(1);
        for id in nodes.split_off(left as usize) {
            // If another node has the id by now, evaluating it is merely redundant.
            if self.nodes.get(id).is_some_and(|node| !node.key.is_empty()) {
                self.evaluate(look, id)?;
            }
        }
        if !nodes.is_empty() {
            self.unreviewed.insert(queue.clone(), nodes);
        }
        Ok(())
    }
}
