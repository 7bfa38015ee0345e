//! Nodes join and heal without an operator, and `corndogs cluster reconcile` makes the members match a list.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use corndogs::proto::v1alpha1::{SubmitTaskRequest, Task};
use corndogs::tls::secret;
use tokio::time::sleep;

use crate::common::cluster::{Cluster, CommandOutput, Node, run_corndogs};
use crate::common::{Api, ServerSetup, wait_until};

/// How long a node is watched that must not join: several of its attempts.
pub(super) const OBSERVATION: Duration = Duration::from_secs(2);

pub(super) fn automatic(setup: ServerSetup) -> ServerSetup {
    setup
        .arg("--auto-join", "true")
        .arg("--auto-replace", "true")
}

pub(super) fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Submits a few tasks. Retries, because a leader may be changing.
pub(super) async fn submit(address: SocketAddr) -> Vec<Task> {
    let mut api = Api::connect_lazy(address);
    let mut tasks = Vec::new();
    for _ in 0..5 {
        let task = wait_until("a submit", async || {
            api.submit(SubmitTaskRequest::default()).await.ok()
        });
        tasks.push(task.await);
    }
    tasks
}

pub(super) async fn find(address: SocketAddr, tasks: &[Task]) -> Vec<Task> {
    let mut api = Api::connect_lazy(address);
    let mut found = Vec::new();
    for task in tasks {
        found.extend(wait_until("a read", async || api.get(&task.uuid).await.ok()).await);
    }
    found
}

/// Waits until exactly these nodes are ready voters, and no change is in progress.
pub(super) async fn wait_for_voters(cluster: &mut Cluster, ids: &[u64]) {
    for &id in ids {
        cluster.node_mut(id).wait_ready().await;
        cluster.wait_for_members(id, ids).await;
        wait_until("the end of the membership change", async || {
            let status = cluster.node(id).status().await?;
            status.changes.is_empty().then_some(())
        })
        .await;
    }
}

async fn member_ids(cluster: &Cluster, asked: u64) -> Vec<u64> {
    cluster.roles(asked).await.into_keys().collect()
}

pub(super) async fn cluster_id(cluster: &Cluster, asked: u64) -> String {
    let status = wait_until("a status", async || cluster.node(asked).status().await);
    status.await.cluster_id
}

pub(super) fn restart_empty(node: &mut Node) {
    node.kill();
    node.wipe();
    node.start();
}

/// Checks that these nodes run, but neither join nor bootstrap a cluster.
async fn assert_stay_empty(cluster: &Cluster, ids: &[u64]) {
    for &id in ids {
        wait_until("a response from the empty node", async || {
            (cluster.node(id).readyz().await.0 != 0).then_some(())
        })
        .await;
    }
    sleep(OBSERVATION).await;
    for &id in ids {
        let node = cluster.node(id);
        assert_eq!(node.readyz().await.0, 503, "node {id}");
        assert!(!node.data_dir().join("identity").exists(), "node {id}");
    }
}

/// Waits until `cluster status` reports the node as empty, and names the command that replaces it.
async fn wait_for_empty_status(cluster: &Cluster, asked: u64, id: u64) {
    let command = format!("replace-node {id}");
    wait_until("an empty node in the status", async || {
        let status = cluster.run_command(asked, &["status"]).await.stdout;
        (status.contains("empty") && status.contains(&command)).then_some(())
    })
    .await;
}

pub(super) fn members_arg(cluster: &Cluster, ids: &[u64]) -> String {
    let members = ids.iter().map(|id| cluster.node(*id).member_arg());
    members.collect::<Vec<_>>().join(",")
}

/// Runs `cluster reconcile` with these nodes as `--members`.
async fn reconcile(cluster: &Cluster, ids: &[u64], options: &[&str]) -> CommandOutput {
    let members = members_arg(cluster, ids);
    let (id, peer) = (ids[0].to_string(), cluster.node(ids[0]).peer.to_string());
    let mut args = vec!["cluster", "reconcile", "--members", members.as_str()];
    args.extend(["--node-id", id.as_str(), "--peer-listen", peer.as_str()]);
    args.extend_from_slice(options);
    run_corndogs(&args).await
}

