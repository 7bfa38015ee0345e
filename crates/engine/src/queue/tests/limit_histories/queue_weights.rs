//! The weights of a claim's queues.

use super::operations;
use super::scenario::{Scenario, limit, names, orgs};
use crate::proto::durable::{Claim, SetLimit, Submit};

fn claim(run: &mut Scenario, weights: [u64; 2], max_tasks: u32) -> String {
    let claim = Claim {
        queue_weights: names("a b").into_iter().zip(weights).collect(),
        ..operations::claim(names("a b c"), "submitted")
    };
    orgs(&run.claim_with(claim, max_tasks))
}

fn counts(claimed: &str) -> [usize; 3] {
    ["a", "b", "c"].map(|org| claimed.matches(org).count())
}

#[test]
fn every_round_is_proportional_for_single_and_batch_claims() {
    let mut run = Scenario::new("");
    for [a, b] in [[1, 1], [3, 1], [2, 6], [7, 5]] {
        for queue in ["c", "b", "a"] {
            run.submit(20, queue, queue, 0);
        }
        let (weights, round) = ([a as u64, b as u64], a + b + 1);
        let mut claimed: String = (0..round).map(|_| claim(&mut run, weights, 1)).collect();
        claimed += &claim(&mut run, weights, round as u32);
        for start in 0..=round {
            assert_eq!(counts(&claimed[start..start + round]), [a, b, 1]);
        }
    }
}

#[test]
fn blocked_queue_neither_delays_others_nor_saves_its_share() {
    let mut run = Scenario::new("");
    run.submit(20, "a", "a", 0);
    run.submit(20, "b", "b", 0);
    let of_a = |amount| SetLimit {
        queues: names("a"),
        ..limit(amount, 0)
    };
    run.set(of_a(1));
    assert_eq!(counts(&claim(&mut run, [3, 1], 10)), [1, 9, 0]);
    run.set(of_a(0));
    assert_eq!(counts(&claim(&mut run, [3, 1], 8)), [6, 2, 0]);
}

#[test]
fn weights_divide_a_shared_limit_and_keep_groups_fair() {
    let mut run = Scenario::new("a b");
    run.set(limit(10, 60));
    run.submit(10, "a", "a", 0);
    run.submit(10, "a", "c", 0);
    run.submit(10, "b", "b", 0);
    assert_eq!(counts(&claim(&mut run, [4, 1], 30)), [4, 2, 4]);
}

#[test]
fn weights_override_priorities_from_version_6() {
    for (version, expected) in [(5, "baaa"), (6, "aaba")] {
        let mut run = Scenario::at_version("", version);
        run.submit(3, "a", "a", 0);
        let urgent = Submit {
            priority: 9,
            ..run.task("b", "b", 0)
        };
        run.both.submit_all([urgent]);
        assert_eq!(claim(&mut run, [3, 1], 4), expected);
    }
}
