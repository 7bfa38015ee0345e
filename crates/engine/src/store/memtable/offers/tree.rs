//! Adds, changes and removes nodes, and keeps the indexes that refer to them in order.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use super::Offers;
use super::arena::{Arena, Id, SortedIds};
use super::node::{Branch, Evaluation, Node};
use crate::store::memtable::claim_wakeups::Lane;
use crate::store::rows::{ClaimOrder, Name, group_key};
use crate::store::view::AdmissibleCount;

/// The groups of one queue and state.
#[derive(Debug, Default)]
pub(super) struct Tree {
    pub lane: Lane,
    pub root: Branch,
    /// All nodes, by [`Node::place`].
    pub members: SortedIds,
    /// The number of nodes that have a head.
    pub heads: usize,
    pub timers: BTreeSet<(i64, Id)>,
    /// The heads that cost more than a limit's whole amount, by key.
    pub oversized: BTreeMap<Name, Uuid>,
    /// The oversized and paused heads that can move to a side lane.
    pub movable: BTreeMap<Name, Uuid>,
}

/// Adds a node to a set, or removes it.
fn set_member<K: Ord>(set: &mut SortedIds, id: Id, is_in: bool, sort_key: impl Fn(Id) -> K) {
    let position = set.position(id, |id| (sort_key(id), id));
    match is_in {
        true => set.insert(position, id),
        false => set.remove(position, id),
    }
}

fn key_order<'a>(nodes: &'a Arena<Node>) -> impl Fn(Id) -> (&'a str, Id) {
    |id| (&nodes[id].key, nodes[id].tree)
}

impl Offers {
    pub(super) fn tree_id(&self, queue: &str, state: &str) -> Option<Id> {
        self.lanes.get(queue)?.get(state).copied()
    }

    pub(super) fn tree(&self, queue: &str, state: &str) -> Option<&Tree> {
        Some(&self.trees[self.tree_id(queue, state)?])
    }

    /// The node of a key.
    pub(super) fn find(&self, tree: Id, key: &str) -> Option<Id> {
        let order = key_order(&self.nodes);
        let position = self.by_key.seek(|id| order(id) < (key, tree));
        let found = self.by_key.iter_from(position).next();
        found.filter(|id| order(*id) == (key, tree))
    }

