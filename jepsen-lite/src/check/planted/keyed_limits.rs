//! Bugs revealed by limits and per-key ordering.

use super::history_builder::*;
use super::{Bug, bug};
use crate::history::{
    AttemptReport, Limit, LimitUsage, ObservedTask, OperationKind, Request, Response, TaskSpec,
    Units, WorkerOperation,
};

/// All of them.
pub const BUGS: [Bug; 9] = [
    bug(
        "counts each queue separately",
        |script| {
            add_limit(script, "", 0);
            add_three_tasks(script);
            script.ok_task(44, claim_from("other"), leased_in_queue("other", "h", 22));
            script.ok_task(45, claim(), long_leased("e", 22));
        },
        "limits",
        &[40, 44, 45],
    ),
    bug(
        "releases a period's units too early",
        |script| {
            add_one_completed(script, "", 60);
            script.ok_task(46, claim(), long_leased("g", 24));
        },
        "limits",
        &[40, 44, 46],
    ),
    bug(
        "loses the usage that an attempt reported",
        |script| {
            add_one_completed(script, "tokens", 60);
            script.ok_task(46, claim(), long_leased("g", 24));
        },
        "limits",
        &[40, 44, 46],
    ),
    bug(
        "never releases a task's usage",
        |script| {
            add_one_completed(script, "", 0);
            script.ok_task(46, claim(), None);
            script.ok_task(47, get("g"), task_at("g", 0, 21));
            script.ok_task(
                48,
                get("h"),
                leased_in_queue("other", "h", 21).map(unclaimed),
            );
        },
        "limits leak",
        &[42, 46, 47],
    ),
    bug(
        "reports units that no task holds",
        |script| {
            add_limit(script, "", 0);
            let name = "limit".to_owned();
            let one = LimitUsage {
                limit: name.clone(),
                key: "acme".into(),
                reserved: 1,
                spent: 0,
            };
            let answer = Response::Limits {
                holds: true,
                uses: vec![one],
            };
            script.ok(41, Request::Limits { name }, answer);
        },
        "limits leak",
        &[41],
    ),
    bug(
        "ignores that a limit is paused",
        |script| {
            add_limit(script, "", 0);
            add_three_tasks(script);
            script.ok_task(44, claim(), long_leased("e", 22));
            script.ok_task(45, fail_and_pause("e"), waiting_task("e", 1, 23));
            script.ok_task(46, claim(), long_leased("g", 24));
        },
        "pauses",
        &[45, 46],
    ),
    bug(
        "delivers two tasks of a key concurrently",
        |script| {
            add_key_order(script);
            script.ok_task(41, submit_for_customer("e"), task_at("e", 0, 21));
            script.ok_task(42, submit_for_customer("g"), task_at("g", 0, 21));
            script.ok_task(43, claim(), long_leased("e", 22));
            script.ok_task(44, claim(), long_leased("g", 23));
            script.ok_task(45, complete("e", 1, None), completed_task("e", 1, 24));
        },
        "key order",
        &[43, 44],
    ),
    bug(
        "delivers the next task of a key while the first one is being retried",
        |script| {
            add_key_order(script);
            script.ok_task(41, submit_for_customer("e"), task_at("e", 0, 21));
            script.ok_task(42, submit_for_customer("g"), task_at("g", 0, 21));
            script.ok_task(43, claim(), long_leased("e", 22));
            script.ok_task(
                44,
                worker_operation("e", 1, OperationKind::Fail),
                waiting_task("e", 1, 23),
            );
            script.ok_task(45, claim(), long_leased("g", 24));
        },
        "key order",
        &[43, 45],
    ),
    bug(
        "lets a higher priority overtake a released task of its key",
        |script| {
            add_key_order(script);
            script.ok_task(41, submit_for_customer("e"), task_at("e", 0, 21));
            script.ok_task(42, claim(), long_leased("e", 22));
            let urgent = TaskSpec {
                priority: 9,
                metadata: [("org".into(), "acme".into())].into(),
                ..task_spec("g")
            };
            script.unknown(43, Request::Submit(urgent));
            script.unknown(44, worker_operation("e", 1, OperationKind::Release));
            let overtaking = task_at("g", 1, 24).map(|task| ObservedTask {
                priority: 9,
                ..task
            });
            script.ok_task(45, claim(), overtaking);
        },
        "key order",
        &[42, 45],
    ),
];

