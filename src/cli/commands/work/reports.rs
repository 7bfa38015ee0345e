//! What the worker tells the server about a task's handler.

use std::time::Duration;

use crate::cli::flags::task_ref::TaskRef;
use crate::clock;
use crate::proto::v1alpha1::work_act::Act;
use crate::proto::v1alpha1::{ExtendTaskRequest, HandlerReport, HandlerState, Task};

/// A handler that runs for longer reports its start.
pub const RECEIPT_DELAY: Duration = Duration::from_millis(500);

/// `None` if the server takes no reports.
pub fn report(
    task: &Task,
    state: HandlerState,
    began_at: Option<Duration>,
) -> Option<HandlerReport> {
    let run_time = began_at.map_or(Duration::ZERO, |at| clock::monotonic().saturating_sub(at));
    task.reports_handler.then(|| HandlerReport {
        state: state.into(),
        run_time_us: run_time.as_micros() as i64,
        ..HandlerReport::default()
    })
}

pub fn heartbeat(
    task: &Task,
    lease: Duration,
    handler: Option<HandlerReport>,
    only_handler: bool,
) -> Act {
    Act::Extend(ExtendTaskRequest {
        timeout: lease.as_secs().cast_signed(),
        handler,
        only_handler,
        ..TaskRef::from(task).into()
    })
}

pub fn attach(outcome: &mut Act, report: Option<HandlerReport>) {
    match outcome {
        Act::Complete(complete) => complete.handler = report,
        Act::Update(update) => update.handler = report,
        Act::Fail(fail) => fail.handler = report,
        Act::Release(release) => release.handler = report,
        _ => {}
    }
}
