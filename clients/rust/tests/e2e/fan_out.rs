//! Handlers that end their task with many next ones.

use std::time::Duration;

use corndogs_client::{Error, Job, Outcome, Submit, Task, Worker, proto};

use crate::common::{Cluster, until};

const WAIT: Duration = Duration::from_secs(30);

#[tokio::test]
async fn parts_and_what_comes_then_are_submitted_as_the_task_ends() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let settings = proto::SetQueueRequest {
        queue: "parts".into(),
        max_waiting: Some(3),
        ..Default::default()
    };
    client.service().set_queue(settings).await.unwrap();
    let first = client.submit("parts", &0).send().await.unwrap();
    let order = client.submit("orders", &3).run("r").send().await.unwrap();
    let orders = Worker::new(client.clone(), "orders").lease(Duration::from_secs(5));
    let asked = async {
        // There is room for two of them, so none is made, and the order is still held.
        let mut full = client.submit("parts", &9).send().await;
        until("the order is held", async || {
            let held = client.get(order.uuid).await.unwrap().unwrap();
            (held.attempt == 1).then_some(())
        })
        .await;
        tokio::time::sleep(Duration::from_millis(300)).await;
        assert_eq!(client.counts_of("parts").await.unwrap().total, 2);
        client.cancel(&first).await.unwrap();
        client.cancel(full.as_mut().unwrap()).await.unwrap();
        until("the order is over", async || {
            let order = client.get(order.uuid).await.unwrap().unwrap();
            (order.state == "completed").then_some(())
        })
        .await;
    };
    let work = orders.run_until(asked, |job: Job| async move {
        let parts = (0..job.json::<i64>()?).map(|number| Submit::json("parts", &number));
        Ok::<_, Error>(Outcome::Gather {
            parts: parts.collect(),
            then: Some(Submit::json("sums", &"sum").keep_result()),
        })
    });
    assert_eq!(work.await.unwrap().completed, 1);

    let sums = client.counts_of("sums").await.unwrap();
    assert_eq!(sums.total, 1);
    let parts = Worker::new(client.clone(), "parts");
    let all = async {
        let run = client.run("r", Duration::ZERO).await.unwrap().unwrap();
        assert_eq!(run.submitted, 5);
        until("all parts are over", async || {
            let counts = client.counts_of("parts").await.unwrap();
            (counts.total == 0).then_some(())
        })
        .await;
    };
    let work = parts.run_until(all, |job: Job| async move {
        Ok::<_, Error>(Outcome::Result(job.task().payload.clone()))
    });
    work.await.unwrap();
    let claim = corndogs_client::Claim::of("sums").wait(WAIT);
    let sum: Task = client.claim(claim).await.unwrap().unwrap();
    let results = client.parts(sum.uuid).await.unwrap();
    let results: Vec<_> = results
        .into_iter()
        .filter_map(|part| part.result().unwrap())
        .collect();
    assert_eq!(results, ["0", "1", "2"]);
}

#[tokio::test]
async fn more_than_one_message_takes_fails_the_attempt() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    for (payload, count, why) in [(1, 1001, "got 1001"), (900_000, 5, "4194304 bytes")] {
        let task = client
            .submit("work", &1)
            .max_attempts(1)
            .send()
            .await
            .unwrap();
        let dead = async {
            until("the task is dead", async || {
                let task = client.get(task.uuid).await.unwrap().unwrap();
                let error = &task.last_error;
                assert!(error.is_empty() || error.contains(why), "{error}");
                (task.state == "dead").then_some(())
            })
            .await;
        };
        let worker = Worker::new(client.clone(), "work");
        let work = worker.run_until(dead, move |_| async move {
            let part = || Submit::bytes("parts", vec![0; payload]);
            Ok::<_, Error>(Outcome::Gather {
                parts: (0..count).map(|_| part()).collect(),
                then: None,
            })
        });
        work.await.unwrap();
        assert_eq!(client.counts_of("parts").await.unwrap().total, 0);
    }
}
