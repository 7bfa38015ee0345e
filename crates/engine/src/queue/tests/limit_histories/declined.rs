//! The routing of tasks that workers cannot run.

use std::sync::Arc;

use super::operations::{self, decline};
use super::scenario::{Scenario, by, limit, names, orgs};
use crate::proto::durable::ReleaseCause::{self, InvalidArguments, UnknownFunction};
use crate::proto::durable::command::Kind;
use crate::proto::durable::{Claim, Complete, OrderBy, SetQueue, Target, Update};
use crate::store::View;
use crate::store::rows::Task;

const OLD: u64 = 1;
const NEW: u64 = 1000;

fn claim(run: &mut Scenario, worker_id: u64, max_tasks: u32) -> Vec<Arc<Task>> {
    let claim = operations::claim(names("q"), "submitted");
    run.claim_with(Claim { worker_id, ..claim }, max_tasks)
}

/// Claims tasks one by one and declines them, until the worker gets none. Returns their number.
fn decline_all(run: &mut Scenario, worker: u64, cause: ReleaseCause, message: &str) -> usize {
    let declines = (0..100).map_while(|_| {
        let task = claim(run, worker, 1).pop()?;
        Some(run.both.apply(decline(&task, worker, cause, message)))
    });
    declines.count()
}

fn set(run: &mut Scenario, set: SetQueue) {
    let queue = "q".into();
    run.both.apply(Kind::SetQueue(SetQueue { queue, ..set }));
}

#[test]
fn each_old_worker_tries_one_task_and_the_new_worker_gets_all() {
    let mut run = Scenario::new("");
    run.submit(10, "q", "a", 0);
    assert_eq!(decline_all(&mut run, OLD, UnknownFunction, "f"), 10);
    for worker in 2..20 {
        assert_eq!(decline_all(&mut run, worker, UnknownFunction, "f"), 1);
    }
    run.both.restart();
    run.both.store().lock().check().unwrap();
    run.submit(2, "q", "b", 0);
    assert_eq!(orgs(&claim(&mut run, OLD, 1)), "b");
    assert_eq!(orgs(&claim(&mut run, NEW, 20)), "aaaaaaaaaab");
}

#[test]
fn two_versions_exchange_tasks_despite_one_that_neither_accepts() {
    let mut run = Scenario::new("");
    for org in ["o", "x", "n"] {
        run.submit(1, "q", org, 0);
    }
    let for_old = claim(&mut run, NEW, 1).remove(0);
    assert_eq!(
        decline_all(&mut run, OLD, InvalidArguments, "not a number"),
        2
    );
    let malformed = claim(&mut run, NEW, 1).remove(0);
    for task in [for_old, malformed] {
        run.both
            .apply(decline(&task, NEW, InvalidArguments, "not a text"));
    }
    assert_eq!(orgs(&claim(&mut run, NEW, 9)), "n");
    assert_eq!(orgs(&claim(&mut run, OLD, 9)), "xo");
}

#[test]
fn worker_with_another_id_in_its_releases_does_not_loop() {
    let mut run = Scenario::new("");
    run.submit(1, "q", "a", 0);
    for _ in 0..2 {
        let task = claim(&mut run, OLD, 1).remove(0);
        run.both.apply(decline(&task, 2, UnknownFunction, "f"));
    }
    assert!(claim(&mut run, OLD, 1).is_empty());
}

#[test]
fn delay_doubles_up_to_a_minute() {
    let mut run = Scenario::new("");
    run.submit(1, "q", "a", 0);
    for delay_s in [1, 1, 2, 4, 8, 16, 32, 60, 60] {
        assert_eq!(decline_all(&mut run, OLD, UnknownFunction, "f"), 1);
        run.pass_ms(delay_s * 1000 - 1);
        assert!(claim(&mut run, OLD, 1).is_empty());
        run.pass_ms(1);
    }
}

