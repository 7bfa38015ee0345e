//! A node behind a slow link catches up.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use corndogs::proto::v1alpha1::SubmitTaskRequest;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep_until};

use super::snapshot::{assert_caught_up, leave_behind, start};
use crate::common::cluster::{Cluster, run_corndogs};
use crate::common::{Random, wait_until};

/// What the link takes, much slower than the leader writes: its buffers hold what a ping then waits for.
const BYTES_PER_S: f64 = 5e5;
/// After so many bytes, a connection breaks, and so does the next one that is opened.
const BREAK_AT: u64 = 2_000_000;

/// A link to one address, shared by all connections.
#[derive(Default)]
struct Link {
    passed: AtomicU64,
    rejects_next_connection: AtomicBool,
    /// When the link is free again.
    free_at: tokio::sync::Mutex<Option<Instant>>,
}

impl Link {
    /// Lets bytes pass, one connection after the other. False if the connection breaks.
    async fn pass(&self, bytes: usize) -> bool {
        let bytes = bytes as u64;
        let mut free_at = self.free_at.lock().await;
        let begin = free_at.unwrap_or_else(Instant::now).max(Instant::now());
        let end = begin + Duration::from_secs_f64(bytes as f64 / BYTES_PER_S);
        *free_at = Some(end);
        drop(free_at);
        sleep_until(end).await;
        let before = self.passed.fetch_add(bytes, Ordering::SeqCst);
        let breaks = before < BREAK_AT && before + bytes >= BREAK_AT;
        self.rejects_next_connection
            .fetch_or(breaks, Ordering::SeqCst);
        !breaks
    }

    async fn carry(&self, mut from: OwnedReadHalf, mut to: OwnedWriteHalf) {
        let mut piece = vec![0; 16 << 10];
        while let Ok(length @ 1..) = from.read(&mut piece).await {
            if !self.pass(length).await || to.write_all(&piece[..length]).await.is_err() {
                return;
            }
        }
    }
}

/// Listens at a new address, and passes on to another one what comes there. Either the requests or the responses are slow.
async fn slow_link(to: std::net::SocketAddr, slows_responses: bool) -> std::net::SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let link = Arc::<Link>::default();
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            if link.rejects_next_connection.swap(false, Ordering::SeqCst) {
                continue;
            }
            let link = link.clone();
            tokio::spawn(async move {
                let Ok(far) = TcpStream::connect(to).await else {
                    return;
                };
                let (near, far) = if slows_responses {
                    (far, near)
                } else {
                    (near, far)
                };
                let ((near_in, mut near_out), (mut far_in, far_out)) =
                    (near.into_split(), far.into_split());
                // Either end closes both.
                tokio::select! {
                    () = link.carry(near_in, far_out) => {}
                    _ = copy(&mut far_in, &mut near_out) => {}
                }
            });
        }
    });
    address
}

/// Makes the leader write a snapshot during the transfer, so that a transfer that starts over cannot resume.
async fn write_newer_snapshot(cluster: &Cluster, leader: u64) {
    let receiver = cluster.node(4);
    let has_begun = async || receiver.stderr().find("receiving a snapshot");
    wait_until("the transfer", has_begun).await;
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("backup");
    let address = cluster.node(leader).grpc.to_string();
    let output = run_corndogs(&["backup", "--out", file.to_str().unwrap(), "-a", &address]).await;
    assert_eq!(output.code, Some(0), "{output:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_node_behind_a_slow_link_that_breaks_once_joins() {
    let mut random = Random::seeded("slow link");
    let mut cluster = start().await;
    // The snapshot's file contains small payloads, and the node fetches the large ones. Both transfers break.
    for (count, bytes) in [(1000, 1000), (1000, 1000), (1000, 1000), (150, 20_000)] {
        let task = SubmitTaskRequest {
            payload: random.bytes(bytes).into(),
            ..Default::default()
        };
        cluster
            .api(1)
            .submit_tasks(vec![task; count])
            .await
            .unwrap();
    }
    let tasks = leave_behind(&cluster, 10, 1100, &mut random).await;
    let leader = cluster.leader().await;
    let direct = cluster.node(leader).peer;
    let node = cluster.add(4);
    node.members = node.members.replace(
        &direct.to_string(),
        &slow_link(direct, true).await.to_string(),
    );
    node.start();
    node.wait_for_message(&["add-node"]).await;
    let link = slow_link(node.peer, false).await;
    let member = format!("4={link}");
    // Much less than it takes, and it gets on: so the command waits.
    let words = ["add-node", &member, "--deadline", "12s"];
    let (said, ()) = tokio::join!(
        cluster.run_command_ok(2, &words),
        write_newer_snapshot(&cluster, leader)
    );
    assert!(said.stderr.contains("MB of a snapshot"), "{said:?}");
    assert_caught_up(&mut cluster, 4, &tasks).await;

    // The second connection went on where the first one was.
    let said = cluster.node(4).stderr();
    let begins = said
        .lines()
        .filter_map(|line| line.split_once("receiving a snapshot"));
    let held: Vec<&str> = begins
        .filter_map(|(_, fields)| fields.split("held_bytes=").nth(1))
        .collect();
    assert!(held.len() >= 2, "{said}");
    assert!(held[0] == "0" && held[1] != "0", "{said}");
}
