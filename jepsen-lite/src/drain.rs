//! The end of a round: all live tasks are claimed and completed through each node, then everything is counted and checked.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::{join_all, try_join_all};
use parking_lot::Mutex;

use crate::Failed;
use crate::history::{Answer, Claim, Deed, Operation, Outcome, Request, Seen, When};
use crate::session::Session;
use crate::workload::{WAITING, act};

/// How long a healthy cluster may take to become empty, or to answer one call.
const PATIENCE: Duration = Duration::from_secs(60);
const AGAIN: Duration = Duration::from_millis(50);

/// Claims and completes all live tasks. Gives up after a while without progress: then the totals show that some are left.
pub async fn drain(sessions: &mut [Session], queues: &[String]) -> Result<(), Failed> {
    let mut progressed = Instant::now();
    loop {
        let took = join_all(sessions.iter_mut().map(|session| empty(session, queues))).await;
        let is_idle = took.iter().all(|took| *took == 0);
        if !is_idle {
            progressed = Instant::now();
        }
        if is_idle && live(sessions, When::Meanwhile).await? == 0 || progressed.elapsed() > PATIENCE
        {
            break;
        }
        tokio::time::sleep(AGAIN).await;
    }
    live(sessions, When::End).await?;
    Ok(())
}

/// One client's share; returns how many tasks it completed. Held tasks come back when their leases end.
async fn empty(session: &mut Session, queues: &[String]) -> u64 {
    let mut took = 0;
    for queue in queues {
        for state in WAITING {
            loop {
                let claim = Request::Claim(Claim {
                    queue: queue.clone(),
                    state: state.to_owned(),
                    worker: session.name.to_string(),
                    wait_ms: 0,
                });
                let outcome = session.call(claim).await;
                let Some(task) = outcome.task() else { break };
                took += 1;
                session.call(act(task, Deed::Complete { next: None })).await;
                session.turn();
            }
        }
    }
    took
}

/// How many tasks are live, as one client's node reports it. For the last totals of a round, all nodes are asked.
async fn live(sessions: &mut [Session], when: When) -> Result<i64, Failed> {
    let mut live = 0;
    let asked = if when == When::End { sessions.len() } else { 1 };
    for session in sessions.iter_mut().take(asked) {
        if let Answer::Totals(totals) = certain(session, Request::Totals { when }).await? {
            live = totals.live;
        }
        session.turn();
    }
    Ok(live)
}

/// Reads the totals at the start of a round.
pub async fn base(session: &mut Session) -> Result<(), Failed> {
    certain(session, Request::Totals { when: When::Begin }).await?;
    Ok(())
}

/// Lists the queues and reads every task.
pub async fn look(
    sessions: &mut [Session],
    queues: &[String],
    uuids: BTreeSet<String>,
) -> Result<(), Failed> {
    let lists = queues.iter().map(|queue| Request::List {
        queue: queue.clone(),
    });
    let gets = uuids.into_iter().map(|uuid| Request::Get { uuid });
    let requests: Vec<Request> = lists.chain(gets).collect();
    let requests = Arc::new(Mutex::new(requests.into_iter()));
    let looks = sessions.iter_mut().map(async |session| {
        loop {
            let next = requests.lock().next();
            let Some(request) = next else {
                return Ok::<_, Failed>(());
            };
            certain(session, request).await?;
            session.turn();
        }
    });
    try_join_all(looks).await?;
    Ok(())
}

/// Waits until all reachable nodes have applied the same entries, so that their hashes can be compared.
pub async fn settle(session: &mut Session) -> Result<(), Failed> {
    let began = Instant::now();
    loop {
        if let Answer::Status(view) = certain(session, Request::Status).await? {
            let applied: BTreeSet<u64> = view.nodes.iter().map(|node| node.applied).collect();
            if applied.len() == 1 {
                return Ok(());
            }
        }
        if began.elapsed() > PATIENCE {
            return Err("the nodes don't come to the same log entry".into());
        }
        session.turn();
        tokio::time::sleep(AGAIN).await;
    }
}

/// Repeats a request until there is an answer.
pub async fn certain(session: &mut Session, request: Request) -> Result<Answer, Failed> {
    repeat(session, request, None).await
}

/// Makes a change once, however often it must be tried.
pub async fn once(session: &mut Session, request: Request) -> Result<Answer, Failed> {
    let key = session.unique_name();
    repeat(session, request, Some(&key)).await
}

async fn repeat(
    session: &mut Session,
    request: Request,
    key: Option<&str>,
) -> Result<Answer, Failed> {
    let began = Instant::now();
    loop {
        match session.call_by_key(&request, key).await {
            Outcome::Ok(answer) => return Ok(answer),
            Outcome::Fenced(why) | Outcome::Fail(why) | Outcome::Unknown(why) => {
                if began.elapsed() > PATIENCE {
                    return Err(format!("no answer to {request:?}: {why}").into());
                }
            }
        }
        tokio::time::sleep(AGAIN).await;
    }
}

/// All tasks whose uuids clients chose or learned.
pub fn uuids(operations: &[Operation]) -> BTreeSet<String> {
    let mut uuids = BTreeSet::new();
    for operation in operations {
        let submitted = match &operation.request {
            Request::Submit(task) => Some(task),
            request => request.next(),
        };
        let asked = submitted.map(|task| &task.uuid);
        let shown = answered(operation).map(|task| &task.uuid);
        uuids.extend(asked.into_iter().chain(shown).cloned());
    }
    uuids.remove("");
    uuids
}

/// The uuids and payloads of all tasks in answers.
pub fn shown(operations: &[Operation]) -> BTreeSet<String> {
    let tasks = operations.iter().flat_map(answered);
    let names = tasks.flat_map(|task| [&task.uuid, &task.payload]);
    let mut shown: BTreeSet<String> = names.cloned().collect();
    shown.remove("");
    shown
}

fn answered(operation: &Operation) -> impl Iterator<Item = &Seen> {
    let outcome = &operation.outcome;
    let listed = match outcome {
        Outcome::Ok(Answer::List { tasks }) => tasks.as_slice(),
        _ => &[],
    };
    let own = outcome.task().into_iter().chain(outcome.next());
    own.chain(listed)
}
