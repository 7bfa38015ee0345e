//! Bugs that handler reports and effects reveal.

use super::history_builder::*;
use super::{Bug, bug};
use crate::history::{Handler, ObservedTask, OperationKind, Request, Response, TaskSpec};

/// All of them.
pub const BUGS: [Bug; 8] = [
    bug(
        "acknowledges effects and loses them",
        |script| {
            add_claimed_task(script);
            script.ok(42, finish(), Response::Done);
            read_effects(script, 0);
        },
        "effects",
        &[42, 46],
    ),
    bug(
        "applies the effects of a repeated call again",
        |script| {
            add_claimed_task(script);
            script.ok(42, finish(), Response::Done);
            script.ok_task(45, claim(), task_at("f", 1, 25));
            read_effects(script, 2);
        },
        "effects",
        &[42, 46],
    ),
    bug(
        "writes an effect's record without its task",
        |script| {
            add_claimed_task(script);
            script.unknown(42, finish());
            read_effects(script, 1);
        },
        "effects",
        &[42, 46],
    ),
    bug(
        "applies the effects of a rejected call",
        |script| {
            add_claimed_task(script);
            script.ok_task(42, finish(), None);
            script.ok_task(45, claim(), task_at("f", 1, 25));
            read_effects(script, 1);
        },
        "effects",
        &[42, 46],
    ),
    bug(
        "applies the effects of an outdated attempt",
        |script| {
            add_claimed_task(script);
            script.ok_task(42, claim(), task_at("e", 2, 24));
            script.unknown(43, finish());
            script.ok_task(45, claim(), task_at("f", 1, 25));
            read_effects(script, 1);
        },
        "linearizable",
        &[40, 41, 42, 43],
    ),
    bug(
        "ends an attempt without its effects",
        |script| {
            add_claimed_task(script);
            script.unknown(42, finish());
            script.ok_task(43, get("e"), completed_task("e", 1, 22));
            read_effects(script, 0);
        },
        "linearizable",
        &[40, 41, 42, 43],
    ),
    bug(
        "accepts a completion after the next attempt's confirmed start",
        |script| {
            add_reserved_attempt(script);
            let start = worker_operation("e", 2, OperationKind::Extend);
            script.ok_task(43, start, task_at("e", 2, 25));
            script.ok_task(44, reported_completion(None), completed_task("e", 2, 26));
        },
        "linearizable",
        &[43, 44],
    ),
    bug(
        "accepts a late completion without a report",
        |script| {
            add_reserved_attempt(script);
            script.ok_task(43, complete("e", 1, None), completed_task("e", 2, 25));
        },
        "acted after fencing",
        &[42, 43],
    ),
];

fn add_claimed_task(script: &mut HistoryBuilder) {
    script.ok_task(40, submit("e"), task_at("e", 0, 20));
    script.ok_task(41, claim(), task_at("e", 1, 21));
}

fn add_reserved_attempt(script: &mut HistoryBuilder) {
    add_claimed_task(script);
    let reserved = task_at("e", 2, 24).map(|task| ObservedTask {
        is_reserved: true,
        ..task
    });
    script.ok_task(42, claim(), reserved);
}

fn reported_completion(effect: Option<TaskSpec>) -> Request {
    let mut request = complete("e", 1, None);
    if let Request::Act(act) = &mut request {
        act.handler = Some(Handler::Ended { run_time_us: 1 });
        act.effect = effect.map(Box::new);
    }
    request
}

fn finish() -> Request {
    reported_completion(Some(TaskSpec {
        uuid: String::new(),
        ..task_spec("f")
    }))
}

fn read_effects(script: &mut HistoryBuilder, entries: usize) {
    let (queue, names) = (QUEUE.into(), vec![task_spec("f").payload; entries]);
    script.ok(46, Request::Effects { queue }, Response::Effects(names));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::check;

    #[test]
    fn repeated_late_completion_before_the_next_start_is_valid() {
        let mut script = valid_history();
        add_reserved_attempt(&mut script);
        script.ok(43, finish(), Response::Done);
        script.ok(44, finish(), Response::Done);
        script.ok_task(45, claim(), task_at("f", 1, 26));
        read_effects(&mut script, 1);
        script.ok_task(47, get("e"), completed_task("e", 2, 25));
        assert_eq!(check(&script.build()).violations, []);
    }
}
