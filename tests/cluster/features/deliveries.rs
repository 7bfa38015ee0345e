//! A waiting worker gets its task in the entry that makes it claimable, and an absent one costs it nothing.

use corndogs::proto::v1alpha1::*;

use crate::common::cluster::Cluster;
use crate::common::worker_stream::{Worker, complete_by_attempt, credit, hello};
use crate::common::{Api, metric, wait_until};

fn submit(queue: &str) -> SubmitTaskRequest {
    SubmitTaskRequest {
        queue: queue.into(),
        ..Default::default()
    }
}

async fn claim(api: &mut Api, queue: &str) -> Task {
    let request = GetNextTaskRequest {
        queue: queue.into(),
        wait_ms: 30_000,
        ..Default::default()
    };
    api.claim(request).await.unwrap().unwrap()
}

async fn start(api: &mut Api, queue: &str) -> Task {
    api.submit(submit(queue)).await.unwrap();
    claim(api, queue).await
}

async fn waiting_worker(cluster: &Cluster, id: u64) -> Worker {
    let worker = Worker::open(&cluster.api(id), hello("", &[])).await;
    worker.send(credit(1)).await;
    wait_until("the worker waits", async || {
        (metric(cluster.node(id).http, "corndogs_waiting_claims").await == 1.0).then_some(())
    })
    .await;
    worker
}

/// Returns a completion that makes one task of the queue `q` claimable.
async fn prepare(api: &mut Api, cause: &str) -> CompleteTaskRequest {
    match cause {
        "next task" => CompleteTaskRequest {
            next_task: Some(SubmitTaskRequest {
                unique_key: "key".into(),
                ..submit("q")
            }),
            ..complete_by_attempt(&start(api, "other").await)
        },
        "last part" => {
            let part = start(api, "other").await;
            let after = vec![part.uuid.clone()];
            api.submit(SubmitTaskRequest {
                after,
                ..submit("q")
            })
            .await
            .unwrap();
            complete_by_attempt(&part)
        }
        "child" => {
            let Task { uuid, attempt, .. } = start(api, "q").await;
            let waits = vec![Wait {
                name: "child".into(),
                child: Some(submit("other")),
                ..Default::default()
            }];
            let suspend = SuspendTaskRequest {
                uuid,
                attempt,
                waits,
                ..Default::default()
            };
            api.client.suspend_task(suspend).await.unwrap();
            complete_by_attempt(&claim(api, "other").await)
        }
        _ => {
            let running = start(api, "q").await;
            api.submit(submit("q")).await.unwrap();
            complete_by_attempt(&running)
        }
    }
}

/// The commands of one log entry have the same time. A claim may miss the entry on a busy machine, so each case is repeated.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn claim_shares_the_entry_of_its_cause_on_any_node() {
    let cluster = Cluster::start_with_stable_leader(3).await;
    let follower = cluster.other_ids(cluster.leader().await)[0];
    let limit = SetQueueRequest {
        queue: "q".into(),
        max_in_flight: Some(1),
        ..Default::default()
    };
    cluster.api(follower).client.set_queue(limit).await.unwrap();
    for id in cluster.ids() {
        for cause in ["next task", "last part", "child", "freed limit"] {
            wait_until(
                &format!("{cause} serves node {id} in its entry"),
                async || {
                    let mut api = cluster.api(follower);
                    let completion = prepare(&mut api, cause).await;
                    let mut worker = waiting_worker(&cluster, id).await;
                    let ended = api.complete(completion).await.unwrap().unwrap();
                    worker
                        .receive_until("a task", |worker| !worker.tasks.is_empty())
                        .await;
                    let task = worker.tasks.remove(0);
                    assert_eq!(worker.complete(&task).await.code, 0);
                    (task.update_time == ended.update_time).then_some(())
                },
            )
            .await;
        }
    }
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn task_claimed_for_a_frozen_follower_goes_to_another_worker_only() {
    let mut cluster = Cluster::start_with_stable_leader(3).await;
    let leader = cluster.leader().await;
    let (frozen, mut api) = (cluster.other_ids(leader)[0], cluster.api(leader));
    let mut worker = waiting_worker(&cluster, frozen).await;
    // This read follows the claim to the leader.
    cluster.api(frozen).queues().await.unwrap();
    cluster.node_mut(frozen).pause();
    let task = start(&mut api, "q").await;
    assert_eq!(task.failed_attempts, 0);

    cluster.node_mut(frozen).resume();
    let next = api.submit(submit("q")).await.unwrap();
    // The node may also close the stream, because it has not heard from the leader.
    while let Ok(Some(response)) = worker.responses.message().await {
        if let Some(delivered) = response.tasks.first() {
            assert_eq!(delivered.uuid, next.uuid);
            break;
        }
    }
    assert!(
        api.complete(complete_by_attempt(&task))
            .await
            .unwrap()
            .is_some()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn worker_that_disappears_during_the_commit_costs_no_attempt() {
    let mut cluster = Cluster::start_with_stable_leader(3).await;
    let leader = cluster.leader().await;
    let (http, mut api) = (cluster.node(leader).http, cluster.api(leader));
    let becomes = async |name, value| {
        wait_until(name, async || {
            (metric(http, name).await == value).then_some(())
        })
        .await;
    };
    let worker = waiting_worker(&cluster, leader).await;
    let followers = cluster.other_ids(leader);
    followers
        .iter()
        .for_each(|id| cluster.node_mut(*id).pause());
    let disappear = async {
        becomes("corndogs_wait_turns_total", 1.0).await;
        drop(worker);
        becomes("corndogs_worker_streams", 0.0).await;
        followers
            .iter()
            .for_each(|id| cluster.node_mut(*id).resume());
    };
    tokio::join!(api.submit(submit("q")), disappear).0.unwrap();
    assert_eq!(claim(&mut api, "q").await.failed_attempts, 0);
}
