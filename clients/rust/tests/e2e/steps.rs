//! Durable steps, mostly without a server. The contract suite covers them with one.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use corndogs_client::{Awaited, Error, Failure, Job, Outcome, Submit, TestRun, Worker};

use crate::common::{Cluster, PATIENCE};

const DAY: Duration = Duration::from_secs(86_400);

fn test_run() -> TestRun {
    TestRun::of(Submit::json("refunds", &7))
}

async fn count(job: &Job, name: &str, calls: &AtomicU32) -> Result<u32, Error> {
    job.step(name, || async {
        Ok::<_, Error>(calls.fetch_add(1, Relaxed))
    })
    .await
}

#[tokio::test]
async fn replays_repeat_the_handler_but_not_its_steps() {
    let (starts, calls) = (&AtomicU32::new(0), &AtomicU32::new(0));
    let run = test_run()
        .signal("approved", &true)
        .child_result("pay", "receipt")
        .replay();
    let handler = |job: Job| async move {
        starts.fetch_add(1, Relaxed);
        assert_eq!(count(&job, "assess", calls).await?, 0);
        assert!(job.wait::<bool>("approved", Some(DAY)).await?);
        assert_eq!(
            job.call::<String>("pay", Submit::json("pay", &7)).await?,
            "receipt"
        );
        let race = [
            Awaited::sleep("late", 2 * DAY),
            Awaited::sleep("early", DAY),
        ];
        assert_eq!(job.first("race", race).await?.name(), "early");
        Ok::<_, Error>(Outcome::Done)
    };
    run.run(handler).await.unwrap();
    assert_eq!((starts.load(Relaxed), calls.load(Relaxed)), (4, 1));
}

#[tokio::test]
async fn a_branch_that_can_continue_does_so_before_the_task_is_suspended() {
    let calls = &AtomicU32::new(0);
    let handler = |job: Job| async move {
        let notify = async {
            job.wait::<()>("ready", None).await?;
            count(&job, "draft", calls).await?;
            count(&job, "notify", calls).await
        };
        tokio::try_join!(job.wait::<()>("reply", None), notify).map(|_| Outcome::Done)
    };
    let error = test_run()
        .signal("ready", &())
        .run(handler)
        .await
        .unwrap_err();
    assert!(error.to_string().contains("wait indefinitely"), "{error}");
    assert_eq!(calls.load(Relaxed), 2);
}

#[tokio::test]
async fn misuse_fails_the_task_even_if_the_error_is_ignored() {
    for expected in ["not a worker", "not a timeout", "inside a step", "NaN"] {
        let handler = |job: Job| async move {
            let _ = match expected {
                "not a worker" => count(&job, "early", &AtomicU32::new(0)).await.map(drop),
                "not a timeout" => job.sleep("early", DAY).await,
                "inside a step" => job.step("outer", || job.sleep("inner", DAY)).await,
                _ => job
                    .step("rate", || async { Ok::<_, Error>(Some(f64::NAN)) })
                    .await
                    .map(drop),
            };
            Ok::<_, Error>(Outcome::Done)
        };
        let error = test_run()
            .signal("early", &1)
            .run(handler)
            .await
            .unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[tokio::test]
async fn a_signal_can_take_part_in_several_races() {
    let handler = |job: Job| async move {
        for (round, timer) in [("round-1", "reminder-1"), ("round-2", "reminder-2")] {
            let race = [Awaited::signal("approved"), Awaited::sleep(timer, DAY)];
            assert_eq!(job.first(round, race).await?.name(), timer);
        }
        Ok::<_, Error>(Outcome::Done)
    };
    test_run().run(handler).await.unwrap();
}

#[tokio::test]
async fn a_failure_lets_a_concurrent_step_save_its_value() {
    let calls = &AtomicU32::new(0);
    let handler = |job: Job| async move {
        let slow = job.step("slow", || async {
            tokio::time::sleep(Duration::from_millis(20)).await;
            Ok::<_, Error>(calls.fetch_add(1, Relaxed))
        });
        let retrying = job.retrying(5, None);
        let failing = retrying.step("failing", || async {
            Err::<(), _>(Failure::because("declined").dead())
        });
        tokio::try_join!(slow, failing).map(|_| Outcome::Done)
    };
    let error = test_run().run(handler).await.unwrap_err();
    assert!(
        matches!(error, Error::StepFailed { count: 1, .. }),
        "{error}"
    );
    assert_eq!(calls.load(Relaxed), 1);
}

#[tokio::test]
async fn an_overall_deadline_ends_a_loop_of_reminders() {
    let handler = |job: Job| async move {
        for round in 1..=3 {
            let race = [
                Awaited::sleep(format!("remind-{round}"), 2 * DAY),
                Awaited::sleep("end", 5 * DAY),
            ];
            let winner = job.first(&format!("round-{round}"), race).await?;
            assert_eq!(winner.name() == "end", round == 3);
        }
        Ok::<_, Error>(Outcome::Done)
    };
    test_run().run(handler).await.unwrap();
}

async fn decline(job: &Job, calls: &AtomicU32) -> Error {
    let charge = job.step("charge", || async {
        calls.fetch_add(1, Relaxed);
        Err::<(), _>(std::io::Error::other("no funds"))
    });
    charge.await.unwrap_err()
}

async fn invoice_if_declined(job: Job) -> Result<Outcome, Error> {
    let style: String = job.json()?;
    if style == "child" {
        return Ok(Outcome::Done);
    }
    match decline(&job, &AtomicU32::new(0)).await {
        Error::Step { source, .. } if source.is::<std::io::Error>() => {}
        error if style == "error" => return Err(error),
        error => return Ok(Outcome::Failed(Failure::because(error.to_string()))),
    }
    for name in ["invoice", "remind"] {
        job.call::<()>(name, Submit::json("orders", &"child"))
            .await?;
    }
    assert!(job.patched("end").await?);
    Ok(Outcome::Done)
}

#[tokio::test]
async fn a_caught_error_can_be_downcast_after_its_last_attempt() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let orders = async {
        for style in ["error", "outcome"] {
            let order = client.submit("orders", &style).max_attempts(1);
            let uuid = order.keep_result().send().await.unwrap().uuid;
            client.result(uuid, PATIENCE).await.unwrap();

            let run = TestRun::of(Submit::json("orders", &style)).replay();
            let run = run.child_result("invoice", &()).child_result("remind", &());
            let outcome = run.run(invoice_if_declined).await;
            assert!(matches!(outcome, Ok(Outcome::Done)), "{outcome:?}");
        }
    };
    let worker = Worker::new(client.clone(), "orders");
    worker.run_until(orders, invoice_if_declined).await.unwrap();
}

#[tokio::test]
async fn an_error_that_is_returned_after_its_compensation_does_not_repeat_the_step() {
    let (charges, refunds) = (&AtomicU32::new(0), &AtomicU32::new(0));
    let handler = |job: Job| async move {
        let error = decline(&job, charges).await;
        count(&job, "refund", refunds).await?;
        Err(error)
    };
    let error = test_run().replay().run(handler).await.unwrap_err();
    assert!(matches!(error, Error::Step { .. }), "{error}");
    assert_eq!((charges.load(Relaxed), refunds.load(Relaxed)), (1, 1));
}