    /// The nodes of all trees whose key is not less than `key`, in key order.
    pub(super) fn nodes_from(&self, key: &str) -> impl Iterator<Item = Id> + use<'_> {
        let position = self.by_key.seek(|id| *self.nodes[id].key < *key);
        self.by_key.iter_from(position)
    }

    /// The nodes of a key in all trees.
    pub(super) fn nodes_of(&self, key: &str) -> impl Iterator<Item = Id> {
        let nodes = self.nodes_from(key);
        nodes.take_while(move |id| *self.nodes[*id].key == *key)
    }

    pub(super) fn lane_of(&self, id: Id) -> &Lane {
        &self.trees[self.nodes[id].tree].lane
    }

    /// The parent of a node; none for a child of the root.
    pub(super) fn parent_of(&self, id: Id) -> Option<Id> {
        let node = &self.nodes[id];
        match group_key::parent(&node.key) {
            "" => None,
            key => self.find(node.tree, key),
        }
    }

    fn branch_mut(&mut self, tree: Id, parent: Option<Id>) -> &mut Branch {
        match parent {
            Some(parent) => self.nodes[parent].branch_mut(),
            None => &mut self.trees[tree].root,
        }
    }

    /// Adds a tree without nodes.
    pub(super) fn insert_tree(&mut self, (queue, state): (&Name, &Name)) -> Id {
        let tree = self.trees.insert(Tree {
            lane: (queue.clone(), state.clone()),
            ..Tree::default()
        });
        let states = self.lanes.entry(queue.clone()).or_default();
        states.insert(state.clone(), tree);
        tree
    }

    /// Adds a node that offers nothing, and its missing ancestors.
    pub(super) fn insert_node(&mut self, tree: Id, key: Name) -> Id {
        let parent = match group_key::parent(&key) {
            "" => None,
            above => match self.find(tree, above) {
                None => Some(self.insert_node(tree, above.into())),
                found => found,
            },
        };
        self.branch_mut(tree, parent).children += 1;
        let id = self.nodes.insert(Node::new(key, tree));
        set_member(&mut self.by_key, id, true, key_order(&self.nodes));
        self.index_head(id, true);
        id
    }

    /// Removes a node without children, and its tree if no node is left.
    pub(super) fn remove_node(&mut self, id: Id, parent: Option<Id>) {
        self.index_head(id, false);
        self.store_offer(id, parent, Evaluation::default());
        set_member(&mut self.by_key, id, false, key_order(&self.nodes));
        let tree = self.nodes.remove(id).tree;
        self.branch_mut(tree, parent).children -= 1;
        if self.trees[tree].root.children > 0 {
            return;
        }
        let (queue, state) = self.trees.remove(tree).lane;
        if let Some(states) = self.lanes.get_mut(&queue) {
            states.remove(&state);
            if states.is_empty() {
                self.lanes.remove(&queue);
            }
        }
    }

    /// Stores the evaluation of a node, and passes its offer to its parent.
    pub(super) fn store(&mut self, id: Id, parent: Option<Id>, new: Evaluation) {
        let moves = self.nodes[id].place() != new.head.map(|head| head.place);
        if moves {
            self.index_head(id, false);
        }
        self.store_offer(id, parent, new);
        if moves {
            self.index_head(id, true);
        }
    }

    /// Like [`Self::store`], without updating the indexes of heads.
    fn store_offer(&mut self, id: Id, parent: Option<Id>, new: Evaluation) {
        self.index_timer(id, new.timer_ns);
        let node = &self.nodes[id];
        let (tree_id, before) = (node.tree, node.fitting());
        let tree = &mut self.trees[tree_id];
        for (heads, is_in) in [
            (&mut tree.oversized, new.is_oversized),
            (&mut tree.movable, new.is_movable),
        ] {
            match new.head.filter(|_| is_in) {
                Some(head) => heads.insert(node.key.clone(), head.uuid),
                None => heads.remove(&node.key),
            };
        }
        let moves = node.rank() != new.offer.as_ref().map(|offer| offer.rank);
        if moves {
            self.index_offer(id, parent, false);
        }
        self.nodes[id].store(new);
        if moves {
            self.index_offer(id, parent, true);
        }
        let after = self.nodes[id].fitting();
        let below = &mut self.branch_mut(tree_id, parent).below;
        *below = AdmissibleCount {
            now: below.now - before.now + after.now,
            soon: below.soon - before.soon + after.soon,
        };
    }

    /// Adds a node to the sets that are sorted by its head, or removes it.
    fn index_head(&mut self, id: Id, is_in: bool) {
        let nodes = &self.nodes;
        let tree = &mut self.trees[nodes[id].tree];
        set_member(&mut tree.members, id, is_in, |id| nodes[id].place());
        let Some(place) = nodes[id].place() else {
            return;
        };
        match is_in {
            true => tree.heads += 1,
            false => tree.heads -= 1,
        }
        if place.expires_ns < i64::MAX {
            let expiry = |place: ClaimOrder| (place.expires_ns, place.seq);
            set_member(&mut self.expiring, id, is_in, |id| {
                nodes[id].place().map(expiry)
            });
        }
    }

    /// Adds a node's offer to those of its parent, or removes it.
    fn index_offer(&mut self, id: Id, parent: Option<Id>, is_in: bool) {
        if self.nodes[id].rank().is_none() {
            return;
        }
        let tree = self.nodes[id].tree;
        let mut offers = std::mem::take(&mut self.branch_mut(tree, parent).offers);
        set_member(&mut offers, id, is_in, |id| self.nodes[id].rank());
        self.branch_mut(tree, parent).offers = offers;
    }

    fn index_timer(&mut self, id: Id, at_ns: Option<i64>) {
        let node = &self.nodes[id];
        if node.timer_ns() == at_ns {
            return;
        }
        for timers in [&mut self.trees[node.tree].timers, &mut self.timers] {
            if let Some(earlier) = node.timer_ns() {
                timers.remove(&(earlier, id));
            }
            timers.extend(at_ns.map(|at_ns| (at_ns, id)));
        }
    }
}
