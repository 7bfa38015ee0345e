//! Fills the disks with a backlog. Workers must be able to drain it, and every node must then accept submits again without a
//! restart. The calls are part of the history, so the checkers verify the backlog's tasks and payloads.
//!
//! Meanwhile, one node is stopped again and again, and must catch up at every fill level.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::future::try_join_all;

use super::context::FaultContext;
use crate::RunError;
use crate::cluster::Cluster;
use crate::history::payload::LARGE_PREFIX;
use crate::history::{Claim, OperationKind, Outcome, Request, Response, TaskSpec};
use crate::online_checks::OnlineCheck;
use crate::session::Session;
use crate::workload::{WAITING_STATES, operation_request};

const CLIENTS: usize = 6;
const LEASE_S: i64 = 10;
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// Long enough for the other nodes to purge their logs when space is low.
const DOWNTIME: Duration = Duration::from_secs(5);
/// The disks count as full after this many rejections in a row, because a snapshot can end a shorter series.
const REJECTIONS: u32 = 15;
/// The limit for a phase without progress. Stored responses of claims keep their payloads for at least a minute.
const STALL_TIMEOUT: Duration = Duration::from_secs(180);

/// Runs to its end even if the round's time is up.
pub async fn inject(scene: &mut FaultContext<'_>) -> Result<(), RunError> {
    let (ids, places) = (scene.cluster.ids(), scene.cluster.client_addresses());
    scene.begin(&ids);
    let queue = format!("backlog-{:x}", scene.random.next_u64());
    let (mut clients, mut probes) = (Vec::new(), Vec::new());
    for at in 0..CLIENTS {
        clients.push(scene.session(format!("{LARGE_PREFIX}{queue}.{at}"), &places, at)?);
    }
    for place in &places {
        probes.push(scene.session(format!("{queue}.node-{}", place.node), &[*place], 0)?);
    }
    let restarted = (ids.len() >= 3).then_some(scene.victim()?);
    let fills = clients.iter_mut().map(|one| fill(one, &queue));
    run_phase(scene, "filled", restarted, fills).await?;
    let drains = clients.iter_mut().map(|one| drain(one, &queue));
    run_phase(scene, "drained", restarted, drains).await?;
    let submits = probes.iter_mut().map(|one| resume(one, &queue));
    run_phase(scene, "submits resumed", None, submits).await?;
    let drains = clients.iter_mut().map(|one| drain(one, &queue));
    run_phase(scene, "their tasks finished", None, drains).await?;
    let counters = OnlineCheck::Drain.counters(&mut scene.cluster.verdict);
    counters.looked_at += 1;
    scene.cluster.wait_all_ready().await
}

async fn run_phase(
    scene: &mut FaultContext<'_>,
    result: &str,
    restarted: Option<u64>,
    clients: impl Iterator<Item = impl Future<Output = Result<(), RunError>>>,
) -> Result<(), RunError> {
    let (began, is_done) = (Instant::now(), AtomicBool::new(false));
    let work = async {
        try_join_all(clients).await?;
        is_done.store(true, Ordering::Relaxed);
        Ok(())
    };
    let ((), restarts) = tokio::try_join!(work, supervise(scene.cluster, restarted, &is_done))?;
    scene.record_detail(format!(
        "{result} in {:.1?}, with {restarts} restarts",
        began.elapsed()
    ));
    Ok(())
}

/// Returns the number of restarts. Fails if a node exits for another reason than an earlier disk fault.
async fn supervise(
    cluster: &mut Cluster,
    restarted: Option<u64>,
    is_done: &AtomicBool,
) -> Result<u32, RunError> {
    let (mut restarts, mut due) = (0, Instant::now());
    while !is_done.load(Ordering::Relaxed) {
        cluster.check_all_running().await?;
        if let Some(id) = restarted.filter(|_| Instant::now() >= due) {
            let node = cluster.node(id)?;
            node.terminate().await?;
            tokio::time::sleep(DOWNTIME).await;
            node.start()?;
            node.wait_ready().await?;
            (restarts, due) = (restarts + 1, Instant::now() + DOWNTIME);
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    Ok(restarts)
}

async fn submit(session: &mut Session, queue: &str) -> Outcome {
    let task = TaskSpec {
        queue: queue.to_owned(),
        uuid: session.random.uuid().to_string(),
        payload: session.unique_name(),
        lease_s: LEASE_S,
        ..TaskSpec::default()
    };
    session.call(Request::Submit(task)).await
}

async fn fill(session: &mut Session, queue: &str) -> Result<(), RunError> {
    let (mut progressed, mut rejections) = (Instant::now(), 0);
    while rejections < REJECTIONS {
        match submit(session, queue).await {
            Outcome::Ok(_) => (progressed, rejections) = (Instant::now(), 0),
            other => {
                rejections +=
                    u32::from(matches!(&other, Outcome::Fail(why) if why.contains("disk")));
                back_off(
                    progressed,
                    "submits fail without reporting a full disk",
                    &other,
                )
                .await?;
            }
        }
    }
    Ok(())
}

async fn drain(session: &mut Session, queue: &str) -> Result<(), RunError> {
    let claim = Request::Claim(Claim {
        queue: queue.to_owned(),
        state: WAITING_STATES[0].to_owned(),
        worker: session.name.to_string(),
        ..Claim::default()
    });
    let mut progressed = Instant::now();
    loop {
        let key = session.unique_name();
        let mut outcome = session.call_with_key(&claim, Some(&key)).await;
        if let Some(task) = outcome.task() {
            let complete = operation_request(task, OperationKind::Complete { next: None });
            outcome = session.call(complete).await;
        }
        if outcome.task().is_some() {
            progressed = Instant::now();
            continue;
        }
        let queue = queue.to_owned();
        match session.call(Request::States { queue }).await {
            Outcome::Ok(Response::States { count: 0, .. }) => return Ok(()),
            _ => back_off(progressed, "the backlog cannot be drained", &outcome).await?,
        }
    }
}

async fn resume(session: &mut Session, queue: &str) -> Result<(), RunError> {
    let began = Instant::now();
    loop {
        match submit(session, queue).await {
            Outcome::Ok(_) => return Ok(()),
            other => back_off(began, "submits do not resume after the drain", &other).await?,
        }
    }
}

/// Waits before the next try, or reports the problem if the phase has stalled.
async fn back_off(progressed: Instant, problem: &str, last: &Outcome) -> Result<(), RunError> {
    if progressed.elapsed() > STALL_TIMEOUT {
        return Err(OnlineCheck::Drain.violation(format!("{problem}: {last:?}")));
    }
    tokio::time::sleep(RETRY_INTERVAL).await;
    Ok(())
}
