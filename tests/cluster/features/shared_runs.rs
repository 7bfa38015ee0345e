//! Teams cancel their runs through lagging nodes: authorization doesn't depend on a node's local state.

use std::fs;
use std::time::Duration;

use corndogs::access::token;
use corndogs::proto::v1alpha1::*;
use tempfile::TempDir;
use tonic::Request;

use crate::common::cluster::Cluster;
use crate::common::{Random, wait_until};

/// Each team submits to a queue of its name; whoever shows nothing may do everything.
fn rules() -> String {
    let team = |name: &str| {
        let hash = token::hash(name);
        format!(
            "[[caller]]\nname = {name:?}\ntokens = [{hash:?}]\nmay = [{{ roles = [\"submit\"], queues = [{name:?}] }}]\n"
        )
    };
    let anybody = "[anybody]\nmay = [{ roles = [\"admin\"], queues = [\"*\"] }]\n";
    team("mail") + &team("bills") + anybody
}

fn by<T>(team: &str, request: T) -> Request<T> {
    let mut request = Request::new(request);
    let bearer = format!("Bearer {team}").parse().unwrap();
    request.metadata_mut().insert("authorization", bearer);
    request
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_node_that_is_behind_cancels_no_more_and_no_less() {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("access.toml");
    fs::write(&file, rules()).unwrap();
    let file = file.to_str().unwrap().to_owned();
    let mut cluster = Cluster::start_with(3, |setup| setup.arg("--access", &file)).await;
    let mut random = Random::seeded("shared runs");
    for round in 0..10 {
        let run = format!("nite-{round}");
        let (behind, leader) = cluster.follower_and_leader(&mut random).await;
        let mut api = cluster.api(leader);
        let far = cluster.api(behind);
        // So that its connection is there already.
        far.clone()
            .client
            .get_queues(GetQueuesRequest {})
            .await
            .unwrap();
        cluster.node_mut(behind).pause();
        let mut tasks = Vec::new();
        for queue in ["mail", "bills"] {
            let submit = SubmitTaskRequest {
                queue: queue.into(),
                run: run.clone(),
                ..Default::default()
            };
            let task = api.client.submit_task(by(queue, submit)).await.unwrap();
            tasks.push(task.into_inner().task.unwrap().uuid);
        }
        let request = CancelRunRequest {
            run: run.clone(),
            undo: false,
            ..Default::default()
        };
        let mut client = far.client;
        let canceled = tokio::spawn(async move { client.cancel_run(by("mail", request)).await });
        tokio::time::sleep(Duration::from_millis(200)).await;
        cluster.node_mut(behind).resume();
        let canceled = canceled.await.unwrap().unwrap().into_inner();
        assert!(canceled.is_known && canceled.others_left, "{canceled:?}");
        wait_until("the team's own task is canceled", async || {
            let task = api.clone().get(&tasks[0]).await.unwrap().unwrap();
            (task.current_state == "canceled").then_some(())
        })
        .await;
        let other = api.get(&tasks[1]).await.unwrap().unwrap();
        assert_eq!(other.current_state, "submitted", "round {round}");
    }
    cluster.assert_same_state().await;
}

/// Whoever is told that a cluster serves may use all of it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_that_serves_takes_runs() {
    let cluster = Cluster::start(3).await;
    for id in 1..=3 {
        let submit = SubmitTaskRequest {
            run: "first".into(),
            ..Default::default()
        };
        cluster.api(id).submit(submit).await.unwrap();
    }
}
