//! Finished tasks whose next task goes to a full queue.

use std::time::Duration;

use corndogs_client::{
    Claim, Client, Error, Job, Outcome, Submit, Summary, Task, Uuid, Worker, proto,
};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::common::{Cluster, until};

/// Long enough for a heartbeat on a busy machine.
const LEASE: Duration = Duration::from_secs(3);

/// Limits a queue to one waiting task, and submits that.
async fn fill(client: &Client, queue: &str) -> Task {
    let settings = proto::SetQueueRequest {
        queue: queue.into(),
        max_waiting: Some(1),
        ..Default::default()
    };
    client.service().set_queue(settings).await.unwrap();
    client.submit(queue, &"first").send().await.unwrap()
}

/// Starts a worker that submits a next task to the queue `next`, and reports each finished one.
fn start(
    client: &Client,
    grace: Duration,
) -> (
    oneshot::Sender<()>,
    JoinHandle<Result<Summary, Error>>,
    tokio::sync::mpsc::UnboundedReceiver<i64>,
) {
    let (stop, stopped) = oneshot::channel();
    let (finished, finishes) = tokio::sync::mpsc::unbounded_channel();
    let worker = Worker::new(client.clone(), "work")
        .lease(LEASE)
        .grace(grace);
    let handler = move |job: Job| {
        finished.send(job.task().attempt).unwrap();
        async { Ok::<_, Error>(Outcome::Next(Submit::json("next", &"second"))) }
    };
    let stopped = async { stopped.await.unwrap() };
    (
        stop,
        tokio::spawn(worker.run_until(stopped, handler)),
        finishes,
    )
}

async fn get(client: &Client, uuid: Uuid) -> Task {
    client.get(uuid).await.unwrap().unwrap()
}

#[tokio::test]
async fn a_worker_waits_for_room_and_keeps_the_lease() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let first = fill(&client, "next").await;
    let task = client.submit("work", &1).max_attempts(1);
    let task = task.send().await.unwrap();
    let (stop, ended, mut finishes) = start(&client, Duration::from_secs(600));
    assert_eq!(finishes.recv().await, Some(1));
    // Holds it for at least two leases: another task with the same lease times out twice meanwhile.
    let forgotten = client.submit("forgotten", &1).retry_backoff(None);
    forgotten.send().await.unwrap();
    for _ in 0..2 {
        let claim = Claim::of("forgotten").lease(LEASE);
        client.claim(claim).await.unwrap().unwrap();
        until("the lease that nobody extends is over", async || {
            let counts = client.counts_of("forgotten").await.unwrap();
            counts.states.contains_key("submitted").then_some(())
        })
        .await;
    }
    assert_eq!(get(&client, task.uuid).await.state, "submitted-working");
    // The wait goes on while the worker stops, and ends once there is room.
    stop.send(()).unwrap();
    client.cancel(&first).await.unwrap();
    assert_eq!(ended.await.unwrap().unwrap().completed, 1);
    let done = get(&client, task.uuid).await;
    assert_eq!((done.state.as_str(), done.attempt), ("completed", 1));
    assert_eq!(done.last_error, "");
    assert_eq!(client.counts_of("next").await.unwrap().total, 1);
}

#[tokio::test]
async fn one_that_is_stopped_while_it_waits_has_not_failed() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    fill(&client, "next").await;
    let task = client.submit("work", &1).max_attempts(1);
    let task = task.send().await.unwrap();
    let (stop, ended, mut finishes) = start(&client, Duration::ZERO);
    assert_eq!(finishes.recv().await, Some(1));
    stop.send(()).unwrap();
    let summary = ended.await.unwrap().unwrap();
    assert_eq!(
        (summary.released, summary.given_back, summary.dead),
        (1, 0, 0)
    );
    let back = get(&client, task.uuid).await;
    assert_eq!(
        (back.state.as_str(), back.last_error.as_str()),
        ("submitted", "")
    );
}
