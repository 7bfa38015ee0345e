//! Sample rows and assertions for the tests of this crate and of the crates that depend on it.
#![allow(
    clippy::unwrap_used,
    clippy::missing_panics_doc,
    reason = "tests fail by panicking"
)]

use std::collections::BTreeMap;

use bytes::Bytes;
use uuid::Uuid;

use crate::now::Now;
use crate::store::rows::{
    Backoff, CachedHash, ExpiringRow, Extras, History, SharedExtras, Task, Transition,
    TransitionKind,
};
use crate::store::run_counts::LiveRuns;
use crate::store::{MemoryStore, View};

/// A sample task with most fields set.
pub fn task(seq: u64) -> Task {
    Task {
        uuid: Uuid::from_u128(u128::from(seq) << 64 | 0x7000_0000_0000_0000),
        seq,
        queue: "queue".into(),
        current_state: "submitted".into(),
        auto_target_state: "submitted-working".into(),
        submit_time_ns: 1_700_000_000_000_000_000,
        update_time_ns: 1_700_000_000_000_000_001,
        timeout_s: 60,
        timed_from: Now {
            wall_ns: 1_700_000_000_000_000_001,
            steady_ns: 1_000_000_001,
        },
        given_timeout_s: 90,
        priority: -3,
        payload: Bytes::from_static(b"payload").into(),
        attempt: 2,
        worker: "worker".into(),
        claim_timeout_s: 30,
        request_digest: 1 << 100,
        not_before_ns: 0,
        max_attempts: 0,
        is_delayed: false,
        claimed_ns: 0,
        history: History::default(),
        extras: SharedExtras::default(),
        known_hash: CachedHash::default(),
    }
}

/// A sample task that also has some of the optional fields.
pub fn task_with_extras(seq: u64) -> Task {
    let metadata = [("key", "value"), ("leer", "")];
    let metadata = metadata.map(|(key, value)| (key.to_owned(), value.to_owned()));
    let extras = Extras {
        unique_key: "unique".into(),
        metadata: metadata.into(),
        ..Extras::default()
    };
    Task {
        not_before_ns: 1_800_000_000_000_000_000,
        max_attempts: 5,
        is_delayed: true,
        extras: extras.into(),
        ..task(seq)
    }
}

/// A sample task with all fields set.
pub fn task_with_all_fields(seq: u64) -> Task {
    let full = task_with_extras(seq);
    let extras = Extras {
        group: "group".into(),
        backoff: Some(Backoff::from([1, 600, 200, 10])),
        failures: 3,
        last_error: "error".into(),
        next_task: Some(Uuid::from_u128(9)),
        ..Extras::clone(&full.extras)
    };
    let transition = |kind, later_ns, from: &str, worker: &str| Transition {
        at_ns: full.submit_time_ns + later_ns,
        kind,
        from: from.into(),
        worker: worker.into(),
        attempt: 1,
    };
    let transitions = [
        transition(TransitionKind::Claimed, 1_000_000_000, "submitted", "first"),
        transition(
            TransitionKind::Updated,
            60_000_000_000,
            "submitted-working",
            "",
        ),
    ];
    Task {
        history: History::from_oldest(3, transitions),
        claimed_ns: 1_700_000_000_000_000_002,
        extras: extras.into(),
        ..full
    }
}

/// A sample expiring row with no field at its default.
pub fn expiring_row(number: u64) -> ExpiringRow {
    ExpiringRow {
        request_digest: 1 << 100 | u128::from(number),
        expires_ns: 1_700_000_000_000_000_000,
        value: Bytes::from(format!("outcome {number}")),
        payloads: Vec::new(),
    }
}

