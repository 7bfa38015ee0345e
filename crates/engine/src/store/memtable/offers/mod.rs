//! Selects the task that a claim gets under keyed limits, fair scheduling and ordering. Selection is a lookup, however
//! many tasks and groups are waiting.
//!
//! A group key is a sequence of values, such as `acme`, `ann`, so the groups of a queue and state form a tree, with the
//! queue's top-level groups below the root. Each node offers its parent the first of its own tasks and its children's
//! offers, but only if its own key has capacity for that task. The root therefore holds, in order, the tasks that
//! limits admit. A million blocked tasks sit below a node that offers nothing, and are never examined.
//!
//! A node is re-evaluated only after a change to its tasks, to its key's usage (in any queue that shares a limit) or to
//! a setting, and when its timer signals that units have been released. Its offer depends only on rows and the
//! replicated clock, so a server that restarts builds the same tree.
//!
//! Limits without keys are checked at claim time, since one number applies to the whole queue.
//!
//! A backlog can have a key per task, so each fact about a key is stored once, in its [`node`]. All indexes hold only
//! the ids of nodes ([`arena`]).

mod arena;
mod evaluate;
mod heads;
mod node;
mod review;
mod tree;

use std::collections::{BTreeMap, BTreeSet};

use foldhash::HashMap;
use uuid::Uuid;

use super::claim_wakeups::Lane;
use crate::store::error::Result;
use crate::store::ledger::controls::UsageScope;
use crate::store::ledger::keyed_limits::Limit;
use crate::store::rows::{ClaimOrder, DEAD, Name, VirtualClock, group_key};
use crate::store::view::{AdmissibleCount, LaneFilter, OversizedHeads, View};
use crate::store::virtual_time::shared_quota;
use arena::{Arena, Id, SortedIds};
pub use evaluate::EvalContext;
pub use node::Head;
use node::{Branch, Node, Offer};
use tree::Tree;

/// The state from which offers are computed.
pub trait OfferSource: View {
    /// Reads the head of a group from the ready index. Also returns the group's name, sharing memory with its counts.
    fn read_head(&self, lane: (&Name, &Name), group: &str) -> Result<Option<(&Name, Head)>>;
}

/// The trees of all queues and states that have groups.
#[derive(Debug, Default)]
pub struct Offers {
    trees: Arena<Tree>,
    /// The trees by queue and state.
    lanes: HashMap<Name, HashMap<Name, Id>>,
    nodes: Arena<Node>,
    /// All nodes, by key and tree.
    by_key: SortedIds,
    /// The nodes whose head expires, by that time.
    expiring: SortedIds,
    /// The steady times at which nodes regain capacity.
    timers: BTreeSet<(i64, Id)>,
    /// The nodes that the review of a queue has not re-evaluated yet. Some may have been removed since.
    unreviewed: BTreeMap<Name, Vec<Id>>,
}

/// The sort order of offers. `load` and `turn` are 0 except for the groups of a fair queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    /// Sorts the function lanes of tasks without a group last. A claim ranks them together with the other such tasks.
    is_ungrouped: bool,
    /// False only within an ordering key, for the task that holds it.
    follows_holder: bool,
    inverted_priority: i64,
    /// The group's in-flight tasks divided by its weight; 0 under a shared quota, where only cost counts.
    load: u32,
    turn: u64,
    place: ClaimOrder,
}

impl Rank {
    /// A rank that follows the claim order alone.
    fn unweighted(place: ClaimOrder) -> Self {
        Self {
            is_ungrouped: false,
            follows_holder: true,
            inverted_priority: place.inverted_priority,
            load: 0,
            turn: 0,
            place,
        }
    }

    /// The rank among the groups of a queue. Tasks without a group use the empty group.
    ///
    /// # Errors
    /// If reading the view fails.
    pub fn of(
        view: &impl OfferSource,
        (queue, state): (&str, &str),
        group: &str,
        place: ClaimOrder,
    ) -> Result<Self> {
        let control = view.controls().get(queue);
        let Some(control) = control.filter(|control| control.is_fair()) else {
            return Ok(Self::unweighted(place));
        };
        let measure = UsageScope::Groups(queue.into());
        let held = view.ledger().usage().get(&measure, group);
        Ok(Self {
            load: match shared_quota(view, queue, state) {
                Some(_) => 0,
                None => u32::try_from(held.in_flight / control.weight(group)).unwrap_or(u32::MAX),
            },
            turn: VirtualClock::Group(queue, group).load(view)?.turn,
            ..Self::unweighted(place)
        })
    }
}

impl Offers {
    /// The best offer among the children of a node or root.
    fn best_offer(&self, branch: &Branch) -> Option<Offer> {
        self.nodes[branch.offers.first()?].offer()
    }

