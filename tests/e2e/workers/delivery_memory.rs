//! The memory for deliveries, with workers that don't read.

use corndogs::proto::v1alpha1::*;
use futures::future::join_all;
use tonic::transport::Endpoint;

use crate::common::worker_stream::{Worker, hello};
use crate::common::{Api, Server, metric, wait_until};

/// Each has a megabyte, so together they exceed the memory for large tasks.
const TASKS: usize = 60;

async fn server_with_backlog(tasks: usize) -> Server {
    let server = Server::start().await;
    let mut api = server.api().await;
    for _ in 0..tasks {
        let task = SubmitTaskRequest {
            queue: "q".into(),
            payload: vec![7; 1_000_000].into(),
            ..Default::default()
        };
        api.submit(task).await.unwrap();
    }
    server
}

/// A worker whose connection buffers almost nothing, and whose leases never expire.
async fn open(server: &Server, session: usize, credit: i64) -> Worker {
    let endpoint = Endpoint::from_shared(format!("http://{}", server.grpc)).unwrap();
    let channel = endpoint.initial_stream_window_size(64 << 10).connect_lazy();
    let mut first = WorkRequest {
        credit,
        ..hello(&session.to_string(), &[])
    };
    first
        .hello
        .as_mut()
        .unwrap()
        .claim
        .as_mut()
        .unwrap()
        .override_timeout = -1;
    Worker::open(&Api::from_channel(channel), first).await
}

async fn wait_for_metric(server: &Server, name: &str, holds: fn(f64) -> bool) {
    wait_until(name, async || {
        holds(metric(server.http, name).await).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn claims_wait_for_memory_until_workers_that_never_read_are_disconnected() {
    let server = server_with_backlog(TASKS + 1).await;
    let stalled = join_all((0..TASKS).map(|session| open(&server, session, 1))).await;
    wait_for_metric(&server, "corndogs_delivery_waiting_claims", |claims| {
        claims > 0.0
    })
    .await;
    assert!(metric(server.http, "corndogs_delivery_bytes").await < 56e6);
    let mut api = server.api().await;
    api.assert_serves().await;

    wait_for_metric(&server, "corndogs_delivery_waiting_claims", |claims| {
        claims == 0.0
    })
    .await;
    let claim = GetNextTaskRequest {
        queue: "q".into(),
        ..Default::default()
    };
    assert!(api.claim(claim).await.unwrap().is_some());
    drop(stalled);
    wait_for_metric(&server, "corndogs_delivery_bytes", |bytes| bytes == 0.0).await;
}

#[tokio::test]
async fn redelivered_tasks_are_loaded_as_the_worker_reads_them() {
    let server = server_with_backlog(6).await;
    let has_all = |worker: &Worker| worker.tasks.len() == 6;
    let mut first = open(&server, 0, 6).await;
    first.receive_until("tasks", has_all).await;
    wait_for_metric(&server, "corndogs_delivery_bytes", |bytes| bytes == 0.0).await;

    let mut second = open(&server, 0, 6).await;
    wait_for_metric(&server, "corndogs_delivery_bytes", |bytes| {
        (1e6..3e6).contains(&bytes)
    })
    .await;
    second.receive_until("the same tasks", has_all).await;
    assert!(second.tasks == first.tasks);
}
