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

mod evaluate;
mod review;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use uuid::Uuid;

use super::claim_wakeups::Lane;
use super::group_heads::GroupHeads;
use crate::store::error::Result;
use crate::store::ledger::controls::UsageScope;
use crate::store::ledger::keyed_limits::Limit;
use crate::store::rows::{ClaimOrder, Costs, DEAD, Name, VirtualClock, group_key};
use crate::store::view::{AdmissibleCount, OversizedHeads, View};
use crate::store::virtual_time::shared_quota;
pub use evaluate::EvalContext;

/// The state from which offers are computed.
pub trait OfferSource: View {
    /// The first claimable task of each group.
    fn group_heads(&self) -> &GroupHeads;
}

/// The trees of all queues and states that have groups.
#[derive(Debug, Default)]
pub struct Offers {
    queues: HashMap<Name, HashMap<Name, Tree>>,
    /// In which queues and states each key has a node.
    keys: HashMap<Name, BTreeSet<Lane>>,
    /// The steady times at which nodes regain capacity.
    timers: BTreeSet<(i64, Lane, Name)>,
    /// The states and keys that the review of a queue has not re-evaluated yet.
    unreviewed: HashMap<Name, Vec<(Name, Name)>>,
}

/// The groups of one queue and state.
#[derive(Debug, Default)]
struct Tree {
    nodes: HashMap<Name, Node>,
    timers: BTreeSet<(i64, Name)>,
    /// The heads that cost more than a limit's whole amount, by key.
    oversized: BTreeMap<Name, Uuid>,
    /// The oversized and paused heads that can move to a side lane.
    movable: BTreeMap<Name, Uuid>,
}

/// A key that has waiting tasks, directly or in its descendants.
#[derive(Debug, Default)]
struct Node {
    /// The best task of each child node that has capacity for it.
    offers: BTreeMap<Rank, Offer>,
    /// The rank of this node's offer in its parent.
    shown: Option<Rank>,
    /// The total number of admissible tasks in the child nodes.
    below: AdmissibleCount,
    /// The number of admissible tasks in this node and its descendants.
    fitting: AdmissibleCount,
    /// The number of direct children.
    children: usize,
    timer_ns: Option<i64>,
    /// The costs of the first task with exactly this key, if limits count units.
    costs: Option<(Uuid, Option<Box<Costs>>)>,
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
    load: u64,
    turn: u64,
    place: ClaimOrder,
}

/// A task that a claim may take.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Offer {
    uuid: Uuid,
    is_holder: bool,
    /// A paused task is offered only up to its ordering key, which it blocks.
    is_paused: bool,
    costs: Option<Box<Costs>>,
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
        queue: &str,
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
            load: match shared_quota(view, queue) {
                Some(_) => 0,
                None => held.in_flight / control.weight(group),
            },
            turn: VirtualClock::Group(queue, group).load(view)?.turn,
            ..Self::unweighted(place)
        })
    }
}

impl Offers {
    fn tree(&self, queue: &str, state: &str) -> Option<&Tree> {
        self.queues.get(queue)?.get(state)
    }

    fn tree_mut(&mut self, (queue, state): &Lane) -> Option<&mut Tree> {
        self.queues.get_mut(queue)?.get_mut(state)
    }

    /// The first task, across all groups, that limits admit.
    pub fn first(&self, queue: &str, state: &str) -> Option<(Rank, Uuid)> {
        let root = self.tree(queue, state)?.nodes.get("")?;
        let (rank, offer) = root.offers.first_key_value()?;
        Some((*rank, offer.uuid))
    }

    /// The first task without a group in the lanes of resumed functions.
    pub fn first_ungrouped(&self, queue: &str, state: &str) -> Option<(ClaimOrder, Uuid)> {
        let from = Rank {
            is_ungrouped: true,
            ..Rank::unweighted(ClaimOrder {
                inverted_priority: i64::MIN,
                queued_ns: i64::MIN,
                seq: 0,
                expires_ns: i64::MIN,
            })
        };
        let root = self.tree(queue, state)?.nodes.get("")?;
        let (rank, offer) = root.offers.range(from..).next()?;
        Some((rank.place, offer.uuid))
    }

    /// The number of admissible grouped tasks, and the time at which more capacity is released.
    pub fn admissible(&self, queue: &str, state: &str) -> (AdmissibleCount, Option<i64>) {
        let Some(tree) = self.tree(queue, state) else {
            return (AdmissibleCount::default(), None);
        };
        let root = tree.nodes.get("");
        let first = tree.timers.first().map(|(at_ns, _)| *at_ns);
        (
            root.map_or_else(AdmissibleCount::default, |root| root.below),
            first,
        )
    }

    /// The first task at a limit's key, whether or not the key has capacity for it.
    pub fn first_at_key(&self, state: &impl OfferSource, limit: &Limit, key: &str) -> Option<Uuid> {
        let lanes = self.keys.get(key)?.iter();
        let lanes = lanes.filter(|lane| limit.covers(&lane.0) && *lane.1 != *DEAD);
        let lanes = lanes.filter(|lane| !state.controls().is_state_paused(&lane.0, &lane.1));
        let firsts = lanes.flat_map(|(queue, state_name)| {
            let own = state.group_heads().get(queue, state_name, key);
            let own = own.map(|head| (Rank::unweighted(head.place), head.uuid));
            let tree = self.tree(queue, state_name);
            let below = tree.and_then(|tree| tree.nodes.get(key)?.offers.first_key_value());
            let below = below.map(|(rank, offer)| (*rank, offer.uuid));
            own.into_iter().chain(below)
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

    /// The offers of all nodes, for comparing trees.
    pub fn dump(&self) -> BTreeMap<(Lane, Name), impl PartialEq + std::fmt::Debug + use<>> {
        let mut all = BTreeMap::new();
        for (queue, trees) in &self.queues {
            for (state, tree) in trees {
                for (key, node) in &tree.nodes {
                    let offers = node
                        .offers
                        .iter()
                        .map(|(rank, offer)| (*rank, offer.clone()));
                    let offers: Vec<_> = offers.collect();
                    let place = ((queue.clone(), state.clone()), key.clone());
                    // `soon` is omitted because it is a forecast: it may be too low from the end of a pause until the
                    // next evaluation.
                    let oversized =
                        [&tree.oversized, &tree.movable].map(|heads| heads.get(key).copied());
                    all.insert(place, (offers, node.fitting.now, node.timer_ns, oversized));
                }
            }
        }
        all
    }
}