/// Asserts that the incrementally maintained counts, hashes and indexes match a scan of all rows.
pub fn assert_consistent(store: &MemoryStore) {
    let rows = || store.live_tasks().chain(store.archived_tasks());
    let hash = rows().fold(0u64, |sum, task| sum.wrapping_add(task.hash()));
    let expiring = store.expiring_rows();
    let footprints = expiring.map(|(key, row)| (row.expiry(key), row.footprint(key)));
    let footprints: BTreeMap<_, _> = footprints.collect();
    let hashes = footprints.values().map(|footprint| footprint.hash);
    let hash = hashes.fold(hash, u64::wrapping_add);
    let figures = store.stats().rows();
    let hashes = figures.map(|(key, cell)| crate::store::stats::hash(&key, cell));
    let hash = hashes.fold(hash, u64::wrapping_add);
    let links = store.links().map(|(key, link)| key.hash(link));
    let hash = links.fold(hash, u64::wrapping_add);
    let mut after = None;
    for footprint in &footprints {
        let next = store.next_expiry(after).unwrap();
        assert_eq!(
            next.as_ref().map(|next| (&next.0, &next.1)),
            Some(footprint)
        );
        after = Some(footprint.0);
    }
    let documents = store.documents().iter().map(|(key, value)| key.hash(value));
    let hash = documents.fold(hash, u64::wrapping_add);
    assert_eq!(store.next_expiry(after).unwrap(), None, "expiries");
    assert_eq!(store.header().state_hash, hash, "state hash");

    let mut counted: BTreeMap<&str, BTreeMap<&str, u64>> = BTreeMap::new();
    for task in store.live_tasks() {
        let states = counted.entry(&task.queue).or_default();
        *states.entry(&task.current_state).or_default() += 1;
    }
    let mut kept: BTreeMap<&str, BTreeMap<&str, u64>> = BTreeMap::new();
    for (queue, counts) in store.counts().queues().iter() {
        let states = counts.states.iter();
        let states: BTreeMap<&str, u64> =
            states.map(|(name, count)| (&**name, count.live)).collect();
        assert_eq!(
            counts.total,
            states.values().sum::<u64>(),
            "total of {queue}"
        );
        kept.insert(queue, states);
    }
    assert_eq!(kept, counted, "counts");
    for (queue, _) in store.counts().queues().iter() {
        let of_queue = store.live_tasks().filter(|task| task.queue == *queue);
        let held_back = of_queue
            .filter(|task| task.blocked_join().is_some())
            .count();
        assert_eq!(store.counts().blocked(queue), held_back as u64, "{queue}");
    }
    let mut runs = LiveRuns::default();
    store.live_tasks().for_each(|task| runs.add_task(task));
    assert_eq!(store.counts().runs(), &runs, "runs");
    assert_indexes_consistent(store);
    assert_eq!(
        store.counts().total(),
        store.live_tasks().count() as u64,
        "total"
    );
}

/// Asserts that delayed tasks are in no lane, and that each unique key maps to the live task that holds it.
fn assert_indexes_consistent(store: &MemoryStore) {
    let delayed = delay_timers(store);
    let is_delayed = |task: &&std::sync::Arc<crate::store::rows::Task>| task.is_delayed;
    let rows = store.live_tasks().filter(is_delayed);
    let mut found: Vec<_> = rows.map(|task| (task.not_before_ns, task.seq)).collect();
    found.sort_unstable();
    assert_eq!(delayed.len(), found.len(), "delayed");
    assert_eq!(store.counts().any_delayed(), !found.is_empty());
    assert_eq!(store.archived_tasks().filter(is_delayed).count(), 0);
    for task in store.live_tasks() {
        let (queue, state) = (&task.queue, &task.current_state);
        let ready = store.ready_tasks(queue, state).count() as u64;
        assert_eq!(store.claimable(queue, state), ready, "claimable");
        if let Some(key) = task.unique_key() {
            assert_eq!(
                store.unique_key_holder(queue, key).unwrap(),
                Some(task.uuid),
                "{key}"
            );
        }
    }
    for task in store.archived_tasks() {
        if let Some(key) = task.unique_key() {
            assert_ne!(
                store.unique_key_holder(&task.queue, key).unwrap(),
                Some(task.uuid)
            );
        }
    }
}

/// The timers of all delayed tasks: those that wait for a timestamp, then those in a backoff.
pub fn delay_timers(view: &impl View) -> Vec<(crate::store::rows::Deadline, uuid::Uuid)> {
    let timers = crate::store::rows::Timer::DELAYS.into_iter();
    let timers = timers.map(|timer| view.timers(timer, crate::store::TimerRange::ALL).unwrap());
    timers.flatten().collect()
}
