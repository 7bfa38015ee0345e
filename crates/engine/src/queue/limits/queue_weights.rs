//! Weighted round robin between the queues of a claim.
//!
//! A queue with the weight `w` has `w` evenly spaced slots in each round. A claim takes the next slot whose queue has a
//! claimable task, so an empty or blocked queue neither delays the others nor saves up its share. The only state is the
//! last slot, which all claims with the same queues and weights share. In strict order, every claim starts a new round.

use std::collections::BTreeMap;
use std::sync::Arc;

use xxhash_rust::xxh3::Xxh3;

use crate::proto::durable::{Claim, Turn};
use crate::store::rows::{Task, VirtualClock};
use crate::store::{Change, StoreError, View};

/// The length of a round.
const ROUND: u64 = 1 << 40;
/// Bounds the arithmetic; the API accepts only smaller weights.
const MAX_WEIGHT: u64 = 1 << 10;

/// The weights of a claim's queues.
pub(crate) struct QueueWeights<'a> {
    /// Each queue's weight, and an offset that separates its slots from those of other queues.
    queues: BTreeMap<&'a str, (u64, u64)>,
    /// `None` in strict order.
    clock: Option<VirtualClock<'static>>,
}

impl<'a> QueueWeights<'a> {
    /// Returns `None` for an unweighted claim.
    pub fn of(claim: &Claim, queues: impl Iterator<Item = &'a str>) -> Option<Self> {
        if claim.strict_order {
            let mut ranked = BTreeMap::new();
            for (offset, queue) in (0..).zip(queues) {
                ranked.entry(queue).or_insert((1, offset));
            }
            return Some(Self {
                queues: ranked,
                clock: None,
            });
        }
        if claim.queue_weights.is_empty() {
            return None;
        }
        let mut queues: BTreeMap<_, _> = queues.map(|queue| (queue, (1, 0))).collect();
        let mut digest = Xxh3::new();
        for (offset, (queue, slots)) in (0..).zip(&mut queues) {
            let weight = claim.queue_weights.get(*queue).copied().unwrap_or(1);
            *slots = (weight.clamp(1, MAX_WEIGHT), offset);
            digest.update(queue.as_bytes());
            digest.update(&weight.to_le_bytes());
        }
        digest.update(claim.current_state.as_bytes());
        let clock = Some(VirtualClock::Weights(digest.digest()));
        Some(Self { queues, clock })
    }

    /// The candidate whose queue has the next slot, as a list of at most one.
    pub(super) fn next<'t>(
        &self,
        view: &impl View,
        candidates: &'t [Arc<Task>],
    ) -> Result<&'t [Arc<Task>], StoreError> {
        let last = match &self.clock {
            Some(clock) => clock.load(view)?.turn,
            None => 0,
        };
        let next = candidates
            .iter()
            .min_by_key(|task| self.slot_after(&task.queue, last));
        Ok(next.map(std::slice::from_ref).unwrap_or_default())
    }

    /// Returns the changes that use a queue's next slot.
    pub(super) fn charge(&self, view: &impl View, queue: &str) -> Result<Vec<Change>, StoreError> {
        let Some(clock) = &self.clock else {
            return Ok(Vec::new());
        };
        let turn = self.slot_after(queue, clock.load(view)?.turn) % ROUND;
        clock.save(
            view,
            Turn {
                turn,
                ..Turn::default()
            },
        )
    }

    /// A queue's first slot after `last`, which may be in the next round.
    fn slot_after(&self, queue: &str, last: u64) -> u64 {
        let (weight, offset) = self.queues.get(queue).copied().unwrap_or((1, 0));
        let slot = |number: u64| (2 * number + 1) * ROUND / (2 * weight) + offset;
        let number = last * weight / ROUND;
        match slot(number) > last {
            true => slot(number),
            false => slot(number + 1),
        }
    }
}
