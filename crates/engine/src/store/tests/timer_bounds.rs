//! Tests that removed timers leave a bounded amount of work for the next search.

use std::sync::Arc;

use super::expiring::entry;
use super::harness::Harness;
use crate::store::memtable::timers::MAX_STALE_BOUNDS;
use crate::store::rows::{Task, Timer};
use crate::store::{Change, View};
use crate::testing;

#[test]
fn queues_that_lose_their_timers_leave_few_bounds_without_any_search() {
    let harness = Harness::new();
    let store = harness.store();
    let first_seq = store.lock().header().next_seq;
    let tasks = (0..4 * MAX_STALE_BOUNDS as u64).map(|number| Task {
        queue: format!("q{number}").into(),
        ..testing::task(first_seq + number)
    });
    let mut tasks: Vec<Arc<Task>> = tasks.map(Arc::new).collect();
    entry(store, tasks.iter().cloned().map(Change::Submit));
    let bounds = || store.lock().tables.timers.bound_count(Timer::Timeout);
    assert_eq!(bounds(), tasks.len());

    let last = tasks.pop().unwrap();
    for before in tasks {
        let after = Arc::new(Task {
            timeout_s: 0,
            ..Task::clone(&before)
        });
        entry(store, [Change::Amend { before, after }]);
    }
    assert!(bounds() <= MAX_STALE_BOUNDS + 1, "{}", bounds());
    let next = store.lock().next_timer(Timer::Timeout, None).unwrap();
    assert_eq!(next, Some((last.deadline().unwrap(), last.uuid)));
}
