//! Restores of a cluster, and what becomes of its earlier data.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use corndogs::proto::v1alpha1::Task;
use tokio::time::sleep;

use super::automatic::{
    OBSERVATION, automatic, cluster_id, find, members_arg, restart_empty, submit, text,
    wait_for_voters,
};
use crate::common::cluster::{Cluster, Node, run_corndogs};
use crate::common::{Server, ServerSetup, wait_until};

/// A stopped cluster, the tasks in its backup, and those that were submitted afterwards.
async fn backed_up_cluster(backup: &Path) -> (Cluster, Vec<Task>, Vec<Task>) {
    let mut cluster = Cluster::start_with(3, automatic).await;
    let address = cluster.node(1).grpc;
    let saved = submit(address).await;
    back_up(address, backup).await;
    let later = submit(address).await;
    cluster.nodes.values_mut().for_each(Node::kill);
    (cluster, saved, later)
}

fn restart_with(node: &mut Node, backup: Option<&Path>) {
    node.kill();
    node.configure(|setup| {
        let setup = setup
            .without_arg("--restore-from")
            .without_arg("--restore-id");
        match backup {
            Some(backup) => setup
                .arg("--restore-from", text(backup))
                .arg("--restore-id", "a"),
            None => setup,
        }
    });
    node.start();
}

/// Kills all nodes before the first of them starts again.
fn restart_all(cluster: &mut Cluster) {
    cluster.nodes.values_mut().for_each(Node::kill);
    cluster.nodes.values_mut().for_each(Node::start);
}

async fn back_up(address: SocketAddr, file: &Path) {
    let address = address.to_string();
    let output = run_corndogs(&["backup", "--out", text(file), "-a", &address]).await;
    assert_eq!(output.code, Some(0), "{output:?}");
}

