//! The workload `limits`: customers and their users share limits over two queues, while workers by calls and on streams claim, settle, pause
//! limits, and let leases time out. One client changes the limits all the time, and removes some and makes them again.
//!
//! In the end, all that was taken must be there again: so the last tasks fill each limit to the brim.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::retries::surely;
use super::streams::Worker;
use super::{Desk, WAITING, act, reported};
use crate::Failed;
use crate::drain::{certain, once};
use crate::history::{
    Answer, Claim, Deed, Limit, Outcome, Report, Request, Seen, Submitted, Units,
};
use crate::session::Session;

const LEASE_S: i64 = 2;
/// The lease of the last tasks, which are held until all of them are claimed.
const LONG_LEASE_S: i64 = 60;
const REST_MS: u64 = 30;
/// How long somebody works on a task: sometimes for longer than its lease.
const WORK_MS: u64 = 400;
const LATE_MS: u64 = 4_000;
/// How many tasks a worker holds at a time.
const MOST_HELD: usize = 4;
/// More tasks than a client submits while as many of its own may still wait: all must be taken out in the end.
const ORGS: u64 = 3;
const USERS: u64 = 2;
const UNIT: &str = "tokens";
/// The most that a task costs.
const MOST_COST: i64 = 5;
/// Longer than all units take to come back.
const REST_AT_THE_END: Duration = Duration::from_millis(4_500);

/// A limit of both queues.
struct Plan {
    name: &'static str,
    by: &'static [&'static str],
    unit: &'static str,
    per_s: i64,
    /// Its usual amount.
    amount: i64,
    /// What the last tasks take.
    last: i64,
}

const PLANS: [Plan; 6] = [
    plan("all", &[], "", 0, 6, 6),
    plan("org", &["org"], "", 0, 2, 2),
    plan("user-tokens", &["org", "user"], UNIT, 0, 7, MOST_COST),
    plan("org-pace", &["org"], "", 2, 14, 2),
    plan("org-budget", &["org"], UNIT, 3, 50, 2 * MOST_COST),
    // It can only be paused.
    plan("provider", &["org"], "", 0, 0, 0),
];

const fn plan(
    name: &'static str,
    by: &'static [&'static str],
    unit: &'static str,
    per_s: i64,
    amount: i64,
    last: i64,
) -> Plan {
    Plan {
        name,
        by,
        unit,
        per_s,
        amount,
        last,
    }
}

impl Plan {
    fn name(&self, queue: &str) -> String {
        format!("{queue}-{}", self.name)
    }

