//! Bugs revealed by the stages of a pipeline.

use super::history_builder::*;
use super::keyed_limits::{add_key_order, long_leased, submit_for_customer};
use super::{Bug, bug};
use crate::history::{Claim, Limit, ObservedTask, OperationKind, Request, Response, TaskSpec};

const FIRST: &str = "submitted";
const SECOND: &str = "second";

/// All of them.
pub const BUGS: [Bug; 6] = [
    bug(
        "exceeds a stage's concurrency",
        |script| {
            add_limited_stage(script, 0);
            script.ok_task(44, claim(), long_leased("f", 23));
        },
        "limits",
        &[40, 43, 44],
    ),
    bug(
        "takes a task that has moved on out of a stage's rate limit",
        |script| {
            add_limited_stage(script, 60);
            script.ok_task(44, move_on("e"), waiting_in_second("e", 23));
            script.ok_task(45, claim(), long_leased("f", 24));
        },
        "limits",
        &[40, 43, 45],
    ),
    bug(
        "applies a stage's limit to another stage",
        |script| {
            add_busy_first_stage(script);
            script.ok_task(46, claim_from_second(), None);
            script.ok_task(47, get("e"), waiting_in_second("e", 23));
        },
        "order",
        &[44, 46, 47],
    ),
    bug(
        "releases the ordering key when a task moves",
        |script| {
            add_moved_holder(script);
            script.ok_task(45, claim(), long_leased("f", 24));
        },
        "key order",
        &[43, 45],
    ),
    bug(
        "lets the tasks of a key run concurrently in different stages",
        |script| {
            add_moved_holder(script);
            script.ok_task(45, claim_from_second(), leased_in_second("e", 24));
            script.ok_task(46, claim(), long_leased("f", 25));
        },
        "key order",
        &[43, 46],
    ),
    bug(
        "retries a task without a retry policy immediately",
        |script| {
            add_failing_task(script);
            // A claim that has been waiting returns one step after the failure was sent.
            script.invoke(42, claim());
            script.invoke(43, worker_operation("e", 1, OperationKind::Fail));
            script.end_with_task(42, leased_task("e", 2, 22));
            script.end_with_task(43, waiting_task("e", 1, 22));
        },
        "backoff",
        &[42, 43],
    ),
];

/// The calls 40 to 43: the first stage has a limit of 1, which `e` uses while `f` waits.
fn add_limited_stage(script: &mut HistoryBuilder, per_s: i64) {
    let limit = Limit {
        name: "limit".into(),
        queues: vec![QUEUE.into()],
        stage: FIRST.into(),
        amount: 1,
        per_s,
        ..Limit::default()
    };
    script.ok(40, Request::SetStage(limit), Response::Queue);
    for (call, name) in [(41, "e"), (42, "f")] {
        let task = TaskSpec {
            lease_s: 60,
            ..task_spec(name)
        };
        script.ok_task(call, Request::Submit(task), task_at(name, 0, 21));
    }
    script.ok_task(43, claim(), long_leased("e", 22));
}

/// The calls 40 to 45: `e` waits in the second stage, while `f` has the only slot of the first.
fn add_busy_first_stage(script: &mut HistoryBuilder) {
    add_limited_stage(script, 0);
    script.ok_task(44, move_on("e"), waiting_in_second("e", 23));
    script.ok_task(45, claim(), long_leased("f", 24));
}

/// The calls 40 to 44: `e` and `f` have the same key, and `e` has moved to the second stage.
fn add_moved_holder(script: &mut HistoryBuilder) {
    add_key_order(script);
    script.ok_task(41, submit_for_customer("e"), task_at("e", 0, 21));
    script.ok_task(42, submit_for_customer("f"), task_at("f", 0, 21));
    script.ok_task(43, claim(), long_leased("e", 22));
    script.ok_task(44, move_on("e"), waiting_in_second("e", 23));
}

/// The calls 40 and 41: `e` is running, and has no retry policy.
fn add_failing_task(script: &mut HistoryBuilder) {
    let task = TaskSpec {
        has_default_backoff: true,
        lease_s: 60,
        ..task_spec("e")
    };
    script.ok_task(40, Request::Submit(task), task_at("e", 0, 20));
    script.ok_task(41, claim(), long_leased("e", 21));
}

fn move_on(name: &str) -> Request {
    let deed = OperationKind::Update {
        new_state: SECOND.into(),
        priority: 0,
    };
    worker_operation(name, 1, deed)
}

fn claim_from_second() -> Request {
    Request::Claim(Claim {
        queue: QUEUE.into(),
        state: SECOND.into(),
        ..Claim::default()
    })
}

fn waiting_in_second(name: &str, second: i64) -> Option<ObservedTask> {
    waiting_task(name, 1, second).map(|task| ObservedTask {
        state: SECOND.into(),
        auto_target_state: format!("{SECOND}-working"),
        ..task
    })
}

fn leased_in_second(name: &str, second: i64) -> Option<ObservedTask> {
    long_leased(name, second).map(|task| ObservedTask {
        state: format!("{SECOND}-working"),
        auto_target_state: SECOND.into(),
        attempt: 2,
        ..task
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::check;
    use crate::history::WorkerOperation;

    #[test]
    fn claims_from_another_stage_do_not_count_against_a_stage_limit() {
        let mut script = valid_history();
        add_busy_first_stage(&mut script);
        script.ok_task(46, claim_from_second(), leased_in_second("e", 25));
        assert_eq!(check(&script.build()).violations, []);
    }

    #[test]
    fn full_stage_may_return_no_task() {
        let mut script = valid_history();
        add_limited_stage(&mut script, 0);
        script.ok_task(44, claim(), None);
        script.ok_task(45, get("f"), task_at("f", 0, 21));
        assert_eq!(check(&script.build()).violations, []);
    }

    #[test]
    fn completion_in_a_later_stage_releases_the_key() {
        let mut script = valid_history();
        add_moved_holder(&mut script);
        script.ok_task(45, claim_from_second(), leased_in_second("e", 24));
        let Request::Act(act) = complete("e", 2, None) else {
            panic!("a completion is a worker operation");
        };
        let state = format!("{SECOND}-working");
        let completion = Request::Act(WorkerOperation { state, ..act });
        script.ok_task(46, completion, completed_task("e", 2, 25));
        script.ok_task(47, claim(), long_leased("f", 26));
        assert_eq!(check(&script.build()).violations, []);
    }

    #[test]
    fn failed_task_may_be_claimed_after_its_backoff() {
        let mut script = valid_history();
        add_failing_task(&mut script);
        let fail = worker_operation("e", 1, OperationKind::Fail);
        script.ok_task(42, fail, waiting_task("e", 1, 22));
        script.ok_task(43, claim(), leased_task("e", 2, 23));
        let verdict = check(&script.build());
        assert_eq!(verdict.violations, []);
        assert_eq!(verdict.checkers["backoff"].looked_at, 1);
    }
}
