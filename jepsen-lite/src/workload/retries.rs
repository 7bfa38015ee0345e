//! The workload `retries`: every change has an idempotency key and is repeated, whether or not its outcome is known, on another
//! node and on two nodes concurrently.

use super::{WorkloadContext, move_to_second_state, operation_request, retry_until_known};
use crate::history::{OperationKind, Outcome, Request, TaskSpec};
use crate::session::Session;

const LEASE_S: i64 = 2;
const THINK_TIME_MS: u64 = 30;

/// Works until the round's clients must stop.
pub async fn work(mut session: Session, desk: WorkloadContext) {
    while desk.has_time_left() {
        match session.random.below(100) {
            0..30 => {
                // Without a uuid, only the key distinguishes a retry from another submit.
                let task = desk.task_without_uuid(&mut session, LEASE_S);
                submit(&mut session, &desk, task).await;
            }
            30..85 => claim(&mut session, &desk).await,
            85..98 => desk.read_random_task(&mut session).await,
            _ => desk.read_counts(&mut session).await,
        }
        session.sleep_up_to(THINK_TIME_MS).await;
    }
}

pub(super) async fn submit(session: &mut Session, desk: &WorkloadContext, task: TaskSpec) {
    let outcome = call_idempotently(session, Request::Submit(task)).await;
    if let Some(task) = outcome.task() {
        desk.track_task(&task.uuid);
    }
}

async fn claim(session: &mut Session, desk: &WorkloadContext) {
    let claim = Request::Claim(desk.claim_request(session));
    let outcome = call_idempotently(session, claim).await;
    let Some(task) = outcome.task() else {
        return;
    };
    let deed = match session.random.below(100) {
        0..5 => return,
        5..25 => move_to_second_state(task),
        25..35 => session.fail_or_release(),
        35..45 => OperationKind::Cancel,
        45..55 => OperationKind::Extend,
        at => {
            let next = (at < 75).then(|| desk.task_without_uuid(session, LEASE_S));
            OperationKind::Complete { next }
        }
    };
    call_idempotently(session, operation_request(task, deed)).await;
}

/// Retries until the outcome is known, and sometimes once more.
pub(super) async fn call_idempotently(session: &mut Session, request: Request) -> Outcome {
    let key = session.unique_name();
    if session.chance(15) {
        let [first, second] = session.call_two_nodes(&request, &key).await;
        for outcome in [first, second] {
            if outcome.is_known() && !matches!(outcome, Outcome::Fail(_)) {
                return outcome;
            }
        }
    }
    let outcome = retry_until_known(session, &request, &key).await;
    if session.chance(25) {
        session.next_node();
        session.call_with_key(&request, Some(&key)).await;
    }
    outcome
}
