//! Membership changes that would stop the cluster are rejected before anything is written. A cluster that has lost its majority
//! recovers from one node's remaining data.

use std::path::Path;
use std::process::{Command, Output};

use corndogs::proto::v1alpha1::SubmitTaskRequest;

use crate::common::cluster::{Cluster, CommandOutput};
use crate::common::{ServerSetup, binary, wait_until};

/// Checks that the command was refused, and said all this.
fn assert_says(said: &CommandOutput, parts: &[&str]) {
    assert_eq!(said.code, Some(1), "{said:?}");
    for part in parts {
        assert!(said.stderr.contains(part), "{part:?} is not in {said:?}");
    }
}

/// The ids as they are listed.
fn listed(mut ids: [u64; 2]) -> String {
    ids.sort_unstable();
    format!("nodes {} and {}", ids[0], ids[1])
}

/// Checks that no change of the members was begun, and that the cluster works.
async fn assert_unchanged(cluster: &Cluster, asked: u64, leader: u64) {
    let status = cluster.node(asked).status().await.unwrap();
    assert_eq!(status.changes, Vec::<String>::new());
    assert_eq!(status.nodes.len(), 3, "{status:?}");
    assert_eq!(status.leader, leader);
    cluster.api(asked).assert_serves().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removing_the_wrong_node_is_refused_and_changes_nothing() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let [gone, other] = cluster.other_ids(leader)[..] else {
        panic!("three nodes");
    };
    // At once: the leader still has answers from a moment before.
    cluster.node_mut(gone).kill();
    for (wrong, left) in [(other, leader), (leader, other)] {
        let said = cluster
            .run_command(other, &["remove-node", &wrong.to_string()])
            .await;
        let would = format!("would leave {} voting", listed([gone, left]));
        let silent = format!("no response from node {gone}");
        let helps = format!("`corndogs cluster remove-node {gone}`");
        assert_says(&said, &["nothing was done", &would, &silent, &helps]);
        assert_unchanged(&cluster, other, leader).await;
    }
    // What the refusal says helps.
    cluster
        .run_command_ok(other, &["remove-node", &gone.to_string()])
        .await;
    cluster
        .wait_for_members(leader, &cluster.other_ids(gone))
        .await;
    cluster.api(leader).assert_serves().await;
}

/// The cluster would be smaller afterwards, and nobody has asked for that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_takes_no_other_members_place() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let member = cluster.node(1).member_arg();
    let said = cluster
        .run_command(2, &["replace-node", "3", &member])
        .await;
    assert_says(&said, &["node 1 is already a member", "remove-node 3"]);
    assert_unchanged(&cluster, 2, leader).await;
}

/// A process that hangs, and one that runs with an empty disk, don't count as voters that are there.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_node_that_runs_and_can_not_vote_does_not_count() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let [gone, other] = cluster.other_ids(leader)[..] else {
        panic!("three nodes");
    };
    let slip = ["remove-node", &other.to_string()];
    let silent = format!("no response from node {gone}");
    cluster.node_mut(gone).pause();
    assert_says(&cluster.run_command(leader, &slip).await, &[&silent]);
    assert_unchanged(&cluster, leader, leader).await;

    cluster.node_mut(gone).kill();
    cluster.node_mut(gone).wipe();
    cluster.node_mut(gone).start();
    cluster.node(gone).wait_for_message(&["replace-node"]).await;
    assert_says(&cluster.run_command(leader, &slip).await, &[&silent]);
    assert_unchanged(&cluster, leader, leader).await;
    // Once it is back, the same command is no mistake.
    cluster
        .run_command_ok(leader, &["replace-node", &gone.to_string()])
        .await;
    cluster.run_command_ok(leader, &slip).await;
    cluster.api(leader).assert_serves().await;
}

/// One node is started with a wrong address for a member that the others know only from the log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_address_in_one_configuration_parts_nobody() {
    let mut cluster = Cluster::start(3).await;
    cluster.add(4).start();
    cluster.node(4).wait_for_message(&["add-node"]).await;
    let member = cluster.node(4).member_arg();
    cluster.run_command_ok(1, &["add-node", &member]).await;
    cluster.node_mut(4).wait_ready().await;

    // Node 1 can't reach node 4, and must follow another one.
    cluster.run_command_ok(1, &["transfer-leader", "2"]).await;
    let wrong = format!("{},4=127.0.0.1:1", cluster.node(1).members);
    cluster.node_mut(1).stop().await;
    cluster.node_mut(1).members = wrong;
    cluster.node_mut(1).start();
    cluster.node_mut(1).wait_ready().await;
    wait_until("node 1 leads", async || {
        let said = cluster.run_command(2, &["transfer-leader", "1"]).await;
        // Another node may win the election.
        (said.code == Some(0) && cluster.roles(2).await[&1] == "leader").then_some(())
    })
    .await;
    cluster
        .node(1)
        .wait_for_message(&["--members lists node 4 at 127.0.0.1:1"])
        .await;
    for asked in [2, 3] {
        let roles = cluster.roles(asked).await;
        assert_ne!(roles[&4], "unreachable", "asked at {asked}: {roles:?}");
    }
}

