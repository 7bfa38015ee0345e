//! Submits while the server changes a burst of tasks: that work completes, and yields to the submits.
//!
//! `CORNDOGS_BURST_TASKS` sets the number of tasks. The measurements are printed for information; the machine should be otherwise
//! idle.

use std::time::{Duration, Instant};

use corndogs::proto::v1alpha1::*;

use crate::common::submitters::{Submitters, quantile_ms};
use crate::common::{Api, Server, env_number, metric, now_ns, wait_until};

const QUEUE: &str = "big";
const BATCH: u64 = 1000;
/// Tasks that are completed together are deleted together.
const COMPLETED_TOGETHER: usize = 50;
/// More than a submit in a batch takes.
const SUBMIT_NS: u64 = 40_000 * if cfg!(debug_assertions) { 10 } else { 1 };
const SECOND: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Burst {
    Nothing,
    Retention,
    Delays,
    Leases,
    Cancel,
    Regroup,
}

/// A server whose queue is ready for a burst.
struct Prepared {
    server: Server,
    api: Api,
    /// The task that was submitted last.
    last: String,
}

impl Prepared {
    async fn start(burst: Burst, tasks: u64) -> Self {
        let server = Server::start().await;
        let mut api = server.api().await;
        // The big queue's archive is not the first in the table.
        let other = SubmitTaskRequest {
            queue: "a".into(),
            ..Default::default()
        };
        let uuid = api.submit(other).await.unwrap().uuid;
        let cancel = CancelTaskRequest {
            uuid,
            ..Default::default()
        };
        api.cancel(cancel).await.unwrap().unwrap();
        let due_ns = now_ns() + 2_000_000_000 + tasks * SUBMIT_NS;
        let task = SubmitTaskRequest {
            queue: QUEUE.into(),
            payload: vec![7; 128].into(),
            metadata: [("tenant".to_owned(), "a".to_owned())].into(),
            not_before: due_ns as i64 * i64::from(burst == Burst::Delays),
            ..Default::default()
        };
        let mut last = String::new();
        for _ in 0..tasks.div_ceil(BATCH) {
            let submitted = api.submit_tasks(vec![task.clone(); BATCH as usize]).await;
            last = submitted.unwrap().pop().unwrap().uuid;
            if matches!(burst, Burst::Retention | Burst::Leases) {
                work(&mut api, burst == Burst::Retention).await;
            }
        }
        let left_ns = u64::from(burst == Burst::Delays) * due_ns.saturating_sub(now_ns());
        tokio::time::sleep(Duration::from_nanos(left_ns).max(SECOND)).await;
        Self { server, api, last }
    }

    /// Starts the burst, and returns when it is over.
    async fn run(&mut self, burst: Burst) {
        match burst {
            Burst::Nothing => tokio::time::sleep(2 * SECOND).await,
            Burst::Retention => {
                self.set(|queue| queue.retention = Some(1)).await;
                let is_gone = async || self.api.get(&self.last).await.unwrap().is_none();
                until_true(is_gone).await;
            }
            Burst::Delays => until_true(async || self.figures().await.delayed == 0).await,
            Burst::Leases => {
                self.api.sweep_timeouts(i64::MAX, QUEUE).await.unwrap();
                assert_eq!(self.figures().await.in_flight, 0);
            }
            Burst::Cancel => {
                self.cancel().await;
                assert_eq!(self.figures().await.waiting, 0);
            }
            Burst::Regroup => {
                self.set(|queue| queue.group_by = Some("tenant".into()))
                    .await;
                until_true(async || !self.figures().await.regrouping).await;
            }
        }
    }

    async fn set(&mut self, change: impl FnOnce(&mut SetQueueRequest)) {
        let mut request = SetQueueRequest {
            queue: QUEUE.into(),
            ..Default::default()
        };
        change(&mut request);
        self.api.client.set_queue(request).await.unwrap();
    }

