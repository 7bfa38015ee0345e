//! The workload `answers`: tasks whose results are awaited, tasks that expire, and unique keys where the newest submit wins.

use super::retries::{call_idempotently, submit};
use super::{WorkloadContext, operation_request};
use crate::history::{ObservedTask, OperationKind, Request, TaskSpec, WorkerOperation};
use crate::session::Session;

const LEASE_S: i64 = 2;
const THINK_TIME_MS: u64 = 30;
/// Few keys, so that many submits meet a task that waits or is held.
const KEYS: u64 = 5;
/// How long somebody holds a task: meanwhile, newer ones come.
const WORK_MS: u64 = 300;

/// Works until the round's clients must stop.
pub async fn work(mut session: Session, desk: WorkloadContext) {
    while desk.has_time_left() {
        match session.random.below(100) {
            0..20 => {
                let expires_s = i64::from(session.chance(40));
                let task = TaskSpec {
                    keeps_result: true,
                    expires_s,
                    ..desk.task_with_uuid(&mut session, LEASE_S)
                };
                session.call(Request::Submit(task)).await;
            }
            20..45 => submit_replacing(&mut session, &desk).await,
            45..80 => claim(&mut session, &desk).await,
            _ => {
                if let Some(uuid) = desk.random_uuid(&mut session) {
                    session.call(Request::Wait { uuid }).await;
                }
            }
        }
        session.sleep_up_to(THINK_TIME_MS).await;
    }
}

async fn submit_replacing(session: &mut Session, desk: &WorkloadContext) {
    let task = TaskSpec {
        // Otherwise the other tasks would come first, and hardly any of these would be claimed.
        priority: 3,
        newest_key: format!("key-{}", session.random.below(KEYS)),
        keeps_result: true,
        ..desk.task_without_uuid(session, LEASE_S)
    };
    submit(session, desk, task).await;
}

async fn claim(session: &mut Session, desk: &WorkloadContext) {
    let claim = Request::Claim(desk.claim_request(session));
    let outcome = call_idempotently(session, claim).await;
    let Some(task) = outcome.task() else {
        return;
    };
    session.sleep_up_to(WORK_MS).await;
    let request = match session.random.below(100) {
        0..5 => return,
        5..20 => operation_request(task, OperationKind::Fail),
        20..25 => operation_request(task, OperationKind::Cancel),
        _ => complete_with_result(session, task),
    };
    call_idempotently(session, request).await;
}

/// A completion with a result of its own.
fn complete_with_result(session: &mut Session, task: &ObservedTask) -> Request {
    Request::Act(WorkerOperation {
        queue: task.queue.clone(),
        uuid: task.uuid.clone(),
        attempt: task.attempt,
        state: task.state.clone(),
        result: Some(session.unique_name()),
        report: None,
        handler: None,
        effect: None,
        deed: OperationKind::Complete { next: None },
    })
}
