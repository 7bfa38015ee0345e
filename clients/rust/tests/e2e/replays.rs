//! Replays beside a handler that keeps the runtime busy.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use corndogs_client::{Error, Job, Outcome, Submit, TestRun, Worker};
use futures::future::try_join_all;
use tokio::task::yield_now;

use crate::common::{Cluster, PATIENCE};

const STEPS: usize = 100;

async fn step(job: &Job, number: usize) -> Result<usize, Error> {
    let work = || async move { Ok::<_, Error>(number) };
    job.step(&format!("step-{number}"), work).await
}

async fn run_steps(job: &Job, is_parallel: bool) -> Result<(), Error> {
    if is_parallel {
        let steps = (0..STEPS).map(|number| step(job, number));
        return try_join_all(steps).await.map(drop);
    }
    for number in 0..STEPS {
        step(job, number).await?;
    }
    Ok(())
}

/// Returns how often another task of the runtime ran during `work`.
async fn count_other_turns(work: impl Future<Output = Result<(), Error>>) -> Result<usize, Error> {
    let turns = Arc::new(AtomicUsize::new(0));
    let counted = turns.clone();
    let other = tokio::spawn(async move {
        loop {
            std::thread::sleep(Duration::from_millis(20));
            counted.fetch_add(1, Relaxed);
            yield_now().await;
        }
    });
    let result = work.await;
    other.abort();
    result.map(|()| turns.load(Relaxed))
}

#[tokio::test]
async fn a_replay_does_not_wait_for_other_handlers_at_each_step() {
    let handler = |job: Job| async move {
        let steps = run_steps(&job, job.json()?);
        if job.task().step_count == 0 {
            steps.await?;
            let after = Some(Duration::from_secs(1));
            return Ok(Outcome::Retry { after });
        }
        let turns = count_other_turns(steps).await?;
        Ok::<_, Error>(Outcome::Result(turns.to_string().into()))
    };
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let replays = async {
        let mut counts = Vec::new();
        for is_parallel in [false, true] {
            let task = client.submit("replays", &is_parallel).keep_result();
            let task = task.send().await.unwrap();
            let turns = client.result(task.uuid, PATIENCE).await.unwrap().unwrap();
            counts.push(serde_json::from_slice::<usize>(&turns).unwrap());
        }
        assert!(counts.iter().all(|turns| *turns < STEPS / 2), "{counts:?}");
    };
    let worker = Worker::new(client.clone(), "replays");
    worker.run_until(replays, handler).await.unwrap();
}

#[tokio::test]
async fn a_branch_that_yields_or_locks_before_it_uses_its_value_keeps_the_order() {
    let has_replayed = &AtomicBool::new(false);
    let handler = |job: Job| async move {
        let (order, lock) = (Mutex::new(Vec::new()), tokio::sync::Mutex::new(()));
        let branch = async |number: usize| {
            let delay = Duration::from_secs((STEPS - number) as u64);
            job.sleep(&format!("sleep-{number}"), delay).await?;
            drop(lock.lock().await);
            for _ in 0..number % 3 {
                yield_now().await;
            }
            order.lock().unwrap().push(number);
            Ok::<_, Error>(())
        };
        try_join_all((0..STEPS).map(branch)).await?;
        assert!(order.lock().unwrap().iter().copied().eq((0..STEPS).rev()));
        match has_replayed.swap(true, Relaxed) {
            true => Ok::<_, Error>(Outcome::Done),
            // The child runs next, so the handler is suspended.
            false => job
                .call("child", Submit::json("child", &()))
                .await
                .map(|()| Outcome::Done),
        }
    };
    let with_child = async |job: Job| match job.task().queue.as_str() {
        "child" => Ok(Outcome::Done),
        _ => handler(job).await,
    };
    let run = TestRun::of(Submit::json("replays", &()));
    run.run_with_children(with_child).await.unwrap();
}
