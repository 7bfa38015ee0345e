//! Failures of batch handlers that the contract suite doesn't cover.

use std::time::Duration;

use corndogs_client::{Error, Job, Outcome, Submit, Worker};

use crate::common::{Cluster, PATIENCE};

#[tokio::test]
async fn bad_payloads_fail_alone_and_bad_handlers_fail_their_batch() {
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
            let pair = ["garbage", payload].map(|each| Submit::bytes("work", each).max_attempts(1));
            let tasks = client.submit_many(pair).await.unwrap();
            assert!(client.result(tasks[0].uuid, PATIENCE).await.is_err());
            let result = format!("{:?}", client.result(tasks[1].uuid, PATIENCE).await);
            assert!(result.contains(expected), "{result}");
        }
    };
    let worker = Worker::new(client.clone(), "work").time_limit(Duration::from_secs(3));
    let summary = worker
        .batches(2, PATIENCE)
        .run_until(check, handler)
        .await
        .unwrap();
    assert_eq!((summary.completed, summary.dead), (1, 7));
}