/// The call 40: each customer may have 1 unit.
pub fn add_limit(script: &mut HistoryBuilder, unit: &str, per_s: i64) {
    let limit = Limit {
        name: "limit".into(),
        queues: vec![QUEUE.into(), "other".into()],
        stage: String::new(),
        by: vec!["org".into()],
        unit: unit.into(),
        amount: 1,
        per_s,
        amounts: Units::new(),
    };
    let answer = Response::Limits {
        holds: true,
        uses: Vec::new(),
    };
    script.ok(40, Request::SetLimit(limit), answer);
}

/// The call 40: of the tasks of a customer, one at a time.
pub fn add_key_order(script: &mut HistoryBuilder) {
    let order = Request::SetQueue {
        queue: QUEUE.into(),
        order_by: vec!["org".into()],
        fair_by: String::new(),
    };
    script.ok(40, order, Response::Queue);
}

/// The calls 41 to 43: tasks of one customer in two queues, `h` in the other one.
pub fn add_three_tasks(script: &mut HistoryBuilder) {
    script.ok_task(41, submit_for_customer("e"), task_at("e", 0, 21));
    script.ok_task(42, submit_for_customer("g"), task_at("g", 0, 21));
    let Request::Submit(task) = submit_for_customer("h") else {
        return;
    };
    let task = TaskSpec {
        queue: "other".into(),
        ..task
    };
    let seen = leased_in_queue("other", "h", 21).map(unclaimed);
    script.ok_task(43, Request::Submit(task), seen);
}

/// The calls 40 to 45: a limit of 1 unit, and three tasks of a customer, the first of which is claimed and completed.
fn add_one_completed(script: &mut HistoryBuilder, unit: &str, per_s: i64) {
    add_limit(script, unit, per_s);
    add_three_tasks(script);
    script.ok_task(44, claim(), long_leased("e", 22));
    script.ok_task(45, complete("e", 1, None), completed_task("e", 1, 23));
}

/// A task of a customer, which costs 1 token.
pub fn submit_for_customer(name: &str) -> Request {
    Request::Submit(TaskSpec {
        metadata: [("org".into(), "acme".into())].into(),
        costs: [("tokens".into(), 1)].into(),
        lease_s: 60,
        ..task_spec(name)
    })
}

fn claim_from(queue: &str) -> Request {
    match claim() {
        Request::Claim(claim) => Request::Claim(crate::history::Claim {
            queue: queue.into(),
            ..claim
        }),
        other => other,
    }
}

/// The task in its first attempt, with a lease of a minute.
pub fn long_leased(name: &str, second: i64) -> Option<ObservedTask> {
    leased_task(name, 1, second).map(|task| ObservedTask {
        timeout_s: 60,
        ..task
    })
}

fn leased_in_queue(queue: &str, name: &str, second: i64) -> Option<ObservedTask> {
    long_leased(name, second).map(|task| ObservedTask {
        queue: queue.into(),
        ..task
    })
}

fn unclaimed(task: ObservedTask) -> ObservedTask {
    ObservedTask {
        attempt: 0,
        state: "submitted".into(),
        auto_target_state: "submitted-working".into(),
        timeout_s: 0,
        ..task
    }
}

/// Gives the task back, and pauses the limit for its customer.
fn fail_and_pause(name: &str) -> Request {
    let Request::Act(act) = worker_operation(name, 1, OperationKind::Fail) else {
        return claim();
    };
    let report = AttemptReport {
        pause_limits: vec!["limit".into()],
        retry_after_s: 60,
        ..AttemptReport::default()
    };
    Request::Act(WorkerOperation {
        report: Some(report),
        ..act
    })
}