fn back_up(cluster: &Cluster, id: u64, out: &str) -> Output {
    let mut command = Command::new(binary());
    command.args(["backup", "--out", out, "--data-dir"]);
    command.arg(cluster.node(id).data_dir());
    command.env_clear().output().unwrap()
}

fn restore(backup: &str, data_dir: &Path) {
    let mut restore = Command::new(binary());
    restore
        .args(["restore", backup, "--data-dir"])
        .arg(data_dir);
    let restored = restore.env_clear().output().unwrap();
    assert_eq!(restored.status.code(), Some(0), "{restored:?}");
}

/// The others go on, so there would be two clusters for the same clients.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_restored_into_one_node_of_a_living_cluster_serves_nobody() {
    let home = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(3).await;
    cluster.api(1).assert_serves().await;
    cluster.node_mut(1).stop().await;
    let out = home.path().join("one.backup");
    let out = out.to_str().unwrap();
    let done = back_up(&cluster, 1, out);
    assert_eq!(done.status.code(), Some(0), "{done:?}");
    cluster.node_mut(1).wipe();
    restore(out, cluster.node(1).data_dir());
    cluster.node_mut(1).start();
    let said = cluster
        .node(1)
        .wait_for_message(&["belongs to a different cluster"])
        .await;
    assert!(said.contains("replace-node 1"), "{said}");
    assert_ne!(cluster.node(1).readyz().await.0, 200);
    cluster
        .api(1)
        .submit(SubmitTaskRequest::default())
        .await
        .unwrap_err();
    let said = cluster.run_command(2, &["replace-node", "1"]).await;
    assert_says(&said, &["belongs to a different cluster"]);

    // What it says helps.
    cluster.node_mut(1).kill();
    cluster.node_mut(1).wipe();
    cluster.node_mut(1).start();
    cluster.run_command_ok(2, &["replace-node", "1"]).await;
    cluster.wait_all_ready().await;
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn what_one_node_has_left_goes_on_without_the_others() {
    let home = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let [left, lost] = cluster.other_ids(leader)[..] else {
        panic!("three nodes");
    };
    cluster.node_mut(lost).kill();
    // With two nodes, each has all that is acknowledged.
    let mut api = cluster.api(left);
    let tasks = (0..500).map(|number| SubmitTaskRequest {
        queue: format!("q{}", number % 7),
        ..Default::default()
    });
    let tasks = api.submit_tasks(tasks.collect()).await.unwrap();
    let last = api.submit(SubmitTaskRequest::default()).await.unwrap();
    cluster.node_mut(leader).kill();

    let silent = format!("no response from {}", listed([leader, lost]));
    let helps = "`corndogs backup --data-dir DIR --out FILE`";
    for words in [
        ["remove-node", &lost.to_string()],
        ["transfer-leader", &left.to_string()],
    ] {
        let said = wait_until("an answer that names the way out", async || {
            let said = cluster.run_command(left, &words).await;
            said.stderr.contains(helps).then_some(said)
        })
        .await;
        assert_says(&said, &[&silent, "nothing was done"]);
    }

    let out = home.path().join("left.backup");
    let out = out.to_str().unwrap();
    let refused = back_up(&cluster, left, out);
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    cluster.node_mut(left).kill();
    let done = back_up(&cluster, left, out);
    assert_eq!(done.status.code(), Some(0), "{done:?}");
    let note = String::from_utf8(done.stderr).unwrap();
    assert!(note.contains("acknowledged without it"), "{note}");

    let data_dir = home.path().join("restored");
    restore(out, &data_dir);
    let server = ServerSetup::new(&data_dir).start().await;
    let mut api = server.api().await;
    for task in tasks.iter().chain([&last]) {
        let found = api.get(&task.uuid).await.unwrap();
        assert_eq!(found.as_ref(), Some(task), "it was acknowledged");
    }
    api.assert_serves().await;
}
