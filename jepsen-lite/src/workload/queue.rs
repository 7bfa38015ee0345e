//! The workload `queue`: tasks by priority, in chains, through two states; claims that wait.

use super::{WorkloadContext, call_retrying_once, move_to_second_state, operation_request};
use crate::history::{Claim, ObservedTask, OperationKind, Request};
use crate::session::Session;

/// Long enough for a holder that hurries, and short enough that abandoned tasks come back during the run.
const LEASE_S: i64 = 2;
/// The longest rest after a call. It keeps the history small enough to read.
const THINK_TIME_MS: u64 = 20;
/// The longest wait of a claim.
const WAIT_MS: u64 = 1_000;

/// Works until the round's clients must stop.
pub async fn work(mut session: Session, desk: WorkloadContext) {
    while desk.has_time_left() {
        if session.chance(5) {
            session.next_node();
        }
        match session.random.below(100) {
            0..35 => {
                let task = desk.task_with_uuid(&mut session, LEASE_S);
                call_retrying_once(&mut session, Request::Submit(task)).await;
            }
            35..85 => claim(&mut session, &desk).await,
            85..98 => desk.read_random_task(&mut session).await,
            _ => desk.read_counts(&mut session).await,
        }
        session.sleep_up_to(THINK_TIME_MS).await;
    }
}

async fn claim(session: &mut Session, desk: &WorkloadContext) {
    let claim = desk.claim_request(session);
    let wait_ms = match session.chance(20) {
        true => i64::try_from(session.random.below(WAIT_MS)).unwrap_or_default(),
        false => 0,
    };
    let claim = Request::Claim(Claim { wait_ms, ..claim });
    let outcome = session.call(claim).await;
    let Some(task) = outcome.task() else {
        return;
    };
    let deed = match session.random.below(100) {
        // Abandons the task, which comes back by its timeout.
        0..4 => return,
        4..30 => move_to_second_state(task),
        30..38 => OperationKind::Cancel,
        38..46 => session.fail_or_release(),
        _ => random_completion(session, desk, task),
    };
    call_retrying_once(session, operation_request(task, deed)).await;
}

/// Some completions submit another task, so some chains go on for long.
fn random_completion(
    session: &mut Session,
    desk: &WorkloadContext,
    task: &ObservedTask,
) -> OperationKind {
    let next = session.chance(33).then(|| {
        let mut next = desk.task_with_uuid(session, LEASE_S);
        next.priority = task.priority;
        next
    });
    OperationKind::Complete { next }
}
