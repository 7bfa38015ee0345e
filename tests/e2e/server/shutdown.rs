//! Graceful shutdown on SIGTERM: calls in flight finish, no data is lost, and the exit code is 0.

use std::time::Duration;

use corndogs::proto::v1alpha1::*;
use futures::future::join_all;
use prost::Message;
use rustix::process::Signal;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::{Code, Status};

use crate::common::hung_disk::FaultyDisk;
use crate::common::{Api, FailureKind, Random, Server, classify_failure, metric, wait_until};
use crate::wire::{Wire, encoded, finish, path};

fn submit(uuid: &str) -> SubmitTaskRequest {
    SubmitTaskRequest {
        queue: "q".into(),
        uuid: uuid.into(),
        ..Default::default()
    }
}

/// Submits until the server refuses: the acknowledged tasks, and the refused one.
async fn submit_until_refused(mut api: Api, mut random: Random) -> (Vec<String>, String, Status) {
    let mut acknowledged = Vec::new();
    loop {
        let uuid = random.uuid();
        match api.submit(submit(&uuid)).await {
            Ok(_) => acknowledged.push(uuid),
            Err(status) => return (acknowledged, uuid, status),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn under_load_nothing_is_lost() {
    let mut random = Random::seeded("SIGTERM under load");
    let mut server = Server::start().await;
    let address = server.grpc;
    let clients: Vec<_> = (0..16)
        .map(|_| {
            tokio::spawn(submit_until_refused(
                Api::connect_lazy(address),
                Random(random.next_u64()),
            ))
        })
        .collect();
    wait_until("load", async || {
        let (_, live) = server.api().await.queues().await.unwrap();
        (live > 100).then_some(())
    })
    .await;
    assert_eq!(server.stop().await, Some(0), "{}", server.stderr());
    let clients = join_all(clients).await;
    let server = server.restart().await;
    let mut api = server.api().await;
    let mut acknowledged = 0;
    for client in clients {
        let (taken, refused, status) = client.unwrap();
        acknowledged += taken.len() as i64;
        for uuid in taken {
            assert!(
                api.get(&uuid).await.unwrap().is_some(),
                "{uuid} was acknowledged and is lost"
            );
        }
        if status.message().contains("nothing was done") {
            assert_eq!(status.code(), Code::Unavailable, "{status}");
            assert_eq!(
                api.get(&refused).await.unwrap(),
                None,
                "{refused} was refused and is there"
            );
        }
    }
    assert!(
        acknowledged > 16,
        "only {acknowledged} submits were acknowledged"
    );
    let live = api.queues().await.unwrap().1;
    assert!(
        (acknowledged..=acknowledged + 16).contains(&live),
        "{acknowledged} acknowledged, {live} live"
    );
}

/// A bulk operation that is stopped between two steps never reports that nothing was done.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_clean_up_that_is_cut_short_says_what_it_did() {
    const BATCHES: usize = 12;
    const BATCH: usize = 1000;
    let disk = FaultyDisk::new();
    let mut server =
        Server::start_with(|setup| disk.apply_to(setup, "").arg("--timeout-sweep", "off")).await;
    let mut api = server.api().await;
    for _ in 0..BATCHES {
        let submits = SubmitTasksRequest {
            tasks: vec![
                SubmitTaskRequest {
                    timeout: 1,
                    auto_target_state: "dead".into(),
                    ..submit("")
                };
                BATCH
            ],
        };
        api.client.submit_tasks(submits).await.unwrap();
    }
    // Each step needs a sync, so even a fast server is stopped before the last one.
    disk.delay_syncs(500);
    let mut cleaner = api.clone();
    let cleaned = tokio::spawn(async move { cleaner.sweep_timeouts(i64::MAX, "").await });
    wait_until("a step of the clean-up", async || {
        let timed_out = metric(server.http, "corndogs_timed_out_tasks_total").await;
        (timed_out > 0.0).then_some(())
    })
    .await;
    server.signal(Signal::TERM);
    let status = cleaned.await.unwrap().unwrap_err();
    disk.recover();
    assert_eq!(
        classify_failure(&status),
        FailureKind::Unknown,
        "{status:?}"
    );
    let (_, changed) = status
        .message()
        .split_once("the outcome is not known: the operation stopped after changing ")
        .unwrap();
    let (changed, _) = changed.split_once(" tasks: ").unwrap();
    let changed: i64 = changed.parse().unwrap();
    assert!(changed >= BATCH as i64, "{status:?}");
    assert!(server.wait().await.success());
    let server = server.restart().await;
    let mut api = server.api().await;
    let rest = api.sweep_timeouts(i64::MAX, "").await.unwrap();
    assert_eq!(changed + rest, (BATCHES * BATCH) as i64);
}

/// A call that has begun gets some response: the connection is not cut.
#[tokio::test]
async fn a_call_that_has_begun_is_answered() {
    let mut server = Server::start().await;
    let wire = Wire::connect(server.grpc).await;
    wire.call(&path("GetQueues"), &[], encoded(&GetQueuesRequest {}))
        .await
        .unwrap();
    let (answer, mut stream) = wire.open(&path("GetQueues"), &[]).await.unwrap();
    let (begun, mut rest) = wire.open(&path("SubmitTask"), &[]).await.unwrap();
    let mut body = encoded(&submit(""));
    rest.send_data(body.split_to(3), false).unwrap();
    // After this round trip, the server has seen the headers of both calls.
    wire.call(&path("GetQueues"), &[], encoded(&GetQueuesRequest {}))
        .await
        .unwrap();
    server.signal(Signal::TERM);
    tokio::time::sleep(Duration::from_millis(200)).await;
    rest.send_data(body, true).unwrap();
    stream
        .send_data(encoded(&GetQueuesRequest {}), true)
        .unwrap();
    let submitted = finish(begun).await.unwrap();
    assert!(
        matches!(submitted.code, Some(Code::Ok | Code::Unavailable)),
        "{submitted:?}"
    );
    assert!(finish(answer).await.unwrap().code.is_some());
    assert_eq!(server.wait().await.code(), Some(0), "{}", server.stderr());

    let server = server.restart().await;
    let live = server.api().await.queues().await.unwrap().1;
    assert_eq!(live, i64::from(submitted.code == Some(Code::Ok)));
    if let Some(Code::Ok) = submitted.code {
        assert!(
            SubmitTaskResponse::decode(&submitted.body[5..])
                .unwrap()
                .task
                .is_some()
        );
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn idle_and_half_open_connections_hold_nothing_up() {
    let mut server = Server::start().await;
    let mut api = server.api().await;
    api.submit(submit("")).await.unwrap();
    let mut half_open = TcpStream::connect(server.grpc).await.unwrap();
    half_open.write_all(b"PRI * HTT").await.unwrap();
    let _silent = TcpStream::connect(server.http).await.unwrap();
    let wire = Wire::connect(server.grpc).await;
    let _never_finished = wire.open(&path("SubmitTask"), &[]).await.unwrap();
    assert_eq!(server.stop().await, Some(0), "{}", server.stderr());
    let server = server.restart().await;
    assert_eq!(server.api().await.queues().await.unwrap().1, 1);
}

/// The system takes connections and requests for a node that is busy. Closing these would look like a lost answer.
#[tokio::test]
async fn whoever_connects_at_the_last_moment_is_told_that_nothing_was_done() {
    for _ in 0..3 {
        let mut server = Server::start().await;
        server.signal(Signal::STOP);
        let calls: Vec<_> = (0..8)
            .map(|_| {
                let mut api = Api::connect_lazy(server.grpc);
                tokio::spawn(async move { api.submit(submit("")).await })
            })
            .collect();
        tokio::time::sleep(Duration::from_millis(200)).await;
        server.signal(Signal::TERM);
        server.signal(Signal::CONT);
        for answer in join_all(calls).await {
            if let Err(status) = answer.unwrap() {
                assert_eq!(
                    classify_failure(&status),
                    FailureKind::NothingDone,
                    "{status:?}"
                );
            }
        }
        assert!(server.wait().await.success());
    }
}

/// A reset could cost a client the answers that it has not read yet.
#[tokio::test]
async fn who_still_sends_is_not_cut_off() {
    let server = Server::start().await;
    let mut client = TcpStream::connect(server.http).await.unwrap();
    let request = b"GET /livez HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
    client.write_all(request).await.unwrap();
    let mut answer = String::new();
    client.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    for _ in 0..3 {
        client.write_all(b"more").await.unwrap();
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn sigint_ends_it_too() {
    let mut server = Server::start().await;
    server.api().await.submit(submit("")).await.unwrap();
    server.signal(Signal::INT);
    assert_eq!(server.wait().await.code(), Some(0));
}
