//! The workload `leases`: short leases on few tasks, and workers that pause beyond their lease and then still use it.

use std::time::{Duration, Instant};

use super::{WorkloadContext, move_to_second_state, operation_request};
use crate::history::{ObservedTask, OperationKind, Request};
use crate::session::Session;

/// The shortest possible lease.
const LEASE_S: i64 = 1;
const THINK_TIME_MS: u64 = 30;
/// How long a holder pauses: by then, some leases have ended, and some tasks have been claimed by others.
const SLEEP_MS: std::ops::Range<u64> = 600..4_000;

/// Works until the round's clients must stop.
pub async fn work(mut session: Session, desk: WorkloadContext) {
    let mut asleep: Vec<(Instant, ObservedTask)> = Vec::new();
    while desk.has_time_left() {
        let now = Instant::now();
        if let Some(at) = asleep.iter().position(|(moment, _)| *moment <= now) {
            let (_, task) = asleep.swap_remove(at);
            use_stale_lease(&mut session, &task).await;
        }
        if session.chance(10) {
            session.next_node();
        }
        match session.random.below(100) {
            0..8 => {
                let task = desk.task_with_uuid(&mut session, LEASE_S);
                session.call(Request::Submit(task)).await;
            }
            8..85 => {
                if let Some(task) = claim(&mut session, &desk).await {
                    let ms = SLEEP_MS.end - SLEEP_MS.start;
                    let ms = SLEEP_MS.start + session.random.below(ms);
                    asleep.push((Instant::now() + Duration::from_millis(ms), task));
                }
            }
            85..98 => desk.read_random_task(&mut session).await,
            _ => desk.read_counts(&mut session).await,
        }
        session.sleep_up_to(THINK_TIME_MS).await;
    }
}

/// Claims a task and acts in time, or returns the task for a pause.
async fn claim(session: &mut Session, desk: &WorkloadContext) -> Option<ObservedTask> {
    let claim = Request::Claim(desk.claim_request(session));
    let task = session.call(claim).await.task().cloned()?;
    let deed = match session.random.below(100) {
        0..40 => return Some(task),
        40..60 => {
            session
                .call(operation_request(&task, OperationKind::Extend))
                .await;
            return Some(task);
        }
        60..75 => session.fail_or_release(),
        75..85 => move_to_second_state(&task),
        85..90 => OperationKind::Cancel,
        _ => OperationKind::Complete { next: None },
    };
    session.call(operation_request(&task, deed)).await;
    None
}

/// Acts with a lease that may have ended, like a holder that was paused and doesn't know it.
async fn use_stale_lease(session: &mut Session, task: &ObservedTask) {
    let deed = match session.random.below(5) {
        0 => move_to_second_state(task),
        1 => OperationKind::Cancel,
        2 => session.fail_or_release(),
        3 => OperationKind::Extend,
        _ => OperationKind::Complete { next: None },
    };
    session.call(operation_request(task, deed)).await;
}
