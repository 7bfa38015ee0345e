//! The strict rule of cancellation, in the test mode.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use corndogs_client::{Error, Job, Outcome, Submit, TestRun};
use futures::future::join_all;
use tokio::sync::Mutex;

use crate::branches::{Calls, DAY};

fn canceled_run(queue: &str) -> TestRun {
    TestRun::of(Submit::json(queue, &7)).at(DAY).cancel()
}

#[tokio::test]
async fn a_caught_failure_does_not_postpone_a_cancellation() {
    let calls = &Calls::default();
    let handler = |job: Job| async move {
        job.handle_cancel_strictly();
        job.uncancelable().sleep("pause", 2 * DAY).await?;
        _ = calls.step(&job.uncancelable(), "failing").await;
        calls.step(&job, "charge").await.map(|()| Outcome::Done)
    };
    let result = canceled_run("trips").run(handler).await;
    assert!(matches!(result, Err(Error::Canceled)));
    assert_eq!(calls.all(), ["failing"]);
}

#[test]
fn only_uncancelable_starts_operations_in_every_replay_and_without_timers() {
    let (calls, has_ended) = (&Calls::default(), &AtomicBool::new(false));
    let handler = |job: Job| async move {
        job.handle_cancel_strictly();
        let refused = |result| match result {
            Err(Error::Canceled) => Ok(()),
            Ok(()) => panic!("an operation has started"),
            other => other,
        };
        refused(job.wait("go", None).await)?;
        calls.step(&job.uncancelable(), "undo").await?;
        job.uncancelable().publish("inside", &1).await?;
        job.patched("patch").await?;
        refused(calls.step(&job, "notify").await)?;
        refused(job.publish("outside", &1).await)?;
        refused(job.sleep("pause", DAY).await)?;
        refused(
            job.start("child", Submit::json("children", &1))
                .await
                .map(drop),
        )?;
        has_ended.store(true, Relaxed);
        Ok(Outcome::Done)
    };
    let result = futures::executor::block_on(canceled_run("trips").replay().run(handler));
    assert!(matches!(result, Err(Error::Canceled)) && has_ended.load(Relaxed));
    assert_eq!(calls.all(), ["undo"]);
}

#[tokio::test]
async fn a_branch_behind_a_mutex_never_starts_although_nothing_compensates() {
    let calls = &Calls::default();
    let handler = |job: Job| async move {
        job.handle_cancel_strictly();
        let lock = Mutex::new(());
        let branch = async |name| {
            let _guard = lock.lock().await;
            calls.step(&job, name).await?;
            job.sleep(&format!("{name}-pause"), 2 * DAY).await
        };
        let results = join_all(["a", "b", "c"].map(branch)).await;
        results
            .into_iter()
            .collect::<Result<(), _>>()
            .map(|()| Outcome::Done)
    };
    let result = canceled_run("trips").replay().run(handler).await;
    assert!(matches!(result, Err(Error::Canceled)));
    assert_eq!(calls.all(), ["a"]);
}
