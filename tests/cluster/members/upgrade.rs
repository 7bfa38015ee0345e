//! A cluster of an earlier release is upgraded under load, while clients use the features that the new version changes.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use corndogs::proto::v1alpha1::*;
use corndogs::version::NEWEST;

use crate::common::cluster::Cluster;
use crate::common::history::{CallOutcome, Event};
use crate::common::{Api, CallResult, FailureKind, Random, classify_failure, wait_until};
use crate::load::{CLIENTS, Load};

const HOLD: &str = "CORNDOGS_HOLD_VERSION";
const LIMITED: &str = "limited";
const MAX_WAITING: i64 = 5;

/// Asks one node after the other until one answers.
async fn call<T>(apis: &[Api], mut ask: impl AsyncFnMut(Api) -> CallResult<T>) -> CallResult<T> {
    let mut nodes = apis.iter().cycle();
    wait_until("a node that answers", async || {
        match ask(nodes.next().unwrap().clone()).await {
            Err(status) if !matches!(classify_failure(&status), FailureKind::Refused) => None,
            answer => Some(answer),
        }
    })
    .await
}

async fn let_two_die(apis: &[Api]) {
    let next = GetNextTasksRequest {
        next: Some(GetNextTaskRequest {
            queue: LIMITED.into(),
            ..Default::default()
        }),
        max_tasks: 2,
    };
    let claimed = call(apis, async |mut api| {
        Ok(api.client.get_next_tasks(next.clone()).await?.into_inner())
    });
    for task in claimed.await.unwrap().tasks {
        let fail = FailTaskRequest {
            uuid: task.uuid,
            attempt: task.attempt,
            message: "it died".into(),
            ..Default::default()
        };
        call(apis, async |mut api| {
            Ok(api.client.fail_task(fail.clone()).await?.into_inner())
        })
        .await
        .unwrap();
    }
}

async fn cancel(apis: &[Api], run: String) {
    let request = CancelRunRequest {
        run,
        ..Default::default()
    };
    call(apis, async |mut api| {
        api.client.cancel_run(request.clone()).await.map(drop)
    })
    .await
    .unwrap();
}

/// One round: tasks of a run die in a limited queue, are requeued, and their run is canceled.
async fn round(apis: &[Api], number: usize) {
    let run = format!("upgrade-{number}");
    let submit = || SubmitTaskRequest {
        queue: LIMITED.into(),
        run: run.clone(),
        max_attempts: 1,
        keep_result: true,
        ..Default::default()
    };
    for _ in 0..MAX_WAITING {
        // The key makes a retry after a lost answer harmless.
        let uuid = corndogs::clock::random_uuid().to_string();
        let request = SubmitTaskRequest { uuid, ..submit() };
        call(apis, async |mut api| api.submit(request.clone()).await)
            .await
            .unwrap();
    }
    let_two_die(apis).await;
    let requeue = RequeueTasksRequest {
        target: Some(BulkTarget {
            filter: Some(TaskFilter {
                queue: LIMITED.into(),
                current_state: "dead".into(),
                ..Default::default()
            }),
            ..Default::default()
        }),
        ..Default::default()
    };
    call(apis, async |mut api| {
        Ok(api
            .client
            .requeue_tasks(requeue.clone())
            .await?
            .into_inner())
    })
    .await
    .unwrap();
    cancel(apis, run).await;
    // Its tasks are canceled in steps: the next round needs their room.
    wait_until("room in the queue", async || {
        let counts = GetQueueTaskCountsRequest {};
        let counts = call(apis, async |mut api| {
            Ok(api.client.get_queue_task_counts(counts).await?.into_inner())
        });
        let left = counts.await.unwrap().queue_counts;
        (!left.contains_key(LIMITED)).then_some(())
    })
    .await;
}

async fn restart_with_this_build(cluster: &mut Cluster, id: u64) {
    let node = cluster.node_mut(id);
    let end = node.stop().await;
    assert_eq!(end.code(), Some(0), "{}", node.stderr());
    node.configure(|mut setup| {
        setup.program = None;
        setup.without_env(HOLD)
    });
    node.start();
}

fn earlier_release() -> Option<PathBuf> {
    let path = std::env::var_os("CORNDOGS_OLD_BIN");
    Some(
        path.expect("CORNDOGS_OLD_BIN must name the binary of an earlier release")
            .into(),
    )
}

