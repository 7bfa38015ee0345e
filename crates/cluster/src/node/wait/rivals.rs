//! Which states have waiting claims, in the queues whose stages compete for a limit.
//!
//! The leader derives this from its wait lists, and sends each change to the followers, in order with their wakeups. A
//! claim names these states as its rivals, and the state machine applies the rule (`stage_order`).

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use crate::proto::durable::{self, Claim};
use crate::read::claims;
use crate::read::forecast::AwaitedStates;
use crate::store::View;
use crate::store::rows::{DEAD, Name};

use super::notice::lanes_of;
use super::wait_lists::WaitLists;

/// The maximum number of a queue's states that are rivals, and of the rivals in a claim, which each cost it a lookup.
const MAX_RIVALS: usize = 64;

/// What one node knows; clones share it.
#[derive(Clone, Default)]
pub struct Rivals(Arc<Mutex<AwaitedStates>>);

impl Rivals {
    pub fn lock(&self) -> MutexGuard<'_, AwaitedStates> {
        self.0.lock()
    }

    /// Replaces a queue's states, and returns whether they have changed.
    pub fn set(&self, queue: &Name, states: &[String]) -> bool {
        let mut known = self.0.lock();
        if known.get(queue).map_or(&[][..], Vec::as_slice) == states {
            return false;
        }
        match states.is_empty() {
            true => known.remove(queue),
            false => known.insert(queue.clone(), states.to_vec()),
        };
        true
    }

    /// Adds the other states of a claim's queues to it.
    pub fn name_in(&self, claim: &mut Claim) {
        let known = self.0.lock();
        if known.is_empty() {
            return;
        }
        let mut left = MAX_RIVALS;
        for (queue, own) in lanes_of(claim) {
            let others = known.get(&queue).into_iter().flatten();
            let others = others.filter(|state| ***state != *own).take(left);
            let states: Vec<String> = others.cloned().collect();
            if !states.is_empty() {
                left -= states.len();
                let queue = queue.to_string();
                claim.rivals.push(durable::AwaitedStates { queue, states });
            }
        }
    }
}

/// The states that a queue's claims must consider. There are none without a limit, or in a queue with one stage.
pub fn awaited_states(view: &impl View, lists: &WaitLists, queue: &Name) -> Vec<String> {
    if !claims::has_shared_limit(view, queue) {
        return Vec::new();
    }
    let awaited: Vec<&Name> = lists.awaited_states(queue).take(MAX_RIVALS).collect();
    if let [only] = awaited[..] {
        let lanes = view.counts().queue(queue).into_iter();
        let mut lanes = lanes.flat_map(|counts| counts.states.iter());
        if !lanes.any(|(state, lane)| state != only && **state != *DEAD && lane.claimable() > 0) {
            return Vec::new();
        }
    }
    awaited.into_iter().map(Name::to_string).collect()
}
