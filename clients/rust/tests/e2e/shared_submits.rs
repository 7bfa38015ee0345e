//! Properties of concurrent submits that the contract suite doesn't cover.

use corndogs_client::{Client, Submit};
use futures::future::join_all;
use futures::{FutureExt, poll};

use crate::common::{Cluster, PATIENCE};

async fn submit(client: &Client, queue: &str, payload: Vec<u8>) {
    let task = client.submit_bytes(queue, payload.clone()).send().await;
    assert_eq!(task.unwrap().payload, payload);
}

#[tokio::test]
async fn concurrent_submits_of_any_size_return_their_payloads() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let size = |number| match number {
        100..110 => 60_000,
        110 => 300_000,
        _ => 1,
    };
    let submits = (0..=u8::MAX).map(|n| submit(&client, "work", vec![n; size(n)]));
    join_all(submits).await;
    assert_eq!(client.counts_of("work").await.unwrap().total, 256);
}

#[tokio::test]
async fn a_waiting_submit_can_be_dropped_and_does_not_depend_on_stuck_ones() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    // These count as in flight, but are never polled again.
    let mut stuck = [0, 1, 2, 3].map(|n| Box::pin(submit(&client, "stuck", vec![n])));
    for each in &mut stuck {
        assert!(poll!(each).is_pending());
    }
    assert!(submit(&client, "dropped", vec![3]).now_or_never().is_none());
    join_all([4, 5].map(|n| submit(&client, "work", vec![n]))).await;
    assert_eq!(client.counts_of("dropped").await.unwrap().total, 0);
}

#[tokio::test]
async fn large_submits_return_their_own_or_the_existing_payload() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let [a, b] = ["a", "b"].map(|letter| letter.repeat(2000));
    let payloads = [a, String::new(), b.clone()];
    let keyed = || ["0", "1", "2"].into_iter().zip(payloads.clone());
    let submits = keyed().map(|(key, payload)| Submit::bytes("work", payload).unique_key(key));
    let tasks = client.submit_many(submits).await.unwrap();
    assert!(tasks.iter().map(|task| &task.payload).eq(&payloads));
    for (key, payload) in keyed() {
        let again = client.submit_bytes("work", b.clone()).unique_key(key);
        assert_eq!(again.send().await.unwrap().payload, payload);
    }
}

#[tokio::test]
async fn a_waiting_submit_does_not_depend_on_another_callers_runtime() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let mut submits = Vec::from_iter((0..6).map(|n| Box::pin(submit(&client, "work", vec![n]))));
    for each in &mut submits {
        assert!(poll!(each).is_pending());
    }

    // The first submit ends in a runtime that never runs again, and flushes the two that wait.
    let idle = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    let entered = idle.enter();
    drop(submits.remove(0));
    drop(entered);
    let ended = tokio::time::timeout(PATIENCE, join_all(submits)).await;
    idle.shutdown_background();
    ended.unwrap();
}
