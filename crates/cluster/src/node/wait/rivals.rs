//! Which states have waiting claims, in the queues whose stages compete for a limit.
//!
//! The leader derives this from its wait lists, and sends each change to the followers, in order with their wakeups. A
//! claim names these states as its rivals, and the state machine applies the rule (`stage_order`).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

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
pub struct Rivals {
    states: Arc<Mutex<AwaitedStates>>,
    /// Counts the claims that had more rivals than they can name.
    rotation: Arc<AtomicUsize>,
}

impl Rivals {
    pub fn lock(&self) -> MutexGuard<'_, AwaitedStates> {
        self.states.lock()
    }

    /// Replaces a queue's states, and returns whether they have changed.
    pub fn set(&self, queue: &Name, states: &[String]) -> bool {
        let mut known = self.lock();
        if known.get(queue).map_or(&[][..], Vec::as_slice) == states {
            return false;
        }
        match states.is_empty() {
            true => known.remove(queue),
            false => known.insert(queue.clone(), states.to_vec()),
        };
        true
    }

    /// Adds the other states of a claim's queues to it. If they are too many, successive claims start with different
    /// queues, so that no queue is always left out.
    pub fn name_in(&self, claim: &mut Claim) {
        let known = self.lock();
        if known.is_empty() {
            return;
        }
        let mut queues = Vec::new();
        for (queue, own) in lanes_of(claim) {
            if let Some(states) = known.get(&queue) {
                queues.push((queue, own, states));
            }
        }
        let all: usize = queues.iter().map(|(.., states)| states.len()).sum();
        if all > MAX_RIVALS {
            let first = self.rotation.fetch_add(1, Ordering::Relaxed) % queues.len();
            queues.rotate_left(first);
        }
        let mut left = MAX_RIVALS;
        for (queue, own, states) in queues {
            let others = states.iter();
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

/// The states that a queue's claims must consider. There are none without a limit or tasks, or in a queue with one
/// stage.
pub fn awaited_states(view: &impl View, lists: &WaitLists, queue: &Name) -> Vec<String> {
    if !claims::has_shared_limit(view, queue) || view.counts().queue(queue).is_none() {
        return Vec::new();
    }
    let awaited = lists.awaited_states(queue).take(MAX_RIVALS + 1);
    let mut awaited: Vec<Name> = awaited.cloned().collect();
    if awaited.len() > MAX_RIVALS {
        awaited = earliest_states(view, lists, queue);
    }
    if let [only] = &awaited[..] {
        let lanes = view.counts().queue(queue).into_iter();
        let mut lanes = lanes.flat_map(|counts| counts.states.iter());
        if !lanes.any(|(state, lane)| state != only && **state != *DEAD && lane.claimable() > 0) {
            return Vec::new();
        }
    }
    awaited.iter().map(Name::to_string).collect()
}

/// The awaited states whose first tasks are the earliest, since no claim has to yield to a later task.
fn earliest_states(view: &impl View, lists: &WaitLists, queue: &Name) -> Vec<Name> {
    let mut states = Vec::from_iter(lists.backlogged_states(queue));
    states.retain(|state| {
        view.claimable(queue, state) > 0 && !view.controls().is_state_paused(queue, state)
    });
    if states.len() > MAX_RIVALS {
        states.sort_by_cached_key(|state| {
            // Claims encounter a store error themselves.
            let ready = view.first_ready(queue, state).ok().flatten();
            // A task whose key has no capacity comes later, because that key may stay blocked.
            let is_blocked = ready.is_none();
            let first = ready.or_else(|| view.next_waiting(queue, state, None).ok().flatten());
            (
                is_blocked,
                first.is_none(),
                first.map(|task| task.claim_order()),
            )
        });
        states.truncate(MAX_RIVALS);
        states.sort_unstable();
    }
    states
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use corndogs_engine::testing;
    use prost::Message;

    use super::*;
    use crate::now::Now;
    use crate::queue::limits::stage_order::must_yield;
    use crate::store::reserved::SETTINGS;
    use crate::store::rows::{DocumentKey, Task};
    use crate::store::{Change, MemoryStore, ViewMut};

    fn state(number: u64) -> Name {
        format!("stage {number:04}").into()
    }

    /// A queue that runs one task at a time, with a waiting claim in each of `awaited` states. The last `backlogged` of
    /// those have a task, and the last by name has the earliest.
    fn pipeline(awaited: u64, backlogged: u64) -> (MemoryStore, Vec<String>) {
        let (mut store, mut lists) = (MemoryStore::new(), WaitLists::default());
        let queue = Name::from("queue");
        let settings = durable::QueueSettings {
            max_in_flight: 1,
            ..durable::QueueSettings::default()
        };
        let change = Change::Document {
            key: DocumentKey {
                kind: SETTINGS,
                name: queue.clone(),
            },
            before: None,
            after: Some(settings.encode_to_vec().into()),
        };
        store.begin_entry(Now::from_ns(1));
        store.record(change).unwrap();
        for seq in 0..backlogged {
            let task = Task {
                current_state: state(awaited - 1 - seq),
                timeout_s: 0,
                ..testing::task(seq)
            };
            store.record(Change::Submit(task.into())).unwrap();
        }
        let session = lists.begin_session(1);
        for ticket in 0..awaited {
            lists.enter(
                1,
                session,
                ticket,
                0,
                [(queue.clone(), state(ticket))].into(),
            );
        }
        let rivals = awaited_states(&store, &lists, &queue);
        (store, rivals)
    }

    #[test]
    fn all_stages_of_a_wide_pipeline_yield_to_the_earliest_task() {
        for (awaited, backlogged) in [(64, 64), (65, 65), (200, 200), (1000, 3)] {
            let (store, rivals) = pipeline(awaited, backlogged);
            assert_eq!(rivals.len(), MAX_RIVALS.min(backlogged as usize));
            for task in store.live_tasks() {
                let yields = must_yield(&store, Now::from_ns(1), task, &rivals).unwrap();
                assert_eq!(yields, task.seq > 0, "{}", task.current_state);
            }
        }
    }

    #[test]
    fn a_queue_without_tasks_has_no_rivals() {
        assert_eq!(pipeline(5, 0).1.len(), 0);
        // A task may move to any of the other stages.
        assert_eq!(pipeline(5, 1).1.len(), 5);
    }

    #[test]
    fn claims_with_too_many_rivals_name_those_of_each_queue_in_turn() {
        let rivals = Rivals::default();
        let queues: Vec<String> = (0..100).map(|number| format!("q{number}")).collect();
        for queue in &queues {
            rivals.set(&queue.as_str().into(), &["a".to_owned(), "b".to_owned()]);
        }
        let mut named = BTreeSet::new();
        for _ in &queues {
            let mut claim = Claim {
                queues: queues.clone(),
                current_state: "a".to_owned(),
                ..Claim::default()
            };
            rivals.name_in(&mut claim);
            assert_eq!(claim.rivals.len(), MAX_RIVALS);
            named.extend(claim.rivals.into_iter().map(|rivals| rivals.queue));
        }
        assert_eq!(named.len(), queues.len());
    }
}
