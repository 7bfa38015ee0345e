//! The workload `stages`: an ordered pipeline whose first stage has a concurrency limit and a rate limit.
//!
//! Tasks with a key wait for the server's default backoff after a failure. The others are retried immediately and wait for no key,
//! so every claim from the second stage must find them, however busy the first stage is.

use std::time::{Duration, Instant};

use super::retries::call_idempotently;
use super::{WAITING_STATES, WorkloadContext, move_to_second_state, operation_request};
use crate::RunError;
use crate::history::{Limit, ObservedTask, OperationKind, Outcome, Request, Response};
use crate::retry::{call_exactly_once, call_until_ok};
use crate::session::Session;

const LEASE_S: i64 = 2;
const THINK_TIME_MS: u64 = 50;
/// Varies enough for each of the two limits to be reached.
const WORK_MS: u64 = 600;
const MAX_IN_FLIGHT: i64 = 2;
const CLAIMS_PER_S: i64 = 5;
const ORDER_BY: &str = "order";
const KEYS: u64 = 4;
/// A larger backlog would take long to drain through the rate limit.
const MAX_LIVE_TASKS: i64 = 15;
/// Later attempts don't fail, because their backoff would prolong the drain.
const LAST_FAILING_ATTEMPT: i64 = 3;

/// The first stage's settings, as the limits that store them.
fn limits(queue: &str) -> [Limit; 2] {
    let stage = WAITING_STATES[0];
    let settings = [
        ("concurrency", MAX_IN_FLIGHT, 0),
        ("rate-limit", CLAIMS_PER_S, 1),
    ];
    settings.map(|(setting, amount, per_s)| Limit {
        name: format!("{queue}-{stage}-{setting}"),
        queues: vec![queue.to_owned()],
        stage: stage.to_owned(),
        amount,
        per_s,
        ..Limit::default()
    })
}

/// Limits the first stage, which also waits for the cluster version, and orders the queue.
pub async fn set_up(session: &mut Session, queue: &str) -> Result<(), RunError> {
    for limit in limits(queue) {
        call_exactly_once(session, Request::SetStage(limit)).await?;
    }
    let order = Request::SetQueue {
        queue: queue.to_owned(),
        order_by: vec![ORDER_BY.to_owned()],
        fair_by: String::new(),
    };
    call_exactly_once(session, order).await.map(drop)
}

/// Reads the usage of the limits, which must hold no slot now, and removes them.
pub async fn finish(session: &mut Session, queue: &str) -> Result<(), RunError> {
    for Limit { name, .. } in limits(queue) {
        call_until_ok(session, Request::Limits { name: name.clone() }).await?;
        call_exactly_once(session, Request::RemoveLimit { name }).await?;
    }
    Ok(())
}

/// Works until the round's clients must stop.
pub async fn work(mut session: Session, desk: WorkloadContext) {
    let mut held: Vec<(Instant, ObservedTask)> = Vec::new();
    while desk.has_time_left() {
        while let Some(at) = held.iter().position(|(due, _)| *due <= Instant::now()) {
            let (_, task) = held.swap_remove(at);
            if let Some(deed) = random_attempt_end(&mut session, &task) {
                call_idempotently(&mut session, operation_request(&task, deed)).await;
            }
        }
        match session.random.below(100) {
            0..25 => submit(&mut session, &desk).await,
            25..85 => {
                let claim = Request::Claim(desk.claim_request(&mut session));
                if let Some(task) = call_idempotently(&mut session, claim).await.task() {
                    let work = Duration::from_millis(session.random.below(WORK_MS));
                    held.push((Instant::now() + work, task.clone()));
                }
            }
            _ => desk.read_random_task(&mut session).await,
        }
        session.sleep_up_to(THINK_TIME_MS).await;
    }
}

async fn submit(session: &mut Session, desk: &WorkloadContext) {
    let queue = desk.queue.clone();
    let counts = session.call(Request::States { queue }).await;
    if !matches!(counts, Outcome::Ok(Response::States { count, .. }) if count < MAX_LIVE_TASKS) {
        return;
    }
    let mut task = desk.task_with_uuid(session, LEASE_S);
    if session.chance(60) {
        let key = session.random.below(KEYS).to_string();
        task.metadata.insert(ORDER_BY.to_owned(), key);
        task.has_default_backoff = true;
    }
    // A submit that stays in doubt would keep the round's limits from being checked for leaks.
    drop(call_exactly_once(session, Request::Submit(task)).await);
}

/// `None` lets the lease expire.
fn random_attempt_end(session: &mut Session, task: &ObservedTask) -> Option<OperationKind> {
    Some(match session.random.below(100) {
        0..3 => return None,
        3..25 if task.attempt <= LAST_FAILING_ATTEMPT => OperationKind::Fail,
        25..30 => OperationKind::Release,
        30..34 => OperationKind::Cancel,
        _ if task.auto_target_state == WAITING_STATES[0] => move_to_second_state(task),
        _ => OperationKind::Complete { next: None },
    })
}
