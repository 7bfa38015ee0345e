//! Keeps the trees up to date: re-evaluates nodes, and propagates their offers to their parents.

use std::collections::BTreeSet;

use uuid::Uuid;

use super::{Node, Offer, OfferSource, Offers, Rank};
use crate::store::error::Result;
use crate::store::limit_capacity::{self, Capacity};
use crate::store::memtable::claim_wakeups::Lane;
use crate::store::rows::{ClaimOrder, Costs, Name, group_key};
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
        for (queue, state, group) in look.state.group_heads().iter() {
            self.evaluate(look, &(queue.clone(), state.clone()), group)?;
        }
        Ok(())
    }

    fn unregister_key(&mut self, lane: &Lane, key: &Name) {
        if let Some(lanes) = self.keys.get_mut(key) {
            lanes.remove(lane);
            if lanes.is_empty() {
                self.keys.remove(key);
            }
        }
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
        let Some(lanes) = self.keys.get(key) else {
            return Ok(());
        };
        let lanes = lanes.iter().filter(|lane| is_meant(&lane.0));
        let lanes: Vec<Lane> = lanes.cloned().collect();
        lanes
            .iter()
            .try_for_each(|lane| self.evaluate(look, lane, &key.into()))
    }

    /// Re-evaluates the nodes whose capacity has been released by now.
    pub fn fire_timers(&mut self, look: &mut EvalContext<'_, impl OfferSource>) -> Result<()> {
        let now_ns = look.state.header().now.steady_ns;
        while self.is_due(now_ns)
            && let Some((_, lane, key)) = self.timers.first().cloned()
        {
            self.set_timer(&lane, &key, None);
            self.evaluate(look, &lane, &key)?;
        }
        Ok(())
    }

    /// Whether a timer is due.
    pub fn is_due(&self, now_ns: i64) -> bool {
        let first = self.timers.first();
        first.is_some_and(|(at_ns, ..)| *at_ns <= now_ns)
    }

    /// Clears the cached costs of a key's first task.
    pub fn invalidate_costs(&mut self, lane: &Lane, key: &str) {
        let tree = self.tree_mut(lane);
        if let Some(node) = tree.and_then(|tree| tree.nodes.get_mut(key)) {
            node.costs = None;
        }
    }

    /// Re-evaluates a node, and then its ancestors for as long as the offer changes.
    pub fn evaluate(
        &mut self,
        look: &mut EvalContext<'_, impl OfferSource>,
        lane: &Lane,
        key: &Name,
    ) -> Result<()> {
        let mut key = key.clone();
        while !key.is_empty() {
            let above = Name::from(group_key::parent(&key));
            let is_same = match self.compute_node(look.state, lane, &key)? {
                Some(seen) => self.propagate(look, lane, &key, &above, seen),
                None => self.remove_node(lane, &key, &above),
            };
            if is_same {
                break;
            }
            key = above;
        }
        Ok(())
    }

    /// Computes a node's current offer; `None` if no task waits at or below it.
    fn compute_node(
        &self,
        state: &impl OfferSource,
        lane: &Lane,
        key: &Name,
    ) -> Result<Option<NodeEvaluation>> {
        let (queue, state_name) = lane;
        let head = state.group_heads().get(queue, state_name, key);
        let tree = self.tree(queue, state_name);
        let node = tree.and_then(|tree| tree.nodes.get(key));
        if head.is_none() && node.is_none_or(|node| node.children == 0) {
            return Ok(None);
        }
        let mut limits = state.controls().limits().for_queue(queue);
        let priced = head.filter(|_| limits.any(|limit| !limit.kept.unit.is_empty()));
        let costs = priced.map_or(Ok(None), |head| load_costs(state, node, head.uuid))?;
        let fits = limit_capacity::may_fit(state, queue, key, costs.as_deref());
        let is_paused = head.map_or(Ok(false), |head| is_paused(state, queue, head.uuid))?;
        let yields = (is_paused || !fits) && !is_ordered(state, queue, key);
        let own = head.filter(|_| fits && !yields);
        let movable = head.filter(|_| yields && group_key::is_mixed_lane(key, is_paused));
        let below = node.and_then(|node| node.offers.first_key_value());
        let below = below.map(|(rank, offer)| (*rank, offer.clone()));
        let first = own.map(|head| {
            let offer = Offer {
                uuid: head.uuid,
                is_holder: group_key::is_holder_lane(key),
                is_paused,
                costs: costs.clone(),
            };
            (Rank::unweighted(head.place), offer)
        });
        let first = match (first, below) {
            (Some(own), Some(below)) => Some(if own.0 < below.0 { own } else { below }),
            (own, below) => own.or(below),
        };
        let waiting = AdmissibleCount::from(own.map_or(0, |head| head.claimable));
        let waiting =
            waiting.saturating_add(node.map_or_else(AdmissibleCount::default, |node| node.below));
        let room = match &first {
            Some((_, offer)) => capacity_for(state, lane, key, offer)?,
            None => Capacity::UNLIMITED,
        };
        let first = first.filter(|_| room.is_available());
        let offer = first.map(|(rank, offer)| {
            rank_in_parent(state, queue, key, rank.place, &offer).map(|rank| (rank, offer))
        });
        Ok(Some(NodeEvaluation {
            offer: offer.transpose()?,
            fitting: AdmissibleCount {
                now: waiting.now.min(room.tasks),
                soon: waiting.soon.min(room.soon),
            },
            timer_ns: room.changes_ns.filter(|_| waiting.now > room.tasks),
            oversized: head.filter(|_| !fits).map(|head| head.uuid),
            movable: movable.map(|head| head.uuid),
            costs: priced.map(|head| (head.uuid, costs)),
        }))
    }

    /// Passes a node's offer to its parent. Returns whether the offer is unchanged.
    fn propagate(
        &mut self,
        look: &mut EvalContext<'_, impl OfferSource>,
        lane: &Lane,
        key: &Name,
        above: &Name,
        seen: NodeEvaluation,
    ) -> bool {
        let is_new = self.insert_node(lane, key);
        self.set_timer(lane, key, seen.timer_ns);
        let Some(tree) = self.tree_mut(lane) else {
            return true;
        };
        tree.oversized.remove(key);
        tree.movable.remove(key);
        if let Some(uuid) = seen.oversized {
            tree.oversized.insert(key.clone(), uuid);
        }
        if let Some(uuid) = seen.movable {
            tree.movable.insert(key.clone(), uuid);
            look.grown.insert(lane.clone());
        }
        let Some(node) = tree.nodes.get_mut(key) else {
            return true;
        };
        node.costs = seen.costs;
        let rank = seen.offer.as_ref().map(|(rank, _)| *rank);
        let shown = std::mem::replace(&mut node.shown, rank);
        let fitting = std::mem::replace(&mut node.fitting, seen.fitting);
        let Some(parent) = tree.nodes.get_mut(above) else {
            return true;
        };
        let earlier = shown.and_then(|shown| parent.offers.remove(&shown));
        let offer = seen.offer.as_ref().map(|(_, offer)| offer);
        let is_same = shown == rank && fitting == seen.fitting && earlier.as_ref() == offer;
        parent.below = saturating_sub(parent.below, fitting).saturating_add(seen.fitting);
        parent.offers.extend(seen.offer);
        let is_other = || {
            let mut limits = look.state.controls().limits().for_queue(&lane.0);
            // Limits without a key may admit this task although they blocked the previous one.
            shown != rank && limits.any(|limit| limit.depth() == 0 && !limit.kept.unit.is_empty())
        };
        if above.is_empty() && (seen.fitting.now > fitting.now || is_other()) {
            look.grown.insert(lane.clone());
        }
        is_same && !is_new
    }

    /// Adds a node and its missing ancestors. Returns whether the node is new.
    fn insert_node(&mut self, (queue, state): &Lane, key: &Name) -> bool {
        let trees = match self.queues.get_mut(queue) {
            Some(trees) => trees,
            None => self.queues.entry(queue.clone()).or_default(),
        };
        let tree = match trees.get_mut(state) {
            Some(tree) => tree,
            None => trees.entry(state.clone()).or_default(),
        };
        let (mut key, mut children) = (key.clone(), 0);
        while !tree.nodes.contains_key(&key) {
            let node = Node {
                children,
                ..Node::default()
            };
            tree.nodes.insert(key.clone(), node);
            children = 1;
            if key.is_empty() {
                return true;
            }
            let above = group_key::parent(&key).into();
            let lanes = self.keys.entry(key).or_default();
            lanes.insert((queue.clone(), state.clone()));
            key = above;
        }
        if let Some(node) = tree.nodes.get_mut(&key) {
            node.children += children;
        }
        children > 0
    }

    /// Removes a node that has no waiting tasks at or below it. Returns true if the node did not exist.
    fn remove_node(&mut self, lane: &Lane, key: &Name, above: &Name) -> bool {
        self.set_timer(lane, key, None);
        let Some(tree) = self.tree_mut(lane) else {
            return true;
        };
        tree.oversized.remove(key);
        tree.movable.remove(key);
        let Some(node) = tree.nodes.remove(key) else {
            return true;
        };
        let Some(parent) = tree.nodes.get_mut(above) else {
            return true;
        };
        parent.children -= 1;
        parent.below = saturating_sub(parent.below, node.fitting);
        if let Some(shown) = node.shown {
            parent.offers.remove(&shown);
        }
        if above.is_empty()
            && parent.children == 0
            && let Some(trees) = self.queues.get_mut(&lane.0)
        {
            trees.remove(&lane.1);
            if trees.is_empty() {
                self.queues.remove(&lane.0);
            }
        }
        self.unregister_key(lane, key);
        false
    }

    fn set_timer(&mut self, lane: &Lane, key: &Name, at_ns: Option<i64>) {
        let Some(tree) = self.tree_mut(lane) else {
            return;
        };
        let Some(node) = tree.nodes.get_mut(key) else {
            return;
        };
        let earlier = std::mem::replace(&mut node.timer_ns, at_ns);
        if earlier == at_ns {
            return;
        }
        if let Some(earlier) = earlier {
            tree.timers.remove(&(earlier, key.clone()));
        }
        if let Some(at_ns) = at_ns {
            tree.timers.insert((at_ns, key.clone()));
        }
        if let Some(earlier) = earlier {
            self.timers.remove(&(earlier, lane.clone(), key.clone()));
        }
        if let Some(at_ns) = at_ns {
            self.timers.insert((at_ns, lane.clone(), key.clone()));
        }
    }
}

