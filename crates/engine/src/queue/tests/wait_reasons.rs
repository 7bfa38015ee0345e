//! The reported wait reasons must include everything that keeps the next claim from returning a task.

use proptest::sample::Index;
use uuid::Uuid;

use super::{bytes_of, command, submit, uuid_of};
use crate::now::Now;
use crate::proto::durable::{Cancel, Claim, LogEntry, SetQueue, Submit, Target, command::Kind};
use crate::queue::{Outcome, apply};
use crate::read::wait_reasons;
use crate::store::rows::{Position, Task};
use crate::store::{MemoryStore, View};

pub fn run(store: &mut MemoryStore, now: Now, kinds: Vec<Kind>) -> Vec<Outcome> {
    let entry = LogEntry {
        now: Some(now),
        commands: kinds.into_iter().map(command).collect(),
        ..LogEntry::default()
    };
    let position = Position {
        index: store.header().position.index + 1,
        ..store.header().position.clone()
    };
    apply(store, entry, position).unwrap()
}

fn cancel(task: Uuid) -> Kind {
    let target = Some(Target {
        uuid: bytes_of(task),
        ..Target::default()
    });
    Kind::Cancel(Cancel {
        target,
        ..Cancel::default()
    })
}

/// The tasks that claims take before this one.
fn ahead_of(store: &MemoryStore, task: &Task) -> Vec<Uuid> {
    let ahead = store.live_tasks().filter(|other| {
        (&other.queue, &other.current_state) == (&task.queue, &task.current_state)
            && !other.is_in_flight()
            && !other.is_delayed
            && other.claim_order() < task.claim_order()
    });
    ahead.map(|other| other.uuid).collect()
}

/// Without a limit per group, all earlier tasks count as ahead.
fn assert_unblocked_groups_count(mut store: MemoryStore, task: &Task, now: Now) {
    let lift = SetQueue {
        queue: task.queue.to_string(),
        max_in_flight_per_group: Some(0),
        ..SetQueue::default()
    };
    run(&mut store, now, vec![Kind::SetQueue(lift)]);
    let reasons = wait_reasons::explain(&store, task, now).unwrap();
    assert_eq!(reasons.ahead, ahead_of(&store, task).len() as u64);
}

/// Removes everything that blocks an arbitrary waiting task. The next claim must return that task.
pub fn assert_explained(store: &MemoryStore, pick: &Index, now: Now) {
    let mut store = store.clone();
    let mut now = now.at_least(store.header().now);
    run(&mut store, now, Vec::new());
    let waiting = store.live_tasks().filter(|task| !task.is_in_flight());
    let waiting: Vec<_> = waiting.map(|task| task.uuid).collect();
    if waiting.is_empty() {
        return;
    }
    let uuid = *pick.get(&waiting);
    let why = |store: &MemoryStore, now| {
        let task = store.live(uuid).unwrap().unwrap();
        (wait_reasons::explain(store, &task, now).unwrap(), task)
    };
    if let Some(ahead) = why(&store, now).0.behind {
        run(&mut store, now, vec![cancel(ahead)]);
    }
    loop {
        let unfinished = why(&store, now).0.unfinished;
        if unfinished.is_empty() {
            break;
        }
        run(
            &mut store,
            now,
            unfinished.into_iter().map(cancel).collect(),
        );
    }
    let (delay, _) = why(&store, now);
    if delay.delayed_until_ns > 0 {
        let left_ns = delay.delayed_until_ns - now.wall_ns;
        now.wall_ns += left_ns;
        now.steady_ns = now.steady_ns.saturating_add(left_ns);
        run(&mut store, now, Vec::new());
        if store.live(uuid).unwrap().is_none() {
            // It has expired meanwhile.
            return;
        }
    }
    let (reasons, task) = why(&store, now);
    assert_eq!(reasons.delayed_until_ns, 0, "{task:?}");
    let mut changes = Vec::new();
    if !reasons.limits.is_empty() {
        changes.push(Kind::SetQueue(SetQueue {
            queue: task.queue.to_string(),
            is_paused: Some(false),
            max_in_flight: Some(0),
            max_claims_per_s: Some(0),
            max_in_flight_per_group: Some(0),
            ..SetQueue::default()
        }));
    }
    let mut ahead = ahead_of(&store, &task);
    assert!(reasons.ahead <= ahead.len() as u64);
    assert_unblocked_groups_count(store.clone(), &task, now);
    while !ahead.is_empty() {
        run(&mut store, now, ahead.into_iter().map(cancel).collect());
        // Ending one task may unblock another.
        ahead = ahead_of(&store, &task);
    }
    changes.push(Kind::Claim(Claim {
        queue: task.queue.to_string(),
        current_state: task.current_state.to_string(),
        ..Claim::default()
    }));
    let outcomes = run(&mut store, now, changes);
    let Some(Outcome::Task(Some(claimed))) = outcomes.last() else {
        panic!("{reasons:?}: nothing was claimed, but {outcomes:?}");
    };
    assert_eq!(claimed.uuid, uuid, "{reasons:?}");
}

/// The queried node's wall clock may be ahead of the leader's.
#[test]
fn a_delay_lasts_until_a_log_entry_ends_it() {
    let mut store = MemoryStore::new();
    let delayed = Submit {
        not_before_ns: 10,
        ..submit("a")
    };
    run(&mut store, Now::from_ns(1), vec![Kind::Submit(delayed)]);
    let until_ns = |store: &MemoryStore| {
        let task = store.live(uuid_of("a")).unwrap().unwrap();
        let waits = wait_reasons::explain(store, &task, Now::from_ns(20)).unwrap();
        waits.delayed_until_ns
    };
    assert_eq!(until_ns(&store), 10);
    run(&mut store, Now::from_ns(10), Vec::new());
    assert_eq!(until_ns(&store), 0);
}
