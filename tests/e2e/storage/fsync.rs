//! When a disk sync fails, the node exits with an error, and no acknowledged task is lost.
//!
//! Needs strace, which makes system calls fail.

use std::error::Error;
use std::process::{Child, Command, Stdio};

use corndogs::proto::v1alpha1::*;
use tonic::{Code, Status};

use crate::common::{Api, Random, Server, ServerSetup, TEST_TIMEOUT, metric, wait_until};

/// Lets sync calls fail: for each thread the `when`th one, as strace counts.
fn failing(setup: ServerSetup, calls: &str, when: &str) -> ServerSetup {
    let inject = format!("inject={calls}:error=EIO:when={when}");
    let trace = format!("trace={calls}");
    setup.wrapper(&[
        "strace",
        "-D",
        "-f",
        "-qq",
        "-o",
        "/dev/null",
        "-e",
        &trace,
        "-e",
        &inject,
    ])
}

fn submit(uuid: String) -> SubmitTaskRequest {
    SubmitTaskRequest {
        queue: "q".into(),
        uuid,
        payload: "p".into(),
        ..Default::default()
    }
}

/// Submits one task after the other until the server refuses.
async fn until_refused(api: &mut Api, random: &mut Random) -> (Vec<String>, String, Status) {
    let mut acknowledged = Vec::new();
    let patience = std::time::Instant::now() + TEST_TIMEOUT;
    while std::time::Instant::now() < patience {
        let uuid = random.uuid();
        match api.submit(submit(uuid.clone())).await {
            Ok(_) => acknowledged.push(uuid),
            Err(status) => return (acknowledged, uuid, status),
        }
    }
    panic!(
        "no sync failed: {} submits were acknowledged",
        acknowledged.len()
    );
}

#[tokio::test]
#[ignore = "needs strace"]
async fn a_failed_sync_ends_the_node() {
    let mut random = Random::seeded("failing sync");
    // Only one sync fails. Later ones succeed, although data of the failed one may be lost.
    let when = 20 + random.below(50);
    let when = when.to_string();
    let mut server = Server::start_with(|setup| failing(setup, "fdatasync", &when)).await;
    let mut api = server.api().await;
    let (acknowledged, in_doubt, status) = until_refused(&mut api, &mut random).await;
    assert!(!acknowledged.is_empty());
    // The data may be on the disk all the same.
    assert_eq!(status.code(), Code::Unknown, "{status}");
    // The server takes no more writes until its process has ended and a supervisor starts it again.
    // If it exits during the call, the error is the connection's; the count below shows that nothing was stored.
    let refusal = api.submit(submit(random.uuid())).await.unwrap_err();
    let is_disconnected = refusal.source().is_some();
    assert!(
        refusal.code() == Code::Unavailable || is_disconnected,
        "{refusal:?}"
    );
    assert_ends(&mut server, "Input/output error").await;
    let without = server.setup().wrapper(&[]);
    let server = server.restart_with(without).await;
    let mut api = server.api().await;
    for uuid in &acknowledged {
        assert!(
            api.get(uuid).await.unwrap().is_some(),
            "{uuid} was acknowledged and is lost"
        );
    }
    let doubtful = i64::from(api.get(&in_doubt).await.unwrap().is_some());
    assert_eq!(
        api.queues().await.unwrap().1,
        acknowledged.len() as i64 + doubtful
    );
    api.assert_serves().await;
}

/// Waits until the server ends by itself. Its last error must say why.
async fn assert_ends(server: &mut Server, why: &str) {
    let status = server.wait().await;
    assert_tells((status.code(), server.stderr()), why);
}

fn assert_tells((code, said): (Option<i32>, String), why: &str) {
    assert_eq!(code, Some(1), "{said}");
    let last = said.lines().last().unwrap_or_default();
    assert!(last.contains("ERROR") && last.contains(why), "{said}");
}

