//! Claims that wait, on any node, also when nodes are lost.

use std::time::{Duration, Instant};

use corndogs::proto::v1alpha1::*;
use futures::future::join_all;
use hdrhistogram::Histogram;
use tokio::task::JoinHandle;

use crate::common::cluster::{Cluster, Node};
use crate::common::{
    Api, CallResult, Random, cpu_time_s, env_number, metric, now_ns, wait_until,
    with_idempotency_key,
};

const MINUTE_MS: i64 = 60_000;
/// Longer than a wake-up when nodes are lost, shorter than any wait in these tests.
const SOON: Duration = Duration::from_secs(20);

type Waiter = JoinHandle<CallResult<Option<Task>>>;

fn submit(name: &str) -> SubmitTaskRequest {
    SubmitTaskRequest {
        queue: "q".into(),
        payload: name.to_owned().into(),
        ..Default::default()
    }
}

fn claim(wait_ms: i64) -> GetNextTaskRequest {
    GetNextTaskRequest {
        queue: "q".into(),
        wait_ms,
        ..Default::default()
    }
}

fn wait(api: &Api) -> Waiter {
    let mut api = api.clone();
    tokio::spawn(async move { api.claim(claim(MINUTE_MS)).await })
}

/// Makes this many more claims at a node; returns once they wait.
async fn waiters(cluster: &Cluster, id: u64, claims: usize) -> Vec<Waiter> {
    let name = "corndogs_waiting_claims";
    let http = cluster.node(id).http;
    let before = metric(http, name).await;
    let api = cluster.api(id);
    let waiters = (0..claims).map(|_| wait(&api)).collect();
    wait_until("the claims wait", async || {
        (metric(http, name).await == before + claims as f64).then_some(())
    })
    .await;
    waiters
}

/// Checks that each of them gets a task, and no two the same.
async fn assert_served(waiters: Vec<Waiter>) {
    let expected = waiters.len();
    let answers = tokio::time::timeout(SOON, join_all(waiters)).await;
    let answers = answers.expect("some were not served").into_iter();
    let tasks = answers.map(|answer| answer.unwrap().unwrap().expect("an answer without a task"));
    let mut uuids: Vec<String> = tasks
        .map(|task| {
            assert_eq!(task.attempt, 1);
            task.uuid
        })
        .collect();
    uuids.sort();
    uuids.dedup();
    assert_eq!(uuids.len(), expected);
}

async fn submit_all(api: &mut Api, tasks: usize) {
    for number in 0..tasks {
        api.submit(submit(&number.to_string())).await.unwrap();
    }
}

/// Submits one task after the other: each goes to the next claim in line.
async fn assert_order(api: &mut Api, waiters: Vec<Waiter>) {
    let mut waiters = waiters.into_iter().enumerate().peekable();
    while let Some((number, waiter)) = waiters.next() {
        let task = api.submit(submit(&number.to_string())).await.unwrap();
        let answer = tokio::time::timeout(SOON, waiter).await;
        let answer = answer.unwrap_or_else(|_| panic!("number {number} was passed over"));
        assert_eq!(answer.unwrap().unwrap().unwrap().uuid, task.uuid);
        if let Some((number, next)) = waiters.peek() {
            assert!(!next.is_finished(), "number {number} came too early");
        }
    }
}

