//! Smoothing, counting from the end, tiers, oversized tasks, changed queues, implicit runs, and the size of groups.

use super::scenario::{Scenario, by, limit, names, orgs, quota, smooth};
use crate::proto::durable::command::Kind;
use crate::proto::durable::{
    Complete, OrderBy, SetLimit, SetQueue, Submit, SubmitTasks, Suspend, Target, Wait,
};
use crate::queue::tests::bytes_of;
use crate::queue::{Outcome, Rejection};
use crate::read::blocking_limits;

#[test]
fn smooth_limit_spreads_claims_without_losing_throughput() {
    for keys in ["", "org"] {
        let mut run = Scenario::new("");
        run.set(by(keys, smooth(limit(20, 10))));
        run.submit(70, "a", "x", 1);
        let mut claims = Vec::new();
        for _ in 0..300 {
            claims.push(run.work("a", 50).len());
            run.pass_ms(100);
        }
        let most_within = |ticks| {
            claims
                .windows(ticks)
                .map(|some| some.iter().sum::<usize>())
                .max()
                .unwrap()
        };
        assert_eq!((most_within(3), most_within(100)), (1, 20));
        assert!(most_within(300) >= 58);
    }
}

#[test]
fn smoothing_follows_refunds_and_a_raised_amount() {
    let mut run = Scenario::new("");
    run.set(by("org", smooth(quota(1000, 100))));
    run.submit(3, "a", "x", 100);
    let first = run.claim("a", 3);
    assert_eq!(first.len(), 1);
    let used = [("tokens".into(), 1)].into();
    run.complete(
        &first[0],
        Complete {
            used,
            ..Complete::default()
        },
    );
    assert_eq!(run.work("a", 3), "x");
    run.both.restart();
    assert_eq!(run.work("a", 3), "");
    run.set(quota(100_000, 100));
    assert_eq!(run.work("a", 3), "x");
}

#[test]
fn claim_counted_from_the_end_is_released_a_period_after_its_attempt() {
    let mut run = Scenario::new("");
    run.set(SetLimit {
        counts_from_end: Some(true),
        ..limit(1, 5)
    });
    run.submit(2, "a", "x", 1);
    let first = run.claim("a", 1);
    run.pass_ms(6000);
    assert_eq!(run.work("a", 1), "");
    run.complete(&first[0], Complete::default());
    run.pass_ms(4999);
    assert_eq!(run.work("a", 1), "");
    run.pass_ms(100);
    assert_eq!(run.work("a", 1), "x");
}

#[test]
fn override_precedes_tiers_and_outer_values_precede_inner_ones() {
    let mut run = Scenario::new("");
    run.set(SetLimit {
        tiers: [("*/paid".into(), 2), ("c/*".into(), 3)].into(),
        amounts: [("d/paid".into(), 4)].into(),
        ..by("org plan", limit(1, 0))
    });
    for (org, plan) in [("a", "free"), ("b", "paid"), ("c", "paid"), ("d", "paid")] {
        for _ in 0..5 {
            let mut task = run.task("q", org, 1);
            task.metadata.insert("plan".into(), plan.into());
            run.both.submit_all([task]);
        }
    }
    assert_eq!(orgs(&run.claim("q", 20)), "abbcccdddd");
    run.set(SetLimit {
        tiers: [("*/paid".into(), 3)].into(),
        ..limit(1, 0)
    });
    assert_eq!(orgs(&run.claim("q", 20)), "b");
}

#[test]
fn oversized_tasks_block_nothing_and_keep_their_position() {
    for (fair, keys) in [("", ""), ("", "org"), ("a", "")] {
        let mut run = Scenario::new(fair);
        run.set(by(keys, quota(100, 0)));
        let largest = run.submit(1, "a", "x", 80);
        let large = run.submit(1, "a", "x", 60);
        let small = run.submit(1, "a", "x", 1);
        run.submit(1, "a", "x", 1);
        run.set(quota(50, 0));
        let reasons = run.explain(small);
        assert_eq!((reasons.ahead, reasons.blocked_by.len()), (0, 0));
        assert_eq!(run.claim("a", 1)[0].uuid, small);
        run.both.restart();
        assert_eq!(
            run.explain(large).blocked_by[0].oversized,
            Some((large, 60))
        );
        let blocking = blocking_limits::for_queue(
            &*run.both.store().lock(),
            "a",
            &["submitted".into()],
            run.both.now,
        );
        assert_eq!(blocking.unwrap()[0].oversized, Some(largest));
        run.set(quota(70, 0));
        assert_eq!(run.claim("a", 1)[0].uuid, large);
        run.both.store().lock().check().unwrap();
    }
}

