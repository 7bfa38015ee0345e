//! Bugs in durable steps. Each history concerns one name of one task.

use super::history_builder::HistoryBuilder;
use super::{Bug, bug};
use crate::history::{
    ObservedStep, Request, Response, StepCall, StepRequest, StepResponse, StepTask, Suspension,
};

const PARENT: &str = "parent";
const NAME: &str = "name";

pub(super) const BUGS: [Bug; 19] = [
    bug(
        "a saved step is missing from a read",
        |script| {
            save(script, 40, "1");
            read(script, 41, &[]);
        },
        "saved steps",
        &[40, 41],
    ),
    bug(
        "a saved step is overwritten",
        |script| {
            save(script, 40, "1");
            save(script, 41, "2");
        },
        "saved steps",
        &[40, 41],
    ),
    bug(
        "a live task's step loses its value",
        |script| {
            save(script, 40, "1");
            read(script, 41, &[step("worker", "")]);
        },
        "saved steps",
        &[40, 41],
    ),
    bug(
        "a claim doesn't count a saved step",
        |script| {
            save(script, 40, "1");
            tasks(script, 41, StepCall::Claim, &[parent(2)]);
        },
        "saved steps",
        &[40, 41],
    ),
    bug(
        "a superseded attempt saves a step",
        |script| {
            tasks(script, 40, StepCall::Claim, &[parent(2)]);
            save(script, 41, "1");
        },
        "saved steps",
        &[40, 41],
    ),
    bug(
        "an accepted signal is lost",
        |script| {
            signal(script, 40, step("signal", "yes"), true);
            read(script, 41, &[]);
        },
        "signals",
        &[40, 41],
    ),
    bug(
        "a late signal is reported as accepted",
        |script| {
            suspend(script, 40, 1, false);
            signal(script, 41, step("timeout", ""), true);
        },
        "signals",
        &[41],
    ),
    bug(
        "a rejected signal takes effect",
        |script| {
            script.failed(40, request(0, yes()));
            read(script, 41, &[step("signal", "yes")]);
        },
        "signals",
        &[41],
    ),
    bug(
        "a timeout replaces a signal",
        |script| {
            suspend(script, 40, 1, false);
            signal(script, 41, step("signal", "yes"), true);
            read(script, 42, &[step("timeout", "")]);
        },
        "signal or timeout",
        &[41, 42],
    ),
    bug(
        "a signal replaces a timeout",
        |script| {
            suspend(script, 40, 1, false);
            read(script, 41, &[step("timeout", "")]);
            signal(script, 42, step("signal", "yes"), true);
        },
        "signal or timeout",
        &[41, 42],
    ),
    bug(
        "a wait times out early",
        |script| {
            suspend(script, 40, 60, false);
            read(script, 41, &[step("timeout", "")]);
        },
        "signal or timeout",
        &[40, 41],
    ),
    bug(
        "a name has two children",
        |script| {
            suspend(script, 40, 0, true);
            tasks(script, 41, StepCall::ListFinal, &[child("c"), child("d")]);
        },
        "children",
        &[41],
    ),
    bug(
        "a suspension submits no child",
        |script| {
            suspend(script, 40, 0, true);
            tasks(script, 41, StepCall::ListFinal, &[]);
        },
        "children",
        &[40, 41],
    ),
    bug(
        "a parent gets another task's result",
        |script| {
            suspend(script, 40, 0, true);
            read(script, 41, &[step("child", "d")]);
            tasks(script, 42, StepCall::ListFinal, &[child("c")]);
        },
        "children",
        &[41, 42],
    ),
    bug(
        "a signal doesn't resume its task",
        |script| {
            suspend(script, 40, 0, false);
            signal(script, 41, step("signal", "yes"), true);
            tasks(script, 42, StepCall::Inspect, &[asleep()]);
        },
        "wake-ups",
        &[40, 41, 42],
    ),
    bug(
        "a task suspends after its signal",
        |script| {
            signal(script, 40, step("signal", "yes"), true);
            suspend(script, 41, 0, false);
        },
        "wake-ups",
        &[40, 41],
    ),
    bug(
        "a wait never times out",
        |script| {
            suspend(script, 40, 1, false);
            tasks(script, 41, StepCall::ListFinal, &[asleep()]);
        },
        "wake-ups",
        &[41],
    ),
    bug(
        "a task resumes without a value",
        |script| {
            suspend(script, 40, 0, false);
            read(script, 41, &[]);
        },
        "wake-ups",
        &[40, 41],
    ),
    bug(
        "a task with steps is lost",
        |script| {
            tasks(script, 40, StepCall::Start, &[]);
            tasks(script, 41, StepCall::ListFinal, &[]);
        },
        "wake-ups",
        &[40, 41],
    ),
];

