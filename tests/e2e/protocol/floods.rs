//! Clients that use up connections, open files or memory. Other clients are still served.

use std::time::Duration;

use corndogs::proto::v1alpha1::*;
use tokio::time::timeout;

use crate::attacks::{Attack, peak_bytes};
use crate::common::{Api, Server, ServerSetup, metric, wait_until};

/// The memory that a server may use under attack, also in a debug build. Each attack would need ten times as much.
const MOST_BYTES: usize = 600 << 20;
/// How long a call may take during an attack, on a slow machine.
const SOON: Duration = Duration::from_secs(20);

/// Runs the server with this limit of open files, soft and hard.
fn with_files(setup: ServerSetup, files: usize) -> ServerSetup {
    let limited = format!("ulimit -n {files}; exec \"$@\"");
    setup.wrapper(&["sh", "-c", &limited, "sh"])
}

async fn submit(api: &mut Api, payload: usize) -> Task {
    let request = SubmitTaskRequest {
        payload: vec![b'x'; payload].into(),
        ..Default::default()
    };
    let submitted = timeout(SOON, api.submit(request)).await;
    submitted.expect("held up by others").unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn idle_connections_leave_files_to_the_node() {
    let mut server =
        Server::start_with(|setup| with_files(setup, 1024).arg("--snapshot-every", "10")).await;
    let mut early = server.api().await;
    let idle = Attack::idle(server.grpc, 1100);
    wait_until("connections give way", async || {
        let closed = "corndogs_connections_closed_for_room_total{of=\"clients\"}";
        (metric(server.http, closed).await > 100.0).then_some(())
    })
    .await;
    // The log starts a new file every 8 MiB.
    for _ in 0..40 {
        submit(&mut early, 1 << 20).await;
    }
    wait_until("a snapshot", async || {
        (metric(server.http, "corndogs_raft_snapshot_index").await > 0.0).then_some(())
    })
    .await;
    let mut late = timeout(SOON, server.api()).await.expect("locked out");
    submit(&mut late, 10).await;
    let open = metric(server.http, "corndogs_open_connections{of=\"clients\"}").await;
    assert!((500.0..900.0).contains(&open), "{open}");
    drop(idle);
    assert!(server.is_running());
    assert_eq!(server.readyz().await.0, 200);
}

#[tokio::test]
async fn the_soft_limit_of_open_files_is_raised() {
    let server = Server::start_with(|setup| {
        setup.wrapper(&["sh", "-c", "ulimit -Sn 100; exec \"$@\"", "sh"])
    })
    .await;
    wait_until("the limit is raised", async || {
        let limits = std::fs::read_to_string(format!("/proc/{}/limits", server.pid())).unwrap();
        let files = limits
            .lines()
            .find(|line| line.starts_with("Max open files"));
        let words: Vec<&str> = files.unwrap().split_whitespace().collect();
        (words[3] == words[4]).then_some(())
    })
    .await;
}

/// Attacks a server while another client is served.
async fn served_beside(server: &mut Server, begin: impl FnOnce(&Server) -> Attack) {
    let mut api = server.api().await;
    let attack = begin(server);
    for _ in 0..20 {
        submit(&mut api, 1000).await;
        tokio::time::sleep(Duration::from_millis(150)).await;
    }
    let mut late = timeout(SOON, server.api()).await.expect("locked out");
    submit(&mut late, 100_000).await;
    let peak = peak_bytes(server.pid());
    assert!(peak < MOST_BYTES, "{} MiB", peak >> 20);
    drop(attack);
    assert!(server.is_running());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn half_messages_take_no_more_than_their_share() {
    let mut server = Server::start().await;
    served_beside(&mut server, |server| {
        Attack::half_messages(server.grpc, 1, 1000)
    })
    .await;
    served_beside(&mut server, |server| {
        Attack::half_messages(server.grpc, 100, 2)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn answers_that_nobody_reads_take_no_more_than_their_share() {
    let mut server = Server::start().await;
    let mut api = server.api().await;
    for _ in 0..5 {
        submit(&mut api, 1 << 20).await;
    }
    served_beside(&mut server, |server| {
        Attack::unread_lists(server.grpc, 1, 1000)
    })
    .await;
    served_beside(&mut server, |server| {
        Attack::unread_lists(server.grpc, 100, 2)
    })
    .await;
}
