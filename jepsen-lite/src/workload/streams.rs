//! The workload `streams`: workers whose streams repeatedly break and resume on another node.

use std::time::Duration;

use super::stream_worker::{StreamWorker, THINK_TIME_MS};
use super::{WAITING_STATES, WorkloadContext, handlers, move_to_second_state, operation_request};
use crate::history::{ObservedTask, OperationKind, Outcome, Request};
use crate::session::Session;

const LEASE_S: i64 = 2;

/// Works until the round's clients must stop. Every second client reports its handlers.
pub async fn work(mut session: Session, desk: WorkloadContext) {
    if session.client_number().is_multiple_of(2) {
        return handlers::work(session, desk).await;
    }
    let mut claim = desk.claim_request(&mut session);
    // Tasks reach the second state only through a worker of the first.
    if session.client_number() == 1 {
        WAITING_STATES[0].clone_into(&mut claim.state);
    }
    let mut worker = StreamWorker::new(session, claim);
    while desk.has_time_left() {
        worker.maintain_stream().await;
        match worker.session.random.below(100) {
            0..25 => {
                let task = desk.task_with_uuid(&mut worker.session, LEASE_S);
                worker.perform(Request::Submit(task)).await;
            }
            25..30 => desk.read_random_task(&mut worker.session).await,
            _ => {
                worker.receive(Duration::from_millis(THINK_TIME_MS)).await;
            }
        }
        if let Some(task) = worker.next_task() {
            let deed = choose_operation(&mut worker.session, &task, &desk);
            let keeps = deed == OperationKind::Extend;
            let outcome = worker.perform(operation_request(&task, deed)).await;
            // A task that the worker doesn't name any more would come again.
            if keeps || matches!(outcome, Outcome::Fail(_) | Outcome::Unknown(_)) {
                worker.held.push(task);
            }
        }
    }
}

fn choose_operation(
    session: &mut Session,
    task: &ObservedTask,
    desk: &WorkloadContext,
) -> OperationKind {
    match session.random.below(100) {
        0..15 => OperationKind::Extend,
        15..30 => move_to_second_state(task),
        30..40 => session.fail_or_release(),
        40..50 => OperationKind::Cancel,
        50..70 => {
            let next = desk.task_with_uuid(session, LEASE_S);
            OperationKind::Complete { next: Some(next) }
        }
        _ => OperationKind::Complete { next: None },
    }
}
