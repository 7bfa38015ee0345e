//! Handlers that move their task to the next stage.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use corndogs_client::{
    Claim, Client, Error, Job, Options, Outcome, Summary, Task, TaskFilter, Update, Uuid, Worker,
    proto,
};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, watch};

use crate::common::{Cluster, PATIENCE, until};
use crate::warnings;

async fn submit(client: &Client) -> Uuid {
    let submit = client.submit("orders", &4711).state("new").priority(3);
    submit.retry_backoff(None).send().await.unwrap().uuid
}

async fn reaches(client: &Client, uuid: Uuid, state: &str) -> Task {
    until(state, async || {
        let task = client.get(uuid).await.unwrap();
        task.filter(|task| task.state == state)
    })
    .await
}

fn worker(client: &Client) -> Worker {
    Worker::new(client.clone(), "orders").state("new")
}

/// Runs two tasks through a handler that saves a step, and returns one of them as the next stage claims it.
async fn move_with_step(client: &Client, update: Update) -> Task {
    let uuids = [submit(client).await, submit(client).await];
    let handler = move |job: Job| {
        let update = update.clone();
        async move {
            job.step("charge", || async { Ok::<_, Error>(1) }).await?;
            job.used("tokens", 40);
            Ok::<_, Error>(Outcome::Move(update))
        }
    };
    let stop = async { drop(reaches(client, uuids[1], "paid").await) };
    let summary = worker(client).run_until(stop, handler).await.unwrap();
    assert_eq!(summary.moved, 2);
    let moved = client.get(uuids[0]).await.unwrap().unwrap();
    for _ in uuids {
        let claimed = client.claim(Claim::of("orders").state("paid")).await;
        client.complete(&claimed.unwrap().unwrap()).await.unwrap();
    }
    moved
}

#[tokio::test]
async fn move_keeps_priority_and_payload_and_reports_usage() {
    let cluster = Cluster::start(1).await;
    let moved = move_with_step(&cluster.client(), Update::to("paid").keep_steps()).await;
    assert_eq!((moved.priority, moved.json::<u32>().unwrap()), (3, 4711));
    assert_eq!(moved.used.get("tokens"), Some(&40));
}

#[tokio::test]
async fn steps_stay_unless_cleared_and_an_undecided_worker_warns_once() {
    warnings::collect();
    let cluster = Cluster::start(1).await;
    let update = Update::to("paid");
    for (update, steps, warned) in [
        (update.clone().clear_steps(), 0, 0),
        (update.clone().keep_steps(), 1, 0),
        (update, 1, 1),
    ] {
        let moved = move_with_step(&cluster.client(), update).await;
        assert_eq!(
            (moved.step_count, warnings::count("Update::keep_steps()")),
            (steps, warned)
        );
    }
}

#[tokio::test]
async fn clearing_move_deletes_a_signal_that_an_earlier_stage_has_read_and_keeps_an_unread_one() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let uuid = submit(&client).await;
    for name in ["approval", "address"] {
        client.signal(uuid, name, &true).await.unwrap();
    }
    let approve = |job: Job| async move {
        job.wait::<bool>("approval", None).await?;
        Ok::<_, Error>(Outcome::Move(Update::to("paid").keep_steps()))
    };
    let stop = async { assert_eq!(reaches(&client, uuid, "paid").await.step_count, 2) };
    worker(&client).run_until(stop, approve).await.unwrap();

    let pack = |_| async { Ok::<_, Error>(Outcome::Move(Update::to("packed").clear_steps())) };
    let stop = async { drop(reaches(&client, uuid, "packed").await) };
    let packer = worker(&client).state("paid");
    packer.run_until(stop, pack).await.unwrap();
    let steps = client.steps(uuid).await.unwrap().steps;
    let names: Vec<&str> = steps.iter().map(|step| step.name.as_str()).collect();
    assert_eq!(names, ["address"]);
}

#[tokio::test]
async fn bulk_operation_by_stage_changes_only_that_stage() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    for stage in ["new", "paid"] {
        client
            .submit("orders", &1)
            .state(stage)
            .send()
            .await
            .unwrap();
        let task = client
            .claim(Claim::of("orders").state(stage))
            .await
            .unwrap()
            .unwrap();
        assert_eq!(task.stage, stage);
        client.update(&task, Update::to("dead")).await.unwrap();
    }
    let paid = TaskFilter::of("orders").stage("paid");
    assert_eq!(client.requeue(paid).await.unwrap(), 1);
    let states = client.counts_of("orders").await.unwrap().states;
    assert_eq!((states["paid"], states["dead"]), (1, 1));
}