#[test]
fn declined_tasks_do_not_take_all_claims_of_a_slow_worker() {
    let mut run = Scenario::new("");
    run.submit(140, "q", "a", 0);
    let runnable = run.submit(1, "q", "b", 0);
    let is_reached = (0..2000).any(|_| {
        run.pass_ms(500);
        let task = claim(&mut run, OLD, 1).remove(0);
        run.both.apply(decline(&task, OLD, UnknownFunction, "f"));
        task.uuid == runnable
    });
    assert!(is_reached);
}

#[test]
fn only_invalid_arguments_become_dead_after_a_day_of_declines() {
    for (cause, expected) in [(InvalidArguments, Some(143)), (UnknownFunction, None)] {
        let mut run = Scenario::new("");
        let uuid = run.submit(1, "q", "a", 0);
        decline_all(&mut run, OLD, cause, "f");
        // An outage of a week counts as ten minutes.
        run.pass_ms(7 * 86_400_000);
        let death = (0..150).find(|round| {
            decline_all(&mut run, OLD, cause, "f");
            decline_all(&mut run, 2 + round, cause, "f");
            run.pass_ms(600_000);
            run.both.memory.live(uuid).unwrap().unwrap().is_dead()
        });
        assert_eq!(death, expected);
    }
}

#[test]
fn early_claim_respects_pauses_and_ordering() {
    let mut run = Scenario::new("");
    let order_by = Some(OrderBy { keys: names("org") });
    set(
        &mut run,
        SetQueue {
            order_by,
            ..SetQueue::default()
        },
    );
    let first = run.submit(1, "q", "a", 0);
    run.submit(1, "q", "a", 0);
    assert_eq!(decline_all(&mut run, OLD, UnknownFunction, "f"), 1);
    for (is_paused, expected) in [(Some(true), vec![]), (Some(false), vec![first])] {
        set(
            &mut run,
            SetQueue {
                is_paused,
                ..SetQueue::default()
            },
        );
        let claimed = claim(&mut run, NEW, 9);
        assert_eq!(
            Vec::from_iter(claimed.iter().map(|task| task.uuid)),
            expected
        );
    }
}

#[test]
fn early_claim_skips_keys_without_capacity() {
    let mut run = Scenario::new("");
    run.set(by("org", limit(1, 0)));
    run.submit(2, "q", "a", 0);
    run.submit(1, "q", "b", 0);
    assert_eq!(decline_all(&mut run, OLD, UnknownFunction, "f"), 3);
    let claimed = claim(&mut run, NEW, 9);
    assert_eq!(orgs(&claimed), "ab");
    run.complete(&claimed[0], Complete::default());
    assert_eq!(orgs(&claim(&mut run, NEW, 9)), "a");
}

#[test]
fn corrected_payload_ends_the_delay() {
    let mut run = Scenario::new("");
    let uuid = run.submit(1, "q", "a", 0);
    decline_all(&mut run, OLD, InvalidArguments, "f");
    for (payload, expected) in [("", ""), ("corrected", "a")] {
        run.both.apply(Kind::Update(Update {
            target: Some(Target {
                uuid: uuid.as_bytes().to_vec().into(),
                ..Target::default()
            }),
            new_state: "submitted".into(),
            auto_target_state: "submitted-working".into(),
            payload: payload.into(),
            ..Update::default()
        }));
        assert_eq!(orgs(&claim(&mut run, OLD, 1)), expected);
    }
}

#[test]
fn declined_backlog_does_not_starve_other_groups_of_a_fair_queue() {
    let mut run = Scenario::new("");
    let fair = SetQueue {
        group_by: Some("org".into()),
        is_fair: Some(true),
        ..SetQueue::default()
    };
    set(&mut run, fair);
    run.submit(3, "q", "a", 0);
    decline_all(&mut run, OLD, UnknownFunction, "f");
    run.submit(1, "q", "b", 0);
    assert_eq!(orgs(&claim(&mut run, NEW, 9)), "baaa");
}