fn load_costs(
    state: &impl OfferSource,
    node: Option<&Node>,
    head: Uuid,
) -> Result<Option<Box<Costs>>> {
    let known = node.and_then(|node| node.costs.as_ref());
    Ok(match known.filter(|(uuid, _)| *uuid == head) {
        Some((_, costs)) => costs.clone(),
        None => state.live(head)?.and_then(|task| task.extras.costs.clone()),
    })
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
        offer.costs.as_deref(),
        now_ns,
    )
}

fn rank_in_parent(
    state: &impl OfferSource,
    queue: &str,
    key: &str,
    place: ClaimOrder,
    offer: &Offer,
) -> Result<Rank> {
    if group_key::depth(key) == 1 && !group_key::is_side_lane(key) {
        return Rank::of(state, queue, key, place);
    }
    let parent = group_key::parent(key);
    Ok(Rank {
        is_ungrouped: parent.is_empty() && group_key::function_of(key).is_some(),
        follows_holder: !(offer.is_holder && is_ordered(state, queue, parent)),
        ..Rank::unweighted(place)
    })
}

/// The result of evaluating a node.
struct NodeEvaluation {
    offer: Option<(Rank, Offer)>,
    fitting: AdmissibleCount,
    timer_ns: Option<i64>,
    /// The key's own first task, if it can never fit.
    oversized: Option<Uuid>,
    /// That task, if it must move to a side lane.
    movable: Option<Uuid>,
    costs: Option<(Uuid, Option<Box<Costs>>)>,
}

fn saturating_sub(all: AdmissibleCount, less: AdmissibleCount) -> AdmissibleCount {
    AdmissibleCount {
        now: all.now.saturating_sub(less.now),
        soon: all.soon.saturating_sub(less.soon),
    }
}
