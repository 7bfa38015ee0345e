//! Tests the order in which runs are found, and the number of steps that it takes.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use prost::Message;

use super::expiring::entry;
use super::harness::Harness;
use crate::proto::durable::{CancelMark, Run};
use crate::read::run_cursor::RunCursor;
use crate::store::recent_runs::RunPosition;
use crate::store::rows::{ExpiringKey, ExpiringRow};
use crate::store::{Change, Store, View};

/// The number of runs that the index holds in tests.
const INDEXED: i64 = 500;

/// The runs that a store should have, by start time.
#[derive(Default)]
struct Runs(BTreeMap<i64, String>);

impl Runs {
    /// Stores runs whose names are unrelated to their start. Some records are so large that they are stored as blobs.
    fn add(&mut self, store: &Store, starts: impl Iterator<Item = i64>) {
        for first_ns in starts {
            let name = format!("{}", first_ns * 7919 % 10_007);
            let marks = if first_ns % 100 == 0 { 1000 } else { 0 };
            let record = Run {
                first_ns,
                marks: vec![CancelMark::default(); marks],
                ..Run::default()
            };
            let row = ExpiringRow {
                request_digest: 0,
                expires_ns: i64::MAX,
                value: record.encode_to_vec().into(),
                payloads: Vec::new(),
            };
            let keys = [ExpiringKey::Run(&name), ExpiringKey::RunQueue(&name, "q")];
            let changes = keys.map(|key| Change::insert_expiring(key.name(), row.clone()));
            entry(store, changes);
            self.0.insert(first_ns, name);
        }
    }

    fn remove(&mut self, store: &Store, starts: impl Iterator<Item = i64>) {
        for first_ns in starts {
            let name = self.0.remove(&first_ns).unwrap();
            for key in [ExpiringKey::Run(&name), ExpiringKey::RunQueue(&name, "q")] {
                let key = key.name();
                let row = store.lock().expiring_row(&key).unwrap().unwrap();
                let (expiry, footprint) = (row.expiry(&key), row.footprint(&key));
                entry(store, [Change::Forget { expiry, footprint }]);
            }
        }
    }

    /// Checks that pages list each run once, the newest first. Returns the steps that each page took.
    fn check(&self, store: &Store) -> Vec<usize> {
        let (mut listed, mut costs, mut before) = (Vec::new(), Vec::new(), None);
        loop {
            let (runs, steps) = page(store, before);
            let Some((last, _)) = runs.last() else { break };
            before = Some(*last);
            costs.push(steps);
            listed.extend(runs.into_iter().map(|(_, name)| name));
        }
        assert_eq!(listed, Vec::from_iter(self.0.values().rev().cloned()));
        costs
    }
}

/// Up to 100 runs, and the steps that it took to find them.
fn page(store: &Store, before: Option<RunPosition>) -> (Vec<(RunPosition, String)>, usize) {
    let (mut cursor, mut runs, mut steps) = (RunCursor::new(before), Vec::new(), 0);
    while runs.len() < 100 || !cursor.is_ordered() {
        let ControlFlow::Continue(found) = cursor.step(&*store.lock()).unwrap() else {
            break;
        };
        runs.extend(found);
        steps += 1;
    }
    runs.sort();
    (runs.into_iter().rev().take(100).collect(), steps)
}

#[test]
fn a_page_of_recent_runs_takes_one_step_for_each_at_any_size_and_after_a_restart() {
    let (mut harness, mut runs) = (Harness::new(), Runs::default());
    runs.add(harness.store(), 1..=100);
    assert_eq!(runs.check(harness.store()), [100]);
    runs.add(harness.store(), 101..=2 * INDEXED);
    assert_eq!(runs.check(harness.store())[..5], [100; 5]);

    harness.checkpoint();
    harness.reopen();
    assert_eq!(runs.check(harness.store())[..5], [100; 5]);

    harness.store().write_snapshot(true).unwrap();
    harness.close();
    std::fs::remove_dir_all(harness.path().join("checkpoint")).unwrap();
    harness.reopen();
    assert_eq!(runs.check(harness.store())[..5], [100; 5]);
}

#[test]
fn runs_beyond_the_index_are_listed_until_they_expire() {
    let (harness, mut runs) = (Harness::new(), Runs::default());
    let store = harness.store();
    runs.add(store, 1..=INDEXED + 50);
    harness.checkpoint();
    // Each change of a run replaces its record. These are on both sides of the index's end.
    for first_ns in [1, 50, 51, 100, INDEXED + 50] {
        runs.remove(store, first_ns..=first_ns);
        runs.check(store);
        runs.add(store, first_ns..=first_ns);
        runs.check(store);
    }
    // The index has space again, but must not skip the runs that it has left out.
    runs.remove(store, 201..=300);
    runs.remove(store, 10..=10);
    runs.add(store, 10..=10);
    runs.check(store);

    runs.remove(store, 1..=49);
    assert!(!store.lock().recent_runs().unwrap().is_complete());
    runs.remove(store, 50..=50);
    assert!(store.lock().recent_runs().unwrap().is_complete());
    assert_eq!(runs.check(store), [100; 4]);
}
