//! A client that waits for a task to finish is notified on any node, even if the leader crashes.

use std::io::Write;
use std::time::{Duration, Instant};

use corndogs::proto::v1alpha1::work_act::Act;
use corndogs::proto::v1alpha1::*;
use futures::future::join_all;
use hdrhistogram::Histogram;
use tonic::Code;

use crate::common::cluster::Cluster;
use crate::common::worker_stream::{Worker, complete_by_attempt, credit, hello};
use crate::common::{Api, env_number, metric, wait_until};

const MINUTE_MS: i64 = 60_000;
/// Longer than an election, shorter than any wait here.
const SOON: Duration = Duration::from_secs(20);
/// How many waits share a connection.
const SHARE: usize = 500;

fn asked() -> SubmitTaskRequest {
    SubmitTaskRequest {
        queue: "q".into(),
        keep_result: true,
        ..Default::default()
    }
}

/// Waits for what comes of a task, and asks again where a node can't say it any more.
async fn result(apis: Vec<Api>, uuid: String) -> Option<Vec<u8>> {
    let request = GetTaskRequest {
        uuid,
        wait_ms: MINUTE_MS,
        ..Default::default()
    };
    for mut api in apis.into_iter().cycle() {
        if let Ok(found) = api.client.get_task(request.clone()).await {
            return found.into_inner().result.map(|result| result.to_vec());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    unreachable!("there are nodes")
}

/// `CORNDOGS_WAITERS` says how many wait.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_dies_while_many_wait_for_an_answer() {
    let waiters = env_number("CORNDOGS_WAITERS", 600) as usize;
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let alive = cluster.other_ids(leader);
    let mut api = cluster.api(alive[0]);
    let task = api.submit(asked()).await.unwrap();
    let claim = GetNextTaskRequest {
        queue: "q".into(),
        ..Default::default()
    };
    let held = api.claim(claim).await.unwrap().unwrap();
    let connections: Vec<Vec<Api>> = (0..waiters.div_ceil(SHARE).max(3))
        .map(|first| {
            let ids = (first as u64..first as u64 + 3).map(|id| 1 + id % 3);
            ids.map(|id| cluster.api(id)).collect()
        })
        .collect();
    let waits = (0..waiters).map(|number| {
        let apis = connections[number % connections.len()].clone();
        tokio::spawn(result(apis, task.uuid.clone()))
    });
    let waits: Vec<_> = waits.collect();
    wait_until("all of them wait", async || {
        let mut waiting = 0.0;
        for node in cluster.serving_nodes() {
            waiting += metric(node.http, "corndogs_waiting_asks").await;
        }
        (waiting == waiters as f64).then_some(())
    })
    .await;
    cluster.node_mut(leader).kill();
    let mut complete = complete_by_attempt(&held);
    complete.result = Some(b"42"[..].into());
    wait_until("it is completed", async || {
        api.complete(complete.clone()).await.ok()
    })
    .await;
    let told = Instant::now();
    let answers = tokio::time::timeout(SOON, join_all(waits)).await;
    for answer in answers.expect("some were not told") {
        assert_eq!(answer.unwrap().as_deref(), Some(&b"42"[..]));
    }
    println!("{waiters} were told after {:?}", told.elapsed());
}

fn said(held: &Task, done: i64) -> ExtendTaskRequest {
    ExtendTaskRequest {
        uuid: held.uuid.clone(),
        attempt: held.attempt,
        only_progress: true,
        progress: Some(Progress {
            done,
            total: 20,
            text: "pages".into(),
        }),
        ..Default::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn progress_shows_on_all_nodes_and_costs_no_log_entry() {
    let cluster = Cluster::start_with_stable_leader(3).await;
    let mut worker = Worker::open(&cluster.api(1), hello("pages", &[])).await;
    worker.send(credit(1)).await;
    cluster.api(2).submit(asked()).await.unwrap();
    worker
        .receive_until("the task", |worker| !worker.tasks.is_empty())
        .await;
    let held = worker.tasks[0].clone();
    let written = async || cluster.node(1).own_status().await.unwrap().last_log_index;
    let before = written().await;
    for done in 1..=20 {
        if done % 2 == 0 {
            worker
                .send_operations(vec![Some(Act::Extend(said(&held, done)))])
                .await;
        } else {
            let mut api = cluster.api(2);
            let known = api.extend(said(&held, done)).await.unwrap().unwrap();
            assert_eq!(known.expires_at, held.expires_at);
        }
        for node in 1..=3 {
            let mut api = cluster.api(node);
            wait_until("the progress shows", async || {
                let task = api.get(&held.uuid).await.ok()??;
                (task.progress?.done == done).then_some(())
            })
            .await;
        }
    }
    // The leader writes the time now and then.
    assert!(written().await - before < 10);

    let plain = ExtendTaskRequest {
        only_progress: false,
        progress: None,
        ..said(&held, 0)
    };
    let mut api = cluster.api(3);
    let extended = api.extend(plain).await.unwrap().unwrap();
    assert_eq!(extended.progress.unwrap().done, 20);

    let old = ExtendTaskRequest {
        attempt: held.attempt + 1,
        ..said(&held, 1)
    };
    let lost = api.extend(old).await.unwrap_err();
    assert_eq!(lost.code(), Code::FailedPrecondition);
}

/// Claims a new task on a node.
async fn claimed(mut api: Api) -> Task {
    api.submit(asked()).await.unwrap();
    let request = GetNextTaskRequest {
        queue: "q".into(),
        override_timeout: 600,
        ..Default::default()
    };
    api.claim(request).await.unwrap().unwrap()
}

fn extension(held: &Task, done: Option<i64>) -> ExtendTaskRequest {
    ExtendTaskRequest {
        only_progress: false,
        progress: done.and_then(|done| said(held, done).progress),
        ..said(held, 0)
    }
}

#[tokio::test(flavor = "current_thread")]
async fn a_report_in_flight_does_not_replace_the_progress_of_a_later_extension() {
    // Several threads may start the two calls in either order.
    let cluster = Cluster::start_with(3, |setup| {
        let setup = setup.arg("--election-timeout", "6s");
        setup.arg("--io-threads", "0")
    })
    .await;
    cluster.wait_for_newest_version().await;
    for node in 1..=3 {
        let mut api = cluster.api(node);
        let held = claimed(api.clone()).await;
        let mut same_connection = api.clone();
        let (reported, extended) = tokio::join!(
            biased;
            same_connection.extend(said(&held, 2)),
            api.extend(extension(&held, Some(7)))
        );
        reported.and(extended).unwrap();
        let task = api.extend(extension(&held, None)).await.unwrap().unwrap();
        assert_eq!(task.progress.unwrap().done, 7, "node {node}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_extension_replaces_an_earlier_report_on_all_nodes() {
    let cluster = Cluster::start_with_stable_leader(3).await;
    cluster.wait_for_newest_version().await;
    let (mut first, mut other) = (cluster.api(1), cluster.api(2));
    let (held, marker) = (claimed(first.clone()).await, claimed(first.clone()).await);
    // Reports are broadcast in order, so one for another task shows when the extension's has arrived.
    for (request, marked) in [(said(&held, 2), 1), (extension(&held, Some(7)), 2)] {
        first.extend(request).await.unwrap();
        first.extend(said(&marker, marked)).await.unwrap();
        wait_until("the other node has the reports", async || {
            let task = other.get(&marker.uuid).await.ok()??;
            (task.progress?.done == marked).then_some(())
        })
        .await;
    }
    let task = other.extend(extension(&held, None)).await.unwrap().unwrap();
    assert_eq!(task.progress.unwrap().done, 7);
}

/// Completes what comes, at once.
async fn work(mut worker: Worker) {
    worker.send(credit(100_000)).await;
    loop {
        worker
            .receive_until("a task", |worker| !worker.tasks.is_empty())
            .await;
        for task in std::mem::take(&mut worker.tasks) {
            let mut complete = complete_by_attempt(&task);
            complete.result = Some(b"42"[..].into());
            worker
                .send_operations(vec![Some(Act::Complete(complete))])
                .await;
        }
    }
}

/// Prints how long something took, again and again.
async fn measure(what: &str, times: u64, mut act: impl AsyncFnMut()) {
    let mut took = Histogram::<u64>::new(3).unwrap();
    for _ in 0..times {
        let began = Instant::now();
        act().await;
        took.record(began.elapsed().as_micros() as u64).unwrap();
    }
    let (half, most) = (took.value_at_quantile(0.5), took.value_at_quantile(0.99));
    println!("{what}: p50 {half} µs, p99 {most} µs");
}

/// Measures, and asserts no limit. `CORNDOGS_ANSWERS` is how often it asks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn from_submit_to_answer() {
    let times = env_number("CORNDOGS_ANSWERS", 50);
    for nodes in [1, 3] {
        let cluster = Cluster::start_with_stable_leader(nodes).await;
        let worker = tokio::spawn(work(Worker::open(&cluster.api(1), hello("s", &[])).await));
        let mut api = cluster.api(nodes);
        measure(
            &format!("{nodes} nodes, a submit's answer"),
            times,
            async || {
                let uuid = api.submit(asked()).await.unwrap().uuid;
                let found = result(vec![api.clone()], uuid).await;
                assert_eq!(found.as_deref(), Some(&b"42"[..]));
            },
        )
        .await;
        measure(&format!("{nodes} nodes, a round trip"), times, async || {
            let nobody = GetTaskRequest {
                uuid: uuid::Uuid::nil().to_string(),
                ..Default::default()
            };
            api.client.get_task(nobody).await.unwrap();
        })
        .await;
        worker.abort();
    }
    let mut file = tempfile::tempfile().unwrap();
    measure("the disk's sync of 300 bytes", times, async || {
        file.write_all(&[1; 300]).unwrap();
        file.sync_data().unwrap();
    })
    .await;
}
