//! The workload `limits`: customers and their users share limits across two queues. Workers use unary calls and streams to claim,
//! settle, pause limits, and let leases expire. One client continuously changes the limits, and deletes and recreates some.
//!
//! All usage must be released by the end, so the last tasks use each limit's full capacity.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::retries::call_idempotently;
use super::stream_worker::StreamWorker;
use super::{WAITING_STATES, WorkloadContext, operation_request, operation_with_report};
use crate::RunError;
use crate::history::{
    AttemptReport, Claim, Limit, ObservedTask, OperationKind, Outcome, Request, Response, TaskSpec,
    Units,
};
use crate::retry::{call_exactly_once, call_until_ok};
use crate::session::Session;

const LEASE_S: i64 = 2;
/// The lease of the last tasks, which are held until all of them are claimed.
const LONG_LEASE_S: i64 = 60;
const THINK_TIME_MS: u64 = 30;
/// How long somebody works on a task: sometimes for longer than its lease.
const WORK_MS: u64 = 400;
const SLOW_WORK_MS: u64 = 4_000;
/// How many tasks a worker holds at a time.
const MAX_HELD: usize = 4;
/// More tasks than a client submits while as many of its own may still wait: all must be taken out in the end.
const ORGS: u64 = 3;
const USERS: u64 = 2;
const UNIT: &str = "tokens";
/// The most that a task costs.
const MAX_COST: i64 = 5;
/// Longer than all units take to come back.
const RELEASE_WAIT: Duration = Duration::from_millis(4_500);

/// A limit of both queues.
struct LimitSpec {
    name: &'static str,
    by: &'static [&'static str],
    unit: &'static str,
    per_s: i64,
    /// Its usual amount.
    amount: i64,
    /// What the last tasks take.
    last: i64,
}

const LIMIT_SPECS: [LimitSpec; 6] = [
    limit_spec("all", &[], "", 0, 6, 6),
    limit_spec("org", &["org"], "", 0, 2, 2),
    limit_spec("user-tokens", &["org", "user"], UNIT, 0, 7, MAX_COST),
    limit_spec("org-pace", &["org"], "", 2, 14, 2),
    limit_spec("org-budget", &["org"], UNIT, 3, 50, 2 * MAX_COST),
    // It can only be paused.
    limit_spec("provider", &["org"], "", 0, 0, 0),
];

const fn limit_spec(
    name: &'static str,
    by: &'static [&'static str],
    unit: &'static str,
    per_s: i64,
    amount: i64,
    last: i64,
) -> LimitSpec {
    LimitSpec {
        name,
        by,
        unit,
        per_s,
        amount,
        last,
    }
}

impl LimitSpec {
    fn name(&self, queue: &str) -> String {
        format!("{queue}-{}", self.name)
    }

    fn to_limit(&self, queue: &str, amount: i64) -> Limit {
        Limit {
            name: self.name(queue),
            queues: queues(queue).into(),
            stage: String::new(),
            by: self.by.iter().map(|by| (*by).to_owned()).collect(),
            unit: self.unit.to_owned(),
            amount,
            per_s: self.per_s,
            amounts: Units::new(),
        }
    }
}

/// The queue with an order, and the one where customers take turns.
pub fn queues(queue: &str) -> [String; 2] {
    [queue.to_owned(), format!("{queue}-fair")]
}

/// Makes the limits, and says who is next.
pub async fn set_up(session: &mut Session, queue: &str) -> Result<(), RunError> {
    let [ordered, fair] = queues(queue);
    let order_by = vec!["org".to_owned(), "user".to_owned()];
    let ordered = Request::SetQueue {
        queue: ordered,
        order_by,
        fair_by: String::new(),
    };
    let fair = Request::SetQueue {
        queue: fair,
        order_by: Vec::new(),
        fair_by: "org".to_owned(),
    };
    call_until_ok(session, ordered).await?;
    call_until_ok(session, fair).await?;
    set_all(session, queue, |plan| plan.amount).await?;
    pause_one_key(session, queue).await
}

/// Starts the round with a pause, so that even a short run on a slow machine has one to check.
async fn pause_one_key(session: &mut Session, queue: &str) -> Result<(), RunError> {
    let task = TaskSpec {
        queue: queue.to_owned(),
        uuid: session.random.uuid().to_string(),
        payload: session.unique_name(),
        lease_s: LEASE_S,
        metadata: metadata(0, 0),
        ..TaskSpec::default()
    };
    call_exactly_once(session, Request::Submit(task)).await?;
    let claim = Request::Claim(claim_request(session, queue.to_owned()));
    if let Response::Task {
        task: Some(task), ..
    } = call_exactly_once(session, claim).await?
    {
        let mut report = AttemptReport::default();
        pause_provider(&mut report, queue);
        let fail = operation_with_report(&task, OperationKind::Fail, Some(report));
        call_idempotently(session, Request::Act(fail)).await;
    }
    Ok(())
}

