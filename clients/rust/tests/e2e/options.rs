//! The options of a task: alone, on two functions, and in the test mode beside a server.

use std::time::{Duration, SystemTime};

use corndogs_client::{Awaited, Error, Job, Outcome, RetryBackoff, Submit, TestRun, Worker};

use crate::branches::DAY;
use crate::common::{Cluster, PATIENCE};
use crate::warnings;

fn keyed(queue: &str, function: &str, payload: i64) -> Submit {
    Submit::json(queue, &payload)
        .metadata("function", function)
        .unique_key("k")
        .keep_result()
}

/// The children of each case, which is also their queue.
fn children(case: &str) -> Vec<Submit> {
    let (a, b) = (
        |payload| keyed(case, "a", payload),
        |payload| keyed(case, "b", payload),
    );
    let second = Duration::from_secs(1);
    match case {
        "keep" => vec![a(1), a(2)],
        "shared" => vec![a(1), b(2).shares_key()],
        "collision" => vec![a(1), b(2)],
        "replace" => vec![a(1), a(2).replace()],
        "debounce" => vec![a(1).delay(DAY), a(2).delay(second).debounce()],
        "replace-other" => vec![a(1), b(2).replace()],
        "replace-alias" => vec![a(1), b(2).metadata("corndogs.shared_key", "a").replace()],
        "replace-renamed" => vec![b(1).metadata("corndogs.shared_key", "*,a"), a(2).replace()],
        "priority" => vec![
            a(1).priority(0)
                .cost("tokens", 7)
                .auto_target_state("busy")
                .claim_timeout(DAY),
        ],
        _ => vec![keyed("parents", "a", 1).unique_key(case)],
    }
}

async fn parent_or_child(job: Job) -> Result<Outcome, Error> {
    let task = job.task();
    let text = match task.queue.as_str() {
        "parents" => {
            let results = job
                .call_all_settled::<String>("all", children(&task.unique_key))
                .await?;
            let results = results
                .into_iter()
                .map(|each| each.unwrap_or_else(|_| "failed".into()));
            results.collect::<Vec<_>>().join(", ")
        }
        _ => {
            let options = (
                &task.state,
                &task.auto_target_state,
                &task.costs,
                task.claim_timeout,
                task.keep_result,
                task.max_attempts,
                task.retry_backoff,
            );
            let (function, tenant) = (&task.metadata["function"], &task.metadata["tenant"]);
            format!(
                "{function}({}) {tenant} {} {} {options:?}",
                job.json::<i64>()?,
                task.priority,
                task.run
            )
        }
    };
    Ok(Outcome::Result(serde_json::to_vec(&text)?.into()))
}

#[tokio::test]
async fn children_have_the_same_results_in_the_test_mode_as_with_a_server() {
    const CASES: [&str; 10] = [
        "keep",
        "shared",
        "collision",
        "replace",
        "debounce",
        "replace-other",
        "replace-alias",
        "replace-renamed",
        "priority",
        "ancestor",
    ];
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let compare = async {
        for case in CASES {
            let parent = keyed("parents", "a", 0).unique_key(case).max_attempts(1);
            let parent = parent.priority(5).metadata("tenant", "acme").run("night");
            let task = client
                .submit_many([parent.clone()])
                .await
                .unwrap()
                .remove(0);
            let expected = client.result_of(&task, PATIENCE).await.ok().flatten();
            assert_eq!(
                expected.is_none(),
                ["collision", "ancestor"].contains(&case),
                "{case}"
            );
            let tested = match TestRun::of(parent).run_with_children(parent_or_child).await {
                Ok(Outcome::Result(result)) => Some(result),
                _ => None,
            };
            assert_eq!(tested, expected, "{case}");
        }
    };
    let worker = Worker::new(client.clone(), "parents").queues(CASES);
    worker.run_until(compare, parent_or_child).await.unwrap();
}

#[tokio::test]
async fn a_child_in_the_test_mode_waits_behind_a_canceled_task() {
    let handler = async |job: Job| {
        let (name, version) = (job.task().queue.as_str(), job.json::<i64>()?);
        if name == "documents" {
            job.handle_cancel_strictly();
            if job.sleep("review", 2 * DAY).await.is_err() {
                job.uncancelable().sleep("discard", 2 * DAY).await?;
            }
            return Ok::<_, Error>(Outcome::Result(version.to_string().into()));
        }
        _ = job.start("old", keyed("documents", "a", 1)).await?;
        job.sleep("day", DAY).await?;
        let restart = async {
            job.sleep("hour", DAY / 24).await?;
            job.call::<i64>("new", keyed("documents", "a", 2)).await
        };
        let (_, version) = tokio::try_join!(job.cancel_child("old"), restart)?;
        assert_eq!(version, 2);
        Ok(Outcome::Done)
    };
    let run = TestRun::of(Submit::json("parents", &0));
    run.run_with_children(handler).await.unwrap();
}

