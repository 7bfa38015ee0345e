//! The order and the cancellation of concurrent steps.

use std::pin::pin;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use corndogs_client::{Client, Error, Job, Outcome, Submit, TestRun, Worker};
use futures::channel::oneshot;
use futures::poll;
use tokio::time::{Instant, sleep, timeout};

use crate::common::{Cluster, PATIENCE};

pub const DAY: Duration = Duration::from_secs(86_400);

fn test_run() -> TestRun {
    TestRun::of(Submit::json("trips", &7))
}

#[derive(Default)]
pub struct Calls(Mutex<Vec<&'static str>>);

impl Calls {
    fn add(&self, name: &'static str) {
        self.0.lock().unwrap().push(name);
    }

    pub fn all(&self) -> Vec<&'static str> {
        self.0.lock().unwrap().clone()
    }

    pub async fn step(&self, job: &Job, name: &'static str) -> Result<(), Error> {
        let work = || async {
            self.add(name);
            match name.starts_with("failing") {
                true => Err("sold out"),
                false => Ok(()),
            }
        };
        job.step(name, work).await
    }
}

async fn await_cancellation(job: &Job) -> Result<(), Error> {
    job.handle_cancel_strictly();
    match tokio::join!(job.wait::<()>("a", None), job.wait::<()>("b", None)).0 {
        Err(Error::Canceled) => Ok(()),
        other => other,
    }
}

#[tokio::test]
async fn a_step_that_a_handled_failure_dropped_does_not_run_in_a_replay() {
    let calls = &Calls::default();
    let handler = |job: Job| async move {
        let (twice, once) = (job.retrying(2, None), job.retrying(1, None));
        let hotel = calls.step(&twice, "failing-hotel");
        _ = tokio::try_join!(hotel, calls.step(&once, "failing-flight"));
        calls.step(&job, "undo").await?;
        job.sleep("pause", DAY).await.map(|()| Outcome::Done)
    };
    test_run().replay().run(handler).await.unwrap();
    assert_eq!(calls.all().last(), Some(&"undo"));
}

#[tokio::test]
async fn a_false_patch_keeps_the_order_of_branches() {
    let is_deployed = &AtomicBool::new(false);
    let handler = |job: Job| async move {
        let order = Calls::default();
        let early = async {
            if is_deployed.load(Relaxed) {
                assert!(!job.patched("patch").await?);
            }
            job.sleep("early", DAY).await.map(|()| order.add("early"))
        };
        let late = async { job.sleep("late", 2 * DAY).await.map(|()| order.add("late")) };
        tokio::try_join!(early, late)?;
        assert_eq!(order.all(), ["early", "late"]);
        is_deployed.store(true, Relaxed);
        job.sleep("end", DAY).await.map(|()| Outcome::Done)
    };
    test_run().replay().run(handler).await.unwrap();
}

#[tokio::test]
async fn a_spawned_branch_finishes_its_compensation_although_the_handler_panics() {
    static CALLS: Calls = Calls(Mutex::new(Vec::new()));
    static WAITED: tokio::sync::Notify = tokio::sync::Notify::const_new();
    async fn book(job: Job) -> Result<Outcome, Error> {
        let canceled = await_cancellation(&job).await;
        canceled.inspect_err(|_| WAITED.notify_one())?;
        let (undo, (begin, has_begun)) = (job.uncancelable(), oneshot::channel());
        tokio::spawn(async move {
            let refund = async || {
                _ = begin.send(());
                sleep(Duration::from_millis(300)).await;
                Ok::<_, Error>(())
            };
            undo.step("refund", refund).await?;
            CALLS.step(&undo, "notify").await
        });
        _ = has_begun.await;
        panic!("as a test");
    }
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let trip = async {
        let trip = client.submit("trips", &7).max_attempts(1).keep_result();
        let task = trip.send().await.unwrap();
        WAITED.notified().await;
        client.cancel(&task).await.unwrap();
        client.result(task.uuid, PATIENCE).await.unwrap_err();
    };
    let worker = Worker::new(client.clone(), "trips");
    worker.run_until(trip, book).await.unwrap();
    assert_eq!(CALLS.all(), ["notify"]);
}

