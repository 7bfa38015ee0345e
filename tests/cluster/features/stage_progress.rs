//! Under a limit, a task that has a waiting worker is not overtaken again and again by later tasks of another stage.
//!
//! Each case has its own queue, with a backlog in the first stage and one older task in the second.

use std::cell::Cell;
use std::time::Duration;

use corndogs::proto::v1alpha1::work_act::Act;
use corndogs::proto::v1alpha1::*;
use futures::{FutureExt, StreamExt};
use tonic::Request;

use crate::common::cluster::Cluster;
use crate::common::worker_stream::{Worker, hello};
use crate::common::{Api, env_number, wait_until, with_idempotency_key};

const BACKLOG: usize = 24;
/// The worker is known to wait only once its own node has it, so a few claims may still overtake it.
const MAX_OVERTAKEN: usize = 10;
const POLL_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Way {
    Unary,
    Waiting,
    ClaimNext,
    Stream,
    Prefetch,
}

#[derive(Clone, Copy, Debug)]
enum LimitKind {
    Concurrency,
    PerGroup,
    Named,
    NamedByKey,
    OrderingKey,
    RateLimit,
}

#[derive(Clone, Copy, Debug)]
struct Case {
    limit: LimitKind,
    first: Way,
    second: Way,
    /// Whether each stage's workers use the leader.
    on_leader: [bool; 2],
    states: [&'static str; 2],
}

/// One stage's workers.
struct Stage<'a> {
    api: Api,
    claim: GetNextTaskRequest,
    /// Is called with each claimed task, and returns when its work is done.
    work: &'a dyn Fn() -> futures::future::LocalBoxFuture<'a, ()>,
}

impl Stage<'_> {
    /// Moves tasks on until it is dropped.
    async fn run(&self, way: Way) {
        match way {
            Way::Stream => self.stream(0).await,
            Way::Prefetch => self.stream(3).await,
            // The spare worker is ready whenever the other one ends a task.
            _ => drop(tokio::join!(self.unary(way), self.unary(way))),
        }
    }

    async fn unary(&self, way: Way) {
        let mut client = self.api.client.clone();
        let claim = GetNextTaskRequest {
            wait_ms: if way == Way::Unary { 0 } else { 60_000 },
            ..self.claim.clone()
        };
        loop {
            let key = corndogs::clock::random_uuid().to_string();
            let request = with_idempotency_key(&key, claim.clone());
            let response = client.get_next_task(request).await.unwrap();
            let mut held = response.into_inner().task;
            if held.is_none() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            while let Some(task) = held {
                (self.work)().await;
                let update = UpdateTaskRequest {
                    claim_next: (way == Way::ClaimNext).then(|| Box::new(claim.clone())),
                    ..move_on(&task)
                };
                let response = client.update_task(update).await.unwrap().into_inner();
                held = response.claimed_task.map(|task| *task);
            }
        }
    }

    async fn stream(&self, prefetch: i64) {
        let mut first = hello(&corndogs::clock::random_uuid().to_string(), &[]);
        first.hello.get_or_insert_default().claim = Some(self.claim.clone());
        first.credit = 1 + prefetch;
        let mut headers = Request::new(());
        let metadata = headers.metadata_mut();
        metadata.insert("corndogs-prefetch", prefetch.into());
        let worker = Worker::open_with_metadata(&self.api, headers, first).await;
        let mut worker = worker.unwrap();
        for id in 1..i64::MAX {
            let has_task = |worker: &Worker| !worker.tasks.is_empty();
            worker.receive_until("a task", has_task).await;
            let act = Some(Act::Update(move_on(&worker.tasks.remove(0))));
            (self.work)().await;
            let (key, credit) = (String::new(), 1 + prefetch + id);
            let request = WorkRequest {
                acts: vec![WorkAct { id, act, key }],
                credit,
                ..Default::default()
            };
            worker.send(request).await;
        }
    }
}

/// Tasks then rest in a state without workers.
fn move_on(task: &Task) -> UpdateTaskRequest {
    UpdateTaskRequest {
        uuid: task.uuid.clone(),
        attempt: task.attempt,
        new_state: "resting".into(),
        ..Default::default()
    }
}

async fn set_limit(api: &mut Api, queue: &str, kind: LimitKind) {
    let mut settings = SetQueueRequest {
        queue: queue.into(),
        ..Default::default()
    };
    match kind {
        LimitKind::Concurrency => settings.max_in_flight = Some(1),
        LimitKind::PerGroup => {
            settings.group_by = Some("account".into());
            settings.max_in_flight_per_group = Some(1);
        }
        LimitKind::OrderingKey => {
            settings.order_by = vec!["account".into()];
            let resting = SetStage {
                stage: "resting".into(),
                releases_key: Some(true),
                ..Default::default()
            };
            settings.stage = Some(resting);
        }
        LimitKind::RateLimit => settings.rate_limit = Some(RateLimit { amount: 2, per: 1 }),
        LimitKind::Named | LimitKind::NamedByKey => {
            let by = matches!(kind, LimitKind::NamedByKey).then(|| "account".to_owned());
            let limit = Limit {
                name: queue.into(),
                queues: vec![queue.into()],
                by: Vec::from_iter(by),
                amount: Some(1),
                ..Default::default()
            };
            let request = SetLimitRequest {
                limit: Some(limit),
                remove: false,
            };
            return drop(api.client.set_limit(request).await.unwrap());
        }
    }
    api.client.set_queue(settings).await.unwrap();
}

