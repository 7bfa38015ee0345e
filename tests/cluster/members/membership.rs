//! Nodes are added and removed under load: no data is lost, and impossible changes are rejected.

use std::time::{Duration, Instant};

use corndogs::proto::v1alpha1::SubmitTaskRequest;
use rustix::process::Signal;
use tonic::Code;

use crate::common::cluster::{Cluster, CommandOutput, Node};
use crate::common::history::History;
use crate::common::workload::drain;
use crate::common::{Random, wait_until};
use crate::load::{Load, check_everywhere};

/// Starts a new node, and makes it a member.
async fn add(cluster: &mut Cluster, id: u64, asked: u64) {
    let node = cluster.add(id);
    node.start();
    node.wait_for_message(&["add-node"]).await;
    let member = node.member_arg();
    let words = ["add-node", &member, "--deadline", "60s"];
    cluster.run_command_ok(asked, &words).await;
    // The command returns once the node votes. Nodes that know the new member reach it at once; a follower may know it a moment later.
    for asked in cluster.ids() {
        wait_until("a new node that votes", async || {
            let roles = cluster.roles(asked).await;
            let role = roles.get(&id)?;
            assert_ne!(role, "unreachable", "asked at {asked}: {roles:?}");
            matches!(role.as_str(), "follower" | "leader").then_some(())
        })
        .await;
    }
    cluster.node_mut(id).wait_ready().await;
}

