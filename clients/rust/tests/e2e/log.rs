//! What a worker logs for people.

use std::process::Command;
use std::time::Duration;

use crate::common::{Cluster, Process, built, until};

async fn says(process: &Process, what: &str) {
    until(what, async || process.said().contains(what).then_some(())).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_worker_says_what_it_waits_for() {
    let mut cluster = Cluster::start(1).await;
    let client = cluster.client();
    let address = cluster.addresses().remove(0);
    let directory = tempfile::tempdir().unwrap();
    let mut command = Command::new(built("examples/pipeline"));
    command.args(["transform", "--addresses", &address]);
    // Its one task takes longer than the test.
    command.args(["--work-ms", "600000", "--lease-s", "600"]);
    let mut worker = Process::new(command, directory.path().join("log"));
    worker.start();
    says(
        &worker,
        &format!("started: claiming tasks of transform from {address}"),
    )
    .await;
    let text = serde_json::json!({ "job": corndogs_client::Uuid::nil(), "text": "" });
    client.submit("transform", &text).send().await.unwrap();
    until("the claim", async || {
        let counts = client.counts_of("transform").await.unwrap();
        counts
            .states
            .contains_key("submitted-working")
            .then_some(())
    })
    .await;

    cluster.nodes[0].process.kill();
    says(
        &worker,
        &format!("cannot reach a server at {address} (start one with `corndogs run`)"),
    )
    .await;
    says(&worker, "check the TLS settings").await;
    cluster.nodes[0].process.start();
    says(&worker, "is reachable again").await;

    worker.interrupt();
    says(&worker, "stopping: waiting up to 10s for running tasks: 1").await;
    says(&worker, "press Ctrl-C to release running tasks immediately").await;
    worker.interrupt();
    let begin = std::time::Instant::now();
    until("its end", async || (!worker.is_running()).then_some(())).await;
    assert!(
        begin.elapsed() < Duration::from_secs(9),
        "the grace period went on"
    );
    let counts = client.counts_of("transform").await.unwrap();
    assert_eq!(counts.states.get("submitted"), Some(&1));
}