async fn wait_for_worker(mut api: Api, queue: &str, state: &str) {
    let request = ListConnectedWorkersRequest {
        queue: queue.into(),
        ..Default::default()
    };
    wait_until("the second stage's worker", async || {
        let response = api.client.list_connected_workers(request.clone()).await;
        let mut workers = response.ok()?.into_inner().workers.into_iter();
        workers.find(|worker| worker.name == state)
    })
    .await;
}

/// Returns how many later tasks were claimed while the older task's worker waited, up to one more than is allowed.
async fn count_overtaking(case: Case, queue: &str, [follower, leader]: [&Api; 2]) -> usize {
    let mut api = leader.clone();
    set_limit(&mut api, queue, case.limit).await;
    let task = |state: &str| SubmitTaskRequest {
        queue: queue.into(),
        current_state: state.into(),
        metadata: [("account".to_owned(), "7".to_owned())].into(),
        ..Default::default()
    };
    let mut tasks = vec![task(case.states[0]); BACKLOG];
    tasks.insert(0, task(case.states[1]));
    api.submit_tasks(tasks).await.unwrap();

    let (is_busy, is_done) = (tokio::sync::Notify::new(), tokio::sync::Notify::new());
    let overtaken = Cell::new(0);
    let is_waiting = wait_for_worker(api, queue, case.states[1]).shared();
    // Rate limits begin with a burst, which must be used up first.
    let burst = Cell::new(match case.limit {
        LimitKind::RateLimit => 2,
        _ => 1,
    });
    let overtake = || {
        async {
            burst.set(burst.get() - 1);
            if burst.get() < 0 && overtaken.replace(overtaken.get() + 1) == MAX_OVERTAKEN {
                is_done.notify_one();
            } else if burst.get() == 0 {
                is_busy.notify_one();
                is_waiting.clone().await;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        .boxed_local()
    };
    let finish = || async { is_done.notify_one() }.boxed_local();
    let stage = |number: usize, work| Stage {
        api: [follower, leader][usize::from(case.on_leader[number])].clone(),
        claim: GetNextTaskRequest {
            queue: queue.into(),
            current_state: case.states[number].into(),
            worker: case.states[number].into(),
            ..Default::default()
        },
        work,
    };
    let (first, second) = (stage(0, &overtake), stage(1, &finish));
    let second = is_busy.notified().then(|()| second.run(case.second));
    tokio::select! {
        () = is_done.notified() => overtaken.get(),
        _ = async { tokio::join!(first.run(case.first), second) } => unreachable!(),
    }
}

/// Every pair of ways, with one in `stride` of the placements. These rotate with the first way and with `offset`.
fn cases(limit: LimitKind, offset: usize, stride: usize) -> Vec<Case> {
    use Way::{ClaimNext, Prefetch, Stream, Unary, Waiting};
    let mut cases = Vec::new();
    let ways = [Unary, Waiting, ClaimNext, Stream, Prefetch];
    let placements = [[true, true], [true, false], [false, true], [false, false]];
    for (number, first) in ways.into_iter().enumerate() {
        let skipped = (number + offset) % stride;
        for second in [Waiting, Stream] {
            for on_leader in placements.into_iter().skip(skipped).step_by(stride) {
                cases.extend(
                    [["new", "paid"], ["uploaded", "scanned"]].map(|states| Case {
                        limit,
                        first,
                        second,
                        on_leader,
                        states,
                    }),
                );
            }
        }
    }
    cases
}

async fn assert_no_stage_starves(limits: &[LimitKind], stride: usize, concurrency: usize) {
    let cluster = Cluster::start_with_stable_leader(3).await;
    cluster.wait_for_newest_version().await;
    let leader = cluster.leader().await;
    let apis = [cluster.other_ids(leader)[0], leader].map(|id| cluster.api(id));
    let limits = limits.iter().enumerate();
    let cases: Vec<Case> = limits
        .flat_map(|(offset, limit)| cases(*limit, offset, stride))
        .collect();
    let runs = cases.iter().enumerate().map(async |(number, case)| {
        let overtaken = count_overtaking(*case, &format!("q{number}"), apis.each_ref()).await;
        (overtaken, case)
    });
    let runs = futures::stream::iter(runs).buffer_unordered(concurrency);
    let results: Vec<_> = runs.collect().await;

    let most = results.iter().map(|(overtaken, _)| overtaken).max();
    println!("overtaken at most {most:?} times");
    let starved = results.iter().filter(|it| it.0 > MAX_OVERTAKEN);
    let starved: Vec<_> = starved.map(|(_, case)| format!("{case:?}")).collect();
    let (count, all) = (starved.len(), cases.len());
    assert!(
        count == 0,
        "{count} of {all} starve:\n{}",
        starved.join("\n")
    );
}

#[tokio::test]
#[ignore = "slow"]
async fn no_stage_starves_under_a_concurrency_limit_or_an_ordering_key() {
    use LimitKind::{Concurrency, Named, NamedByKey, OrderingKey, PerGroup};
    let limits = [Concurrency, PerGroup, Named, NamedByKey, OrderingKey];
    let stride = env_number("CORNDOGS_TEST_PLACEMENT_STRIDE", 4) as usize;
    assert_no_stage_starves(&limits, stride, 16).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn no_stage_starves_under_a_rate_limit() {
    // These cases mostly wait for their limits.
    assert_no_stage_starves(&[LimitKind::RateLimit], 1, 40).await;
}