fn request(attempt: i64, call: StepCall) -> Request {
    Request::Steps(StepRequest {
        queue: "steps".into(),
        uuid: PARENT.into(),
        attempt,
        call,
    })
}

fn response(steps: &[ObservedStep], is_accepted: bool) -> Response {
    Response::Steps(StepResponse {
        tasks: Vec::new(),
        steps: steps.into(),
        is_accepted,
    })
}

fn step(source: &str, value: &str) -> ObservedStep {
    ObservedStep {
        name: NAME.into(),
        value: value.into(),
        source: source.into(),
        child: if source == "child" { value } else { "" }.into(),
    }
}

fn parent(attempt: i64) -> StepTask {
    StepTask {
        uuid: PARENT.into(),
        attempt,
        ..StepTask::default()
    }
}

fn asleep() -> StepTask {
    StepTask {
        is_suspended: true,
        ..parent(1)
    }
}

fn child(uuid: &str) -> StepTask {
    StepTask {
        uuid: uuid.into(),
        parent: Some((PARENT.into(), NAME.into())),
        is_archived: true,
        ..StepTask::default()
    }
}

fn yes() -> StepCall {
    StepCall::Signal(NAME.into(), "yes".into())
}

fn save(script: &mut HistoryBuilder, call: u64, value: &str) {
    let save = request(1, StepCall::Save(NAME.into(), value.into()));
    script.ok(call, save, response(&[step("worker", value)], false));
}

/// A read by the second attempt.
fn read(script: &mut HistoryBuilder, call: u64, steps: &[ObservedStep]) {
    script.ok(call, request(2, StepCall::Read), response(steps, false));
}

fn signal(script: &mut HistoryBuilder, call: u64, stored: ObservedStep, is_accepted: bool) {
    script.ok(call, request(0, yes()), response(&[stored], is_accepted));
}

fn suspend(script: &mut HistoryBuilder, call: u64, timeout_s: i64, has_children: bool) {
    let wait = Suspension {
        names: vec![NAME.into()],
        needs_all: false,
        timeout_s,
        has_children,
        receives: false,
    };
    script.ok(
        call,
        request(1, StepCall::Suspend(wait)),
        response(&[], true),
    );
}

fn tasks(script: &mut HistoryBuilder, call: u64, kind: StepCall, tasks: &[StepTask]) {
    let response = StepResponse {
        tasks: tasks.into(),
        ..StepResponse::default()
    };
    script.ok(call, request(0, kind), Response::Steps(response));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::check;

    #[test]
    fn signal_in_doubt_may_win_or_lose() {
        for winner in [step("signal", "yes"), step("timeout", "")] {
            let mut script = HistoryBuilder::default();
            suspend(&mut script, 1, 1, false);
            script.unknown(2, request(0, yes()));
            tasks(&mut script, 3, StepCall::Inspect, &[asleep()]);
            let archived = step(&winner.source, "");
            read(&mut script, 4, &[winner]);
            script.unknown(5, request(2, StepCall::Complete));
            read(&mut script, 6, &[archived]);
            assert_eq!(check(&script.build()).violations, []);
        }
    }

    #[test]
    fn totals_must_count_tasks_with_steps_exactly() {
        for counted in 0..3 {
            let mut script = HistoryBuilder::default();
            tasks(&mut script, 1, StepCall::Start, &[]);
            tasks(&mut script, 2, StepCall::Complete, &[]);
            script.totals(3, [0, counted, counted]);
            let finished = StepTask {
                is_archived: true,
                ..parent(1)
            };
            tasks(&mut script, 4, StepCall::ListFinal, &[finished]);
            assert_eq!(check(&script.build()).is_valid(), counted == 1);
        }
    }
}
