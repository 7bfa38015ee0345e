//! The data of one key in one queue and state.
//!
//! A backlog can have a key per task, so the usual node is small and has no allocations of its own: it has no children,
//! timer or costs, and its offer is its head.

use std::sync::Arc;

use uuid::Uuid;

use super::Rank;
use super::arena::{Id, SortedIds};
use crate::store::error::Result;
use crate::store::rows::{ClaimOrder, Costs, Name, encoding};
use crate::store::view::AdmissibleCount;

/// The first task of a group that can be claimed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Head {
    /// Its position in the claim order.
    pub place: ClaimOrder,
    /// The task's uuid.
    pub uuid: Uuid,
    /// How many tasks of its group can be claimed; never 0.
    pub claimable: u64,
}

/// A task that a claim may take, as a node offers it to its parent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Offer {
    pub rank: Rank,
    pub uuid: Uuid,
    pub is_holder: bool,
    /// A paused task is offered only up to its ordering key, which it blocks.
    pub is_paused: bool,
    pub costs: PackedCosts,
}

/// A task's costs, if it has any, in their encoding. Decoded, they would take about 500 bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PackedCosts(Option<Arc<[u8]>>);

impl PackedCosts {
    pub fn pack(costs: Option<&Costs>) -> Result<Self> {
        let bytes = costs.map(encoding::encode).transpose()?;
        Ok(Self(bytes.map(Arc::from)))
    }

    pub fn unpack(&self) -> Result<Option<Costs>> {
        let decode = |bytes| encoding::decode("costs", bytes);
        self.0.as_deref().map(decode).transpose()
    }
}

/// The result of evaluating a node.
#[derive(Debug, Default)]
pub(super) struct Evaluation {
    pub head: Option<Head>,
    /// The costs of the head, if limits count units.
    pub costs: Option<PackedCosts>,
    pub offer: Option<Offer>,
    /// The number of admissible tasks in the node and its descendants.
    pub fitting: AdmissibleCount,
    pub timer_ns: Option<i64>,
    /// Whether the head can never fit.
    pub is_oversized: bool,
    /// Whether the head must move to a side lane.
    pub is_movable: bool,
}

/// A key that has waiting tasks, directly or in its descendants. Its counts saturate at 32 bits.
#[derive(Debug, Default)]
pub(super) struct Node {
    /// Never empty, except in a vacant slot.
    pub key: Name,
    pub tree: Id,
    /// The fields of the head. There is none if `claimable` is 0.
    place: ClaimOrder,
    uuid: Uuid,
    claimable: u32,
    offer: Option<OfferTerms>,
    fitting_now: u32,
    fitting_soon: u32,
    details: Option<Box<Details>>,
}

/// An [`Offer`] without its task.
#[derive(Clone, Copy, Debug)]
struct OfferTerms {
    turn: u64,
    load: u32,
    is_ungrouped: bool,
    follows_holder: bool,
    is_holder: bool,
    is_paused: bool,
}

/// The fields that most nodes don't need.
#[derive(Debug, Default)]
struct Details {
    timer_ns: Option<i64>,
    costs: Option<PackedCosts>,
    branch: Option<Box<Branch>>,
}

/// The children of a node or of a tree's root.
#[derive(Debug, Default)]
pub(super) struct Branch {
    /// The number of direct children.
    pub children: usize,
    /// The children that offer a task, by [`Node::rank`].
    pub offers: SortedIds,
    /// The total number of admissible tasks in the children.
    pub below: AdmissibleCount,
    /// The task that the node offers, if it had children at its last evaluation. Otherwise, it offers its own head.
    offered: Option<(ClaimOrder, Uuid, PackedCosts)>,
}

fn saturate(count: u64) -> u32 {
    count.try_into().unwrap_or(u32::MAX)
}

impl Node {
    pub fn new(key: Name, tree: Id) -> Self {
        Self {
            key,
            tree,
            ..Self::default()
        }
    }

    pub fn head(&self) -> Option<Head> {
        (self.claimable > 0).then_some(Head {
            place: self.place,
            uuid: self.uuid,
            claimable: self.claimable.into(),
        })
    }

    /// The position of the head.
    pub fn place(&self) -> Option<ClaimOrder> {
        (self.claimable > 0).then_some(self.place)
    }

    /// The costs of the head, if they were read.
    pub fn costs(&self) -> Option<&PackedCosts> {
        self.details.as_ref()?.costs.as_ref()
    }

    pub fn timer_ns(&self) -> Option<i64> {
        self.details.as_ref()?.timer_ns
    }

    pub fn fitting(&self) -> AdmissibleCount {
        AdmissibleCount {
            now: self.fitting_now.into(),
            soon: self.fitting_soon.into(),
        }
    }

    pub fn branch(&self) -> Option<&Branch> {
        self.details.as_ref()?.branch.as_deref()
    }

    pub fn branch_mut(&mut self) -> &mut Branch {
        let details = self.details.get_or_insert_default();
        details.branch.get_or_insert_default()
    }

    fn offered(&self) -> Option<&(ClaimOrder, Uuid, PackedCosts)> {
        self.branch()?.offered.as_ref()
    }

    /// The rank of the offer.
    pub fn rank(&self) -> Option<Rank> {
        let terms = self.offer?;
        let place = self.offered().map_or(self.place, |(place, ..)| *place);
        Some(Rank {
            is_ungrouped: terms.is_ungrouped,
            follows_holder: terms.follows_holder,
            load: terms.load,
            turn: terms.turn,
            ..Rank::unweighted(place)
        })
    }

    pub fn offer(&self) -> Option<Offer> {
        let terms = self.offer?;
        let (uuid, costs) = match self.offered() {
            Some((_, uuid, costs)) => (*uuid, Some(costs)),
            None => (self.uuid, self.costs()),
        };
        Some(Offer {
            rank: self.rank()?,
            uuid,
            is_holder: terms.is_holder,
            is_paused: terms.is_paused,
            costs: costs.cloned().unwrap_or_default(),
        })
    }

    /// Stores an evaluation. The node must not be in any set whose sort key this changes.
    pub fn store(&mut self, new: Evaluation) {
        let head = new.head.unwrap_or_default();
        (self.place, self.uuid) = (head.place, head.uuid);
        self.claimable = saturate(head.claimable);
        self.fitting_now = saturate(new.fitting.now);
        self.fitting_soon = saturate(new.fitting.soon);
        self.offer = new.offer.as_ref().map(|offer| OfferTerms {
            turn: offer.rank.turn,
            load: offer.rank.load,
            is_ungrouped: offer.rank.is_ungrouped,
            follows_holder: offer.rank.follows_holder,
            is_holder: offer.is_holder,
            is_paused: offer.is_paused,
        });
        let branch = self.details.as_mut().and_then(|it| it.branch.take());
        let mut branch = branch.filter(|branch| branch.children > 0);
        if let Some(branch) = &mut branch {
            let offer = new.offer;
            branch.offered = offer.map(|offer| (offer.rank.place, offer.uuid, offer.costs));
        }
        if new.timer_ns.is_none() && new.costs.is_none() && branch.is_none() {
            self.details = None;
            return;
        }
        **self.details.get_or_insert_default() = Details {
            timer_ns: new.timer_ns,
            costs: new.costs,
            branch,
        };
    }
}
