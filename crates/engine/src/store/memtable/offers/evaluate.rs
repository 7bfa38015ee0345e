//! Keeps the trees up to date: re-evaluates nodes, and propagates their offers to their parents.

use std::collections::BTreeSet;

use uuid::Uuid;

use super::arena::Id;
use super::node::{Evaluation, Head, Node, Offer, PackedCosts};
use super::{OfferSource, Offers, Rank};
use crate::store::error::Result;
use crate::store::limit_capacity::{self, Capacity};
use crate::store::memtable::claim_wakeups::Lane;
use crate::store::rows::{Name, group_key};
use crate::store::view::AdmissibleCount;

/// The context for an update of the offers.
pub struct EvalContext<'a, S> {
    /// The state, without its offers.
    pub state: &'a S,
    /// The queues and states that now admit more tasks than before.
    pub grown: BTreeSet<Lane>,
}

impl<'a, S> EvalContext<'a, S> {
    /// Starts with an empty `grown` set.
    pub fn new(state: &'a S) -> Self {
        Self {
            state,
            grown: BTreeSet::new(),
        }
    }
}

impl Offers {
    /// Builds the trees of all queues.
    pub fn build(&mut self, look: &mut EvalContext<'_, impl OfferSource>) -> Result<()> {
        for (queue, groups) in look.state.counts().groups().queues() {
            for (state, group, _) in groups.lanes() {
                self.update_group(look, (queue, state), group, false)?;
            }
        }
        Ok(())
    }

    /// Reads the head of a group again and re-evaluates its node, after one of its tasks has changed or expired.
    pub fn update_group(
        &mut self,
        look: &mut EvalContext<'_, impl OfferSource>,
        lane: (&Name, &Name),
        group: &str,
        have_costs_changed: bool,
    ) -> Result<()> {
        let head = look.state.read_head(lane, group)?;
        let tree = self.tree_id(lane.0, lane.1);
        let id = match (tree.and_then(|tree| self.find(tree, group)), head) {
            (Some(id), _) => id,
            (None, Some((key, _))) => {
                let tree = tree.unwrap_or_else(|| self.insert_tree(lane));
                self.insert_node(tree, key.clone())
            }
            (None, None) => return Ok(()),
        };
        let (head, node) = (head.map(|(_, head)| head), &self.nodes[id]);
        let is_same_task = node.head().map(|head| head.uuid) == head.map(|head| head.uuid);
        let costs = node.costs().filter(|_| is_same_task && !have_costs_changed);
        self.evaluate_with(look, id, (head, costs.cloned()))
    }

    /// Re-evaluates a key and its ancestors in every queue that may be affected, after the usage of this queue's tasks
    /// with that key has changed.
    pub fn evaluate_shared_keys(
        &mut self,
        look: &mut EvalContext<'_, impl OfferSource>,
        queue: &Name,
        key: &str,
    ) -> Result<()> {
        let limits = look.state.controls().limits();
        for depth in (1..=group_key::depth(key)).rev() {
            let shares = |other: &Name| {
                let mut shared = limits
                    .for_queue(queue)
                    .filter(|limit| limit.depth() == depth);
                other == queue || shared.any(|limit| limit.covers(other))
            };
            self.evaluate_key(
                look,
                group_key::prefix(key, depth).unwrap_or_default(),
                shares,
            )?;
        }
        Ok(())
    }

    /// Re-evaluates one key in the selected queues.
    pub fn evaluate_key(
        &mut self,
        look: &mut EvalContext<'_, impl OfferSource>,
        key: &str,
        is_meant: impl Fn(&Name) -> bool,
    ) -> Result<()> {
        let nodes = self
            .nodes_of(key)
            .filter(|id| is_meant(&self.lane_of(*id).0));
        let nodes: Vec<Id> = nodes.collect();
        nodes.into_iter().try_for_each(|id| self.evaluate(look, id))
    }

    /// Re-evaluates the nodes whose capacity has been released by now, or leaves them to their queue's review.
    pub fn fire_timers(&mut self, look: &mut EvalContext<'_, impl OfferSource>) -> Result<()> {
        let now_ns = look.state.header().now.steady_ns;
        while self.is_due(now_ns)
            && let Some((_, id)) = self.timers.pop_first()
        {
            self.review(look, id)?;
        }
        Ok(())
    }

    /// Whether a timer is due.
    pub fn is_due(&self, now_ns: i64) -> bool {
        let first = self.timers.first();
        first.is_some_and(|(at_ns, ..)| *at_ns <= now_ns)
    }

    /// Re-evaluates a node, and then its ancestors for as long as the offer changes.
    pub(super) fn evaluate(
        &mut self,
        look: &mut EvalContext<'_, impl OfferSource>,
        id: Id,
    ) -> Result<()> {
        let node = &self.nodes[id];
        self.evaluate_with(look, id, (node.head(), node.costs().cloned()))
    }

    /// Like [`Self::evaluate`], with the node's current head, and the costs of that head if they are known.
    fn evaluate_with(
        &mut self,
        look: &mut EvalContext<'_, impl OfferSource>,
        id: Id,
        (head, costs): (Option<Head>, Option<PackedCosts>),
    ) -> Result<()> {
        let (node, parent) = (&self.nodes[id], self.parent_of(id));
        if head.is_none() && node.branch().is_none_or(|branch| branch.children == 0) {
            self.remove_node(id, parent);
        } else {
            let new = self.compute_node(look.state, node, head, costs)?;
            let lane = self.lane_of(id);
            if new.is_movable || (parent.is_none() && admits_more(look.state, lane, node, &new)) {
                look.grown.insert(lane.clone());
            }
            let is_same = node.fitting() == new.fitting && node.offer() == new.offer;
            self.store(id, parent, new);
            if is_same {
                return Ok(());
            }
        }
        parent.map_or(Ok(()), |parent| self.evaluate(look, parent))
    }