fn pause_provider(report: &mut AttemptReport, queue: &str) {
    let provider = LIMIT_SPECS.iter().filter(|plan| plan.amount == 0);
    report.pause_limits = provider.map(|plan| plan.name(queue)).collect();
    report.retry_after_s = 1;
}

async fn set_all(
    session: &mut Session,
    queue: &str,
    amount: impl Fn(&LimitSpec) -> i64,
) -> Result<(), RunError> {
    for plan in &LIMIT_SPECS {
        let limit = plan.to_limit(queue, amount(plan));
        call_until_ok(session, Request::SetLimit(limit)).await?;
        let name = plan.name(queue);
        // While tasks are sorted by its keys, it holds nothing.
        while !matches!(
            call_until_ok(session, Request::Limits { name: name.clone() }).await?,
            Response::Limits { holds: true, .. }
        ) {
            session.sleep_up_to(THINK_TIME_MS).await;
        }
    }
    Ok(())
}

/// Gives all limits their usual amounts, so that each task fits.
pub async fn prepare_drain(session: &mut Session, queue: &str) -> Result<(), RunError> {
    for plan in LIMIT_SPECS.iter().filter(|plan| plan.by == ["org"]) {
        let amounts = (0..ORGS).map(|org| (format!("org-{org}"), -1)).collect();
        let limit = Limit {
            amounts,
            ..plan.to_limit(queue, plan.amount)
        };
        call_until_ok(session, Request::SetLimit(limit)).await?;
    }
    set_all(session, queue, |plan| plan.amount).await
}

/// Fills each limit to the brim, and removes them.
pub async fn finish(session: &mut Session, queue: &str) -> Result<(), RunError> {
    tokio::time::sleep(RELEASE_WAIT).await;
    set_all(session, queue, |plan| plan.last).await?;
    for (number, queue) in (0..ORGS * USERS).zip(queues(queue).iter().cycle()) {
        let task = TaskSpec {
            queue: queue.clone(),
            uuid: session.random.uuid().to_string(),
            payload: session.unique_name(),
            lease_s: LONG_LEASE_S,
            metadata: metadata(number / USERS, number % USERS),
            costs: [(UNIT.to_owned(), MAX_COST)].into(),
            ..TaskSpec::default()
        };
        call_exactly_once(session, Request::Submit(task)).await?;
    }
    let mut held = Vec::new();
    for queue in queues(queue) {
        loop {
            let claim = Request::Claim(claim_request(session, queue.clone()));
            // Without an answer, a task would be held until the next round.
            match call_exactly_once(session, claim).await? {
                Response::Task {
                    task: Some(task), ..
                } => held.push(task),
                _ => break,
            }
        }
    }
    for task in held {
        call_exactly_once(
            session,
            operation_request(&task, OperationKind::Complete { next: None }),
        )
        .await?;
    }
    for plan in &LIMIT_SPECS {
        let name = plan.name(queue);
        call_until_ok(session, Request::RemoveLimit { name }).await?;
    }
    Ok(())
}

fn claim_request(session: &Session, queue: String) -> Claim {
    Claim {
        queue,
        state: WAITING_STATES[0].to_owned(),
        worker: session.name.to_string(),
        ..Claim::default()
    }
}

fn metadata(org: u64, user: u64) -> BTreeMap<String, String> {
    let org = ("org".to_owned(), format!("org-{org}"));
    let user = ("user".to_owned(), format!("user-{user}"));
    [org, user].into()
}

/// Works until the round's clients must stop. The first client changes limits, too, and each second one works on a stream.
pub async fn work(session: Session, desk: WorkloadContext) {
    let number = session.client_number();
    let queues = queues(&desk.queue);
    let at = usize::from(number % 4 >= 2);
    let queue = queues.get(at).cloned().unwrap_or_default();
    match number % 2 {
        0 => work_on_stream(session, &desk, queue).await,
        _ => work_by_calls(session, &desk, number == 1).await,
    }
}

