//! Disks that hang or are slow.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use corndogs::proto::v1alpha1::{GetNextTaskRequest, SubmitTaskRequest, WorkRequest};
use tonic::Code;

use super::gaps;
use crate::common::cluster::{Cluster, Node};
use crate::common::history::History;
use crate::common::hung_disk::{ALL_CALLS, FaultyDisk};
use crate::common::worker_stream::{Worker, hello};
use crate::common::workload::drain;
use crate::common::{
    Api, Random, TEST_TIMEOUT, env_number, error_mentions, http_get, metric, wait_until,
};
use crate::load::{Load, check_everywhere};

const STALLED: &str = "the disk is stalled";
const QUEUE: &str = "stalls";

/// Starts nodes whose faults affect the files with this prefix.
async fn start(nodes: u64, prefix: &str, io_threads: &str) -> (Cluster, BTreeMap<u64, FaultyDisk>) {
    let mut cluster = Cluster::unstarted(nodes).await;
    let mut disks = BTreeMap::new();
    for (id, node) in &mut cluster.nodes {
        let disk = FaultyDisk::new();
        node.configure(|setup| disk.apply_to(setup, prefix).arg("--io-threads", io_threads));
        node.start();
        disks.insert(*id, disk);
    }
    cluster.wait_all_ready().await;
    (cluster, disks)
}

fn task(bytes: usize) -> SubmitTaskRequest {
    SubmitTaskRequest {
        queue: QUEUE.into(),
        payload: vec![7; bytes].into(),
        ..Default::default()
    }
}

async fn submit_until_accepted(cluster: &Cluster, id: u64, bytes: usize) {
    wait_until("a submit", async || {
        cluster.api(id).submit(task(bytes)).await.ok()
    })
    .await;
}

async fn wait_for_failed_probe(node: &Node, path: &str) {
    wait_until(path, async || {
        let (code, text) = http_get(node.http, path).await.ok()?;
        (code == 503 && text.contains(STALLED)).then_some(())
    })
    .await;
}

/// Checks the probe, the metrics, the log and a call.
async fn assert_reports_stall(node: &Node) {
    wait_for_failed_probe(node, "/readyz").await;
    assert_eq!(metric(node.http, "corndogs_disk_stalled").await, 1.0);
    assert_eq!(metric(node.http, "corndogs_ready").await, 0.0);
    let error = Api::connect_lazy(node.grpc)
        .submit(task(0))
        .await
        .unwrap_err();
    assert_eq!(error.code(), Code::Unavailable);
    assert!(
        error_mentions(&error, &[STALLED, "nothing was done"]),
        "{error}"
    );
    wait_until("a log line", async || {
        node.stderr().contains(STALLED).then_some(())
    })
    .await;
}

async fn assert_others_take_over(cluster: &Cluster, stalled: u64) {
    assert_reports_stall(cluster.node(stalled)).await;
    let expected = format!("node {stalled} has a stalled disk");
    for id in cluster.other_ids(stalled) {
        wait_until("another leader, and the stall in the status", async || {
            let status = cluster.node(id).status().await?;
            (status.leader != stalled && status.outlook.contains(&expected)).then_some(())
        })
        .await;
    }
}

/// Prints the longest pause of any client. The clients' own timeout is too long to shorten it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn hung_disk_under_load_loses_nothing() {
    let mut random = Random::seeded("disk stalls");
    let (mut cluster, disks) = start(3, "", "0").await;
    let mut history = History::default();
    let faults = [
        ("leader", &["sync"][..]),
        ("leader", &ALL_CALLS),
        ("follower", &["write"]),
    ];
    let rounds = faults.len() as u64 * env_number("CORNDOGS_FAULT_ROUNDS", 1);
    for (round, (role, calls)) in (0..rounds).zip(faults.into_iter().cycle()) {
        let load = Load::start(&cluster, &format!("r{round}"), &mut random, TEST_TIMEOUT);
        load.progress().await;
        let (follower, leader) = cluster.follower_and_leader(&mut random).await;
        let victim = if role == "leader" { leader } else { follower };
        let before = wait_until("a status", async || cluster.node(victim).status().await).await;
        let hung_at = Instant::now();
        disks[&victim].hang(calls);
        assert_others_take_over(&cluster, victim).await;
        load.progress().await;
        // Stopping waits for every call, so none may depend on the disk's recovery.
        tokio::time::sleep(Duration::from_secs(1)).await;
        let (record, end) = (load.stop().await, Instant::now());
        let pauses = record
            .acks
            .iter()
            .map(|acks| gaps::longest(&[&acks[..], &[hung_at, end]].concat(), hung_at, end));
        println!(
            "{role}, {calls:?} hung: longest pause {:.2?}",
            pauses.max().unwrap()
        );
        // A node whose thread is blocked rejects this call.
        if let Some(own) = cluster.node(victim).status().await {
            let is_same_leader = [0, leader, before.leader].contains(&own.leader);
            assert!(is_same_leader || own.term > before.term, "{own:?}");
        }
        disks[&victim].recover();
        cluster.wait_all_ready().await;
        check_everywhere(&cluster, &mut history, &record).await;
    }
    history.check_drained(&drain(&cluster.api(1)).await);
}

