//! Bugs in the inbox. Each task of the chat receives one message, and continues in a next task.

use super::history_builder::HistoryBuilder;
use super::{Bug, bug};
use crate::history::{
    ObservedStep, Request, Response, StepCall, StepRequest, StepResponse, StepTask, Suspension,
};

const CHAT: &str = "chat";

pub(super) const BUGS: [Bug; 4] = [
    bug(
        "a handover loses a message",
        |script| send_two_and_receive(script, &["a"]),
        "messages",
        &[41, 90],
    ),
    bug(
        "a message is received twice",
        |script| send_two_and_receive(script, &["a", "b", "b"]),
        "messages",
        &[61, 71],
    ),
    bug(
        "a handover reorders messages",
        |script| send_two_and_receive(script, &["b", "a"]),
        "messages",
        &[40, 41, 51, 61],
    ),
    bug(
        "a rejected message is received",
        |script| {
            script.failed(40, send("a"));
            run_task(script, 50, "a");
        },
        "messages",
        &[51],
    ),
];

fn request(uuid: &str, call: StepCall) -> Request {
    Request::Steps(StepRequest {
        queue: "steps".into(),
        uuid: uuid.into(),
        attempt: 1,
        call,
    })
}

fn response(task: Option<StepTask>, step: Option<ObservedStep>) -> Response {
    Response::Steps(StepResponse {
        tasks: Vec::from_iter(task),
        steps: Vec::from_iter(step),
        is_accepted: false,
    })
}

fn send(value: &str) -> Request {
    request("", StepCall::Send(CHAT.into(), value.into()))
}

fn send_two_and_receive(script: &mut HistoryBuilder, values: &[&str]) {
    script.ok(40, send("a"), response(None, None));
    script.ok(41, send("b"), response(None, None));
    for (call, value) in (50..).step_by(10).zip(values) {
        run_task(script, call, value);
    }
    script.ok(90, request("", StepCall::ListFinal), response(None, None));
}

fn run_task(script: &mut HistoryBuilder, call: u64, value: &str) {
    // The order of the uuids must not matter.
    let uuid = format!("task-{}", 100 - call);
    let task = StepTask {
        uuid: uuid.clone(),
        chat: Some(CHAT.into()),
        attempt: 1,
        ..StepTask::default()
    };
    script.ok(
        call,
        request("", StepCall::Claim),
        response(Some(task), None),
    );

    let receive = StepCall::Suspend(Suspension {
        names: vec!["turn".into()],
        receives: true,
        ..Suspension::default()
    });
    let message = ObservedStep {
        name: "turn".into(),
        value: value.into(),
        source: "message".into(),
        child: String::new(),
    };
    script.ok(
        call + 1,
        request(&uuid, receive),
        response(None, Some(message)),
    );
    script.unknown(call + 2, request(&uuid, StepCall::Continue(CHAT.into())));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::check;

    #[test]
    fn message_in_doubt_may_arrive_late_or_never() {
        for received in [&["a", "b"][..], &["a", "b", "late"]] {
            let mut script = HistoryBuilder::default();
            script.unknown(1, send("late"));
            send_two_and_receive(&mut script, received);
            assert_eq!(check(&script.build()).violations, []);
        }
    }
}