async fn work_by_calls(mut session: Session, desk: &WorkloadContext, is_operator: bool) {
    let mut held: Vec<(Instant, ObservedTask)> = Vec::new();
    while desk.has_time_left() {
        let now = Instant::now();
        while let Some(at) = held.iter().position(|(moment, _)| *moment <= now) {
            let (_, task) = held.swap_remove(at);
            if !session.chance(5) {
                let request = random_attempt_end(&mut session, &desk.queue, &task);
                call_idempotently(&mut session, request).await;
            }
        }
        match session.random.below(100) {
            0..25 => submit(&mut session, desk).await,
            25..85 if held.len() < MAX_HELD => {
                let queues = queues(&desk.queue);
                let queue = session.random.choose(&queues).cloned().unwrap_or_default();
                let claim = Request::Claim(claim_request(&session, queue));
                if let Some(task) = call_idempotently(&mut session, claim).await.task() {
                    let most = if session.chance(15) {
                        SLOW_WORK_MS
                    } else {
                        WORK_MS
                    };
                    let ms = session.random.below(most);
                    held.push((Instant::now() + Duration::from_millis(ms), task.clone()));
                }
            }
            85..95 if is_operator => change_limit(&mut session, &desk.queue).await,
            _ => desk.read_random_task(&mut session).await,
        }
        session.sleep_up_to(THINK_TIME_MS).await;
    }
}

async fn work_on_stream(session: Session, desk: &WorkloadContext, queue: String) {
    let claim = claim_request(&session, queue);
    let mut worker = StreamWorker::new(session, claim);
    while desk.has_time_left() {
        worker.maintain_stream().await;
        if worker.session.chance(20) {
            submit(&mut worker.session, desk).await;
        }
        worker.receive(Duration::from_millis(THINK_TIME_MS)).await;
        if worker.session.chance(60) {
            continue;
        }
        if let Some(task) = worker.next_task() {
            let request = random_attempt_end(&mut worker.session, &desk.queue, &task);
            let outcome = worker.perform(request).await;
            if matches!(outcome, Outcome::Fail(_) | Outcome::Unknown(_)) {
                worker.held.push(task);
            }
        }
    }
}

async fn submit(session: &mut Session, desk: &WorkloadContext) {
    let queues = queues(&desk.queue);
    let mut metadata = metadata(session.random.below(ORGS), session.random.below(USERS));
    // Nothing limits or orders tasks of nobody.
    if session.chance(5) {
        metadata.insert("user".to_owned(), String::new());
    }
    let cost = i64::try_from(session.random.below(MAX_COST.unsigned_abs() + 1));
    let task = TaskSpec {
        queue: session.random.choose(&queues).cloned().unwrap_or_default(),
        metadata,
        costs: [(UNIT.to_owned(), cost.unwrap_or_default())].into(),
        ..desk.task_with_uuid(session, LEASE_S)
    };
    call_idempotently(session, Request::Submit(task)).await;
}

/// Ends the attempt in one of all ways, and says what it did cost: sometimes more than the task had said.
fn random_attempt_end(session: &mut Session, queue: &str, task: &ObservedTask) -> Request {
    let used = i64::try_from(session.random.below(MAX_COST.unsigned_abs() + 2));
    let mut report = AttemptReport {
        used: [(UNIT.to_owned(), used.unwrap_or_default())].into(),
        ..AttemptReport::default()
    };
    let deed = match session.random.below(100) {
        0..10 => session.fail_or_release(),
        10..25 => {
            pause_provider(&mut report, queue);
            OperationKind::Fail
        }
        25..29 => OperationKind::Cancel,
        _ => OperationKind::Complete { next: None },
    };
    let report = (deed != OperationKind::Cancel && session.chance(80)).then_some(report);
    Request::Act(operation_with_report(task, deed, report))
}

/// Changes an amount, or removes a limit and makes it again.
async fn change_limit(session: &mut Session, queue: &str) {
    let Some(plan) = session
        .random
        .choose(&LIMIT_SPECS)
        .filter(|plan| plan.amount > 0)
    else {
        return;
    };
    let less = i64::try_from(session.random.below(plan.amount.unsigned_abs() / 2 + 1));
    let amount = plan.amount - less.unwrap_or_default();
    let mut limit = plan.to_limit(queue, amount);
    let name = limit.name.clone();
    match session.random.below(10) {
        0 => {
            call_idempotently(session, Request::RemoveLimit { name: name.clone() }).await;
            session.sleep_up_to(WORK_MS).await;
        }
        1..4 if plan.by == ["org"] => {
            let org = format!("org-{}", session.random.below(ORGS));
            let other = if session.chance(30) { -1 } else { amount + 1 };
            limit.amounts = [(org, other)].into();
        }
        _ => {}
    }
    call_idempotently(session, Request::SetLimit(limit)).await;
    session.call(Request::Limits { name }).await;
}