#[tokio::test]
async fn a_cancellation_lets_concurrent_uncancelable_steps_finish_and_stops_the_next_one() {
    static CALLS: Calls = Calls(Mutex::new(Vec::new()));
    async fn book(job: Job, client: Client) -> Result<Outcome, Error> {
        job.handle_cancel_strictly();
        let second = Duration::from_secs(1);
        _ = job.wait::<()>("approval", Some(second)).await;
        let undo = job.uncancelable();
        let cancel = || async { client.cancel(job.task()).await.map(drop) };
        tokio::try_join!(undo.step("hotel", cancel), CALLS.step(&undo, "flight"))?;
        CALLS.step(&job, "charge").await.map(|()| Outcome::Done)
    }
    let cluster = Cluster::start(1).await;
    let (client, operator) = (cluster.client(), cluster.client());
    let trip = async {
        let task = client.submit("trips", &7).keep_result().send().await;
        _ = client.result(task.unwrap().uuid, PATIENCE).await;
    };
    let handler = move |job| book(job, operator.clone());
    let worker = Worker::new(client.clone(), "trips");
    worker.run_until(trip, handler).await.unwrap();
    assert_eq!(CALLS.all(), ["flight"]);
}

#[tokio::test]
async fn a_result_that_is_polled_after_its_timeout_is_kept() {
    const LIMIT: Duration = Duration::from_millis(500);
    let handler = |job: Job| async move {
        let (sender, response) = oneshot::channel();
        let timed = job.retrying(1, None).step_timeout(LIMIT);
        let mut step = pin!(timed.step("fetch", || response));
        assert!(poll!(&mut step).is_pending());
        sender.send(()).unwrap();
        sleep(LIMIT).await;
        step.await.map(|()| Outcome::Done)
    };
    test_run().run(handler).await.unwrap();
}

#[tokio::test]
async fn a_parked_step_does_not_begin_after_the_cancellation() {
    let calls = &Calls::default();
    let handler = |job: Job| async move {
        job.wait::<()>("start", None).await?;
        let mut parked = pin!(calls.step(&job, "book"));
        assert!(poll!(&mut parked).is_pending());
        await_cancellation(&job).await?;
        calls.step(&job.uncancelable(), "undo").await?;
        parked.await.map(|()| Outcome::Done)
    };
    let run = test_run().signal("start", &()).at(DAY).cancel();
    run.run(handler).await.unwrap_err();
    assert_eq!(calls.all(), ["undo"]);
}

#[tokio::test]
async fn a_lone_operation_waits_for_the_turn_of_a_spawned_branch() {
    let handler = |job: Job| async move {
        job.wait::<()>("start", None).await?;
        let (branch, began) = (job.clone(), Instant::now());
        let spawned = tokio::spawn(async move { branch.publish("a", &()).await });
        spawned.await.unwrap()?;
        job.publish("b", &()).await?;
        // A lower bound, which load cannot break.
        assert!(began.elapsed() >= Duration::from_millis(5));
        Ok::<_, Error>(Outcome::Done)
    };
    test_run().signal("start", &()).run(handler).await.unwrap();
}

#[test]
fn a_test_run_needs_neither_a_runtime_nor_timers() {
    let sequential = |job: Job| async move {
        Calls::default().step(&job, "book").await?;
        job.sleep("pause", DAY).await.map(|()| Outcome::Done)
    };
    let concurrent = |job: Job| async move {
        tokio::try_join!(job.sleep("a", DAY), sequential(job.clone())).map(|both| both.1)
    };
    futures::executor::block_on(test_run().replay().run(concurrent)).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let run = test_run().replay().run(sequential);
    runtime.unwrap().block_on(run).unwrap();
}

#[tokio::test]
async fn a_sleep_of_zero_ends_beside_a_running_step() {
    let handler = |job: Job| async move {
        tokio::select! {
            _ = job.step("slow", std::future::pending::<Result<(), Error>>) => unreachable!(),
            slept = job.sleep("now", Duration::ZERO) => slept.map(|()| Outcome::Done),
        }
    };
    let run = timeout(PATIENCE, test_run().run(handler));
    run.await.unwrap().unwrap();
}
