//! A follower that lacks purged log entries gets a snapshot, and then the rest of the log.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::time::Duration;

use corndogs::proto::v1alpha1::*;

use crate::common::cluster::{Cluster, Node};
use crate::common::{Api, Random, TEST_TIMEOUT, corruption, wait_until};

const SNAPSHOT_EVERY: u64 = 100;

pub async fn start() -> Cluster {
    let every = SNAPSHOT_EVERY.to_string();
    Cluster::start_with(3, |setup| setup.arg("--snapshot-every", &every)).await
}

/// Submits this many tasks with payloads of this size, two at a time: each pair makes one or two entries.
async fn submit(api: &Api, tasks: usize, bytes: usize, random: &mut Random) -> Vec<Task> {
    let requests: Vec<_> = (0..tasks)
        .map(|_| SubmitTaskRequest {
            queue: "q".into(),
            payload: random.bytes(bytes).into(),
            ..Default::default()
        })
        .collect();
    let submits = requests.into_iter().map(async |request| {
        let mut api = api.clone();
        api.submit(request).await.unwrap()
    });
    futures::StreamExt::collect(futures::StreamExt::buffer_unordered(
        futures::stream::iter(submits),
        2,
    ))
    .await
}

/// How many snapshots the node has received, by its own metrics.
fn snapshots_received(node: &Node) -> usize {
    node.stderr().matches("receiving a snapshot").count()
}

/// The snapshots that a node has on disk.
fn snapshots(node: &Node) -> BTreeSet<OsString> {
    let listed = std::fs::read_dir(node.data_dir().join("group-0/snapshot"));
    let names = listed.into_iter().flatten().flatten();
    let names = names.map(|entry| entry.file_name());
    names
        .filter(|name| name.to_string_lossy().ends_with(".snap"))
        .collect()
}

/// A follower that was killed after the first tasks: its id, its last log index, and the tasks.
pub async fn killed_follower(cluster: &mut Cluster, random: &mut Random) -> (u64, u64, Vec<Task>) {
    let (follower, leader) = cluster.follower_and_leader(random).await;
    let tasks = submit(&cluster.api(leader), 50, 100, random).await;
    let behind = cluster.node(follower).own_status().await.unwrap();
    cluster.node_mut(follower).kill();
    (follower, behind.last_log_index, tasks)
}

/// Waits until the node has caught up. It must have received a snapshot, and must have these tasks.
pub async fn assert_caught_up(cluster: &mut Cluster, id: u64, tasks: &[Task]) {
    cluster.node_mut(id).wait_ready().await;
    cluster.assert_same_state().await;
    let received = snapshots_received(cluster.node(id));
    assert!(received > 0, "it can't have come by the log alone");
    assert_holds(&cluster.api(id), tasks).await;
}

/// Writes until the serving nodes have purged the entries after this index.
pub async fn leave_behind(
    cluster: &Cluster,
    last_log_index: u64,
    bytes: usize,
    random: &mut Random,
) -> Vec<Task> {
    let tasks = write_past_snapshot(cluster, last_log_index, bytes, random).await;
    cluster.wait_for_purge(last_log_index).await;
    tasks
}

/// Writes until the other nodes have a snapshot that is newer than the node's log, and then some more.
async fn write_past_snapshot(
    cluster: &Cluster,
    last_log_index: u64,
    bytes: usize,
    random: &mut Random,
) -> Vec<Task> {
    let leader = cluster.leader().await;
    let api = cluster.api(leader);
    let mut submitted = Vec::new();
    wait_until("snapshots", async || {
        // Snapshots begin once a second. Without a pace, their size would grow with the server's speed.
        let pace = tokio::time::sleep(Duration::from_millis(500));
        submitted.extend(submit(&api, 100, bytes, random).await);
        pace.await;
        let own = cluster
            .serving_nodes()
            .map(async |node| node.own_status().await);
        let own = futures::future::join_all(own).await;
        let beyond = last_log_index + SNAPSHOT_EVERY;
        let all = own
            .iter()
            .all(|own| own.as_ref().is_some_and(|own| own.snapshot_index > beyond));
        all.then_some(())
    })
    .await;
    // The log is purged after the snapshot; the entries after it must be sent, too.
    submitted.extend(submit(&api, 30, bytes, random).await);
    submitted
}

/// The newest snapshot of all serving nodes.
async fn newest_snapshot(cluster: &Cluster) -> u64 {
    let own = cluster
        .serving_nodes()
        .map(async |node| node.own_status().await);
    let own = futures::future::join_all(own).await;
    let snapshots = own.iter().flatten().map(|own| own.snapshot_index);
    snapshots.max().unwrap()
}

