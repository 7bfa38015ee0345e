//! After the volumes of a majority are rolled back, the intact node keeps its data, and reports the loss.

use std::path::Path;

use corndogs::proto::v1alpha1::*;

use super::incarnations::{assert_holds, copy, submit, swap_data};
use crate::common::cluster::{Cluster, run_corndogs};
use crate::common::{Random, wait_until};
use crate::replication::snapshot;

const INTACT: u64 = 1;
const OTHERS: [u64; 2] = [2, 3];
const LOST_TASKS: usize = 20;
const REPORT: &str = "other nodes have lost committed entries";

fn kill_all(cluster: &mut Cluster) {
    for id in cluster.ids() {
        cluster.node_mut(id).kill();
    }
}

async fn start(cluster: &mut Cluster, ids: &[u64]) {
    for id in ids {
        cluster.node_mut(*id).start();
    }
    for id in ids {
        cluster.node_mut(*id).wait_ready().await;
    }
}

/// Exchanges the other nodes' volumes with those in `home`.
fn swap_volumes(cluster: &Cluster, home: &Path, from: &str, to: &str) {
    for id in OTHERS {
        let path = |name| home.join(format!("{name}-{id}"));
        swap_data(cluster, id, &path(from), &path(to));
    }
}

/// Returns a cluster whose rolled-back majority runs in a later term than the stopped intact node, and the lost tasks.
async fn roll_back_majority(home: &Path) -> (Cluster, Vec<Task>) {
    let mut cluster = snapshot::start().await;
    kill_all(&mut cluster);
    for id in OTHERS {
        copy(cluster.node(id).data_dir(), &home.join(format!("old-{id}")));
    }
    start(&mut cluster, &[1, 2, 3]).await;
    let lost = submit(&cluster, INTACT, LOST_TASKS).await;
    let term = cluster.node(INTACT).status().await.unwrap().term;
    kill_all(&mut cluster);
    swap_volumes(&cluster, home, "old", "original");
    start(&mut cluster, &OTHERS).await;
    wait_until("a later term", async || {
        cluster.run_command(OTHERS[0], &["transfer-leader"]).await;
        (cluster.node(OTHERS[0]).status().await?.term > term).then_some(())
    })
    .await;
    (cluster, lost)
}

async fn start_and_expect_report(cluster: &mut Cluster) {
    cluster.node_mut(INTACT).start();
    wait_until("the report at /readyz", async || {
        let (code, text) = cluster.node(INTACT).readyz().await;
        assert_ne!(code, 200);
        text.contains(REPORT).then_some(())
    })
    .await;
    cluster.node(INTACT).wait_for_message(&[REPORT]).await;
}

async fn assert_reports_and_keeps_data(mut cluster: Cluster, home: &Path, lost: &[Task]) {
    start_and_expect_report(&mut cluster).await;
    submit(&cluster, OTHERS[0], 2 * LOST_TASKS).await;
    cluster.api(INTACT).get(&lost[0].uuid).await.unwrap_err();
    for id in cluster.ids() {
        wait_until("the report in the status", async || {
            let status = cluster.node(id).status().await?;
            assert!(!status.is_restart_safe);
            status
                .outlook
                .contains("Keep the volume of node 1")
                .then_some(())
        })
        .await;
    }
    let marker = cluster.node(INTACT).data_dir().join("group-0/log-conflict");
    wait_until("the marker", async || marker.exists().then_some(())).await;

    // No leader is left to reveal the conflict again.
    kill_all(&mut cluster);
    start_and_expect_report(&mut cluster).await;
    assert!(cluster.node_mut(INTACT).stop().await.success());

    let (dir, out) = (cluster.node(INTACT).data_dir(), home.join("backup"));
    let (dir, out) = (dir.to_str().unwrap(), out.to_str().unwrap());
    let backup = run_corndogs(&["backup", "--data-dir", dir, "--out", out]).await;
    let printed = format!("{backup:?}");
    assert!(
        printed.contains("restore it even if their log term is higher"),
        "{printed}"
    );

    swap_volumes(&cluster, home, "original", "old");
    std::fs::remove_file(marker).unwrap();
    start(&mut cluster, &[1, 2, 3]).await;
    assert_holds(&cluster, INTACT, lost).await;
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn intact_node_rejects_a_leader_with_a_shorter_log() {
    let home = tempfile::tempdir().unwrap();
    let (cluster, lost) = roll_back_majority(home.path()).await;
    assert_reports_and_keeps_data(cluster, home.path(), &lost).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn intact_node_rejects_a_leader_whose_log_has_grown_past_it() {
    let home = tempfile::tempdir().unwrap();
    let (cluster, lost) = roll_back_majority(home.path()).await;
    submit(&cluster, OTHERS[0], 2 * LOST_TASKS).await;
    assert_reports_and_keeps_data(cluster, home.path(), &lost).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn intact_node_rejects_a_leader_that_has_purged_its_log() {
    let home = tempfile::tempdir().unwrap();
    let (cluster, lost) = roll_back_majority(home.path()).await;
    snapshot::leave_behind(&cluster, 100, 10, &mut Random::seeded("purged")).await;
    assert_reports_and_keeps_data(cluster, home.path(), &lost).await;
}
