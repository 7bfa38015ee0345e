//! A unary claim that is committed after its caller has gone doesn't hold its task.

use std::time::Duration;

use corndogs::proto::v1alpha1::*;
use tonic::{Code, Request};

use crate::common::cluster::Cluster;
use crate::common::{Api, code, wait_until, with_idempotency_key};

fn claim(queue: &str) -> GetNextTaskRequest {
    GetNextTaskRequest {
        queue: queue.into(),
        ..Default::default()
    }
}

fn with_deadline<T>(mut request: Request<T>) -> Request<T> {
    request.set_timeout(Duration::from_millis(500));
    request
}

/// Submits a task that has only one attempt.
async fn submit(api: &mut Api, queue: &str) -> String {
    let task = SubmitTaskRequest {
        queue: queue.into(),
        max_attempts: 1,
        ..Default::default()
    };
    api.submit(task).await.unwrap().uuid
}

async fn wait_for_release(api: &mut Api, uuid: &str) {
    let task = wait_until("the release of an unreceived task", async || {
        let task = api.get(uuid).await.ok()??;
        (task.attempt == 1 && task.current_state == "submitted").then_some(task)
    });
    assert_eq!(task.await.failed_attempts, 0);
}

/// Makes a claim that fails while the followers are paused, until one is committed afterwards. Returns the task's uuid.
async fn lose_claim(
    cluster: &mut Cluster,
    queue: &str,
    claim: impl AsyncFn(&mut Api) -> Code,
) -> String {
    let uuid = submit(&mut cluster.api(cluster.leader().await), queue).await;
    for _ in 0..10 {
        let leader = cluster.leader().await;
        let (mut api, followers) = (cluster.api(leader), cluster.other_ids(leader));
        followers
            .iter()
            .for_each(|id| cluster.node_mut(*id).pause());
        assert_ne!(claim(&mut api).await, Code::Ok);
        followers
            .iter()
            .for_each(|id| cluster.node_mut(*id).resume());
        // Once a later command is applied, the claim is too, or never will be.
        wait_until("a commit", async || {
            api.submit(SubmitTaskRequest::default()).await.ok()
        })
        .await;
        let task = wait_until("a read", async || api.get(&uuid).await.ok()?).await;
        if task.attempt > 0 {
            return uuid;
        }
    }
    panic!("no claim was committed");
}

#[tokio::test]
#[ignore = "slow"]
async fn claim_whose_deadline_passes_during_its_commit_is_undone_unless_it_is_retried() {
    let mut cluster = Cluster::start_with_stable_leader(3).await;
    cluster.wait_for_newest_version().await;
    let mut follower = cluster.api(cluster.other_ids(cluster.leader().await)[0]);
    let keyed = |queue| with_idempotency_key(queue, claim(queue));
    let mut lose_keyed = async |queue| {
        let claim = async |api: &mut Api| {
            code(&api.client.get_next_task(with_deadline(keyed(queue))).await)
        };
        lose_claim(&mut cluster, queue, claim).await
    };
    let retried = lose_keyed("retried").await;
    let received = follower.client.get_next_task(keyed("retried")).await;
    let received = received.unwrap().into_inner().task.unwrap();
    let forgotten = lose_keyed("forgotten").await;
    let batch = lose_claim(&mut cluster, "batch", async |api| {
        let next = Some(claim("batch"));
        let request = Request::new(GetNextTasksRequest { next, max_tasks: 5 });
        code(&api.client.get_next_tasks(with_deadline(request)).await)
    });
    let batch = batch.await;

    wait_for_release(&mut follower, &batch).await;
    wait_for_release(&mut follower, &forgotten).await;
    assert_eq!(follower.get(&retried).await.unwrap(), Some(received));
    let late = follower.client.get_next_task(keyed("forgotten")).await;
    assert_eq!(late.unwrap().into_inner().task.unwrap().attempt, 2);
}

#[tokio::test]
#[ignore = "slow"]
async fn claim_whose_outcome_was_reported_as_unknown_is_undone() {
    let mut cluster = Cluster::start(3).await;
    cluster.wait_for_newest_version().await;
    let uuid = lose_claim(&mut cluster, "q", async |api| {
        code(&api.claim(claim("q")).await)
    })
    .await;
    wait_for_release(&mut cluster.api(1), &uuid).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn graceful_stop_releases_a_claim_that_is_kept_for_a_retry() {
    let mut cluster = Cluster::start_with_stable_leader(3).await;
    cluster.wait_for_newest_version().await;
    let keyed = async |api: &mut Api| {
        let request = with_deadline(with_idempotency_key("key", claim("q")));
        code(&api.client.get_next_task(request).await)
    };
    let uuid = lose_claim(&mut cluster, "q", keyed).await;
    let leader = cluster.leader().await;
    assert!(cluster.node_mut(leader).stop().await.success());
    wait_for_release(&mut cluster.api(cluster.other_ids(leader)[0]), &uuid).await;
}
