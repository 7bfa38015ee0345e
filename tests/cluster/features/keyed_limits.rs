//! Per-key limits in a cluster: claims wait for capacity on any node, across leader changes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use corndogs::proto::v1alpha1::*;
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use super::queue_controls::lose_leaders;
use crate::common::cluster::Cluster;
use crate::common::worker_stream::complete_by_attempt;
use crate::common::{Api, CallResult, Random, metric, wait_until, with_idempotency_key};

const TENANTS: usize = 5;
const TASKS: usize = 200;

fn limit(name: &str, by: &[&str], amount: i64, per: i64) -> SetLimitRequest {
    SetLimitRequest {
        limit: Some(Limit {
            name: name.into(),
            by: by.iter().map(|key| (*key).to_owned()).collect(),
            amount: Some(amount),
            per,
            ..Default::default()
        }),
        remove: false,
    }
}

fn task(queue: &str, tenant: usize) -> SubmitTaskRequest {
    SubmitTaskRequest {
        queue: queue.into(),
        metadata: [("tenant".to_owned(), tenant.to_string())].into(),
        ..Default::default()
    }
}

fn claim(queue: &str, wait_ms: i64) -> GetNextTaskRequest {
    GetNextTaskRequest {
        queue: queue.into(),
        wait_ms,
        ..Default::default()
    }
}

type Waiter = JoinHandle<CallResult<Option<Task>>>;

async fn waiting(cluster: &Cluster, node: u64, queue: &str) -> Waiter {
    let (mut api, request) = (cluster.api(node), claim(queue, 60_000));
    let waiter = tokio::spawn(async move { api.claim(request).await });
    let http = cluster.node(node).http;
    wait_until("the claim waits", async || {
        (metric(http, "corndogs_waiting_claims").await >= 1.0).then_some(())
    })
    .await;
    waiter
}

async fn task_of(waiter: Waiter) -> Task {
    let answer = tokio::time::timeout(Duration::from_secs(20), waiter).await;
    answer.expect("no wake-up").unwrap().unwrap().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_s_claim_gets_what_comes_back_also_from_the_next_leader() {
    let mut random = Random::seeded("limits and leaders");
    let mut cluster = Cluster::start(3).await;
    let (follower, leader) = cluster.follower_and_leader(&mut random).await;
    let mut api = cluster.api(follower);
    api.client
        .set_limit(limit("one", &["tenant"], 1, 0))
        .await
        .unwrap();
    // Any node knows a limit as soon as it is set.
    let pause = PauseLimitRequest {
        name: "one".into(),
        ..Default::default()
    };
    for id in cluster.ids() {
        let shown = cluster.api(id).client.pause_limit(pause.clone()).await;
        assert_eq!(shown.unwrap().into_inner().limits.len(), 1);
    }
    let all = ["a", "b", "b"].map(|queue| task(queue, 1)).to_vec();
    api.submit_tasks(all).await.unwrap();
    let held = api.claim(claim("a", 0)).await.unwrap().unwrap();
    let waiter = waiting(&cluster, follower, "b").await;
    api.complete(complete_by_attempt(&held))
        .await
        .unwrap()
        .unwrap();
    let held = task_of(waiter).await;

    let waiter = waiting(&cluster, follower, "b").await;
    cluster.node_mut(leader).kill();
    let done = wait_until("the next leader", async || {
        let request = with_idempotency_key("done", complete_by_attempt(&held));
        cluster
            .api(follower)
            .client
            .complete_task(request)
            .await
            .ok()
    });
    assert!(done.await.into_inner().task.is_some());
    task_of(waiter).await;
    cluster.node_mut(leader).start();
    cluster.wait_all_ready().await;
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn time_brings_units_back_while_leaders_change() {
    let mut random = Random::seeded("time and leaders");
    let mut cluster = Cluster::start(3).await;
    let (follower, leader) = cluster.follower_and_leader(&mut random).await;
    let mut api = cluster.api(follower);
    api.client
        .set_limit(limit("pace", &["tenant"], 1, 4))
        .await
        .unwrap();
    api.submit_tasks(vec![task("q", 1); 2]).await.unwrap();
    let began = Instant::now();
    api.claim(claim("q", 0)).await.unwrap().unwrap();
    let waiter = waiting(&cluster, follower, "q").await;
    cluster.node_mut(leader).kill();
    task_of(waiter).await;
    let took = began.elapsed();
    assert!(took >= Duration::from_secs(4), "{took:?}");
}

/// How many tasks of each tenant workers hold.
type Held = Arc<Mutex<BTreeMap<String, i64>>>;

async fn work(mut apis: Vec<Api>, number: usize, held: Held, done: Arc<Mutex<usize>>) {
    let mut calls = 0;
    while *done.lock() < TASKS {
        calls += 1;
        let key = format!("claim-{number}-{calls}");
        let queue = ["a", "b"][calls % 2];
        let claimed = loop {
            let request = with_idempotency_key(&key, claim(queue, 200));
            match apis[0].client.get_next_task(request).await {
                Ok(answer) => break answer.into_inner().task,
                Err(_) => apis.rotate_left(1),
            }
        };
        let Some(task) = claimed else {
            continue;
        };
        let tenant = task.metadata["tenant"].clone();
        {
            let mut held = held.lock();
            let now = held.entry(tenant.clone()).or_default();
            *now += 1;
            assert!(*now <= 1, "{now} tasks of tenant {tenant} are held");
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
        *held.lock().get_mut(&tenant).unwrap() -= 1;
        let key = format!("complete-{number}-{calls}");
        while apis[0]
            .client
            .complete_task(with_idempotency_key(&key, complete_by_attempt(&task)))
            .await
            .is_err()
        {
            apis.rotate_left(1);
        }
        *done.lock() += 1;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_limit_of_two_queues_holds_while_leaders_are_killed() {
    let mut random = Random::seeded("shared limits and kills");
    let mut cluster = Cluster::start(3).await;
    let mut api = cluster.api(1);
    api.client
        .set_limit(limit("one", &["tenant"], 1, 0))
        .await
        .unwrap();
    let tasks = (0..TASKS).map(|number| task(["a", "b"][number / 7 % 2], number % TENANTS));
    api.submit_tasks(tasks.collect()).await.unwrap();
    let (held, done) = (Held::default(), Arc::<Mutex<usize>>::default());
    let workers: Vec<_> = (0..8)
        .map(|number| {
            let ids = cluster.ids().into_iter();
            let mut apis: Vec<Api> = ids.map(|id| cluster.api(id)).collect();
            apis.rotate_left(number % 3);
            tokio::spawn(work(apis, number, held.clone(), done.clone()))
        })
        .collect();
    lose_leaders(&mut cluster, &mut random, workers).await;
    cluster.assert_same_state().await;
}