/// A hung read blocks the node, whichever thread serves the call.
#[tokio::test]
#[ignore = "slow"]
async fn hung_read_is_reported_although_it_blocks_the_node() {
    for (io_threads, recovers, uses_stream) in
        [("0", true, false), ("1", false, false), ("1", true, true)]
    {
        let (mut cluster, disks) = start(3, "", io_threads).await;
        submit_until_accepted(&cluster, 1, 100_000).await;
        cluster.assert_same_state().await;
        // The restart moves the payload from memory to a file.
        cluster.node_mut(1).stop().await;
        cluster.node_mut(1).start();
        cluster.wait_all_ready().await;
        wait_until("node 1 leads", async || {
            let transfer = cluster.run_command(1, &["transfer-leader", "1"]).await;
            (transfer.code == Some(0)).then_some(())
        })
        .await;
        disks[&1].hang(&["read"]);
        let claim = GetNextTaskRequest {
            queue: QUEUE.into(),
            ..Default::default()
        };
        let error = if uses_stream {
            let mut hello = WorkRequest {
                credit: 1,
                ..hello("s", &[])
            };
            hello.hello.as_mut().unwrap().claim = Some(claim);
            match Worker::try_open(&cluster.api(1), hello).await {
                Ok(mut worker) => worker.wait_for_end().await,
                Err(error) => error,
            }
        } else {
            cluster.api(1).claim(claim).await.unwrap_err()
        };
        assert!(!error.message().contains("Timeout expired"), "{error}");
        assert_others_take_over(&cluster, 1).await;
        submit_until_accepted(&cluster, 2, 0).await;
        if !recovers {
            assert_eq!(cluster.node_mut(1).stop().await.code(), Some(1));
        }
        disks[&1].recover();
        if !recovers {
            cluster.node_mut(1).start();
        }
        submit_until_accepted(&cluster, 1, 0).await;
        cluster.assert_same_state().await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn hung_checkpoint_moves_leadership_although_the_log_works() {
    let (mut cluster, disks) = start(3, "group-0/checkpoint", "0").await;
    let leader = cluster.leader().await;
    disks[&leader].hang(&["sync"]);
    // More than the leader can apply without finishing a checkpoint.
    for _ in 0..140 {
        submit_until_accepted(&cluster, cluster.other_ids(leader)[0], 1_000_000).await;
    }
    assert_others_take_over(&cluster, leader).await;
    disks[&leader].recover();
    cluster.wait_all_ready().await;
    cluster.assert_same_state().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn slow_disks_on_all_nodes_are_reported_but_keep_serving() {
    let (cluster, disks) = start(3, "", "0").await;
    disks.values().for_each(|disk| disk.delay_syncs(3000));
    for id in cluster.ids() {
        submit_until_accepted(&cluster, id, 0).await;
    }
    for node in cluster.nodes.values() {
        let log = node.wait_for_message(&[STALLED]).await;
        assert!(!log.contains("is not completing; rejecting calls"), "{log}");
        assert_eq!(http_get(node.http, "/livez").await.unwrap().0, 200);
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn single_node_reports_a_stall_then_fails_liveness_and_obeys_sigterm() {
    let (mut cluster, disks) = start(1, "", "0").await;
    let acknowledged = cluster.api(1).submit(task(0)).await.unwrap();
    disks[&1].hang(&["sync"]);
    let error = cluster.api(1).submit(task(0)).await.unwrap_err();
    assert!(error_mentions(&error, &[STALLED]), "{error}");
    let node = cluster.node_mut(1);
    assert_reports_stall(node).await;
    let outlook = node.status().await.unwrap().outlook;
    assert!(outlook.contains("node 1 has a stalled disk"), "{outlook}");
    wait_for_failed_probe(node, "/livez").await;
    assert_eq!(node.stop().await.code(), Some(1));
    disks[&1].recover();
    node.start();
    node.wait_ready().await;
    assert!(
        cluster
            .api(1)
            .get(&acknowledged.uuid)
            .await
            .unwrap()
            .is_some()
    );
}