#[test]
fn oversized_task_blocks_its_ordering_key_and_is_reported() {
    let mut run = Scenario::new("");
    let order_by = Some(OrderBy { keys: names("org") });
    run.both.apply(Kind::SetQueue(SetQueue {
        queue: "a".into(),
        order_by,
        ..SetQueue::default()
    }));
    let large = run.submit(1, "a", "x", 80);
    let small = run.submit(1, "a", "x", 1);
    run.submit(1, "a", "y", 1);
    run.set(quota(50, 0));
    assert_eq!(run.work("a", 3), "y");
    assert_eq!(
        run.explain(small).blocked_by[0].oversized,
        Some((large, 80))
    );
}

#[test]
fn changing_the_queues_of_a_limit_keeps_its_usage() {
    let mut run = Scenario::new("");
    let covering = |queues| SetLimit {
        queues: names(queues),
        ..by("org", quota(4, 3600))
    };
    run.set(covering("a"));
    run.submit(5, "a", "x", 1);
    run.submit(5, "b", "x", 1);
    run.work("a", 2);
    run.claim("b", 1);
    run.set(covering("a b"));
    assert_eq!(run.work("b", 5), "", "not grouped yet");
    run.both.prepare();
    assert_eq!(run.work("a b", 9), "x");
    let outdated = SetLimit {
        checked_queues: names("a"),
        ..covering("a")
    };
    assert_eq!(
        run.both.apply(Kind::SetLimit(outdated)),
        Outcome::Limit { is_known: false }
    );
    run.set(covering("b"));
    run.both.restart();
    assert_eq!([run.work("a", 9), run.work("b", 9)], ["xx", ""]);
}

#[test]
fn limit_by_run_covers_a_chain_and_a_fan_out_without_a_named_run() {
    let mut run = Scenario::new("");
    run.set(by("run", quota(2, 3600)));
    run.submit(1, "a", "x", 1);
    for _ in 0..2 {
        let (step, next_task) = (run.claim("a", 1), Some(run.task("a", "x", 1)));
        run.complete(
            &step[0],
            Complete {
                next_task,
                ..Complete::default()
            },
        );
    }
    let parts = [(); 4].map(|()| run.task("a", "y", 1));
    let join = Submit {
        after: parts.iter().map(|part| part.uuid.clone()).collect(),
        ..run.task("a", "y", 1)
    };
    run.both.submit_all(parts.into_iter().chain([join]));
    assert_eq!(run.work("a", 9), "yy");
}

#[test]
fn full_group_rejects_only_its_own_submits() {
    let mut run = Scenario::new("a");
    let delayed = Submit {
        not_before_ns: i64::MAX / 2,
        ..run.task("a", "x", 1)
    };
    run.both.submit_all([delayed]);
    run.both.apply(Kind::SetQueue(SetQueue {
        queue: "a".into(),
        max_waiting_per_group: Some(2),
        ..SetQueue::default()
    }));
    let tasks = vec![run.task("a", "x", 1), run.task("a", "x", 1)];
    let outcome = run.both.apply(Kind::SubmitTasks(SubmitTasks { tasks }));
    assert!(matches!(
        outcome,
        Outcome::Refused(Rejection::GroupFull { .. })
    ));
    run.submit(1, "a", "x", 1);
    run.submit(2, "a", "y", 1);
    let first = run.claim("a", 1);
    run.submit(1, "a", "x", 1);
    let next_task = Some(run.task("a", "x", 1));
    run.complete(
        &first[0],
        Complete {
            next_task,
            ..Complete::default()
        },
    );
}

#[test]
fn full_group_accepts_children_and_ignores_their_suspended_parent() {
    let mut run = Scenario::new("a");
    run.both.apply(Kind::SetQueue(SetQueue {
        queue: "a".into(),
        max_waiting_per_group: Some(1),
        ..SetQueue::default()
    }));
    let parent = run.submit(1, "a", "x", 1);
    run.claim("a", 1);
    let waits = ["one", "two"].map(|name| Wait {
        name: name.into(),
        child: Some(run.task("a", "x", 1)),
        ..Wait::default()
    });
    let target = Some(Target {
        uuid: bytes_of(parent),
        attempt: 1,
        ..Target::default()
    });
    run.both.apply(Kind::Suspend(Suspend {
        target,
        waits: waits.into(),
        wait_for_all: true,
        ..Suspend::default()
    }));
    assert_eq!(orgs(&run.claim("a", 9)), "xx");
    run.both.restart();
    run.submit(1, "a", "x", 1);
}
