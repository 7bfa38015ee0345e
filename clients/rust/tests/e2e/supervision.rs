//! Applications that control their worker: its claims, its connections and the end of its handlers.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use corndogs_client::{
    CancellationToken, Client, Error, Event, Failure, Job, Options, Outcome, Task, Uuid, Worker,
};
use tokio::net::TcpSocket;
use tokio::sync::watch;
use tokio::time::sleep;
use tonic::transport::Endpoint;

use crate::common::{Cluster, PATIENCE, until};

async fn submit(client: &Client) -> Uuid {
    client.submit("work", &1).send().await.unwrap().uuid
}

async fn reaches(client: &Client, uuid: Uuid, state: &str) -> Task {
    until(state, async || {
        let task = client.get(uuid).await.unwrap();
        task.filter(|task| task.state == state)
    })
    .await
}

#[tokio::test]
async fn a_limit_of_zero_withdraws_the_claims_of_free_slots_until_it_is_raised() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let (limit, receiver) = watch::channel(4);
    let worker = Worker::new(client.clone(), "work").concurrency(4);
    let pause = limit.clone();
    let handler = move |_| {
        pause.send_replace(0);
        async { Ok::<_, Error>(Outcome::Done) }
    };
    let operator = async {
        reaches(&client, submit(&client).await, "completed").await;
        let waiting = submit(&client).await;
        sleep(Duration::from_millis(500)).await;
        assert_eq!(reaches(&client, waiting, "submitted").await.attempt, 0);
        limit.send_replace(1);
        assert_eq!(reaches(&client, waiting, "completed").await.attempt, 1);
    };
    let worker = worker.concurrency_limit(receiver);
    let summary = worker.run_until(operator, handler).await.unwrap();
    assert_eq!((summary.completed, summary.released), (2, 0));
}

#[tokio::test]
async fn an_awaited_handler_cleans_up_after_the_grace_period_and_releases_its_task() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let uuid = submit(&client).await;
    let end_of_grace = CancellationToken::new();
    let worker = Worker::new(client.clone(), "work")
        .grace(Duration::MAX)
        .end_grace_on(end_of_grace.clone())
        .wait_for_handlers();
    let begun = end_of_grace.clone();
    let handler = move |job: Job| {
        begun.cancel();
        async move {
            job.cancelled().cancelled().await;
            sleep(Duration::from_millis(200)).await;
            job.set_used("bytes", 1 << 33);
            Ok::<_, Error>(Outcome::Release { has_begun: true })
        }
    };
    let summary = worker.run_until(end_of_grace.cancelled(), handler).await;
    assert_eq!(summary.unwrap().released, 1);
    let task = reaches(&client, uuid, "submitted").await;
    assert_eq!((task.failed_attempts, task.used["bytes"]), (0, 1 << 33));
}

#[tokio::test]
async fn awaited_outcomes_outlast_the_retry_period_during_a_shutdown() {
    const RETRY_PERIOD: Duration = Duration::from_millis(300);
    let mut cluster = Cluster::start(1).await;
    let client = cluster.client();
    let (succeeds, fails) = (submit(&client).await, submit(&client).await);
    let impatient = Options::new(cluster.addresses()).retry_for(RETRY_PERIOD);
    let worker = Worker::new(impatient.build().unwrap(), "work")
        .concurrency(2)
        .grace(PATIENCE)
        .wait_for_handlers();
    let (stop, begun) = (CancellationToken::new(), Arc::new(AtomicUsize::new(0)));
    let counted = begun.clone();
    let handler = move |job: Job| {
        counted.fetch_add(1, Relaxed);
        async move {
            job.stopping().cancelled().await;
            Ok::<_, Error>(match job.task().uuid == succeeds {
                true => Outcome::Done,
                false => Outcome::Failed(Failure::because("declined").dead()),
            })
        }
    };
    let outage = async {
        until("both handlers", async || {
            (begun.load(Relaxed) == 2).then_some(())
        })
        .await;
        cluster.nodes[0].process.kill();
        stop.cancel();
        sleep(3 * RETRY_PERIOD).await;
        cluster.nodes[0].process.start();
    };
    let (summary, ()) = tokio::join!(worker.run_until(stop.cancelled(), handler), outage);
    summary.unwrap();
    assert_eq!(reaches(&client, succeeds, "completed").await.attempt, 1);
    assert_eq!(reaches(&client, fails, "dead").await.last_error, "declined");
}

#[tokio::test]
async fn a_custom_connector_opens_each_connection_and_events_name_the_nodes() {
    let cluster = Cluster::start(1).await;
    let node = cluster.nodes[0].grpc;
    let reserved = TcpSocket::new_v4().unwrap();
    reserved.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let closed = reserved.local_addr().unwrap();
    let (events, opened) = (
        Arc::new(Mutex::new(Vec::new())),
        Arc::new(AtomicUsize::new(0)),
    );
    let (seen, counted) = (events.clone(), opened.clone());
    // The node serves no TLS, so only the connector's own channel reaches it.
    let plain = Endpoint::from_shared(format!("http://{node}")).unwrap();
    let options = Options::new([format!("http://{closed}"), format!("https://{node}")])
        .start_with_first_node()
        .connect_with(move |endpoint| {
            counted.fetch_add(1, Relaxed);
            match endpoint.uri().scheme_str() {
                Some("https") => plain.connect_lazy(),
                _ => endpoint.connect_lazy(),
            }
        })
        .on_event(move |event| match event {
            Event::NodeFailed { node, .. } => seen.lock().unwrap().push(("failed", node)),
            Event::Connected { node } => seen.lock().unwrap().push(("connected", node)),
            _ => {}
        });
    let client = options.build().unwrap();
    for _ in 0..2 {
        client.queues().await.unwrap();
    }
    assert_eq!(*events.lock().unwrap(), [("failed", 0), ("connected", 1)]);
    assert_eq!(opened.load(Relaxed), 2);
}
