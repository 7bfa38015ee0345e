//! The end of a round: all live tasks are claimed and completed through each node, then everything is counted and checked.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::{join_all, try_join_all};
use parking_lot::Mutex;

use crate::RunError;
use crate::history::{
    Claim, ObservedTask, Operation, OperationKind, Outcome, Request, Response, RoundPhase,
};
use crate::retry::{RETRY_INTERVAL, call_until_ok};
use crate::session::Session;
use crate::workload::{WAITING_STATES, operation_request};

/// How long a healthy cluster may take to become empty, or to answer one call.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);

/// Claims and completes all live tasks. Gives up after a while without progress: then the totals show that some are left.
pub async fn drain(sessions: &mut [Session], queues: &[String]) -> Result<(), RunError> {
    let mut progressed = Instant::now();
    loop {
        let took = join_all(
            sessions
                .iter_mut()
                .map(|session| drain_queues(session, queues)),
        )
        .await;
        let is_idle = took.iter().all(|took| *took == 0);
        if !is_idle {
            progressed = Instant::now();
        }
        if is_idle && count_live(sessions, RoundPhase::Meanwhile).await? == 0
            || progressed.elapsed() > DRAIN_TIMEOUT
        {
            break;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    count_live(sessions, RoundPhase::End).await?;
    Ok(())
}

/// One client's share; returns how many tasks it completed. Held tasks come back when their leases end.
async fn drain_queues(session: &mut Session, queues: &[String]) -> u64 {
    let mut took = 0;
    for queue in queues {
        for state in WAITING_STATES {
            loop {
                let claim = Request::Claim(Claim {
                    queue: queue.clone(),
                    state: state.to_owned(),
                    worker: session.name.to_string(),
                    ..Claim::default()
                });
                let outcome = session.call(claim).await;
                let Some(task) = outcome.task() else { break };
                took += 1;
                session
                    .call(operation_request(
                        task,
                        OperationKind::Complete { next: None },
                    ))
                    .await;
                session.next_node();
            }
        }
    }
    took
}

/// How many tasks are live, as one client's node reports it. For the last totals of a round, all nodes are asked.
async fn count_live(sessions: &mut [Session], when: RoundPhase) -> Result<i64, RunError> {
    let mut live = 0;
    let asked = if when == RoundPhase::End {
        sessions.len()
    } else {
        1
    };
    for session in sessions.iter_mut().take(asked) {
        if let Response::Totals(totals) = call_until_ok(session, Request::Totals { when }).await? {
            live = totals.live;
        }
        session.next_node();
    }
    Ok(live)
}

/// Reads the totals at the start of a round.
pub async fn read_baseline(session: &mut Session) -> Result<(), RunError> {
    call_until_ok(
        session,
        Request::Totals {
            when: RoundPhase::Begin,
        },
    )
    .await?;
    Ok(())
}

/// Lists the queues and reads every task.
pub async fn read_all(
    sessions: &mut [Session],
    queues: &[String],
    uuids: BTreeSet<String>,
) -> Result<(), RunError> {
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
                return Ok::<_, RunError>(());
            };
            call_until_ok(session, request).await?;
            session.next_node();
        }
    });
    try_join_all(looks).await?;
    Ok(())
}

/// Waits until all reachable nodes have applied the same entries, so that their hashes can be compared.
pub async fn wait_for_convergence(session: &mut Session) -> Result<(), RunError> {
    let began = Instant::now();
    loop {
        if let Response::Status(view) = call_until_ok(session, Request::Status).await? {
            let applied: BTreeSet<u64> = view.nodes.iter().map(|node| node.applied).collect();
            if applied.len() == 1 {
                return Ok(());
            }
        }
        if began.elapsed() > DRAIN_TIMEOUT {
            return Err("the nodes did not converge on the same log entry".into());
        }
        session.next_node();
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// All tasks whose uuids clients chose or learned.
pub fn known_uuids(operations: &[Operation]) -> BTreeSet<String> {
    let mut uuids = BTreeSet::new();
    for operation in operations {
        let submitted = match &operation.request {
            Request::Submit(task) => Some(task),
            request => request.next_task(),
        };
        let asked = submitted.map(|task| &task.uuid);
        let shown = response_tasks(operation).map(|task| &task.uuid);
        uuids.extend(asked.into_iter().chain(shown).cloned());
    }
    uuids.remove("");
    uuids
}

/// The uuids and payloads of all tasks in answers.
pub fn observed_ids(operations: &[Operation]) -> BTreeSet<String> {
    let tasks = operations.iter().flat_map(response_tasks);
    let names = tasks.flat_map(|task| [&task.uuid, &task.payload]);
    let mut shown: BTreeSet<String> = names.cloned().collect();
    shown.remove("");
    shown
}

fn response_tasks(operation: &Operation) -> impl Iterator<Item = &ObservedTask> {
    let outcome = &operation.outcome;
    let listed = match outcome {
        Outcome::Ok(Response::List { tasks }) => tasks.as_slice(),
        _ => &[],
    };
    let own = outcome.task().into_iter().chain(outcome.next_task());
    own.chain(listed)
}