    fn limit(&self, queue: &str, amount: i64) -> Limit {
        Limit {
            name: self.name(queue),
            queues: queues(queue).into(),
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
pub async fn begin(session: &mut Session, queue: &str) -> Result<(), Failed> {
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
    certain(session, ordered).await?;
    certain(session, fair).await?;
    set_all(session, queue, |plan| plan.amount).await
}

async fn set_all(
    session: &mut Session,
    queue: &str,
    amount: impl Fn(&Plan) -> i64,
) -> Result<(), Failed> {
    for plan in &PLANS {
        let limit = plan.limit(queue, amount(plan));
        certain(session, Request::SetLimit(limit)).await?;
        let name = plan.name(queue);
        // While tasks are sorted by its keys, it holds nothing.
        while !matches!(
            certain(session, Request::Limits { name: name.clone() }).await?,
            Answer::Limits { holds: true, .. }
        ) {
            session.rest(REST_MS).await;
        }
    }
    Ok(())
}

/// Gives all limits their usual amounts, so that each task fits.
pub async fn calm(session: &mut Session, queue: &str) -> Result<(), Failed> {
    for plan in PLANS.iter().filter(|plan| plan.by == ["org"]) {
        let amounts = (0..ORGS).map(|org| (format!("org-{org}"), -1)).collect();
        let limit = Limit {
            amounts,
            ..plan.limit(queue, plan.amount)
        };
        certain(session, Request::SetLimit(limit)).await?;
    }
    set_all(session, queue, |plan| plan.amount).await
}

/// Fills each limit to the brim, and removes them.
pub async fn end(session: &mut Session, queue: &str) -> Result<(), Failed> {
    tokio::time::sleep(REST_AT_THE_END).await;
    set_all(session, queue, |plan| plan.last).await?;
    for (number, queue) in (0..ORGS * USERS).zip(queues(queue).iter().cycle()) {
        let task = Submitted {
            queue: queue.clone(),
            uuid: session.random.uuid().to_string(),
            payload: session.unique_name(),
            lease_s: LONG_LEASE_S,
            metadata: metadata(number / USERS, number % USERS),
            costs: [(UNIT.to_owned(), MOST_COST)].into(),
            ..Submitted::default()
        };
        once(session, Request::Submit(task)).await?;
    }
    let mut held = Vec::new();
    for queue in queues(queue) {
        loop {
            let claim = Request::Claim(claim(session, queue.clone()));
            // Without an answer, a task would be held until the next round.
            match once(session, claim).await? {
                Answer::Task {
                    task: Some(task), ..
                } => held.push(task),
                _ => break,
            }
        }
    }
    for task in held {
        once(session, act(&task, Deed::Complete { next: None })).await?;
    }
    for plan in &PLANS {
        let name = plan.name(queue);
        certain(session, Request::RemoveLimit { name }).await?;
    }
    Ok(())
}

fn claim(session: &Session, queue: String) -> Claim {
    Claim {
        queue,
        state: WAITING[0].to_owned(),
        worker: session.name.to_string(),
        wait_ms: 0,
    }
}

fn metadata(org: u64, user: u64) -> BTreeMap<String, String> {
    let org = ("org".to_owned(), format!("org-{org}"));
    let user = ("user".to_owned(), format!("user-{user}"));
    [org, user].into()
}

/// Works until the round's clients must stop. The first client changes limits, too, and each second one works on a stream.
pub async fn work(session: Session, desk: Desk) {
    let number = session.name.rsplit('.').next();
    let number: u64 = number.and_then(|number| number.parse().ok()).unwrap_or(0);
    let queues = queues(&desk.queue);
    let at = usize::from(number % 4 >= 2);
    let queue = queues.get(at).cloned().unwrap_or_default();
    match number % 2 {
        0 => on_stream(session, &desk, queue).await,
        _ => by_calls(session, &desk, number == 1).await,
    }
}

async fn by_calls(mut session: Session, desk: &Desk, is_operator: bool) {
    let mut held: Vec<(Instant, Seen)> = Vec::new();
    while desk.is_open() {
        let now = Instant::now();
        while let Some(at) = held.iter().position(|(moment, _)| *moment <= now) {
            let (_, task) = held.swap_remove(at);
            if !session.chance(5) {
                let request = settle(&mut session, &desk.queue, &task);
                surely(&mut session, request).await;
            }
        }
        match session.random.below(100) {
            0..25 => submit(&mut session, desk).await,
            25..85 if held.len() < MOST_HELD => {
                let queues = queues(&desk.queue);
                let queue = session.random.one_of(&queues).cloned().unwrap_or_default();
                let claim = Request::Claim(claim(&session, queue));
                if let Some(task) = surely(&mut session, claim).await.task() {
                    let most = if session.chance(15) { LATE_MS } else { WORK_MS };
                    let ms = session.random.below(most);
                    held.push((Instant::now() + Duration::from_millis(ms), task.clone()));
                }
            }
            85..95 if is_operator => change(&mut session, &desk.queue).await,
            _ => desk.look(&mut session).await,
        }
        session.rest(REST_MS).await;
    }
}

async fn on_stream(session: Session, desk: &Desk, queue: String) {
    let claim = claim(&session, queue);
    let mut worker = Worker::new(session, claim);
    while desk.is_open() {
        worker.go_on().await;
        if worker.session.chance(20) {
            submit(&mut worker.session, desk).await;
        }
        worker.listen(Duration::from_millis(REST_MS)).await;
        if worker.session.chance(60) {
            continue;
        }
        if let Some(task) = worker.next_task() {
            let request = settle(&mut worker.session, &desk.queue, &task);
            let outcome = worker.act(request).await;
            if matches!(outcome, Outcome::Fail(_) | Outcome::Unknown(_)) {
                worker.held.push(task);
            }
        }
    }
}

async fn submit(session: &mut Session, desk: &Desk) {
    let queues = queues(&desk.queue);
    let mut metadata = metadata(session.random.below(ORGS), session.random.below(USERS));
    // Nothing limits or orders tasks of nobody.
    if session.chance(5) {
        metadata.insert("user".to_owned(), String::new());
    }
    let cost = i64::try_from(session.random.below(MOST_COST.unsigned_abs() + 1));
    let task = Submitted {
        queue: session.random.one_of(&queues).cloned().unwrap_or_default(),
        metadata,
        costs: [(UNIT.to_owned(), cost.unwrap_or_default())].into(),
        ..desk.task(session, LEASE_S)
    };
    surely(session, Request::Submit(task)).await;
}

/// Ends the attempt in one of all ways, and says what it did cost: sometimes more than the task had said.
fn settle(session: &mut Session, queue: &str, task: &Seen) -> Request {
    let used = i64::try_from(session.random.below(MOST_COST.unsigned_abs() + 2));
    let mut report = Report {
        used: [(UNIT.to_owned(), used.unwrap_or_default())].into(),
        ..Report::default()
    };
    let deed = match session.random.below(100) {
        0..10 => Deed::Fail,
        // Often enough that a ten-second run on a slow machine has a pause to check.
        10..25 => {
            let provider = PLANS.iter().filter(|plan| plan.amount == 0);
            report.pause_limits = provider.map(|plan| plan.name(queue)).collect();
            report.retry_after_s = 1;
            Deed::Fail
        }
        25..29 => Deed::Cancel,
        _ => Deed::Complete { next: None },
    };
    let report = (deed != Deed::Cancel && session.chance(80)).then_some(report);
    Request::Act(reported(task, deed, report))
}

/// Changes an amount, or removes a limit and makes it again.
async fn change(session: &mut Session, queue: &str) {
    let Some(plan) = session.random.one_of(&PLANS).filter(|plan| plan.amount > 0) else {
        return;
    };
    let less = i64::try_from(session.random.below(plan.amount.unsigned_abs() / 2 + 1));
    let amount = plan.amount - less.unwrap_or_default();
    let mut limit = plan.limit(queue, amount);
    let name = limit.name.clone();
    match session.random.below(10) {
        0 => {
            surely(session, Request::RemoveLimit { name: name.clone() }).await;
            session.rest(WORK_MS).await;
        }
        1..4 if plan.by == ["org"] => {
            let org = format!("org-{}", session.random.below(ORGS));
            let other = if session.chance(30) { -1 } else { amount + 1 };
            limit.amounts = [(org, other)].into();
        }
        _ => {}
    }
    surely(session, Request::SetLimit(limit)).await;
    session.call(Request::Limits { name }).await;
}