/// Restarts one node after the other with this build's program, the leader last.
async fn upgrade(cluster: &mut Cluster, load: &Load) {
    load.progress().await;
    let leader = cluster.leader().await;
    let mut order = cluster.other_ids(leader);
    order.push(leader);
    for id in order {
        restart_with_this_build(cluster, id).await;
        cluster.node_mut(id).wait_ready().await;
        load.progress().await;
    }
    wait_until("the newest version", async || {
        let status = cluster.node(1).status().await?;
        (status.cluster_version == NEWEST).then_some(())
    })
    .await;
    load.progress().await;
    tokio::time::sleep(Duration::from_secs(2)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an earlier release: tests/reliability.sh compatibility"]
async fn an_earlier_release_is_upgraded_without_an_error() {
    let mut random = Random::seeded("upgrade");
    let mut cluster = Cluster::start_with(3, |mut setup| {
        setup.program = earlier_release();
        setup
    })
    .await;
    let before = cluster.node(1).status().await.unwrap().cluster_version;
    let apis: Vec<Api> = cluster
        .ids()
        .into_iter()
        .map(|id| cluster.api(id))
        .collect();
    let set = SetQueueRequest {
        queue: LIMITED.into(),
        max_waiting: Some(MAX_WAITING),
        ..Default::default()
    };
    apis[0].clone().client.set_queue(set).await.unwrap();
    let load = Load::start(&cluster, "upgrade", &mut random, Duration::from_secs(20));
    let is_over = AtomicBool::new(false);
    let rounds = async {
        let mut number = 0;
        while !is_over.load(Ordering::SeqCst) {
            round(&apis, number).await;
            number += 1;
        }
        number
    };
    let upgrade = async {
        upgrade(&mut cluster, &load).await;
        is_over.store(true, Ordering::SeqCst);
    };
    let (rounds, ()) = tokio::join!(rounds, upgrade);
    let record = load.stop().await;
    println!(
        "from cluster version {before} to {NEWEST}: {} events and {rounds} rounds, {} errors seen",
        record.events.len(),
        record.unknown.len()
    );
    assert!(
        rounds > 2 && record.events.len() > CLIENTS,
        "there was no load"
    );
    cluster.assert_same_state().await;
    for (event, id) in record.events.iter().zip(cluster.ids().into_iter().cycle()) {
        let (uuid, is_over) = match event {
            Event::Submit {
                uuid: Some(uuid),
                told: CallOutcome::Done,
                ..
            } => (uuid, false),
            Event::Complete {
                task,
                told: CallOutcome::Done,
                ..
            } => (&task.uuid, true),
            _ => continue,
        };
        let task = apis[id as usize - 1].clone().get(uuid).await.unwrap();
        let task = task.expect("an acknowledged task is there");
        assert!(!is_over || task.current_state == "completed", "{task:?}");
    }
    assert_eq!(record.unknown, Vec::<String>::new(), "errors were seen");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an earlier release: tests/reliability.sh compatibility"]
async fn old_nodes_keep_serving_an_outdated_cluster_until_the_last_one_stops() {
    let mut cluster = Cluster::start_with(3, |mut setup| {
        setup.program = earlier_release();
        setup.env(HOLD, "9")
    })
    .await;
    for id in [1, 2] {
        restart_with_this_build(&mut cluster, id).await;
        wait_until("the upgraded node explains its wait", async || {
            let (code, text) = cluster.node(id).readyz().await;
            assert_ne!(code, 200, "it serves at version 9");
            text.contains("the cluster version is 9").then_some(())
        })
        .await;
        // The upgraded node may pass the leadership on before the command returns, which then fails.
        let transfer = ["transfer-leader", &id.to_string()];
        cluster.run_command(3, &transfer).await;
        wait_until("an old node leads again", async || {
            let status = cluster.node(3).status().await?;
            assert_eq!(status.cluster_version, 9);
            (status.leader > id).then_some(())
        })
        .await;
        cluster.api(3).assert_serves().await;
    }
    restart_with_this_build(&mut cluster, 3).await;
    cluster.wait_all_ready().await;
    cluster.wait_for_newest_version().await;
    cluster.assert_same_state().await;
}