/// The number of directories that hold data from before a restore.
fn count_kept_dirs(data_dir: &Path) -> usize {
    let entries = fs::read_dir(data_dir).unwrap().map(Result::unwrap);
    let kept = entries.filter(|entry| {
        let name = entry.file_name();
        name.to_string_lossy().starts_with("before-restore-")
            && entry.path().join("group-0").is_dir()
    });
    kept.count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn cluster_restores_a_backup_exactly_once() {
    let home = tempfile::tempdir().unwrap();
    let backup = home.path().join("backup");
    let mut cluster = Cluster::start_with(3, automatic).await;
    let address = cluster.node(1).grpc;
    let mut tasks = submit(address).await;
    back_up(address, &backup).await;
    let discarded = submit(address).await;

    for node in cluster.nodes.values_mut() {
        node.configure(|setup| setup.arg("--restore-from", text(&backup)));
    }
    // The second round must keep the tasks that were submitted after the first.
    for _ in 0..2 {
        restart_all(&mut cluster);
        wait_for_voters(&mut cluster, &[1, 2, 3]).await;
        for node in cluster.nodes.values() {
            assert_eq!(find(node.grpc, &tasks).await, tasks);
            assert!(find(node.grpc, &discarded).await.is_empty());
            assert_eq!(count_kept_dirs(node.data_dir()), 1, "node {}", node.id);
        }
        tasks.extend(submit(address).await);
    }

    let restored = cluster_id(&cluster, 2).await;
    restart_empty(cluster.node_mut(1));
    wait_for_voters(&mut cluster, &[1, 2, 3]).await;
    assert_eq!(cluster_id(&cluster, 1).await, restored);
    assert_eq!(find(address, &tasks).await, tasks);
    cluster.assert_same_state().await;

    // The healed volume must not look like one from before the restore.
    cluster.node_mut(1).kill();
    cluster.node_mut(1).start();
    wait_for_voters(&mut cluster, &[1, 2, 3]).await;
    assert_eq!(count_kept_dirs(cluster.node(1).data_dir()), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_node_restores_only_a_valid_backup_and_only_once() {
    let home = tempfile::tempdir().unwrap();
    let [backup, corrupt] = ["backup", "corrupt"].map(|name| home.path().join(name));
    let mut server = Server::start().await;
    let mut tasks = submit(server.grpc).await;
    back_up(server.grpc, &backup).await;
    let discarded = submit(server.grpc).await;
    let mut bytes = fs::read(&backup).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 0xff;
    fs::write(&corrupt, bytes).unwrap();

    server.kill();
    let setup = server.setup().arg("--restore-from", text(&corrupt));
    let (code, stderr) = setup.expect_start_failure();
    assert!(code.is_some_and(|code| code != 0), "{code:?}: {stderr}");
    assert!(stderr.contains(text(&corrupt)), "{stderr}");
    assert_eq!(count_kept_dirs(server.data_dir()), 0);
    server = server.restart().await;
    assert_eq!(find(server.grpc, &discarded).await, discarded);

    let setup = server.setup().arg("--restore-from", text(&backup));
    // The second round must keep the tasks that were submitted after the first.
    for _ in 0..2 {
        server.kill();
        server = server.restart_with(setup.clone()).await;
        assert_eq!(find(server.grpc, &tasks).await, tasks);
        assert!(find(server.grpc, &discarded).await.is_empty());
        assert_eq!(count_kept_dirs(server.data_dir()), 1);
        tasks.extend(submit(server.grpc).await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn volumes_from_before_a_restore_do_not_revive_their_cluster() {
    let home = tempfile::tempdir().unwrap();
    let backup = home.path().join("backup");
    let patient = |setup| automatic(setup).arg("--election-timeout", "1s");
    let mut cluster = Cluster::start_with(3, patient).await;
    let address = cluster.node(1).grpc;
    let mut tasks = submit(address).await;
    back_up(address, &backup).await;
    cluster.nodes.values_mut().for_each(Node::kill);

    let alone = members_arg(&cluster, &[1]);
    let first = cluster.node_mut(1);
    let all = std::mem::replace(&mut first.members, alone);
    first.configure(|setup| setup.arg("--restore-from", text(&backup)));
    first.start();
    tasks.extend(submit(address).await);

    for id in [2, 3] {
        cluster.node_mut(id).start();
        let message = ["has superseded its cluster"];
        cluster.node(id).wait_for_message(&message).await;
    }
    // The old majority must also keep waiting while the restored node restarts.
    cluster.node_mut(1).kill();
    sleep(OBSERVATION).await;
    cluster.node_mut(1).members = all;
    cluster.node_mut(1).start();
    tasks.extend(submit(address).await);
    for id in [2, 3] {
        let (status, reason) = cluster.node(id).readyz().await;
        assert_eq!(status, 503, "{reason}");
        assert!(reason.contains("empty data directory"), "{reason}");
        restart_empty(cluster.node_mut(id));
    }
    wait_for_voters(&mut cluster, &[1, 2, 3]).await;
    assert_eq!(find(cluster.node(3).grpc, &tasks).await, tasks);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn failed_restore_rolls_back_one_node_at_a_time_and_can_be_repeated() {
    let home = tempfile::tempdir().unwrap();
    let [backup, missing] = ["backup", "missing"].map(|name| home.path().join(name));
    let (mut cluster, saved, later) = backed_up_cluster(&backup).await;
    let address = cluster.node(1).grpc;
    for (id, source) in [(3, &backup), (2, &backup), (1, &missing)] {
        restart_with(cluster.node_mut(id), Some(source));
    }
    for id in [2, 3] {
        cluster
            .node(id)
            .wait_for_message(&["restore requested"])
            .await;
    }
    cluster
        .node(1)
        .wait_for_message(&["data is unchanged"])
        .await;

    // Node 2 follows although it still has the option, or a StatefulSet would never get to it.
    restart_with(cluster.node_mut(3), None);
    assert_eq!(find(cluster.node(3).grpc, &later).await, later);
    for id in [2, 1] {
        restart_with(cluster.node_mut(id), None);
        assert_eq!(find(cluster.node(id).grpc, &later).await, later);
    }

    cluster.nodes.values_mut().for_each(Node::kill);
    cluster
        .nodes
        .values_mut()
        .for_each(|node| restart_with(node, Some(&backup)));
    assert_eq!(find(address, &saved).await, saved);
    assert!(find(address, &later).await.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn empty_nodes_without_the_backup_copy_it_from_the_first_node() {
    let home = tempfile::tempdir().unwrap();
    let [backup, missing] = ["backup", "missing"].map(|name| home.path().join(name));
    let (mut cluster, saved, _) = backed_up_cluster(&backup).await;
    for (id, source) in [(1, Some(&*backup)), (2, Some(&*missing)), (3, None)] {
        cluster.node_mut(id).wipe();
        restart_with(cluster.node_mut(id), source);
    }
    wait_for_voters(&mut cluster, &[1, 2, 3]).await;
    assert_eq!(find(cluster.node(3).grpc, &saved).await, saved);
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn backup_restored_into_one_of_three_nodes_never_supersedes_the_others() {
    let home = tempfile::tempdir().unwrap();
    let backup = home.path().join("backup");
    let (mut cluster, _, later) = backed_up_cluster(&backup).await;
    let first = cluster.node_mut(1);
    first.wipe();
    let output = run_corndogs(&[
        "restore",
        text(&backup),
        "--data-dir",
        text(first.data_dir()),
    ])
    .await;
    assert_eq!(output.code, Some(0), "{output:?}");
    first.start();
    first.wait_ready().await;

    for id in [2, 3] {
        cluster.node_mut(id).start();
    }
    // Which side yields depends on whether the first probes succeed.
    wait_until("a node that reports the other cluster", async || {
        let mut logs = cluster.nodes.values().map(Node::stderr);
        logs.any(|log| log.contains("belongs to a different cluster"))
            .then_some(())
    })
    .await;
    restart_empty(cluster.node_mut(1));
    wait_for_voters(&mut cluster, &[1, 2, 3]).await;
    assert_eq!(find(cluster.node(1).grpc, &later).await, later);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_restore_into_a_new_directory_never_starts_empty() {
    let home = tempfile::tempdir().unwrap();
    let setup = ServerSetup::new(&home.path().join("data"));
    let restoring = setup
        .clone()
        .arg("--restore-from", text(&home.path().join("missing")));
    restoring.expect_start_failure();
    let (_, stderr) = setup.expect_start_failure();
    assert!(stderr.contains("unfinished restore"), "{stderr}");
}