    async fn cancel(&mut self) {
        let filter = TaskFilter {
            queue: QUEUE.into(),
            ..Default::default()
        };
        let target = Some(BulkTarget {
            everything: true,
            filter: Some(filter),
            ..Default::default()
        });
        let request = CancelTasksRequest {
            target,
            ..Default::default()
        };
        self.api.client.cancel_tasks(request).await.unwrap();
    }

    async fn figures(&mut self) -> QueueFigures {
        let request = GetQueueRequest {
            queue: QUEUE.into(),
            ..Default::default()
        };
        let answer = self.api.client.get_queue(request).await.unwrap();
        answer.into_inner().figures.unwrap()
    }

    async fn commands(&self) -> usize {
        metric(self.server.http, "corndogs_entry_commands_sum").await as usize
    }
}

async fn until_true(mut is_over: impl AsyncFnMut() -> bool) {
    wait_until("the burst's end", async || is_over().await.then_some(())).await;
}

/// Claims a batch, and perhaps completes it.
async fn work(api: &mut Api, completes: bool) {
    let claim = GetNextTaskRequest {
        queue: QUEUE.into(),
        ..Default::default()
    };
    let claimed = api.claim_tasks(claim, BATCH as i32).await.unwrap();
    for tasks in claimed.chunks(COMPLETED_TOGETHER).filter(|_| completes) {
        let complete = |task: &Task| CompleteTaskRequest {
            uuid: task.uuid.clone(),
            ..Default::default()
        };
        let tasks = tasks.iter().map(complete).collect();
        api.complete_tasks(tasks).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn bursts_end_while_submits_go_on() {
    use Burst::*;
    let tasks = env_number("CORNDOGS_BURST_TASKS", 3_000);
    println!("| {tasks} tasks | s | submits/s | p50 ms | p99 ms | max ms |");
    for burst in [Nothing, Retention, Delays, Leases, Cancel, Regroup] {
        // A burst can end before the clients have started, so a larger one decides.
        let has_submits = measure(burst, tasks).await > 0 || measure(burst, 10 * tasks).await > 0;
        assert!(has_submits, "no submit finished during {burst:?}");
    }
}

/// Prints a row of the table, and returns how many submits finished during the burst.
async fn measure(burst: Burst, tasks: u64) -> usize {
    let mut prepared = Prepared::start(burst, tasks).await;
    let apis = std::slice::from_ref(&prepared.api);
    let submitters = Submitters::start(apis, 16, Duration::from_millis(4));
    let began = Instant::now();
    prepared.run(burst).await;
    let (took_s, submits) = (began.elapsed().as_secs_f64(), submitters.take_timings());
    submitters.stop().await;
    let took: Vec<Duration> = submits.iter().map(|submit| submit.took).collect();
    let [p50, p99, max] = [0.5, 0.99, 1.0].map(|part| quantile_ms(&took, part));
    let rate = took.len() as f64 / took_s;
    println!("| {burst:?} | {took_s:.1} | {rate:.0} | {p50:.1} | {p99:.1} | {max:.0} |");
    took.len()
}

#[tokio::test]
async fn a_thousand_old_tasks_go_in_small_steps_while_calls_come() {
    let mut prepared = Prepared::start(Burst::Retention, BATCH).await;
    let before = prepared.commands().await;
    let mut times = vec![Instant::now()];
    prepared.api.submit(Default::default()).await.unwrap();
    prepared.set(|queue| queue.retention = Some(1)).await;
    times.push(Instant::now());
    until_true(async || {
        let Prepared { api, last, .. } = &mut prepared;
        api.submit(Default::default()).await.unwrap();
        let is_deleted = api.get(last).await.unwrap().is_none();
        times.push(Instant::now());
        is_deleted
    })
    .await;

    let writes = times.len();
    let steps = prepared.commands().await - before - writes;
    // If the machine stalls for a second between two submits, the server is right to take large steps.
    let has_stalled = times.windows(3).any(|pair| pair[2] - pair[0] >= SECOND);
    // The first step has 16 tasks, and each at most twice as many as the one before.
    assert!(steps >= 6 || has_stalled, "{steps} steps");
}
