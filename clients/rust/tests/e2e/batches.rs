//! Failures of batch handlers that the contract suite doesn't cover.

use std::time::Duration;

use corndogs_client::{Error, Job, Outcome, Submit, Worker};

use crate::common::{Cluster, PATIENCE};

#[tokio::test]
async fn bad_handlers_fail_their_batch() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let handler = |items: Vec<(u32, Job)>| async move {
        match items[0].0 {
            1 => return Ok(vec![Outcome::Done]),
            2 => panic!("no more"),
            3 => items[0].1.cancelled().cancelled().await,
            _ => {}
        }
        Ok::<_, Error>(Vec::new())
    };
    let check = async {
        for (payload, expected) in [
            ("1", "Ok("),
            ("2", "no more"),
            ("3", "time limit"),
            ("4", "0 outcomes for 1"),
        ] {
            let tasks = [Submit::bytes("work", payload).max_attempts(1)];
            let tasks = client.submit_many(tasks).await.unwrap();
            let result = format!("{:?}", client.result(tasks[0].uuid, PATIENCE).await);
            assert!(result.contains(expected), "{result}");
        }
    };
    let worker = Worker::new(client.clone(), "work").time_limit(Duration::from_secs(3));
    let summary = worker
        .batches(2, Duration::ZERO)
        .run_until(check, handler)
        .await
        .unwrap();
    assert_eq!((summary.completed, summary.dead), (1, 3));
}

#[tokio::test]
async fn a_batch_of_more_than_4_mib_returns_its_payloads() {
    let cluster = Cluster::start(1).await;
    let submits = [(); 5].map(|()| Submit::bytes("work", vec![b'p'; 1_000_000]));
    let tasks = cluster.client().submit_many(submits).await.unwrap();
    assert!(tasks.iter().all(|task| task.payload.len() == 1_000_000));
}

#[tokio::test]
async fn outcomes_reach_their_tasks_despite_sorting_and_a_bad_payload() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let submit = |payload| Submit::bytes("work", payload).max_attempts(1).keep_result();
    let submits = ["garbage", "3", "1", "2"].map(submit);
    let tasks = client.submit_many(submits).await.unwrap();
    let handler = |mut items: Vec<(u32, Job)>| async move {
        items.sort_by_key(|(number, _)| *number);
        let echo =
            |(number, job): (u32, Job)| Outcome::Result(number.to_string().into()).for_job(&job);
        Ok::<_, Error>(items.into_iter().map(echo).collect())
    };
    let check = async {
        for task in &tasks[1..] {
            let result = client.result(task.uuid, PATIENCE).await.unwrap();
            assert_eq!(result.unwrap(), task.payload);
        }
    };
    let worker = Worker::new(client.clone(), "work").batches(4, PATIENCE);
    worker.run_until(check, handler).await.unwrap();

    let released = client.get(tasks[0].uuid).await.unwrap().unwrap();
    assert_eq!(
        (&*released.state, released.failed_attempts),
        ("submitted", 0)
    );
    assert!(released.last_error.contains("payload: "), "{released:?}");
}
