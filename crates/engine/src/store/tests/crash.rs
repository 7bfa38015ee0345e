//! Tests checkpoints that are interrupted after any of their steps.

use std::collections::HashSet;
use std::ops::Bound;
use std::sync::atomic::Ordering;

use super::harness::{Harness, Log, copy_dir};
use crate::store::checkpoint::raw_rows::ByteRow;
use crate::store::rows::Table;
use crate::store::{Store, StoreOptions, View};

const FIRST: usize = 60;
const SECOND: usize = 300;

/// A log that is generated once, and applied to a new store for each step.
struct Scenario {
    log: Log,
    /// The checkpoints, as all their rows, that have been compared with the end of the log.
    compared: HashSet<Vec<Vec<ByteRow>>>,
}

impl Scenario {
    fn new(phases: &[usize]) -> Self {
        let mut log = Log::default();
        for (seed, entries) in (1..).zip(phases) {
            log.append_many_random(seed, *entries);
        }
        let compared = HashSet::new();
        Self { log, compared }
    }

    /// A store whose checkpoint has the first phase.
    fn checkpointed(&self) -> Harness {
        let harness = Harness::new();
        self.log.replay_until(harness.store(), FIRST);
        harness.checkpoint();
        harness
    }

    /// Checks a store that has just been opened. Its responses follow from its rows, and most steps lead to the same
    /// rows, so those are compared with the model only once.
    fn check_opened(&mut self, store: &Store) {
        let disk = store.inner.writer.lock().disk().unwrap();
        let rows_of = |table: &Table| {
            let rows = disk.read_bytes(*table, Bound::Unbounded, Bound::Unbounded, usize::MAX);
            rows.unwrap()
        };
        let rows = Table::ALL.iter().map(rows_of).collect();
        let is_at_end = store.checkpoint_index() as usize == self.log.entries.len();
        if is_at_end && !self.compared.insert(rows) {
            store.lock().check().unwrap();
        } else {
            self.log.check(store);
        }
    }

    /// Returns whether the checkpoint had that many steps.
    fn crash_after(&mut self, step: usize) -> bool {
        let mut harness = self.checkpointed();
        let (copy, steps) = harness.crash_after(step);
        harness.reopen();
        self.log.replay(harness.store());
        let done = futures::executor::block_on(harness.store().checkpoint_now()).is_ok();
        let crashed = steps.load(Ordering::SeqCst) > step;
        assert_eq!(done, !crashed);
        harness.close();
        harness.options = StoreOptions::default();
        if crashed {
            // Recover as after kill -9.
            let store = Store::open(copy.path(), StoreOptions::default()).unwrap();
            assert_at_a_checkpoint(&store);
            self.check_opened(&store);
        }
        // Recover as after a clean exit.
        harness.reopen();
        assert_at_a_checkpoint(harness.store());
        self.check_opened(harness.store());
        crashed
    }
}

fn assert_at_a_checkpoint(store: &Store) {
    let index = store.lock().header().position.index as usize;
    assert!(index == FIRST || index == FIRST + SECOND, "at {index}");
}

fn check(harness: &Harness, store: &Store) {
    assert_at_a_checkpoint(store);
    harness.log.check(store);
}

#[test]
#[ignore = "slow"]
fn after_any_step() {
    let mut scenario = Scenario::new(&[FIRST, SECOND]);
    let mut step = 0;
    while scenario.crash_after(step) {
        step += 1;
    }
    assert!(step >= 12, "{step} steps");
}

/// A checkpoint that fails once after any of its steps is finished by the next attempt.
#[test]
#[ignore = "slow"]
fn a_failed_attempt_is_made_good() {
    let mut scenario = Scenario::new(&[FIRST, SECOND, FIRST]);
    for step in 0.. {
        let mut harness = scenario.checkpointed();
        let steps = harness.fail_once_after(step);
        harness.reopen();
        scenario.log.replay_until(harness.store(), FIRST + SECOND);
        let first = futures::executor::block_on(harness.store().checkpoint_now());
        if steps.load(Ordering::SeqCst) <= step {
            assert!(step >= 12, "{step} steps");
            return;
        }
        assert!(first.is_err(), "step {step} failed");
        // Changes made between the attempts are left for the next checkpoint.
        scenario.log.replay(harness.store());
        harness.checkpoint();
        scenario.log.check(harness.store());
        harness.reopen();
        assert_eq!(harness.index() as usize, FIRST + SECOND + FIRST);
        scenario.check_opened(harness.store());
    }
}

#[test]
fn in_the_middle_of_recovery() {
    let mut harness = Harness::new();
    harness.apply_many_random(1, FIRST);
    harness.checkpoint();
    let (copy, _) = harness.crash_after(4);
    harness.reopen();
    harness.apply_many_random(2, SECOND);
    assert!(futures::executor::block_on(harness.store().checkpoint_now()).is_err());
    harness.close();
    // Recovery runs again from the same redo file, on top of the first recovery's writes.
    let redo = copy.path().join("redo");
    let kept = std::fs::read(&redo).unwrap();
    drop(Store::open(copy.path(), StoreOptions::default()).unwrap());
    assert!(!redo.exists());
    std::fs::write(&redo, kept).unwrap();
    let store = Store::open(copy.path(), StoreOptions::default()).unwrap();
    assert_eq!(store.checkpoint_index() as usize, FIRST + SECOND);
    check(&harness, &store);
}

#[test]
fn a_torn_redo_file_is_ignored_before_it_has_its_name() {
    let mut harness = Harness::new();
    harness.apply_many_random(1, FIRST);
    harness.checkpoint();
    harness.close();
    std::fs::write(harness.path().join("redo.tmp"), b"cdogredo and then").unwrap();
    harness.reopen();
    assert_eq!(harness.index() as usize, FIRST);
    harness.log.check(harness.store());
}

#[test]
fn a_damaged_redo_file_makes_the_checkpoint_suspect() {
    let mut harness = Harness::new();
    harness.apply_many_random(1, FIRST);
    harness.store().write_snapshot(true).unwrap();
    harness.apply_many_random(2, 10);
    harness.checkpoint();
    harness.close();
    std::fs::write(harness.path().join("redo"), b"cdogredo and then").unwrap();
    harness.reopen();
    assert_eq!(harness.index() as usize, FIRST);
    harness.log.check(harness.store());
}

#[test]
fn a_copy_of_a_running_store_is_a_store() {
    let mut harness = Harness::new();
    harness.apply_many_random(1, FIRST);
    harness.checkpoint();
    harness.apply_many_random(3, 5);
    let copy = tempfile::tempdir().unwrap();
    copy_dir(&harness.path(), copy.path());
    let store = Store::open(copy.path(), StoreOptions::default()).unwrap();
    check(&harness, &store);
}
