//! A queue's time limit across a change of leader.

use corndogs::proto::v1alpha1::*;

use crate::common::cluster::Cluster;
use crate::common::worker_stream::complete_by_attempt;
use crate::common::{TestClock, wait_until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn next_leader_waits_for_reports_and_then_enforces_the_limit() {
    let mut clock = TestClock::new();
    let mut cluster = Cluster::start_with(3, |setup| clock.apply_to(setup)).await;
    let leader = cluster.leader().await;
    let mut api = cluster.api(cluster.other_ids(leader)[0]);
    let limit = SetQueueRequest {
        queue: "default".into(),
        time_limit: Some(600),
        ..Default::default()
    };
    api.client.set_queue(limit).await.unwrap();
    let mut tasks = Vec::new();
    for _ in 0..2 {
        api.submit(SubmitTaskRequest::default()).await.unwrap();
        let claim = GetNextTaskRequest {
            override_timeout: 3600,
            ..Default::default()
        };
        tasks.push(api.claim(claim).await.unwrap().unwrap());
    }

    cluster.node_mut(leader).kill();
    clock.advance_s(700);
    // This handler finished during the outage, so its attempt must not fail.
    let completed = wait_until("a leader accepts the completion", async || {
        api.complete(complete_by_attempt(&tasks[0])).await.ok()?
    })
    .await;
    assert_eq!(completed.failed_attempts, 0);
    clock.advance_s(15);
    let failed = wait_until("the other attempt fails", async || {
        let task = api.get(&tasks[1].uuid).await.ok()??;
        (task.failed_attempts == 1).then_some(task)
    })
    .await;
    assert!(
        failed.last_error.contains("time limit of 10m"),
        "{failed:?}"
    );
}