#[tokio::test]
async fn a_delayed_child_starts_on_the_virtual_clock() {
    let handler = async |job: Job| {
        if job.task().queue == "children" {
            return Ok::<_, Error>(Outcome::Done);
        }
        let child = Awaited::child("child", Submit::json("children", &1).delay(2 * DAY));
        let winner = job
            .first("race", [child.clone(), Awaited::sleep("day", DAY)])
            .await?;
        assert_eq!(winner.name(), "day");
        job.wait_for(child).await.map(|()| Outcome::Done)
    };
    TestRun::of(Submit::json("parents", &0))
        .run_with_children(handler)
        .await
        .unwrap();
}

#[tokio::test]
async fn test_runs_warn_about_two_functions_with_one_key_unless_it_is_passed_on() {
    warnings::collect();
    let done = async |_| Ok::<_, Error>(Outcome::Done);
    let next = async |_| Ok::<_, Error>(Outcome::Next(keyed("passed", "b", 2)));
    TestRun::of(keyed("passed", "a", 1))
        .run(next)
        .await
        .unwrap();
    TestRun::of(keyed("reused", "a", 1))
        .run(done)
        .await
        .unwrap();
    for (queue, count) in [("passed", 0), ("reused", 1)] {
        TestRun::of(keyed(queue, "b", 2)).run(done).await.unwrap();
        assert_eq!(
            warnings::count(&format!("same unique key in queue {queue:?}")),
            count
        );
    }
}

#[test]
fn unique_modes_without_their_prerequisites_warn_once() {
    warnings::collect();
    for _ in 0..2 {
        Submit::json("keyless", &1)
            .replace()
            .into_request()
            .unwrap();
        keyed("undelayed", "a", 1)
            .debounce()
            .into_request()
            .unwrap();
    }
    assert_eq!(
        warnings::count(r#""keyless": replace and debounce have no effect"#),
        1
    );
    assert_eq!(
        warnings::count(r#""undelayed": debounce has the effect of replace"#),
        1
    );
}

#[tokio::test]
async fn a_batch_marks_collisions_and_applies_delays_and_default_caps() {
    warnings::collect();
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let backoff = RetryBackoff::starting_at(Duration::from_secs(10));
    let plain = || Submit::json("batch", &1).retry_backoff(backoff);
    let tasks = [
        keyed("batch", "charge", 1),
        keyed("batch", "reserve", 2),
        plain().delay(Duration::MAX),
        plain().max_attempts(25),
    ];
    let tasks = client.submit_many(tasks).await.unwrap();
    let by_task = client.result_of(&tasks[1], Duration::ZERO).await;
    assert!(
        matches!(by_task, Err(Error::ResultMissing(why)) if why.contains("reserve") && why.contains("charge"))
    );
    let by_uuid = client.result(tasks[1].uuid, Duration::ZERO).await;
    assert!(matches!(by_uuid, Err(Error::NotOver(_))));
    assert_eq!(
        warnings::count(r#""reserve" and "charge" used the same unique key"#),
        1
    );

    assert!(tasks[2].not_before > Some(SystemTime::now() + DAY));
    let cap = |at: usize| tasks[at].retry_backoff.unwrap().cap.unwrap();
    assert_eq!((cap(2), cap(3)), (DAY / 24, DAY / 24));
}

#[tokio::test]
async fn a_gather_that_is_not_atomic_warns_unless_the_program_chooses() {
    warnings::collect();
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let parts = |count| (0..count).map(|number| Submit::json("parts", &number));
    let join = || Submit::json("joins", &0);
    let before = warnings::count("gather is not atomic");
    let rejected = client.gather_atomically(parts(1000), join()).await;
    assert!(matches!(rejected, Err(Error::Invalid(_))));
    client.gather_in_batches(parts(1001), join()).await.unwrap();
    assert_eq!(client.counts_of("parts").await.unwrap().total, 1001);
    assert_eq!(warnings::count("gather is not atomic"), before);
    client.gather(parts(1000), join()).await.unwrap();
    assert_eq!(warnings::count("gather is not atomic"), before + 1);
}