/// Makes one claim after the other, at all nodes in turn.
async fn in_turn(cluster: &Cluster, rounds: usize) -> Vec<Waiter> {
    let mut all = Vec::new();
    for _ in 0..rounds {
        for id in cluster.ids() {
            all.extend(waiters(cluster, id, 1).await);
            // The nodes' clocks follow the leader's clock, but may differ by milliseconds.
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
    all
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_order_holds_across_nodes() {
    let cluster = Cluster::start_with_stable_leader(3).await;
    let all = in_turn(&cluster, 5).await;
    assert_order(&mut cluster.api(1), all).await;
    let mut turns = 0.0;
    for id in cluster.ids() {
        turns += metric(cluster.node(id).http, "corndogs_wait_turns_total").await;
    }
    assert_eq!(turns, 15.0, "one submit wakes one claim");
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_order_survives_a_change_of_leaders() {
    let mut random = Random::seeded("waiting in order");
    let cluster = Cluster::start(3).await;
    let mut all = in_turn(&cluster, 3).await;
    let (follower, _) = cluster.follower_and_leader(&mut random).await;
    let name = follower.to_string();
    cluster.run_command_ok(1, &["transfer-leader", &name]).await;
    wait_until("the named leader", async || {
        (cluster.leader().await == follower).then_some(())
    })
    .await;
    // When the last claim of each node is in the new leader's lines, all are.
    tokio::time::sleep(Duration::from_secs(1)).await;
    all.extend(in_turn(&cluster, 1).await);
    assert_order(&mut cluster.api(1), all).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_hands_over_while_sixty_wait() {
    let mut random = Random::seeded("waiting and transfer");
    let cluster = Cluster::start(3).await;
    let mut all = Vec::new();
    for id in cluster.ids() {
        all.extend(waiters(&cluster, id, 20).await);
    }
    let (follower, _) = cluster.follower_and_leader(&mut random).await;
    let name = follower.to_string();
    cluster.run_command_ok(1, &["transfer-leader", &name]).await;
    submit_all(&mut cluster.api(2), 60).await;
    assert_served(all).await;
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_leader_is_killed_while_sixty_wait() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let mut all = Vec::new();
    for id in cluster.other_ids(leader) {
        all.extend(waiters(&cluster, id, 30).await);
    }
    cluster.node_mut(leader).kill();
    let alive = cluster.other_ids(leader)[0];
    submit_all(&mut cluster.api(alive), 60).await;
    assert_served(all).await;
    cluster.assert_same_state().await;
}

/// A claim whose client is gone may get the task if no node has noticed that. A retry with the same key then has its answer at once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_tries_by_one_key_on_two_nodes_have_one_answer() {
    let cluster = Cluster::start_with_stable_leader(3).await;
    let tries = [1, 2].map(|id| {
        let mut client = cluster.api(id).client;
        tokio::spawn(async move {
            let answer = client
                .get_next_task(with_idempotency_key("k", claim(MINUTE_MS)))
                .await;
            answer.map(tonic::Response::into_inner)
        })
    });
    for id in [1, 2] {
        wait_until("the claims wait", async || {
            let waiting = metric(cluster.node(id).http, "corndogs_waiting_claims").await;
            (waiting == 1.0).then_some(())
        })
        .await;
    }
    submit_all(&mut cluster.api(3), 1).await;
    let answers = tokio::time::timeout(SOON, join_all(tries)).await;
    let answers = answers.expect("one of them waited on");
    let tasks = answers
        .into_iter()
        .map(|answer| answer.unwrap().unwrap().task);
    let [one, two] = tasks.collect::<Vec<_>>().try_into().unwrap();
    assert_eq!(one.as_ref().map(|task| task.attempt), Some(1));
    assert_eq!(one, two);
}

/// Claims that wait on a killed or paused node keep no task from the others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_follower_holds_nobody_up() {
    let mut cluster = Cluster::start_with_stable_leader(3).await;
    let leader = cluster.leader().await;
    let followers = cluster.other_ids(leader);
    for kills in [false, true] {
        let first = waiters(&cluster, followers[0], 20).await;
        let mut others = waiters(&cluster, followers[1], 10).await;
        others.extend(waiters(&cluster, leader, 10).await);
        if kills {
            cluster.node_mut(followers[0]).kill();
        } else {
            cluster.node_mut(followers[0]).pause();
        }
        let lost = Instant::now();
        submit_all(&mut cluster.api(leader), 20).await;
        assert_served(others).await;
        println!("killed {kills}: all served after {:?}", lost.elapsed());
        if kills {
            continue;
        }
        // The node continues, and its claims wait on.
        cluster.node_mut(followers[0]).resume();
        cluster.wait_all_ready().await;
        submit_all(&mut cluster.api(leader), 20).await;
        assert_served(first).await;
    }
    cluster.assert_same_state().await;
}

/// A worker's latencies, in microseconds. It ends when no task has come for a while.
async fn work(mut api: Api) -> Vec<u64> {
    let mut latencies = Vec::new();
    while let Some(task) = api.claim(claim(8_000)).await.unwrap() {
        let submitted = std::str::from_utf8(&task.payload).unwrap();
        latencies.push((now_ns() - submitted.parse::<u64>().unwrap()) / 1000);
    }
    latencies
}

/// The processor time of all nodes so far.
fn processor_times_s(cluster: &Cluster) -> f64 {
    let of = |node: &Node| cpu_time_s(node.pid());
    cluster.serving_nodes().map(of).sum()
}

async fn sum_of(cluster: &Cluster, name: &str) -> f64 {
    let mut sum = 0.0;
    for node in cluster.serving_nodes() {
        sum += metric(node.http, name).await;
    }
    sum
}

/// Submits this many tasks a second, each with the current time; returns how long each submit took, sorted.
async fn submit_times(api: &Api, per_s: u64, tasks: usize) -> Vec<Duration> {
    let mut ticks = tokio::time::interval(Duration::from_micros(1_000_000 / per_s));
    let mut submits = Vec::new();
    for _ in 0..tasks {
        ticks.tick().await;
        let mut api = api.clone();
        submits.push(tokio::spawn(async move {
            let asked = Instant::now();
            api.submit(submit(&now_ns().to_string())).await.unwrap();
            asked.elapsed()
        }));
    }
    let submits = join_all(submits).await.into_iter();
    let mut submits: Vec<Duration> = submits.map(|took| took.unwrap()).collect();
    submits.sort();
    submits
}

/// Measures, and asserts no limit. `CORNDOGS_WAITERS` is the number of waiting claims,
/// `CORNDOGS_SUBMITS_PER_S` the number of tasks a second.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn from_submit_to_claim_while_many_wait() {
    let waiters = env_number("CORNDOGS_WAITERS", 1000) as usize;
    let per_s = env_number("CORNDOGS_SUBMITS_PER_S", 200);
    let tasks = 5 * per_s as usize;
    let cluster = Cluster::start_with_stable_leader(3).await;
    // A hundred claims share a connection.
    let connections = (waiters / 100).max(3);
    let connections: Vec<Api> = (0..connections)
        .map(|number| cluster.api(1 + number as u64 % 3))
        .collect();
    let work: Vec<JoinHandle<Vec<u64>>> = (0..waiters)
        .map(|number| tokio::spawn(work(connections[number % connections.len()].clone())))
        .collect();
    wait_until("all of them wait", async || {
        let waiting = sum_of(&cluster, "corndogs_waiting_claims").await;
        (waiting == waiters as f64).then_some(())
    })
    .await;
    let before = processor_times_s(&cluster);
    tokio::time::sleep(Duration::from_secs(2)).await;
    let idle = (processor_times_s(&cluster) - before) / 2.0;

    let submits = submit_times(&cluster.api(1), per_s, tasks).await;
    let mut latencies = Histogram::<u64>::new(3).unwrap();
    for worker in work {
        for latency in worker.await.unwrap() {
            latencies.record(latency).unwrap();
        }
    }
    assert_eq!(latencies.len(), tasks as u64);
    println!(
        "{waiters} wait, {per_s} submits a second: idle, three nodes take {:.1} % of a core; a submit: p50 {:?}; from submit to claim: p50 {} µs, p99 {} µs, at most {} µs; turns in vain: {}",
        idle * 100.0,
        submits[tasks / 2],
        latencies.value_at_quantile(0.5),
        latencies.value_at_quantile(0.99),
        latencies.max(),
        sum_of(&cluster, "corndogs_wait_empty_turns_total").await
    );
}

#[tokio::test]
async fn declined_task_wakes_another_worker_on_any_node_before_its_delay_ends() {
    let cluster = Cluster::start_with_stable_leader(3).await;
    let mut api = cluster.api(cluster.leader().await);
    for id in cluster.ids() {
        // On a slow machine, the delay may end first.
        wait_until("a claim gets the task early", async || {
            api.submit(submit("task")).await.unwrap();
            let old = GetNextTaskRequest {
                worker: "old".into(),
                ..claim(0)
            };
            let task = api.claim(old).await.unwrap().unwrap();
            let new = waiters(&cluster, id, 1).await.remove(0);
            let release = ReleaseTaskRequest {
                uuid: task.uuid,
                attempt: task.attempt,
                cause: ReleaseCause::UnknownFunction.into(),
                ..Default::default()
            };
            let released = api.client.release_task(release).await.unwrap().into_inner();
            let claimed = new.await.unwrap().unwrap().unwrap();
            (claimed.update_time < released.task.unwrap().not_before).then_some(())
        })
        .await;
    }
}
