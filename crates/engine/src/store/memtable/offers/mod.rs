//! Which task a claim gets, given all limits by key, fairness and order: looked up, however many tasks and groups wait.
//!
//! A group's key has values, as `acme`, `ann`: so the groups of a queue and state form a tree. Its root has the queue's groups below it. Each node
//! offers its first task, or the first of those below it, to the node above it, but only if there is room for that one at its own key. So the
//! root has the tasks that limits let through, in order, and a blocked million of tasks lies below a closed node, at which nobody looks.
//!
//! A node is looked at anew only after a change of its tasks, of what its key has taken (in all queues that share a limit), or of a setting; and
//! when time brings units back, for which it has a timer. What it offers depends only on rows and the replicated clock, so a node that restarts
//! comes to the same tree.
//!
//! Limits without keys are checked at the claim: one number decides for the whole queue.

mod look;
mod review;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use uuid::Uuid;

use super::news::Lane;
use super::state::StoreState;
use crate::store::error::Result;
use crate::store::ledger::limits::Limit;
use crate::store::ledger::taken::Measure;
use crate::store::room;
use crate::store::rows::{ClaimOrder, Costs, DEAD, Name};
use crate::store::view::{Fitting, View};
pub use look::Look;

/// The trees of all queues and states that have groups.
#[derive(Debug, Default)]
pub struct Offers {
    queues: HashMap<Name, HashMap<Name, Tree>>,
    /// In which queues and states each key has a node.
    keys: HashMap<Name, BTreeSet<Lane>>,
    /// When time brings room to a node, steady time.
    timers: BTreeSet<(i64, Lane, Name)>,
    /// The states and keys that the review of a queue has not re-evaluated yet.
    unreviewed: HashMap<Name, Vec<(Name, Name)>>,
}

/// The groups of one queue and state.
#[derive(Debug, Default)]
struct Tree {
    nodes: HashMap<Name, Node>,
    timers: BTreeSet<(i64, Name)>,
}

/// A key that has waiting tasks, itself or below it.
#[derive(Debug, Default)]
struct Node {
    /// The best task of each node below this one, if that has room for it.
    offers: BTreeMap<Rank, Offer>,
    /// What this node offers, as it stands above.
    shown: Option<Rank>,
    /// How many tasks fit that the nodes below offer together.
    below: Fitting,
    /// How many fit of this node and those below.
    fitting: Fitting,
    /// How many nodes are right below this one.
    children: usize,
    timer_ns: Option<i64>,
    /// What the first task with exactly this key costs, where limits count units.
    costs: Option<(Uuid, Option<Box<Costs>>)>,
}

/// The order of what nodes offer. Load and turn are 0, but for the groups of a fair queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    inverted_priority: i64,
    /// The group's tasks in flight for its weight.
    load: u64,
    turn: u64,
    place: ClaimOrder,
}

/// A task that a claim may take.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Offer {
    uuid: Uuid,
    costs: Option<Box<Costs>>,
}

impl Rank {
    /// In the order of places.
    fn plain(place: ClaimOrder) -> Self {
        Self {
            inverted_priority: place.inverted_priority,
            load: 0,
            turn: 0,
            place,
        }
    }

    /// Among the groups of a queue. Tasks without a group have an empty one.
    ///
    /// # Errors
    /// If the view can't answer.
    pub fn of(view: &StoreState, queue: &str, group: &str, place: ClaimOrder) -> Result<Self> {
        let control = view.controls().of(queue);
        let Some(control) = control.filter(|control| control.is_fair()) else {
            return Ok(Self::plain(place));
        };
        let measure = Measure::Groups(queue.into());
        let held = view.ledger().taken().of(&measure, group);
        Ok(Self {
            load: held.in_flight / control.weight(group),
            turn: room::turn(view, queue, Some(group))?,
            ..Self::plain(place)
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

    /// The first task of all groups that limits let through.
    pub fn first(&self, queue: &str, state: &str) -> Option<(Rank, Uuid)> {
        let root = self.tree(queue, state)?.nodes.get("")?;
        let (rank, offer) = root.offers.first_key_value()?;
        Some((*rank, offer.uuid))
    }

    /// How many tasks of groups fit, and when time brings room for more of them.
    pub fn fitting(&self, queue: &str, state: &str) -> (Fitting, Option<i64>) {
        let Some(tree) = self.tree(queue, state) else {
            return (Fitting::default(), None);
        };
        let root = tree.nodes.get("");
        let first = tree.timers.first().map(|(at_ns, _)| *at_ns);
        (root.map_or_else(Fitting::default, |root| root.below), first)
    }

    /// The first task at a key of a limit, whether or not there is room for it.
    pub fn first_at(&self, state: &StoreState, limit: &Limit, key: &str) -> Option<Uuid> {
        let lanes = self.keys.get(key)?.iter();
        let lanes = lanes.filter(|lane| limit.covers(&lane.0) && *lane.1 != *DEAD);
        let firsts = lanes.flat_map(|(queue, state_name)| {
            let own = state.group_heads.of(queue, state_name, key);
            let own = own.map(|head| (head.place, head.uuid));
            let tree = self.tree(queue, state_name);
            let below = tree.and_then(|tree| tree.nodes.get(key)?.offers.first_key_value());
            let below = below.map(|(rank, offer)| (rank.place, offer.uuid));
            own.into_iter().chain(below)
        });
        firsts.min().map(|(_, uuid)| uuid)
    }

    /// What all nodes offer, to compare trees.
    pub fn shown(&self) -> BTreeMap<(Lane, Name), impl PartialEq + std::fmt::Debug + use<>> {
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
                    // What fits soon is a forecast: it may be too low from the end of a pause until the next look.
                    all.insert(place, (offers, node.fitting.now, node.timer_ns));
                }
            }
        }
        all
    }
}