    /// Computes a node's current offer.
    fn compute_node(
        &self,
        state: &impl OfferSource,
        node: &Node,
        head: Option<Head>,
        known_costs: Option<PackedCosts>,
    ) -> Result<Evaluation> {
        let (lane, key) = (&self.trees[node.tree].lane, &node.key);
        let queue = &lane.0;
        let costs = load_costs(state, queue, head, known_costs)?;
        let own_costs = costs.clone().unwrap_or_default();
        let names = (&*lane.0, &*lane.1);
        let fits = limit_capacity::may_fit(state, names, key, own_costs.unpack()?.as_ref());
        let is_paused = head.map_or(Ok(false), |head| is_paused(state, queue, head.uuid))?;
        let yields = (is_paused || !fits) && !is_ordered(state, queue, key);
        let own = head.filter(|_| fits && !yields);
        let first = own.map(|head| Offer {
            rank: Rank::unweighted(head.place),
            uuid: head.uuid,
            is_holder: group_key::is_holder_lane(key),
            is_paused,
            costs: own_costs,
        });
        let below = node.branch().and_then(|branch| self.best_offer(branch));
        let first = below
            .into_iter()
            .chain(first)
            .min_by_key(|offer| offer.rank);
        let waiting = AdmissibleCount::from(own.map_or(0, |head| head.claimable))
            .saturating_add(node.branch().map(|it| it.below).unwrap_or_default());
        let room = match &first {
            Some(offer) => capacity_for(state, lane, key, offer)?,
            None => Capacity::UNLIMITED,
        };
        let offer = first.filter(|_| room.is_available()).map(|offer| {
            rank_in_parent(state, lane, key, &offer).map(|rank| Offer { rank, ..offer })
        });
        Ok(Evaluation {
            head,
            costs,
            offer: offer.transpose()?,
            fitting: AdmissibleCount {
                now: waiting.now.min(room.tasks),
                soon: waiting.soon.min(room.soon),
            },
            timer_ns: room.changes_ns.filter(|_| waiting.now > room.tasks),
            is_oversized: !fits,
            is_movable: head.is_some() && yields && group_key::is_mixed_lane(key, is_paused),
        })
    }
}

/// Whether the new evaluation of a top-level node may let a waiting claim succeed.
fn admits_more(state: &impl OfferSource, (queue, _): &Lane, node: &Node, new: &Evaluation) -> bool {
    let mut limits = state.controls().limits().for_queue(queue);
    // Limits without a key may admit this task although they blocked the previous one.
    new.fitting.now > node.fitting().now
        || (limits.any(|limit| limit.depth() == 0 && !limit.kept.unit.is_empty())
            && node.rank() != new.offer.as_ref().map(|offer| offer.rank))
}

/// The costs of a head; none unless a limit of its queue counts units.
fn load_costs(
    state: &impl OfferSource,
    queue: &str,
    head: Option<Head>,
    known: Option<PackedCosts>,
) -> Result<Option<PackedCosts>> {
    let mut limits = state.controls().limits().for_queue(queue);
    let Some(head) = head.filter(|_| limits.any(|limit| !limit.kept.unit.is_empty())) else {
        return Ok(None);
    };
    if known.is_some() {
        return Ok(known);
    }
    let task = state.live(head.uuid)?;
    PackedCosts::pack(task.as_ref().and_then(|task| task.costs())).map(Some)
}

fn is_paused(state: &impl OfferSource, queue: &str, head: Uuid) -> Result<bool> {
    let controls = state.controls();
    Ok(controls.pauses_functions(queue)
        && state
            .live(head)?
            .is_some_and(|task| controls.function_pause(&task).is_some()))
}

fn is_ordered(state: &impl OfferSource, queue: &str, key: &str) -> bool {
    let control = state.controls().get(queue);
    control.is_some_and(|control| control.is_ordered(key))
}

fn capacity_for(
    state: &impl OfferSource,
    (queue, state_name): &Lane,
    key: &str,
    offer: &Offer,
) -> Result<Capacity> {
    // A side lane's parent enforces the limits of their common key.
    if group_key::is_side_lane(key) {
        return Ok(Capacity::UNLIMITED);
    }
    if (offer.is_paused && !is_ordered(state, queue, group_key::parent(key)))
        || (!offer.is_holder && limit_capacity::awaits_holder(state, queue, key))
    {
        return Ok(Capacity::EXHAUSTED);
    }
    let now_ns = state.header().now.steady_ns;
    limit_capacity::at_key(
        state,
        (queue, state_name),
        key,
        offer.costs.unpack()?.as_ref(),
        now_ns,
    )
}

fn rank_in_parent(state: &impl OfferSource, lane: &Lane, key: &str, offer: &Offer) -> Result<Rank> {
    let (queue, place) = (&*lane.0, offer.rank.place);
    if group_key::depth(key) == 1 && !group_key::is_side_lane(key) {
        return Rank::of(state, (queue, &*lane.1), key, place);
    }
    let parent = group_key::parent(key);
    Ok(Rank {
        is_ungrouped: parent.is_empty() && group_key::function_of(key).is_some(),
        follows_holder: !(offer.is_holder && is_ordered(state, queue, parent)),
        ..Rank::unweighted(place)
    })
}