#[tokio::test]
async fn move_after_an_expired_lease_counts_if_the_task_was_not_claimed_again() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let uuid = submit(&client).await;
    let (address, open) = gate(cluster.nodes[0].grpc).await;
    let gated = Options::new([address.to_string()]).build().unwrap();
    let worker = worker(&gated).lease(Duration::from_secs(2)).grace(PATIENCE);
    let [begun, finish] = <[Arc<Notify>; 2]>::default();
    let partition = async {
        begun.notified().await;
        open.send_replace(false);
        finish.notify_one();
        reaches(&client, uuid, "new").await;
        open.send_replace(true);
        assert_eq!(reaches(&client, uuid, "paid").await.attempt, 1);
    };
    let summary = move_on_request(worker, partition, [begun.clone(), finish.clone()]).await;
    assert_eq!((summary.moved, summary.lost), (1, 0));
}

/// A proxy that forwards nothing while its switch is off.
async fn gate(node: SocketAddr) -> (SocketAddr, watch::Sender<bool>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, (switch, is_open)) = (listener.local_addr().unwrap(), watch::channel(true));
    tokio::spawn(async move {
        while let Ok((mut near, _)) = listener.accept().await {
            let (mut far, mut is_open) = (TcpStream::connect(node).await.unwrap(), is_open.clone());
            tokio::spawn(async move {
                let mut copy = pin!(copy_bidirectional(&mut near, &mut far));
                while is_open.wait_for(|is_open| *is_open).await.is_ok() {
                    tokio::select! {
                        biased;
                        _ = is_open.changed() => {}
                        _ = &mut copy => return,
                    }
                }
            });
        }
    });
    (address, switch)
}

#[tokio::test]
async fn move_to_the_working_state_saves_the_payload_and_keeps_the_lease() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let uuid = submit(&client).await;
    let has_run = Arc::new(Notify::new());
    let notify = has_run.clone();
    let handler = move |job: Job| {
        notify.notify_one();
        let update = Update::to(&job.task().state).bytes("saved");
        async move { Ok::<_, Error>(Outcome::Move(update)) }
    };
    let summary = worker(&client).run_until(has_run.notified(), handler);
    assert_eq!(summary.await.unwrap().moved, 1);
    let task = client.get(uuid).await.unwrap().unwrap();
    assert_eq!((&*task.payload, task.attempt), (&b"saved"[..], 1));
    assert_eq!(task.state, format!("{}-working", task.stage));
}

/// Starts a worker whose handler notifies `begun`, and moves its task once `finish` is notified.
async fn move_on_request(
    worker: Worker,
    stop: impl Future<Output = ()>,
    [begun, finish]: [Arc<Notify>; 2],
) -> Summary {
    let handler = move |job: Job| {
        let (begun, finish) = (begun.clone(), finish.clone());
        async move {
            if job.task().attempt == 1 {
                begun.notify_one();
                finish.notified().await;
            }
            Ok::<_, Error>(Outcome::Move(Update::to("paid")))
        }
    };
    worker.run_until(stop, handler).await.unwrap()
}

#[tokio::test]
async fn move_does_not_override_an_operator() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let uuid = submit(&client).await;
    let [begun, finish] = <[Arc<Notify>; 2]>::default();
    let operator = async {
        begun.notified().await;
        let request = proto::UpdateTaskRequest {
            uuid: uuid.to_string(),
            new_state: "on-hold".into(),
            ..Default::default()
        };
        client.service().update_task(request).await.unwrap();
        finish.notify_one();
    };
    let summary = move_on_request(worker(&client), operator, [begun.clone(), finish.clone()]).await;
    assert_eq!((summary.moved, summary.lost), (0, 1));
    assert_eq!(client.get(uuid).await.unwrap().unwrap().state, "on-hold");
}

#[tokio::test]
async fn move_outlasts_an_outage_that_exceeds_the_retry_period_and_the_lease() {
    warnings::collect();
    let mut cluster = Cluster::start(1).await;
    let client = cluster.client();
    let uuid = submit(&client).await;
    let impatient = Options::new(cluster.addresses()).retry_for(Duration::from_millis(300));
    let worker = worker(&impatient.build().unwrap()).lease(Duration::from_secs(3));
    let [begun, finish] = <[Arc<Notify>; 2]>::default();
    let outage = async {
        begun.notified().await;
        cluster.nodes[0].process.kill();
        finish.notify_one();
        let warning = uuid.to_string();
        until("failed calls", async || {
            (warnings::count(&warning) > 0).then_some(())
        })
        .await;
        cluster.nodes[0].process.start();
        assert_eq!(reaches(&client, uuid, "paid").await.attempt, 1);
    };
    let summary = move_on_request(worker, outage, [begun.clone(), finish.clone()]).await;
    assert_eq!((summary.moved, summary.unknown), (1, 0));
}