/// Removes a member and stops its process.
async fn remove(cluster: &mut Cluster, id: u64, asked: u64) {
    let words = ["remove-node", &id.to_string(), "--deadline", "60s"];
    cluster.run_command_ok(asked, &words).await;
    let others = cluster.other_ids(id);
    cluster.wait_for_members(others[0], &others).await;
    // It no longer serves clients.
    wait_until("a removed node that says so", async || {
        (cluster.node(id).readyz().await.0 != 200).then_some(())
    })
    .await;
    assert!(
        cluster.node(id).is_serving(),
        "{}",
        cluster.node(id).stderr()
    );
    cluster.node_mut(id).kill();
    cluster.nodes.remove(&id);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn from_one_to_three_to_five_and_back_loses_nothing() {
    let mut random = Random::seeded("membership");
    let mut cluster = Cluster::start_with(1, |setup| setup.arg("--snapshot-every", "500")).await;
    let load = Load::start(&cluster, "members", &mut random, Duration::from_secs(20));
    load.progress().await;
    for id in 2..=5 {
        let asked = 1 + random.below(id - 1);
        add(&mut cluster, id, asked).await;
        load.spread_over(&cluster);
        load.progress().await;
        if id % 2 == 1 {
            // Nodes that were started before know the new one, too, and find it when it leads.
            let words = ["transfer-leader", &id.to_string()];
            cluster.run_command_ok(asked, &words).await;
            for asked in cluster.ids() {
                cluster.wait_for_members(asked, &cluster.ids()).await;
                cluster.node_mut(asked).wait_ready().await;
                wait_until("an answer through the new leader", async || {
                    cluster.api(asked).queues().await.ok()
                })
                .await;
            }
        }
    }
    // Two nodes are removed, one of them the leader.
    for removes_leader in [false, true] {
        let (follower, leader) = cluster.follower_and_leader(&mut random).await;
        let id = if removes_leader { leader } else { follower };
        let asked = cluster.other_ids(id)[0];
        let since = Instant::now();
        // Clients ask the other nodes first; the removed node serves until it is out.
        remove(&mut cluster, id, asked).await;
        load.spread_over(&cluster);
        load.progress_since(since).await;
    }
    let record = load.stop().await;
    println!(
        "{} events, {} unknown",
        record.events.len(),
        record.unknown.len()
    );
    let mut history = History::default();
    check_everywhere(&cluster, &mut history, &record).await;
    assert_eq!(cluster.ids().len(), 3);

    // `--members` from the first start no longer counts: the log knows the members.
    cluster.nodes.values_mut().for_each(Node::kill);
    for id in cluster.ids() {
        cluster.node_mut(id).start();
    }
    cluster.wait_all_ready().await;
    let ids = cluster.ids();
    cluster.wait_for_members(ids[0], &ids).await;
    history.check_drained(&drain(&cluster.api(ids[0])).await);
    cluster.assert_same_state().await;
}

/// Checks that the command failed with one of these words.
fn assert_refused(said: &CommandOutput, words: &[&str]) {
    assert_eq!(said.code, Some(1), "{said:?}");
    let lower = said.stderr.to_lowercase();
    let names = words.iter().any(|word| lower.contains(word));
    assert!(names, "none of {words:?} in {said:?}");
    println!("{}", said.stderr.trim());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_node_that_can_not_be_added_is_refused() {
    let mut cluster = Cluster::start(3).await;
    let ids = cluster.ids();

    // Adding a member again changes nothing. But another node can't have its id.
    let member = cluster.node(2).member_arg();
    cluster.run_command_ok(1, &["add-node", &member]).await;
    let taken = format!("2={}", cluster.node(3).peer);
    let said = cluster.run_command(1, &["add-node", &taken]).await;
    assert_refused(&said, &["node 2", "already", "is a member"]);

    let said = cluster.run_command(2, &["add-node", "9=127.0.0.1:1"]).await;
    assert_refused(&said, &["127.0.0.1:1"]);

    // Node 4 waits to be added, so it can't be added as node 5.
    cluster.add(4).start();
    cluster.node(4).wait_for_message(&["add-node"]).await;
    let wrong = format!("5={}", cluster.node(4).peer);
    let said = cluster.run_command(3, &["add-node", &wrong]).await;
    assert_refused(&said, &["node 4", "is 4"]);

    // A node of another cluster, with data.
    let mut other = cluster.unstarted_sibling([7]);
    other.node_mut(7).start();
    other.wait_all_ready().await;
    let member = other.node(7).member_arg();
    let said = cluster.run_command(1, &["add-node", &member]).await;
    assert_refused(&said, &["cluster"]);

    for id in ids.clone() {
        cluster.wait_for_members(id, &ids).await;
        cluster.api(id).assert_serves().await;
    }
    other.api(7).assert_serves().await;
    assert_ne!(cluster.node(4).readyz().await.0, 200, "it was never added");

    // After all these refusals, node 4 can still be added under its own id.
    let member = cluster.node(4).member_arg();
    let words = ["add-node", &member, "--deadline", "60s"];
    cluster.run_command_ok(1, &words).await;
    cluster.node_mut(4).wait_ready().await;
    cluster.wait_for_members(4, &cluster.ids()).await;
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_no_member_is_not_removed() {
    let cluster = Cluster::start(3).await;
    let said = cluster.run_command(1, &["remove-node", "9"]).await;
    assert_refused(&said, &["9"]);
    cluster.wait_for_members(1, &cluster.ids()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_node_is_replaced_by_a_new_one() {
    let mut random = Random::seeded("replace");
    let mut cluster = Cluster::start(3).await;
    let load = Load::start(&cluster, "replace", &mut random, Duration::from_secs(20));
    load.progress().await;
    let (old, _) = cluster.follower_and_leader(&mut random).await;
    cluster.node_mut(old).kill();
    cluster.node_mut(old).wipe();
    let asked = cluster.other_ids(old)[0];
    wait_until("an unreachable node in the status", async || {
        let roles = cluster.roles(asked).await;
        (roles[&old] == "unreachable").then_some(())
    })
    .await;

    cluster.add(4).start();
    cluster.node(4).wait_for_message(&["add-node"]).await;
    let member = cluster.node(4).member_arg();
    let words = [
        "replace-node",
        &old.to_string(),
        &member,
        "--deadline",
        "60s",
    ];
    cluster.run_command_ok(asked, &words).await;
    cluster.nodes.remove(&old);
    cluster.node_mut(4).wait_ready().await;
    load.spread_over(&cluster);
    load.progress().await;
    cluster.wait_for_members(4, &cluster.ids()).await;
    let record = load.stop().await;
    let mut history = History::default();
    check_everywhere(&cluster, &mut history, &record).await;

    // The new node votes: with one other node it is a majority.
    cluster.node_mut(asked).kill();
    let task = wait_until("a submit without the third", async || {
        let submit = SubmitTaskRequest::default();
        cluster.api(4).submit(submit).await.ok()
    })
    .await;
    assert!(cluster.api(4).get(&task.uuid).await.unwrap().is_some());
}

/// Runs a command, and kills the leader while it promotes a learner. Returns the command's stderr.
async fn kill_leader_at_promotion(
    cluster: &Cluster,
    leader: u64,
    asked: u64,
    words: &[&str],
    random: &mut Random,
) -> String {
    let promotions = || {
        let log = cluster.node(leader).stderr();
        log.matches("to voter, since it has caught up").count()
    };
    let before = promotions();
    let killed = async {
        while promotions() == before {
            tokio::time::sleep(Duration::from_micros(100)).await;
        }
        tokio::time::sleep(Duration::from_micros(random.below(1500))).await;
        cluster.node(leader).signal(Signal::KILL);
    };
    let (output, ()) = tokio::join!(cluster.run_command(asked, words), killed);
    output.stderr
}

/// Unlike an addition, a replacement passes through a joint configuration.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn replacement_whose_leader_is_lost_is_finished() {
    let mut random = Random::seeded("lost in a replacement");
    let mut cluster = Cluster::start(3).await;
    for _ in 0..4 {
        let (id, leader) = cluster.follower_and_leader(&mut random).await;
        let node = cluster.node_mut(id);
        node.kill();
        node.wipe();
        node.start();
        wait_until("the empty node", async || {
            let nodes = cluster.node(leader).status().await?.nodes;
            nodes.iter().any(|node| node.is_empty).then_some(())
        })
        .await;
        let words = ["replace-node", &id.to_string(), "--deadline", "10s"];
        kill_leader_at_promotion(&cluster, leader, leader, &words, &mut random).await;
        cluster.node_mut(leader).kill();
        cluster.node_mut(leader).start();
        cluster.wait_all_ready().await;
        wait_until("the end of the change", async || {
            let status = cluster.node(leader).status().await?;
            (status.changes.is_empty() && status.is_restart_safe).then_some(())
        })
        .await;
        let logs: String = cluster.serving_nodes().map(|node| node.stderr()).collect();
        println!(
            "joint configurations resumed: {}",
            logs.matches("finishing an interrupted").count()
        );
    }
    cluster.assert_same_state().await;
}

/// The leader dies while it gives a node its vote. The next leader finishes the change.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_change_whose_leader_is_lost_is_finished() {
    let mut random = Random::seeded("lost in a change");
    let mut cluster = Cluster::start(3).await;
    for round in 0..4 {
        let leader = cluster.leader().await;
        let node = cluster.add(4);
        node.start();
        node.wait_for_message(&["add-node"]).await;
        let member = node.member_arg();
        let words = ["add-node", &member, "--deadline", "60s"];
        let asked = cluster.other_ids(leader)[0];
        let said = kill_leader_at_promotion(&cluster, leader, asked, &words, &mut random).await;
        println!("round {round}: {}", said.trim());
        cluster.node_mut(leader).kill();

        // Repeated under another leader, the command succeeds, also while the old leader is away.
        wait_until("the change", async || {
            let said = cluster.run_command(asked, &words).await;
            (said.code == Some(0)).then_some(())
        })
        .await;
        cluster.node_mut(leader).start();
        cluster.wait_all_ready().await;
        cluster.wait_for_members(asked, &[1, 2, 3, 4]).await;
        let status = cluster.node(asked).status().await.unwrap();
        assert_eq!(status.changes, Vec::<String>::new());
        remove(&mut cluster, 4, asked).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn write_through_a_removed_node_is_rejected_and_has_no_effect() {
    let mut cluster = Cluster::start(3).await;
    let mut random = Random::seeded("removed node");
    let (removed, leader) = cluster.follower_and_leader(&mut random).await;
    let mut api = cluster.api(removed);
    let words = ["remove-node", &removed.to_string()];
    cluster.run_command_ok(leader, &words).await;

    let error = api.submit(SubmitTaskRequest::default()).await.unwrap_err();
    assert_eq!(error.code(), Code::Unavailable, "{error}");
    assert!(error.message().contains("nothing was done"), "{error}");
    wait_until("an unready node that names its removal", async || {
        let (code, reason) = cluster.node(removed).readyz().await;
        (code == 503 && reason.contains("was removed")).then_some(())
    })
    .await;
    let status = cluster.run_command(removed, &["status"]).await;
    assert!(format!("{status:?}").contains("was removed"), "{status:?}");
    let (_, task_count) = cluster.api(leader).queues().await.unwrap();
    assert_eq!(task_count, 0);

    let member = cluster.node(removed).member_arg();
    cluster.run_command_ok(leader, &["add-node", &member]).await;
    cluster.node_mut(removed).wait_ready().await;
    api.submit(SubmitTaskRequest::default()).await.unwrap();
}
