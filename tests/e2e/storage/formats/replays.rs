//! Replaying a release's log gives the state hash in `tests/formats/hashes.txt`, and its crashed nodes recover every task.
//!
//! Nodes replay from different checkpoints and then compare their hashes, so a recorded hash never changes. For new files, run
//! these tests with the released binary in `CORNDOGS_BIN`, and add the lines that they report.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use corndogs::proto::v1alpha1::*;
use tempfile::TempDir;

use super::{TESTED_VERSIONS, YEAR_S, copy, corndogs, formats, stopped_directories};
use crate::common::cluster::Cluster;
use crate::common::{Api, ServerSetup, TestClock};
use crate::tasks::statuses::message;

/// An offline backup applies the whole log, and neither adds an entry nor raises the cluster version.
fn replay(name: &str, data: &Path) -> String {
    let home = tempfile::tempdir().unwrap();
    let backup = home.path().join("backup");
    let [data, backup] = [data, &backup].map(|path| path.to_str().unwrap());
    corndogs(&["backup", "--data-dir", data, "--out", backup]);
    let report = corndogs(&["verify", backup]);
    let (_, position) = report.split_once(" live tasks at ").unwrap();
    format!("{name}: {}", position.lines().next().unwrap())
}

fn assert_recorded(mut lines: Vec<String>) {
    let recorded = fs::read_to_string(formats().join("hashes.txt")).unwrap();
    lines.retain(|line| !recorded.lines().any(|it| it == line));
    assert!(lines.is_empty(), "hashes.txt lacks:\n{}", lines.join("\n"));
}

#[test]
fn stopped_nodes_replay_to_their_recorded_hashes() {
    let mut lines = Vec::new();
    for version in TESTED_VERSIONS {
        let home = tempfile::tempdir().unwrap();
        for data in stopped_directories(&formats().join(version.to_string()), home.path()) {
            let name = format!("{version}/{}", data.file_name().unwrap().display());
            lines.push(replay(&name, &data));
        }
    }
    assert_recorded(lines);
}

/// Extracts an archive of `write_crashes.py`.
fn extract(name: &str) -> TempDir {
    let home = tempfile::tempdir().unwrap();
    let archive = formats().join(format!("crashes/{name}.tar.gz"));
    let mut tar = Command::new("tar");
    let status = tar.arg("-xzf").arg(archive).current_dir(&home).status();
    assert!(status.unwrap().success());
    home
}

/// Also replays each node's log, with and without its checkpoint.
fn extract_and_replay(name: &str, nodes: u64) -> TempDir {
    let home = extract(name);
    let mut lines = Vec::new();
    for id in 1..=nodes {
        let [crashed, rebuilt] = ["", "-rebuilt"].map(|end| home.path().join(format!("{id}{end}")));
        copy(&crashed, &rebuilt);
        lines.extend([crashed, rebuilt].map(|data| replay(&format!("{name}/{id}"), &data)));
    }
    assert_recorded(lines);
    home
}

/// A check that depends on the date fails now instead of in a later year.
fn later_clock() -> TestClock {
    let mut clock = TestClock::new();
    clock.advance_s(10 * YEAR_S);
    clock
}

async fn assert_has_acknowledged_tasks(mut api: Api, home: &Path) {
    let wanted = fs::read(home.join("tasks.json")).unwrap();
    let wanted: BTreeMap<String, String> = serde_json::from_slice(&wanted).unwrap();
    let all = serde_json::json!({"filter": {"or_archived": true}, "page_size": 1000});
    let (listed, _) = api.list(message(all)).await.unwrap();
    let describe = |it: Task| {
        let (queue, state, error) = (it.queue, it.current_state, it.last_error);
        let text = format!("{queue} {state} {} {} {error}", it.attempt, it.priority);
        (it.uuid, text)
    };
    // The last leader's last entry is committed only if that node is elected again.
    let tasks = listed.into_iter().filter_map(|it| it.task);
    let tasks = tasks.filter(|task| task.queue != "unacknowledged");
    assert_eq!(tasks.map(describe).collect::<BTreeMap<_, _>>(), wanted);
    api.assert_serves().await;
}

async fn assert_node_recovers(version: u32) {
    let (home, clock) = (
        extract_and_replay(&format!("{version}-node"), 1),
        later_clock(),
    );
    let setup = clock.apply_to(ServerSetup::new(&home.path().join("1")));
    let server = setup.start().await;
    assert_has_acknowledged_tasks(server.api().await, home.path()).await;
}

async fn unstarted_cluster(home: &Path, clock: &TestClock) -> Cluster {
    let mut cluster = Cluster::unstarted(3).await;
    for (id, node) in &mut cluster.nodes {
        node.set_data_dir(home.join(id.to_string()));
        node.configure(|setup| clock.apply_to(setup));
    }
    cluster
}

/// One log lacks half of the entries and ends with one that must be overwritten. Another ends with an uncommitted entry.
async fn assert_cluster_recovers(version: u32) {
    let (home, clock) = (
        extract_and_replay(&format!("{version}-cluster"), 3),
        later_clock(),
    );
    let mut cluster = unstarted_cluster(home.path(), &clock).await;
    cluster.nodes.values_mut().for_each(|node| node.start());
    cluster.wait_all_ready().await;
    cluster.wait_for_newest_version().await;
    assert_has_acknowledged_tasks(cluster.api(1), home.path()).await;
    cluster.assert_same_state().await;
}

/// Any two nodes have every acknowledged entry. The third joins later, with its old log.
async fn assert_majority_recovers(version: u32) {
    let clock = later_clock();
    for absent in 1..=3 {
        let home = extract(&format!("{version}-cluster"));
        let mut cluster = unstarted_cluster(home.path(), &clock).await;
        let present = cluster.other_ids(absent);
        present.iter().for_each(|id| cluster.node_mut(*id).start());
        for id in &present {
            cluster.node_mut(*id).wait_ready().await;
        }
        assert_has_acknowledged_tasks(cluster.api(present[0]), home.path()).await;
        let status = cluster.node(present[0]).status().await.unwrap();
        assert_eq!(status.cluster_version, 10, "a rollback stays possible");
        cluster.node_mut(absent).start();
        cluster.wait_all_ready().await;
        cluster.wait_for_newest_version().await;
        cluster.assert_same_state().await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn cluster_of_version_5_recovers_without_any_one_node() {
    assert_majority_recovers(5).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn cluster_of_version_9_recovers_without_any_one_node() {
    assert_majority_recovers(9).await;
}

macro_rules! crash_tests {
    ($($version:literal $node:ident $cluster:ident)+) => {$(
        #[tokio::test]
        async fn $node() {
            assert_node_recovers($version).await;
        }

        #[tokio::test]
        async fn $cluster() {
            assert_cluster_recovers($version).await;
        }
    )+};
}

crash_tests! {
    5 killed_node_of_version_5_recovers killed_cluster_of_version_5_recovers
    9 killed_node_of_version_9_recovers killed_cluster_of_version_9_recovers
    10 killed_node_of_version_10_recovers killed_cluster_of_version_10_recovers
}
