//! Tests that claims skip groups at their limit, however many tasks the groups have.

use std::sync::Arc;
use std::time::Duration;

use prost::Message;

use crate::clock;
use crate::now::Now;
use crate::proto::durable::QueueSettings;
use crate::read::queue_stats::oldest_submit_time;
use crate::store::reserved::SETTINGS;
use crate::store::rows::DocumentKey;
use crate::store::rows::{Extras, Position, Task};
use crate::store::{Change, Store, StoreOptions, StoreState, View, ViewMut};
use crate::testing::task;

fn of_group(seq: u64, group: &str) -> Arc<Task> {
    let extras = Extras {
        group: group.into(),
        ..Extras::default()
    };
    Arc::new(Task {
        timeout_s: 0,
        request_digest: 0,
        extras: extras.into(),
        ..task(seq)
    })
}

fn position(index: u64) -> Position {
    Position {
        index,
        ..Position::default()
    }
}

/// Repeatedly claims and releases the first claimable task. Returns the shortest duration, which is the one
/// least affected by other load.
fn fastest_claim(state: &mut StoreState) -> Duration {
    let mut fastest = Duration::MAX;
    let index = state.header().position.index + 1;
    state.begin_entry(Now::from_ns(1));
    for _ in 0..200 {
        let begun = clock::monotonic();
        let before = state.first_ready("queue", "submitted").unwrap().unwrap();
        assert_eq!(before.group().map(|group| &**group), Some("small"));
        let held = Arc::new(Task {
            current_state: "submitted-working".into(),
            claimed_ns: 1,
            ..Task::clone(&before)
        });
        state
            .record(Change::Replace {
                before: before.clone(),
                after: held.clone(),
            })
            .unwrap();
        state
            .record(Change::Replace {
                before: held,
                after: before,
            })
            .unwrap();
        fastest = fastest.min(clock::monotonic() - begun);
    }
    state.end_entry(position(index)).unwrap();
    fastest
}

#[test]
#[ignore = "slow"]
fn a_claim_past_a_full_group_looks_at_few_of_its_tasks() {
    // Skipping the tasks one by one would take about twenty times as long.
    for (few, many) in claim_times(200).into_iter().zip(claim_times(4000)) {
        assert!(many < 4 * few, "{many:?} against {few:?}");
    }
}

/// The duration of a claim past a full group of this size: in memory, after a checkpoint, and after a restart.
fn claim_times(tasks: u64) -> Vec<Duration> {
    let mut times = Vec::new();
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path(), StoreOptions::default()).unwrap();
    {
        let mut state = store.lock();
        state.begin_entry(Now::from_ns(1));
        let settings = QueueSettings {
            group_by: "key".into(),
            max_in_flight_per_group: 1,
            ..QueueSettings::default()
        };
        let document = Change::Document {
            key: DocumentKey {
                kind: SETTINGS,
                name: "queue".into(),
            },
            before: None,
            after: Some(settings.encode_to_vec().into()),
        };
        state.record(document).unwrap();
        for seq in 0..tasks {
            state
                .record(Change::Submit(of_group(seq, "large")))
                .unwrap();
        }
        state
            .record(Change::Submit(of_group(tasks, "small")))
            .unwrap();
        let before = state.first_ready("queue", "submitted").unwrap().unwrap();
        let after = Arc::new(Task {
            current_state: "submitted-working".into(),
            claimed_ns: 1,
            ..Task::clone(&before)
        });
        state.record(Change::Replace { before, after }).unwrap();
        state.end_entry(position(1)).unwrap();
        times.push(fastest_claim(&mut state));
    }
    futures::executor::block_on(store.checkpoint_now()).unwrap();
    times.push(fastest_claim(&mut store.lock()));
    drop(store);
    let store = Store::open(dir.path(), StoreOptions::default()).unwrap();
    times.push(fastest_claim(&mut store.lock()));
    store.lock().check().unwrap();
    times
}

/// With very many groups, only the first task of each is examined.
#[test]
fn the_oldest_of_very_many_groups_is_found_quickly() {
    const GROUPS: u64 = 1500;
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path(), StoreOptions::default()).unwrap();
    let mut state = store.lock();
    state.begin_entry(Now::from_ns(1));
    for seq in 0..GROUPS {
        let mut task = Task::clone(&of_group(seq, &format!("group {seq}")));
        (task.priority, task.submit_time_ns) = ((seq % 3) as i64, 1_000_000 - seq as i64);
        state.record(Change::Submit(Arc::new(task))).unwrap();
    }
    state.end_entry(position(1)).unwrap();
    let mut looks = 100;
    let oldest = oldest_submit_time(&*state, "queue", "submitted", &mut looks).unwrap();
    assert_eq!(oldest, Some((1_000_000 - GROUPS as i64 + 1, false)));
    assert_eq!(looks, 98, "one lookup per further priority");
}
