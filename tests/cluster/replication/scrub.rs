//! A node whose state has diverged is detected, and stops serving.

use corndogs::proto::v1alpha1::*;

use super::repair::{replace_as_told, verify_finds};
use crate::common::cluster::Cluster;
use crate::common::{FailureKind, Random, classify_failure, corruption, metrics, wait_until};

const PAYLOAD: &[u8] = b"a payload that rots";

async fn differs(cluster: &Cluster, id: u64, peer: u64) -> Option<f64> {
    let samples = metrics(cluster.node(id).http).await;
    let name = format!("corndogs_state_differs{{peer=\"{peer}\"}}");
    samples.get(&name).copied()
}

async fn until_differs(cluster: &Cluster, id: u64, peer: u64, value: f64) {
    wait_until("the metric of a state that differs", async || {
        (differs(cluster, id, peer).await == Some(value)).then_some(())
    })
    .await;
}

async fn compared_index(cluster: &Cluster, id: u64) -> f64 {
    metrics(cluster.node(id).http).await["corndogs_state_compared_index"]
}

/// Waits until `/readyz` answers 503 with these words.
async fn until_unready(cluster: &Cluster, id: u64, words: &str) -> String {
    wait_until("503 and the reason", async || {
        let (status, text) = cluster.node(id).readyz().await;
        (status == 503 && text.contains(words)).then_some(text)
    })
    .await
}

async fn assert_refuses(cluster: &Cluster, id: u64) {
    let submit = cluster.api(id).submit(SubmitTaskRequest::default()).await;
    let status = submit.unwrap_err();
    assert_eq!(
        classify_failure(&status),
        FailureKind::NothingDone,
        "{status:?}"
    );
    let read = cluster.api(id).queues().await.unwrap_err();
    assert_eq!(read.code(), tonic::Code::Unavailable, "{read:?}");
}

/// Three nodes with some tasks; one follower is stopped.
async fn stopped(random: &mut Random) -> (Cluster, u64) {
    let mut cluster = Cluster::start(3).await;
    let (id, leader) = cluster.follower_and_leader(random).await;
    for _ in 0..20 {
        let submit = SubmitTaskRequest {
            payload: PAYLOAD.into(),
            ..Default::default()
        };
        cluster.api(leader).submit(submit).await.unwrap();
    }
    cluster.assert_same_state().await;
    assert!(cluster.node_mut(id).stop().await.success());
    (cluster, id)
}

/// The state hashes of all nodes, including the stopped one.
async fn state_hash(cluster: &Cluster, asked: u64) -> u64 {
    let own = wait_until("a status", async || cluster.node(asked).own_status().await);
    own.await.state_hash
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_odd_one_out_stops_serving_and_the_others_go_on() {
    let mut random = Random::seeded("odd one out");
    let (mut cluster, id) = stopped(&mut random).await;
    let others = cluster.other_ids(id);
    let hash = state_hash(&cluster, others[0]).await;
    corruption::diverge_state(cluster.node(id).data_dir(), PAYLOAD, hash);
    cluster.node_mut(id).start();
    let said = until_unready(&cluster, id, "has diverged from nodes").await;
    assert_refuses(&cluster, id).await;
    for other in others.clone() {
        until_differs(&cluster, id, other, 1.0).await;
        until_differs(&cluster, other, id, 1.0).await;
        assert_eq!(cluster.node(other).readyz().await.0, 200);
        cluster.api(other).assert_serves().await;
    }
    assert_eq!(differs(&cluster, others[0], others[1]).await, Some(0.0));

    // A restart doesn't repair its state. But its log still counts for majorities.
    cluster.node_mut(id).kill();
    cluster.node_mut(others[0]).kill();
    cluster.node_mut(id).start();
    until_unready(&cluster, id, "has diverged from nodes").await;
    wait_until("a submit with its help", async || {
        let submit = SubmitTaskRequest::default();
        cluster.api(others[1]).submit(submit).await.ok()
    })
    .await;
    assert_refuses(&cluster, id).await;
    // The healthy node keeps serving, although it can compare its state only with the one that it knows to be wrong.
    let compared = compared_index(&cluster, others[1]).await;
    wait_until("a later comparison", async || {
        cluster.api(others[1]).assert_serves().await;
        (compared_index(&cluster, others[1]).await > compared).then_some(())
    })
    .await;
    cluster.api(others[1]).assert_serves().await;
    cluster.node_mut(others[0]).start();
    cluster.node_mut(others[0]).wait_ready().await;

    // Two nodes with two states could not tell whose is right.
    until_differs(&cluster, others[0], id, 1.0).await;
    let slip = ["remove-node", &others[1].to_string()];
    let refused = cluster.run_command(others[0], &slip).await;
    assert_eq!(refused.code, Some(1), "{refused:?}");
    let why = format!("the state of node {id} has diverged");
    assert!(refused.stderr.contains(&why), "{refused:?}");

    cluster.node_mut(id).kill();
    let found = verify_finds(&cluster, id);
    assert!(found.contains("has diverged from nodes"), "{found}");

    replace_as_told(&mut cluster, id, &said).await;
    cluster.assert_same_state().await;
    for other in others {
        until_differs(&cluster, other, id, 0.0).await;
    }
    cluster.api(id).assert_serves().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn without_a_majority_neither_serves_until_there_is_one() {
    let mut random = Random::seeded("no majority");
    let (mut cluster, id) = stopped(&mut random).await;
    let [right, third] = cluster.other_ids(id)[..] else {
        panic!("three nodes");
    };
    let hash = state_hash(&cluster, right).await;
    corruption::diverge_state(cluster.node(id).data_dir(), PAYLOAD, hash);
    cluster.node_mut(third).kill();
    cluster.node_mut(id).start();
    for one in [id, right] {
        until_unready(&cluster, one, "no majority determines the correct one").await;
        assert_refuses(&cluster, one).await;
    }
    cluster.node_mut(third).start();
    cluster.node_mut(third).wait_ready().await;
    cluster.node_mut(right).wait_ready().await;
    until_unready(&cluster, id, "has diverged from nodes").await;
    cluster.api(right).assert_serves().await;
    cluster.api(third).assert_serves().await;
}
