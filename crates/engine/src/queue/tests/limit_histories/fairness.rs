//! Fair scheduling across queues, and by cost.

use super::scenario::{Scenario, by, limit, orgs, quota, smooth};
use crate::proto::durable::command::Kind;
use crate::proto::durable::{Complete, RaiseVersion, Submit};
use crate::version::NEWEST;

#[test]
fn only_fair_queues_alternate_within_a_claim() {
    for (fair, version, expected) in [
        ("a b c", NEWEST, "abcabc"),
        ("a b", NEWEST, "ababab"),
        ("", NEWEST, "aaabbb"),
        ("a b c", 4, "aaabbb"),
    ] {
        let mut run = Scenario::at_version(fair, version);
        for queue in ["a", "b", "c"] {
            run.submit(3, queue, queue, 1);
        }
        let order = run.work("a b c", 1) + &run.work("c b a a", 1) + &run.work("a b c", 4);
        assert_eq!(order, expected, "{fair}");
    }
}

#[test]
fn priority_precedes_the_rotation_of_queues() {
    let mut run = Scenario::new("a b");
    run.submit(2, "a", "a", 1);
    let urgent = [(); 2].map(|()| Submit {
        priority: 1,
        ..run.task("b", "b", 1)
    });
    run.both.submit_all(urgent);
    assert_eq!(run.work("a b", 4), "bbaa");
}

#[test]
fn shared_quota_is_divided_by_cost_between_groups_and_between_queues() {
    for queue in ["a", "b"] {
        let mut run = Scenario::new("a b");
        run.set(quota(10_000, 60));
        run.submit(10, "a", "L", 400);
        run.submit(30, queue, "s", 40);
        assert_eq!(orgs(&run.claim("a b", 22)).matches('L').count(), 2);
    }
}

#[test]
fn reported_usage_replaces_the_declared_cost_in_a_groups_share() {
    let mut run = Scenario::new("a");
    run.set(quota(10_000, 60));
    run.submit(5, "a", "x", 10);
    run.submit(5, "a", "y", 10);
    let first = run.claim("a", 1);
    let used = [("tokens".into(), 40)].into();
    run.complete(
        &first[0],
        Complete {
            used,
            ..Complete::default()
        },
    );
    assert_eq!(run.work("a", 5), "yyyyx");
}

#[test]
fn upgrade_ranks_groups_as_a_restart_would() {
    let mut run = Scenario::at_version("a", 4);
    run.set(quota(10_000, 60));
    run.submit(5, "a", "L", 400);
    run.submit(9, "a", "s", 40);
    assert_eq!(orgs(&run.claim("a", 4)), "LsLs");
    run.both.apply(Kind::RaiseVersion(RaiseVersion {
        version: NEWEST,
        ..RaiseVersion::default()
    }));
    run.both.store().lock().check().unwrap();
    assert_eq!(orgs(&run.claim("a", 4)), "Lsss");
}

#[test]
fn faster_worker_cannot_monopolize_a_shared_limit() {
    for shared in [limit(1, 0), smooth(limit(60, 60))] {
        let mut run = Scenario::new("a b");
        run.set(shared);
        run.submit(20, "a", "a", 1);
        run.submit(20, "b", "b", 1);
        let mut order = String::new();
        for _ in 0..20 {
            run.pass_ms(1100);
            order += &match run.work("a", 1) {
                none if none.is_empty() => run.work("b", 1),
                claimed => claimed,
            };
        }
        assert_eq!(
            (order.len(), order.matches('b').count()),
            (20, 10),
            "{order}"
        );
    }
}

#[test]
fn queue_without_workers_barely_delays_the_others() {
    for (poll_ms, at_least) in [(100, 54), (10_000, 30)] {
        let mut run = Scenario::new("a b");
        run.set(limit(1, 0));
        run.submit(1, "b", "b", 1);
        run.submit(60, "a", "a", 1);
        let mut claimed = 0;
        for _ in 0..60 {
            claimed += run.work("a", 1).len();
            run.pass_ms(poll_ms);
        }
        assert!(claimed >= at_least, "{claimed} at {poll_ms} ms");
    }
}

#[test]
fn cheap_tasks_of_another_queue_do_not_starve_an_expensive_one() {
    let mut run = Scenario::new("a b");
    run.set(quota(4, 0));
    run.submit(20, "a", "s", 1);
    let running = run.claim("a b", 9);
    run.submit(1, "b", "L", 4);
    let mut order = String::new();
    for task in running {
        run.complete(&task, Complete::default());
        order += &orgs(&run.claim("a b", 9));
    }
    assert_eq!(order, "L");
}

#[test]
fn tasks_ahead_exclude_alternating_and_blocked_groups() {
    let mut run = Scenario::new("fair");
    let mut last = Vec::new();
    for queue in ["fair", "plain"] {
        run.submit(20, queue, "L", 1);
        last.push(run.submit(3, queue, "s", 1));
    }
    assert_eq!(
        (run.explain(last[0]).ahead, run.explain(last[1]).ahead),
        (2, 22)
    );
    run.set(by("org", limit(5, 0)));
    run.both.prepare();
    assert_eq!(run.explain(last[1]).ahead, 7);
    run.claim("plain", 5);
    assert_eq!(run.explain(last[1]).ahead, 2);
}

#[test]
fn offer_that_is_used_late_does_not_count_as_ignored() {
    let mut run = Scenario::new("a b");
    run.set(smooth(limit(600, 60)));
    run.submit(9, "a", "a", 1);
    run.submit(9, "b", "b", 1);
    run.work("a", 9);
    run.pass_ms(300);
    assert_eq!(run.work("b", 1), "b");
    run.pass_ms(300);
    run.work("a", 9);
    assert_eq!(run.work("b", 1), "b");
}
