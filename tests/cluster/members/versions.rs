//! A cluster is upgraded to a test version under load, prevented from upgrading, and downgraded.

use std::time::Duration;

use corndogs::proto::v1alpha1::*;
use corndogs::version::NEWEST;
use corndogs_engine::store::rows::group_key;
use tonic::Code;

use crate::common::cluster::Cluster;
use crate::common::history::{CallOutcome, Event, History};
use crate::common::workload::drain;
use crate::common::{Random, wait_until};
use crate::load::{Load, check_everywhere};

/// Makes a debug build the next version of the program.
const MADE_UP: &str = "CORNDOGS_MADE_UP_VERSION";
const HOLD: &str = "CORNDOGS_HOLD_VERSION";

/// Restarts a node with the next program, which may hold the cluster's version back, or with this one.
async fn restart(cluster: &mut Cluster, id: u64, is_next: bool, is_held: bool) {
    let node = cluster.node_mut(id);
    let end = node.stop().await;
    assert_eq!(end.code(), Some(0), "{}", node.stderr());
    node.configure(|setup| {
        let mut setup = setup.without_env(MADE_UP).without_env(HOLD);
        if is_next {
            setup = setup.env(MADE_UP, "1");
        }
        if is_held {
            setup = setup.env(HOLD, &NEWEST.to_string());
        }
        setup
    });
    node.start();
    node.wait_ready().await;
}

async fn version(cluster: &Cluster, id: u64) -> u32 {
    let status = cluster.node(id).status().await;
    status.map_or(0, |status| status.cluster_version)
}

/// The note that a completion has left: nothing at the newest version, "made up" at the next one.
async fn note(cluster: &Cluster, uuid: &str) -> String {
    let task = cluster.api(1).get(uuid).await.unwrap();
    task.unwrap().last_error
}

/// The note of a task that is completed now.
async fn note_now(cluster: &Cluster) -> String {
    let (mut api, queue) = (cluster.api(1), || "noted".to_owned());
    let submit = SubmitTaskRequest {
        queue: queue(),
        ..Default::default()
    };
    api.submit(submit).await.unwrap();
    let claim = GetNextTaskRequest {
        queue: queue(),
        ..Default::default()
    };
    let uuid = api.claim(claim).await.unwrap().unwrap().uuid;
    let complete = CompleteTaskRequest {
        uuid: uuid.clone(),
        ..Default::default()
    };
    api.complete(complete).await.unwrap().unwrap();
    note(cluster, &uuid).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_cluster_goes_to_the_next_version_and_back_under_load() {
    let mut random = Random::seeded("versions");
    let mut cluster = Cluster::start(3).await;
    let load = Load::start(
        &cluster,
        "versions load",
        &mut random,
        Duration::from_secs(20),
    );
    load.progress().await;
    // All nodes run the next program and hold the version back; one of them leads.
    for id in 1..=3 {
        restart(&mut cluster, id, true, true).await;
        load.progress().await;
    }
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(version(&cluster, 1).await, NEWEST);
    // So each node may return to the earlier program.
    restart(&mut cluster, 2, false, false).await;
    for id in [1, 3] {
        restart(&mut cluster, id, true, false).await;
    }
    load.progress().await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(version(&cluster, 1).await, NEWEST, "node 2 knows no other");
    // Once all nodes know the next version, the cluster has it.
    restart(&mut cluster, 2, true, false).await;
    wait_until("the cluster has the next version", async || {
        (version(&cluster, 2).await > NEWEST).then_some(())
    })
    .await;
    load.progress().await;
    let record = load.stop().await;
    let first = record.events.iter().find_map(|event| match event {
        Event::Complete {
            task,
            told: CallOutcome::Done,
            ..
        } => Some(task.uuid.clone()),
        _ => None,
    });
    let mut history = History::default();
    check_everywhere(&cluster, &mut history, &record).await;
    history.check_drained(&drain(&cluster.api(1)).await);
    cluster.assert_same_state().await;
    assert_eq!(record.unknown, Vec::<String>::new(), "errors were seen");
    assert_eq!(note(&cluster, &first.unwrap()).await, "");
    assert_eq!(note_now(&cluster).await, "made up");
    // Now the earlier program is refused, whether the node has the state already or needs it from the others.
    let node = cluster.node_mut(3);
    node.stop().await;
    node.configure(|setup| setup.without_env(MADE_UP));
    node.start();
    let known = format!("supports only versions up to {NEWEST}");
    let said = node.wait_for_message(&[&known]).await;
    assert!(
        said.contains("the same binary as the other nodes"),
        "{said}"
    );
    node.kill();
    node.configure(|setup| setup.env(MADE_UP, "1"));
    node.start();
    node.wait_ready().await;
    cluster.assert_same_state().await;
}

#[tokio::test]
async fn node_that_may_be_outdated_is_unavailable_instead_of_demanding_an_upgrade() {
    let mut cluster = Cluster::start_with(3, |setup| setup.env(HOLD, "10")).await;
    let request = PauseLimitRequest {
        name: "org".into(),
        key: group_key::from_display("(no key)"),
        pause_for: 1,
        ..Default::default()
    };
    wait_until("the ready node demands an upgrade", async || {
        let error = cluster.api(1).client.pause_limit(request.clone()).await;
        let error = error.unwrap_err();
        (error.code() == Code::FailedPrecondition).then_some(())
    })
    .await;
    for id in [2, 3] {
        cluster.node_mut(id).kill();
    }
    wait_until("the isolated node is unavailable", async || {
        let error = cluster.api(1).client.pause_limit(request.clone()).await;
        let error = error.unwrap_err();
        (error.code() == Code::Unavailable).then_some(())
    })
    .await;
}
