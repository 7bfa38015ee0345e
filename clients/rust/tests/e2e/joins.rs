//! Tasks that wait for others, and tasks that belong together.

use std::time::Duration;

use corndogs_client::{Error, Job, Outcome, Submit, Worker};

use crate::common::Cluster;

const WAIT: Duration = Duration::from_secs(30);

#[tokio::test]
async fn what_comes_then_gets_all_results() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let parts = (0..3).map(|number| Submit::json("work", &number));
    let then = Submit::json("work", &-1).keep_result().run("sums");
    let join = client.gather(parts, then).await.unwrap().uuid;
    let asked = async {
        let sum = client.result(join, WAIT).await.unwrap();
        assert_eq!(sum.as_deref(), Some(&b"0 10 20"[..]));
    };
    let worker = Worker::new(client.clone(), "work");
    let asks = client.clone();
    let work = worker.run_until(asked, move |job: Job| {
        let client = asks.clone();
        async move {
            let number: i64 = job.json()?;
            if number >= 0 {
                return Ok::<_, Error>(Outcome::Result((number * 10).to_string().into()));
            }
            let parts = client.parts(join).await?;
            assert!(parts.iter().all(|part| part.state == "completed"));
            let results = parts.into_iter().filter_map(|part| part.result().unwrap());
            let results: Vec<_> = results.collect();
            Ok(Outcome::Result(results.join(&b' ').into()))
        }
    });
    work.await.unwrap();
}

#[tokio::test]
async fn a_canceled_run_is_over() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    assert!(!client.cancel_run("night").await.unwrap());
    assert!(client.run("night", Duration::ZERO).await.unwrap().is_none());
    let submit = || client.submit("work", &1).run("night");
    submit().send().await.unwrap();
    let run = client.run("night", Duration::ZERO).await.unwrap().unwrap();
    assert_eq!((run.is_over, run.submitted), (false, 1));
    assert_eq!(run.live.values().sum::<i64>(), 1);
    assert!(client.cancel_run("night").await.unwrap());
    submit().send().await.unwrap();
    let run = client.run("night", WAIT).await.unwrap().unwrap();
    assert!(run.is_over && run.is_canceled);
    assert_eq!((run.submitted, run.canceled), (2, 2));
    assert!(client.undo_cancel_run("night").await.unwrap());
    submit().send().await.unwrap();
    let run = client.run("night", Duration::ZERO).await.unwrap().unwrap();
    assert_eq!((run.is_over, run.is_canceled), (false, false));
}