    /// The first task, across all groups, that limits admit.
    pub fn first(&self, queue: &str, state: &str) -> Option<(Rank, Uuid)> {
        let offer = self.best_offer(&self.tree(queue, state)?.root)?;
        Some((offer.rank, offer.uuid))
    }

    /// The first task without a group in the lanes of resumed functions.
    pub fn first_ungrouped(&self, queue: &str, state: &str) -> Option<(ClaimOrder, Uuid)> {
        let offers = &self.tree(queue, state)?.root.offers;
        let from = offers.seek(|id| self.nodes[id].rank().is_some_and(|rank| !rank.is_ungrouped));
        let offer = self.nodes[offers.iter_from(from).next()?].offer()?;
        Some((offer.rank.place, offer.uuid))
    }

    /// The number of admissible grouped tasks, and the time at which more capacity is released.
    pub fn admissible(&self, queue: &str, state: &str) -> (AdmissibleCount, Option<i64>) {
        let Some(tree) = self.tree(queue, state) else {
            return (AdmissibleCount::default(), None);
        };
        (
            tree.root.below,
            tree.timers.first().map(|(at_ns, _)| *at_ns),
        )
    }

    /// The first task at a limit's key, whether or not the key has capacity for it.
    pub fn first_at_key(
        &self,
        state: &impl OfferSource,
        limit: &Limit,
        key: &str,
        is_searched: LaneFilter<'_>,
    ) -> Option<Uuid> {
        let is_counted = |(queue, state_name): &Lane| {
            limit.covers(queue)
                && **state_name != *DEAD
                && limit.covers_stage(state_name)
                && !state.controls().is_state_paused(queue, state_name)
                && is_searched(queue, state_name)
        };
        let nodes = self
            .nodes_of(key)
            .filter(|id| is_counted(self.lane_of(*id)));
        let firsts = nodes.map(|id| &self.nodes[id]).flat_map(|node| {
            let own = node
                .head()
                .map(|head| (Rank::unweighted(head.place), head.uuid));
            let below = node.branch().and_then(|branch| self.best_offer(branch));
            own.into_iter()
                .chain(below.map(|offer| (offer.rank, offer.uuid)))
        });
        firsts.min().map(|(_, uuid)| uuid)
    }

    /// The grouped tasks of [`View::oversized_heads`].
    pub fn oversized_heads(
        &self,
        queue: &str,
        state: &str,
        which: OversizedHeads<'_>,
    ) -> Vec<Uuid> {
        let Some(tree) = self.tree(queue, state) else {
            return Vec::new();
        };
        let (heads, key) = match which {
            OversizedHeads::Movable => (&tree.movable, ""),
            OversizedHeads::Under(key) => (&tree.oversized, key),
        };
        let depth = group_key::depth(key);
        let heads = heads.range(Name::from(key)..);
        let heads = heads.take_while(|(other, _)| group_key::prefix(other, depth) == Some(key));
        heads
            .map(|(_, uuid)| *uuid)
            .take(OversizedHeads::MAX)
            .collect()
    }

    /// The heads and offers of all nodes, and the contents of their indexes, for comparing trees.
    pub fn dump(&self) -> impl PartialEq + std::fmt::Debug + use<> {
        let name = |id: Id| (self.lane_of(id).clone(), self.nodes[id].key.clone());
        // `soon` is omitted because it is a forecast: it may be too low from the end of a pause until the next
        // evaluation.
        let dump_branch = |branch: &Branch| {
            let offers: Vec<_> = branch.offers.iter().map(name).collect();
            (branch.children, offers, branch.below.now)
        };
        let dump_timers = |timers: &BTreeSet<(i64, Id)>| -> BTreeSet<_> {
            timers
                .iter()
                .map(|(at_ns, id)| (*at_ns, name(*id)))
                .collect()
        };
        let nodes = self.by_key.iter().map(|id| {
            let node = &self.nodes[id];
            let (branch, fitting) = (node.branch().map(dump_branch), node.fitting().now);
            (name(id), (node.head(), node.offer(), branch, fitting))
        });
        let trees = self.lanes.values().flat_map(HashMap::values).map(|id| {
            let tree = &self.trees[*id];
            let heads = tree.members.iter().filter_map(|id| self.nodes[id].head());
            let heads = (tree.heads, heads.collect::<Vec<_>>());
            let stuck = [tree.oversized.clone(), tree.movable.clone()];
            let dump = (
                dump_branch(&tree.root),
                heads,
                dump_timers(&tree.timers),
                stuck,
            );
            (tree.lane.clone(), dump)
        });
        (
            nodes.collect::<BTreeMap<_, _>>(),
            trees.collect::<BTreeMap<_, _>>(),
            self.expiring.iter().map(name).collect::<Vec<_>>(),
            dump_timers(&self.timers),
        )
    }
}