/// Makes these system calls of a running server fail from now on, or only those that concern a file of the data directory.
async fn attach(server: &Server, calls: &str, only: Option<&str>) -> Child {
    let (pid, inject) = (
        server.pid().to_string(),
        format!("inject={calls}:error=EIO"),
    );
    let mut strace = Command::new("strace");
    strace.args([
        "-f",
        "-o",
        "/dev/null",
        "-e",
        &format!("trace={calls}"),
        "-e",
        &inject,
        "-p",
        &pid,
    ]);
    if let Some(file) = only {
        strace.arg("-P").arg(server.data_dir().join(file));
    }
    let strace = strace.stderr(Stdio::null()).spawn().unwrap();
    let status = format!("/proc/{pid}/status");
    let is_traced = || {
        std::fs::read_to_string(&status)
            .unwrap()
            .contains(&format!("TracerPid:\t{}", strace.id()))
    };
    wait_until("strace to attach", async || is_traced().then_some(())).await;
    strace
}

/// sled panics when it can't sync a file that it closes, which must not hide why it was closed.
#[test]
#[ignore = "needs strace"]
fn a_start_that_cannot_sync_says_why() {
    for first in 1..12 {
        let home = tempfile::tempdir().unwrap();
        let setup = failing(ServerSetup::new(home.path()), "fsync", &format!("{first}+"));
        assert_tells(setup.expect_start_failure(), "Input/output error");
    }
}

/// The log continues, so nothing is lost. But a checkpoint that was not synced must not count as written.
#[tokio::test]
#[ignore = "needs strace"]
async fn a_checkpoint_that_cannot_be_synced_loses_nothing() {
    let mut random = Random::seeded("failing checkpoint");
    let mut server = Server::start_with(|setup| setup.arg("--snapshot-every", "50")).await;
    let mut api = server.api().await;
    let mut strace = attach(&server, "fsync,sync_file_range,msync", None).await;
    let mut acknowledged = Vec::new();
    let http = server.http;
    let failures = async || metric(http, "corndogs_checkpoint_failures_total").await;
    let patience = std::time::Instant::now() + TEST_TIMEOUT;
    while failures().await == 0.0 && server.readyz().await.0 == 200 {
        assert!(
            std::time::Instant::now() < patience,
            "no checkpoint was tried in {TEST_TIMEOUT:?}"
        );
        for _ in 0..20 {
            let uuid = random.uuid();
            match api.submit(submit(uuid.clone())).await {
                Ok(_) => acknowledged.push(uuid),
                Err(status) => assert_eq!(status.code(), Code::Unavailable, "{status}"),
            }
        }
    }
    server.kill();
    strace.wait().unwrap();
    let server = server.restart().await;
    let mut api = server.api().await;
    assert!(acknowledged.len() >= 20);
    for uuid in &acknowledged {
        assert!(
            api.get(uuid).await.unwrap().is_some(),
            "{uuid} was acknowledged and is lost"
        );
    }
    api.assert_serves().await;
}

/// After a failure, sled refuses everything until it is opened again, even if the disk is well. So the node stops before it runs
/// out of space, and a restart helps.
#[tokio::test]
#[ignore = "needs strace"]
async fn a_checkpoint_that_sled_gave_up_ends_the_node() {
    let mut server = Server::start_with(|setup| setup.arg("--snapshot-every", "50")).await;
    let mut api = server.api().await;
    let mut strace = attach(&server, "pwrite64", Some("group-0/checkpoint/db")).await;
    let mut tasks = Vec::new();
    // On a slow machine, the node ends before all are submitted.
    while tasks.len() < 100
        && let Ok(task) = api.submit(SubmitTaskRequest::default()).await
    {
        tasks.push(task);
    }
    wait_until("a checkpoint to fail", async || {
        let said = server.stderr();
        said.contains("checkpoint failed; will retry").then_some(())
    })
    .await;
    // Asked to detach from a node that is just ending, strace may wait for ever.
    strace.kill().unwrap();
    strace.wait().unwrap();
    assert_ends(&mut server, "cannot write checkpoints any longer").await;
    let server = server.restart().await;
    let mut api = server.api().await;
    for task in &tasks {
        assert!(api.get(&task.uuid).await.unwrap().is_some(), "{task:?}");
    }
    api.assert_serves().await;
}
