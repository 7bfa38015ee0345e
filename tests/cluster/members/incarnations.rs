//! A node whose disk was restored from an old copy lacks what it has acknowledged since, so it must not participate.

use std::fs;
use std::path::Path;

use corndogs::proto::v1alpha1::*;

use crate::common::cluster::Cluster;
use crate::common::{Random, wait_until};
use crate::replication::repair::{named_command, replace_as_told};

pub async fn submit(cluster: &Cluster, at: u64, count: usize) -> Vec<Task> {
    let mut tasks = Vec::new();
    for _ in 0..count {
        let submit = SubmitTaskRequest::default();
        tasks.push(cluster.api(at).submit(submit).await.unwrap());
    }
    tasks
}

pub async fn assert_holds(cluster: &Cluster, at: u64, tasks: &[Task]) {
    for task in tasks {
        let found = cluster.api(at).get(&task.uuid).await.unwrap();
        assert_eq!(found.as_ref(), Some(task), "at node {at}");
    }
}

pub fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        match entry.file_type().unwrap().is_dir() {
            true => copy(&entry.path(), &target),
            false => drop(fs::copy(entry.path(), target).unwrap()),
        }
    }
}

/// Puts another directory in the place of a stopped node's, and moves that one to `aside`.
pub fn swap_data(cluster: &Cluster, id: u64, other: &Path, aside: &Path) {
    let data_dir = cluster.node(id).data_dir();
    fs::rename(data_dir, aside).unwrap();
    fs::rename(other, data_dir).unwrap();
}

/// Together with a node that was away, it would be a majority, and all later entries would be lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_replaced_disk_that_comes_back_is_refused() {
    let mut random = Random::seeded("old disk");
    let home = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(3).await;
    let (id, leader) = cluster.follower_and_leader(&mut random).await;
    // The ids are 1, 2 and 3.
    let away = 6 - id - leader;
    let mut tasks = submit(&cluster, leader, 20).await;
    cluster.assert_same_state().await;
    cluster.node_mut(id).kill();
    let old = home.path().join("old");
    copy(cluster.node(id).data_dir(), &old);
    let lost = format!("`corndogs cluster replace-node {id}`");
    replace_as_told(&mut cluster, id, &lost).await;

    cluster.node_mut(away).kill();
    tasks.extend(submit(&cluster, leader, 50).await);
    cluster.node_mut(leader).kill();
    cluster.node_mut(id).kill();
    let new = home.path().join("new");
    swap_data(&cluster, id, &old, &new);
    cluster.node_mut(id).start();
    cluster.node_mut(away).start();
    for asked in [id, away] {
        let said = cluster
            .node(asked)
            .wait_for_message(&["was replaced"])
            .await;
        println!("{}", said.lines().next_back().unwrap_or_default());
        assert_ne!(cluster.node(asked).readyz().await.0, 200, "{said}");
    }

    // The node that replaced it goes on.
    cluster.node_mut(id).kill();
    swap_data(&cluster, id, &new, &old);
    cluster.node_mut(id).start();
    cluster.node_mut(id).wait_ready().await;
    assert_holds(&cluster, id, &tasks).await;
    cluster.node_mut(leader).start();
    cluster.wait_all_ready().await;
    assert_holds(&cluster, away, &tasks).await;
    cluster.assert_same_state().await;
}

/// A volume restored from its own snapshot. The leader knows what the node had, while another node that was away starts too.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_disk_that_was_put_back_is_refused() {
    let mut random = Random::seeded("disk put back");
    let home = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(3).await;
    let (id, leader) = cluster.follower_and_leader(&mut random).await;
    // The ids are 1, 2 and 3.
    let away = 6 - id - leader;
    let mut tasks = submit(&cluster, leader, 20).await;
    cluster.assert_same_state().await;
    cluster.node_mut(away).kill();
    cluster.node_mut(id).kill();
    let old = home.path().join("old");
    copy(cluster.node(id).data_dir(), &old);
    cluster.node_mut(id).start();
    cluster.node_mut(id).wait_ready().await;
    let words = ["transfer-leader", &leader.to_string()];
    cluster.run_command_ok(leader, &words).await;
    tasks.extend(submit(&cluster, leader, 50).await);
    cluster.assert_same_state().await;

    cluster.node_mut(id).kill();
    swap_data(&cluster, id, &old, &home.path().join("new"));
    cluster.node_mut(away).start();
    cluster.node_mut(id).start();
    wait_until("the end of a node that has lost data", async || {
        (!cluster.node_mut(id).is_running()).then_some(())
    })
    .await;
    let said = cluster.node(id).stderr();
    assert!(said.contains("has lost data"), "{said}");
    cluster.node_mut(away).wait_ready().await;
    assert_holds(&cluster, away, &tasks).await;

    // Also when no node is left that knew.
    cluster.node_mut(id).kill();
    cluster.node_mut(id).start();
    wait_until("its end once more", async || {
        (!cluster.node_mut(id).is_running()).then_some(())
    })
    .await;
    assert_eq!(named_command(&said)[0], "replace-node");
    replace_as_told(&mut cluster, id, &said).await;
    assert_holds(&cluster, id, &tasks).await;
    cluster.assert_same_state().await;
}