async fn reconcile_ok(cluster: &Cluster, ids: &[u64], options: &[&str]) {
    let output = reconcile(cluster, ids, options).await;
    assert_eq!(output.code, Some(0), "{ids:?} {options:?}: {output:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn cluster_grows_automatically_and_shrinks_by_reconcile() {
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("secret");
    fs::write(&file, secret::generate()).unwrap();
    let with_secret = |setup| automatic(setup).arg("--cluster-secret", text(&file));
    let options = ["--cluster-secret", text(&file), "--auto-join", "true"];
    let mut cluster = Cluster::start_with(3, with_secret).await;
    let tasks = submit(cluster.node(1).grpc).await;

    // Both new nodes start together, and the others keep their list of three.
    cluster.add(4);
    let members = cluster.add(5).members.clone();
    cluster.node_mut(4).members = members;
    cluster.node_mut(4).start();
    cluster.node_mut(5).start();
    wait_for_voters(&mut cluster, &[1, 2, 3, 4, 5]).await;
    assert_eq!(find(cluster.node(5).grpc, &tasks).await, tasks);
    cluster.assert_same_state().await;

    cluster.run_command_ok(1, &["transfer-leader", "5"]).await;
    reconcile_ok(&cluster, &[1, 2, 3], &options).await;
    wait_for_voters(&mut cluster, &[1, 2, 3]).await;
    for id in [4, 5] {
        wait_until("a node that knows of its removal", async || {
            let (_, reason) = cluster.node(id).readyz().await;
            reason.contains("removed").then_some(())
        })
        .await;
    }
    sleep(OBSERVATION).await;
    assert_eq!(member_ids(&cluster, 1).await, [1, 2, 3]);

    cluster.node_mut(4).kill();
    cluster.node_mut(4).start();
    cluster.node(4).wait_for_message(&["add-node 4="]).await;
    assert_eq!(member_ids(&cluster, 1).await, [1, 2, 3]);
    reconcile_ok(&cluster, &[1, 2, 3, 4, 5], &options).await;
    wait_for_voters(&mut cluster, &[1, 2, 3, 4, 5]).await;
    cluster.assert_same_state().await;

    for ids in [&[1, 2, 3][..], &[1]] {
        cluster.run_command_ok(1, &["transfer-leader", "2"]).await;
        reconcile_ok(&cluster, ids, &options).await;
        wait_for_voters(&mut cluster, ids).await;
    }
    for id in cluster.other_ids(1) {
        cluster.node_mut(id).kill();
    }
    assert_eq!(find(cluster.node(1).grpc, &tasks).await, tasks);
    submit(cluster.node(1).grpc).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn reconcile_fails_only_if_a_removal_cannot_complete() {
    let mut cluster = Cluster::start_with(3, automatic).await;
    cluster.node_mut(3).kill();
    submit(cluster.node(1).grpc).await;
    let output = reconcile(&cluster, &[1, 3], &["--wait", "1s"]).await;
    assert_eq!(output.code, Some(1), "{output:?}");
    let names_cause = |word| output.stderr.contains(word);
    assert!(
        names_cause("majority") || names_cause("quorum"),
        "{output:?}"
    );
    for asked in [1, 2] {
        assert_eq!(member_ids(&cluster, asked).await, [1, 2, 3]);
    }
    submit(cluster.node(1).grpc).await;

    cluster.nodes.values_mut().for_each(Node::kill);
    let home = tempfile::tempdir().unwrap();
    let previous = home.path().join("cluster.toml");
    let options = ["--previous-config", text(&previous), "--wait", "1s"];
    reconcile_ok(&cluster, &[1], &[]).await;
    // The file is missing at a first install.
    reconcile_ok(&cluster, &[1], &options).await;
    let members = cluster.members_arg();
    fs::write(&previous, format!("members = \"{members}\"\n")).unwrap();
    reconcile_ok(&cluster, &[1, 2, 3], &options).await;
    let output = reconcile(&cluster, &[1], &options).await;
    assert_eq!(output.code, Some(1), "{output:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn one_wiped_node_of_three_heals_but_two_never_bootstrap() {
    let mut cluster = Cluster::start_with(3, automatic).await;
    let tasks = submit(cluster.node(1).grpc).await;
    let before = cluster_id(&cluster, 3).await;

    // Node 1 is the one that would bootstrap a new cluster.
    restart_empty(cluster.node_mut(1));
    wait_for_voters(&mut cluster, &[1, 2, 3]).await;
    assert_eq!(find(cluster.node(1).grpc, &tasks).await, tasks);
    cluster.run_command_ok(2, &["replace-node", "1"]).await;
    wait_for_voters(&mut cluster, &[1, 2, 3]).await;
    cluster.assert_same_state().await;

    cluster.node_mut(2).kill();
    restart_empty(cluster.node_mut(1));
    restart_empty(cluster.node_mut(2));
    assert_stay_empty(&cluster, &[1, 2]).await;
    cluster.node_mut(3).kill();
    assert_stay_empty(&cluster, &[1, 2]).await;
    cluster.node_mut(3).start();
    assert_eq!(cluster_id(&cluster, 3).await, before);
    assert_stay_empty(&cluster, &[1, 2]).await;
    assert_ne!(cluster.node(3).readyz().await.0, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn wiped_node_waits_until_all_other_voters_are_healthy() {
    let mut cluster = Cluster::start_with(5, automatic).await;
    let mut tasks = submit(cluster.node(1).grpc).await;
    cluster.node_mut(5).kill();
    restart_empty(cluster.node_mut(4));
    tasks.extend(submit(cluster.node(1).grpc).await);
    wait_for_empty_status(&cluster, 1, 4).await;
    assert_stay_empty(&cluster, &[4]).await;

    cluster.node_mut(5).start();
    wait_for_voters(&mut cluster, &[1, 2, 3, 4, 5]).await;
    assert_eq!(find(cluster.node(4).grpc, &tasks).await, tasks);
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn wiped_node_without_auto_replace_is_reported_as_empty() {
    let mut cluster = Cluster::start(3).await;
    restart_empty(cluster.node_mut(3));
    wait_for_empty_status(&cluster, 1, 3).await;
    assert_stay_empty(&cluster, &[3]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_with_a_wrong_cluster_secret_cannot_join() {
    let home = tempfile::tempdir().unwrap();
    let [right, wrong] = ["right", "wrong"].map(|name| home.path().join(name));
    for file in [&right, &wrong] {
        fs::write(file, secret::generate()).unwrap();
    }
    let with_secret = |setup: ServerSetup, file: &Path| {
        let setup = setup.without_arg("--cluster-secret");
        setup.arg("--cluster-secret", text(file))
    };
    let mut cluster = Cluster::start_with(1, |setup| with_secret(automatic(setup), &right)).await;
    let node = cluster.add(2);
    node.configure(|setup| with_secret(setup, &wrong));
    node.start();
    node.wait_for_message(&["a different --cluster-secret"])
        .await;
    assert_stay_empty(&cluster, &[2]).await;
    assert_eq!(member_ids(&cluster, 1).await, [1]);

    let node = cluster.node_mut(2);
    node.kill();
    node.configure(|setup| with_secret(setup, &right));
    node.start();
    wait_for_voters(&mut cluster, &[1, 2]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removed_node_rejoins_only_when_it_is_readmitted() {
    let mut cluster = Cluster::start_with(3, automatic).await;
    let rejection = ["was removed from the cluster; to add it again"];
    cluster.run_command_ok(1, &["remove-node", "2"]).await;
    cluster.node_mut(2).kill();
    cluster.node_mut(2).start();
    cluster.node(2).wait_for_message(&rejection).await;
    restart_empty(cluster.node_mut(2));
    wait_for_voters(&mut cluster, &[1, 2, 3]).await;

    // After a scale-down, the id is not available to an empty node either.
    reconcile_ok(&cluster, &[1, 2], &[]).await;
    restart_empty(cluster.node_mut(3));
    cluster.node(3).wait_for_message(&rejection).await;
    assert_eq!(member_ids(&cluster, 1).await, [1, 2]);
    reconcile_ok(&cluster, &[1, 2, 3], &[]).await;
    wait_for_voters(&mut cluster, &[1, 2, 3]).await;
}
