//! Whoever submits a task gets what came of it.

use std::time::Duration;

use corndogs_client::{Error, Job, Outcome, Progress, Uuid, Worker};

use crate::common::{Cluster, until};

const WAIT: Duration = Duration::from_secs(30);

#[tokio::test]
async fn a_result_or_what_went_wrong() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let submit = |payload: &str| client.submit("work", &payload).keep_result();
    let good = submit("good").send().await.unwrap().uuid;
    let bad = submit("bad").max_attempts(1).send().await.unwrap().uuid;
    let long = submit("long").send().await.unwrap().uuid;
    let asked = async {
        let found = client.result(good, WAIT).await.unwrap();
        assert_eq!(found.as_deref(), Some(&b"well done"[..]));
        let failed = client.result(bad, WAIT).await.unwrap_err();
        assert!(
            matches!(&failed, Error::TaskFailed { state, .. } if state == "dead"),
            "{failed}"
        );
        let missing = client.result(long, WAIT).await.unwrap_err();
        assert!(matches!(missing, Error::ResultMissing(_)), "{missing}");
    };
    let worker = Worker::new(client.clone(), "work");
    let work = worker.run_until(asked, |job: Job| async move {
        Ok::<_, Error>(match job.json::<String>()?.as_str() {
            "good" => Outcome::Result("well done".into()),
            "long" => Outcome::Result(vec![0; 20_000_000].into()),
            _ => Outcome::Dead,
        })
    });
    work.await.unwrap();
    let never = client.result(Uuid::nil(), WAIT).await.unwrap_err();
    assert!(matches!(never, Error::TaskFailed { .. }), "{never}");
    let waits = client.submit("nobody", &1).send().await.unwrap().uuid;
    let late = client.result(waits, Duration::from_millis(50)).await;
    assert!(matches!(late, Err(Error::NotOver(_))));
}

#[tokio::test]
#[ignore = "slow"]
async fn others_see_how_far_a_task_is() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let uuid = client.submit("work", &1).send().await.unwrap().uuid;
    let progress = |text: &str, more| Progress {
        done: 3,
        total: 10,
        text: format!("{text}{}", "x".repeat(more)),
    };
    let (said, kept) = (progress("pages\n", 300), progress("pages ", 249));
    let seen = until("the progress is shown", async || {
        let task = client.get(uuid).await.unwrap().unwrap();
        (task.progress.as_ref() == Some(&kept)).then_some(())
    });
    let (worker, say) = (Worker::new(client.clone(), "work"), said.clone());
    let work = worker.run_until(seen, move |job: Job| {
        let say = say.clone();
        async move {
            job.report(say);
            job.stopping().cancelled().await;
            Ok::<_, Error>(Outcome::Done)
        }
    });
    work.await.unwrap();
}

#[tokio::test]
async fn the_newest_submit_counts() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let sync = |number: u32| {
        let submit = client.submit("sync", &number);
        submit.unique_key("customer-7").replace().send()
    };
    let first = sync(1).await.unwrap();
    let second = sync(2).await.unwrap();
    assert_eq!((first.uuid, &second.payload[..]), (second.uuid, &b"2"[..]));
}
