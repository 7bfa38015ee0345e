//! Worker streams on any node, while nodes exit and connections break.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use corndogs::proto::v1alpha1::work_act::Act;
use corndogs::proto::v1alpha1::*;
use futures::future::join_all;
use tonic::Code;

use crate::common::cluster::Cluster;
use crate::common::worker_stream::{Worker, complete_by_attempt, credit, hello};
use crate::common::{Api, Random, env_number, wait_until};

/// Tasks for each worker, on average.
const TASKS: usize = 20;
/// How long a worker waits for news before it looks whether all is done.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

fn submit() -> SubmitTaskRequest {
    SubmitTaskRequest {
        queue: "q".into(),
        ..Default::default()
    }
}

#[tokio::test]
async fn a_newer_stream_replaces_the_older_on_another_node() {
    let cluster = Cluster::start_with_stable_leader(3).await;
    let mut first = Worker::open(&cluster.api(1), hello("s", &[])).await;
    first.send(credit(1)).await;
    first.receive_briefly().await;
    let mut second = Worker::open(&cluster.api(2), hello("s", &[])).await;
    second.send(credit(1)).await;
    assert_eq!(first.wait_for_end().await.code(), Code::Aborted);
    cluster.api(3).submit(submit()).await.unwrap();
    let has_task = |worker: &Worker| worker.tasks.len() == 1;
    second.receive_until("the task", has_task).await;
}

/// What the workers have done together.
#[derive(Default)]
struct Work {
    delivered: std::sync::Mutex<BTreeSet<String>>,
    completed: AtomicUsize,
    is_over: AtomicBool,
}

/// Does one task at a time, and goes on at another node whenever its stream ends. Returns the tasks that it has completed.
async fn work(apis: Vec<Api>, session: String, mut random: Random, work: Arc<Work>) -> Vec<String> {
    let mut done = Vec::new();
    let mut held: Option<Task> = None;
    while !work.is_over.load(Ordering::SeqCst) {
        let api = &apis[random.below(apis.len() as u64) as usize];
        let held_now: Vec<&Task> = held.iter().collect();
        let Ok(mut worker) = Worker::try_open(api, hello(&session, &held_now)).await else {
            tokio::time::sleep(LOOK_AGAIN).await;
            continue;
        };
        let mut credit = i64::from(held.is_none());
        let mut acts = held.iter().map(end).collect();
        // A stream breaks after some messages, and then another one takes over.
        'stream: for _ in 0..random.below(100) {
            let request = WorkRequest {
                credit,
                acts: std::mem::take(&mut acts),
                ..Default::default()
            };
            if worker.requests.send(request).await.is_err() {
                break;
            }
            let Some(response) = next(&mut worker, &work).await else {
                break;
            };
            for answer in response.answers {
                if answer.code != 0 {
                    // The node can't do it now: the next stream says it again.
                    break 'stream;
                }
                done.extend(held.take().map(|task| task.uuid));
                work.completed.fetch_add(1, Ordering::SeqCst);
                credit += 1;
            }
            for task in response.tasks {
                assert_eq!(held, None, "{session} got more than it asked for");
                // The attempt number also counts claims that were released before their delivery.
                let is_first = work.delivered.lock().unwrap().insert(task.uuid.clone());
                assert!(
                    is_first && task.failed_attempts == 0,
                    "a lease ended while its worker lived"
                );
                acts.push(end(&task));
                held = Some(task);
            }
            if response.is_leaving {
                break;
            }
        }
    }
    done
}

fn end(task: &Task) -> WorkAct {
    WorkAct {
        id: 1,
        act: Some(Act::Complete(complete_by_attempt(task))),
        key: String::new(),
    }
}

/// The next response; none if the stream has ended, or all work is done.
async fn next(worker: &mut Worker, work: &Work) -> Option<WorkResponse> {
    while !work.is_over.load(Ordering::SeqCst) {
        if let Ok(next) = tokio::time::timeout(LOOK_AGAIN, worker.responses.message()).await {
            return next.ok().flatten();
        }
    }
    None
}

async fn submit_tasks(cluster: &Cluster, mut count: usize) -> Vec<String> {
    let mut api = cluster.api(cluster.leader().await);
    let mut uuids = Vec::new();
    while count > 0 {
        let batch = vec![submit(); count.min(1000)];
        count -= batch.len();
        let tasks = api.submit_tasks(batch).await.unwrap();
        uuids.extend(tasks.into_iter().map(|task| task.uuid));
    }
    uuids
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn workers_go_on_while_nodes_are_killed_and_drained() {
    let mut random = Random::seeded("streams");
    let mut cluster = Cluster::start(3).await;
    let workers = env_number("CORNDOGS_STREAM_WORKERS", 50) as usize;
    let kills = env_number("CORNDOGS_STREAM_KILLS", 2) as usize;
    let share = workers * TASKS / (kills + 1);
    let apis: Vec<Api> = cluster
        .ids()
        .into_iter()
        .map(|id| cluster.api(id))
        .collect();
    let done = Arc::new(Work::default());
    let streams = (0..workers).map(|worker| {
        let random = Random(random.next_u64());
        tokio::spawn(work(
            apis.clone(),
            format!("worker {worker}"),
            random,
            done.clone(),
        ))
    });
    let streams: Vec<_> = streams.collect();
    let mut submitted = BTreeSet::new();
    let has_failed = || streams.iter().any(|stream| stream.is_finished());
    for round in 0..=kills {
        submitted.extend(submit_tasks(&cluster, share).await);
        if round == kills {
            break;
        }
        // In the middle of the work, the leader is killed, or another node is told to stop.
        let half = submitted.len() - share / 2;
        wait_until("half of the work", async || {
            (has_failed() || done.completed.load(Ordering::SeqCst) >= half).then_some(())
        })
        .await;
        let (follower, leader) = cluster.follower_and_leader(&mut random).await;
        let ended = match round % 2 {
            0 => {
                cluster.node_mut(leader).kill();
                leader
            }
            _ => {
                assert!(cluster.node_mut(follower).stop().await.success());
                follower
            }
        };
        cluster.node_mut(ended).start();
        cluster.node_mut(ended).wait_ready().await;
    }
    wait_until("all tasks are completed", async || {
        (has_failed() || done.completed.load(Ordering::SeqCst) >= submitted.len()).then_some(())
    })
    .await;
    done.is_over.store(true, Ordering::SeqCst);
    let completed = join_all(streams).await;
    let completed: Vec<String> = completed.into_iter().flat_map(Result::unwrap).collect();
    let distinct: BTreeSet<String> = completed.iter().cloned().collect();
    assert_eq!(
        completed.len(),
        distinct.len(),
        "a task was completed twice"
    );
    assert_eq!(distinct, submitted);
    cluster.assert_same_state().await;
    println!(
        "{workers} workers on streams completed {} tasks while {kills} nodes ended",
        submitted.len()
    );
}
