//! A damaged value costs a cluster nothing while one copy is intact.

use corndogs::proto::v1alpha1::*;

use crate::common::cluster::Cluster;
use crate::common::corruption::{corrupt_value, large_value};
use crate::common::large_values::{
    back_up, claim, claim_and_save, submit, wait_for_state, write_entries,
};
use crate::common::metric;
use crate::common::worker_stream::{Worker, complete_by_attempt, credit, hello};

/// Payloads 1 to 12, which no log has. The first task is in flight, with the step 101. Node 1 leads.
async fn with_tasks() -> (Cluster, Vec<Task>) {
    let cluster = Cluster::start_with(3, |setup| {
        setup
            .arg("--snapshot-every", "20")
            .arg("--election-timeout", "3s")
    })
    .await;
    cluster.run_command_ok(1, &["transfer-leader", "1"]).await;
    let mut api = cluster.api(1);
    let mut tasks = submit(&mut api, 1..=12).await;
    tasks[0] = claim_and_save(&mut api, 101).await;
    let first_files = cluster.ids().into_iter().map(|id| {
        corndogs_log::list_segments(&cluster.node(id).data_dir().join("group-0/log"))
            .unwrap()
            .remove(0)
            .1
    });
    let first_files: Vec<_> = first_files.collect();
    // A log is deleted by the file.
    for _ in 0..10 {
        let filler = SubmitTaskRequest {
            payload: vec![0; 1 << 20].into(),
            ..Default::default()
        };
        let uuid = api.submit(filler).await.unwrap().uuid;
        api.cancel(CancelTaskRequest {
            uuid,
            ..Default::default()
        })
        .await
        .unwrap();
    }
    crate::common::wait_until("a purge of all logs", async || {
        write_entries(&mut api, 2).await;
        first_files.iter().all(|file| !file.exists()).then_some(())
    })
    .await;
    (cluster, tasks)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn value_is_lost_only_if_all_nodes_report_that_their_copies_are_damaged() {
    let (mut cluster, tasks) = with_tasks().await;
    let mut api = cluster.api(1);
    cluster.node_mut(3).stop().await;
    for id in [1, 2] {
        corrupt_value(cluster.node(id).data_dir(), 2);
    }
    api.get(&tasks[1].uuid).await.unwrap_err();
    cluster
        .node(1)
        .wait_for_message(&["cannot fetch values from node 3"])
        .await;
    // The damaged task doesn't occupy a worker's only slot, and keeps its attempt.
    let mut worker = Worker::open(&api, hello("s", &[])).await;
    worker.send(credit(1)).await;
    worker
        .receive_until("an intact task", |worker| worker.tasks.len() == 1)
        .await;
    cluster.node_mut(3).start();
    wait_for_state(&mut api, &tasks[1], "submitted-working").await;
    worker.send(credit(11)).await;
    worker
        .receive_until("all tasks", |worker| worker.tasks.len() == 11)
        .await;
    let is_repaired = |task: &Task| task.payload == large_value(2) && task.attempt == 1;
    assert!(worker.tasks.iter().any(is_repaired));

    cluster.wait_all_ready().await;
    back_up(cluster.node(2).grpc).await;
    for id in cluster.ids() {
        corrupt_value(cluster.node(id).data_dir(), 3);
    }
    wait_for_state(&mut api, &tasks[2], "dead").await;
    for task in &tasks[3..] {
        assert_eq!(
            wait_for_state(&mut api, task, "submitted-working")
                .await
                .payload,
            task.payload
        );
    }
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_that_needs_a_step_which_its_peers_have_deleted_takes_their_state() {
    let (mut cluster, tasks) = with_tasks().await;
    cluster.node_mut(3).stop().await;
    corrupt_value(cluster.node(3).data_dir(), 101);
    cluster
        .api(1)
        .complete(complete_by_attempt(&tasks[0]))
        .await
        .unwrap();
    for id in [1, 2] {
        back_up(cluster.node(id).grpc).await;
        // The deleted step remains in its segment.
        corrupt_value(cluster.node(id).data_dir(), 101);
    }
    // The quorum now needs the damaged node.
    cluster.node_mut(2).kill();
    cluster.node_mut(3).start();
    cluster
        .node(3)
        .wait_for_message(&["replacing the state with a peer's"])
        .await;
    wait_for_state(&mut cluster.api(3), &tasks[0], "completed").await;
    assert_eq!(
        cluster
            .api(3)
            .claim_tasks(claim(), 100)
            .await
            .unwrap()
            .len(),
        11
    );
    assert_eq!(
        metric(cluster.node(3).http, "corndogs_fetched_value_bytes_total").await,
        0.0
    );
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_node_joins_although_each_peer_has_a_damaged_payload() {
    let (mut cluster, tasks) = with_tasks().await;
    corrupt_value(cluster.node(1).data_dir(), 2);
    corrupt_value(cluster.node(2).data_dir(), 3);
    cluster.node_mut(3).kill();
    cluster.node_mut(3).wipe();
    cluster.node_mut(3).start();
    cluster.node(3).wait_for_message(&["replace-node"]).await;
    cluster.run_command_ok(1, &["replace-node", "3"]).await;
    super::snapshot::assert_caught_up(&mut cluster, 3, &tasks[1..]).await;
}