async fn assert_holds(api: &Api, tasks: &[Task]) {
    let looks = tasks.iter().map(async |task| {
        let found = api.clone().get(&task.uuid).await.unwrap();
        assert_eq!(found.as_ref(), Some(task));
    });
    futures::StreamExt::for_each_concurrent(futures::stream::iter(looks), 64, |look| look).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_follower_that_was_away_for_long_catches_up() {
    let mut random = Random::seeded("behind a snapshot");
    let mut cluster = start().await;
    let (follower, behind, mut tasks) = killed_follower(&mut cluster, &mut random).await;
    tasks.extend(leave_behind(&cluster, behind, 300, &mut random).await);
    assert_eq!(snapshots_received(cluster.node(follower)), 0);
    cluster.node_mut(follower).start();
    assert_caught_up(&mut cluster, follower, &tasks).await;

    // The node is a full member again: with one other node it is a majority, also after a restart.
    let other = cluster.other_ids(follower)[0];
    cluster.node_mut(other).kill();
    cluster.node_mut(follower).kill();
    cluster.node_mut(follower).start();
    cluster.wait_all_ready().await;
    cluster.api(follower).assert_serves().await;
    assert_holds(&cluster.api(follower), &tasks).await;
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_new_node_joins_an_old_cluster() {
    let mut random = Random::seeded("new node, old cluster");
    let mut cluster = start().await;
    let tasks = leave_behind(&cluster, 0, 300, &mut random).await;
    let node = cluster.add(4);
    node.start();
    node.wait_for_message(&["add-node"]).await;
    let member = node.member_arg();
    let words = ["add-node", &member, "--deadline", "60s"];
    cluster.run_command_ok(2, &words).await;
    assert_caught_up(&mut cluster, 4, &tasks).await;
}

/// A snapshot is made from an undamaged checkpoint, so nothing is logged about damage.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_damaged_snapshot_is_written_anew_before_it_is_needed() {
    let mut random = Random::seeded("damaged snapshot");
    let mut cluster = start().await;
    let (follower, _) = cluster.follower_and_leader(&mut random).await;
    let mut tasks = write_past_snapshot(&cluster, 0, 300, &mut random).await;
    cluster.node_mut(follower).kill();
    corruption::corrupt_snapshot(cluster.node(follower).data_dir(), true);
    cluster.node_mut(follower).start();
    cluster.node_mut(follower).wait_ready().await;
    cluster.wait_for_purge(0).await;

    // This snapshot is new, so none replaces it before one is needed.
    let leader = cluster.leader().await;
    let api = cluster.api(leader);
    wait_until("a snapshot of almost all", async || {
        tasks.extend(submit(&api, 10, 300, &mut random).await);
        let own = cluster.node(leader).own_status().await?;
        (own.last_log_index - own.snapshot_index < SNAPSHOT_EVERY / 2).then_some(())
    })
    .await;
    corruption::corrupt_snapshot(cluster.node(leader).data_dir(), false);
    let node = cluster.add(4);
    node.start();
    node.wait_for_message(&["add-node"]).await;
    let member = node.member_arg();
    let words = ["add-node", &member, "--deadline", "60s"];
    cluster.run_command_ok(follower, &words).await;
    assert_caught_up(&mut cluster, 4, &tasks).await;
    let said = cluster.node(leader).stderr();
    assert!(said.contains("this node's snapshot was corrupt"), "{said}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_follower_killed_while_it_catches_up_catches_up_later() {
    let mut random = Random::seeded("killed while catching up");
    let mut cluster = start().await;
    let (follower, behind, mut tasks) = killed_follower(&mut cluster, &mut random).await;
    for round in 0..2 {
        // The snapshot has some megabytes, so that the kill happens during its transfer.
        let held = behind.max(newest_snapshot(&cluster).await);
        tasks.extend(write_past_snapshot(&cluster, held, 10_000, &mut random).await);
        cluster.wait_for_purge(behind).await;
        cluster.node_mut(follower).start();
        tokio::time::sleep(Duration::from_millis(100 + random.below(1000))).await;
        let at = cluster.node(follower).own_status().await;
        cluster.node_mut(follower).kill();
        let at = at.map(|own| (own.snapshot_index, own.applied_index));
        println!("round {round}: killed at (snapshot, applied) {at:?}");
        if round % 2 == 1 {
            // The leader that sent it may be lost, too.
            let leader = cluster.leader().await;
            cluster.run_command_ok(leader, &["transfer-leader"]).await;
        }
    }
    cluster.node_mut(follower).start();
    assert_caught_up(&mut cluster, follower, &tasks).await;
}

/// The node is killed when the snapshot gets its name, or a little later: then the state is ahead of the log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_follower_killed_while_it_installs_a_snapshot_comes_back() {
    let mut random = Random::seeded("killed while installing");
    let mut cluster = start().await;
    let (follower, mut behind, mut tasks) = killed_follower(&mut cluster, &mut random).await;
    for round in 0..3 {
        tasks.extend(leave_behind(&cluster, behind, 3_000, &mut random).await);
        let names = snapshots(cluster.node(follower));
        cluster.node_mut(follower).start();
        let is_named = async {
            while snapshots(cluster.node(follower)) == names {
                tokio::time::sleep(Duration::from_micros(100)).await;
            }
        };
        tokio::time::timeout(TEST_TIMEOUT, is_named).await.unwrap();
        tokio::time::sleep(Duration::from_millis(3 * round)).await;
        cluster.node_mut(follower).kill();
        cluster.node_mut(follower).start();
        assert_caught_up(&mut cluster, follower, &tasks).await;
        let own = cluster.node(follower).own_status().await.unwrap();
        behind = own.last_log_index;
        cluster.node_mut(follower).kill();
    }
}
