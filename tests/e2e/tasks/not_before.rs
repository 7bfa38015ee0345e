//! Delayed tasks, which can't be claimed before a given time.

use std::time::Duration;

use corndogs::proto::v1alpha1::*;

use super::additions::{claim, complete};
use crate::common::{Api, Server, metric, now_ns, wait_until};

const SECOND: i64 = 1_000_000_000;
/// Ends only when a test advances the clock.
const DELAY_S: i64 = 600;

/// The time this many seconds from now.
fn after_s(seconds: i64) -> i64 {
    i64::try_from(now_ns()).unwrap() + seconds * SECOND
}

fn submit(not_before: i64) -> SubmitTaskRequest {
    SubmitTaskRequest {
        not_before,
        ..crate::tasks::additions::submit("q")
    }
}

/// Repeats a claim until it gets a task.
async fn claimed(api: &mut Api) -> Task {
    wait_until("a task", async || api.claim(claim("w")).await.unwrap()).await
}

#[tokio::test]
async fn not_claimable_earlier_but_then_at_once() {
    // The sweep for timeouts is off: delayed tasks have their own.
    let (server, mut clock) =
        Server::start_with_clock(|setup| setup.arg("--timeout-sweep", "off")).await;
    let mut api = server.api().await;
    let task = api.submit(submit(after_s(DELAY_S))).await.unwrap();
    assert!(task.not_before > task.submit_time);
    assert_eq!(api.claim(claim("w")).await.unwrap(), None);
    // A delayed task counts like any other.
    assert_eq!(api.queues().await.unwrap(), (vec!["q".to_owned()], 1));
    let counts = api.state_counts("q").await.unwrap().state_counts;
    assert_eq!(counts, [("submitted".to_owned(), 1)].into());
    let other = api.submit(submit(0)).await.unwrap();
    assert_eq!(claimed(&mut api).await.uuid, other.uuid);
    clock.advance_s(DELAY_S);
    let found = claimed(&mut api).await;
    assert!(found.update_time >= task.not_before, "{found:?}");
    let expected = Task {
        current_state: "submitted-working".into(),
        auto_target_state: "submitted".into(),
        update_time: found.update_time,
        timeout: 3600,
        expires_at: found.update_time + 3600 * SECOND,
        attempt: 1,
        worker: "w".into(),
        ..task
    };
    assert_eq!(found, expected);
}

#[tokio::test]
async fn it_becomes_claimable_with_nobody_asking() {
    let (server, mut clock) =
        Server::start_with_clock(|setup| setup.arg("--timeout-sweep", "off")).await;
    let mut api = server.api().await;
    let index = async || metric(server.http, "corndogs_raft_applied_index").await as u64;
    // The second entry raises the new cluster's version.
    wait_until("its version", async || (index().await >= 2).then_some(())).await;
    let at = after_s(DELAY_S);
    api.submit(submit(at)).await.unwrap();
    let before = index().await;
    tokio::time::sleep(Duration::from_millis(400)).await;
    assert_eq!(index().await, before, "a delayed task costs no entries");
    clock.advance_s(DELAY_S);
    wait_until("its time", async || (index().await > before).then_some(())).await;
    assert_eq!(index().await, before + 1);
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(
        index().await,
        before + 1,
        "nor does it once it is claimable"
    );
}

#[tokio::test]
async fn they_come_in_the_order_of_their_times() {
    let (server, mut clock) = Server::start_with_clock(|setup| setup).await;
    let mut api = server.api().await;
    let now = after_s(0);
    let mut wanted = Vec::new();
    for delays in [3, 1, 4, 2] {
        let task = api
            .submit(submit(now + delays * DELAY_S * SECOND))
            .await
            .unwrap();
        wanted.push((task.not_before, task.uuid));
    }
    wanted.sort();
    for (not_before, uuid) in wanted {
        clock.advance_s(DELAY_S);
        let task = claimed(&mut api).await;
        assert_eq!(task.uuid, uuid);
        assert!(task.update_time >= not_before, "{task:?}");
    }
    assert_eq!(api.claim(claim("w")).await.unwrap(), None);
}

#[tokio::test]
async fn a_time_that_has_passed_delays_nothing() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let task = api.submit(submit(1)).await.unwrap();
    assert_eq!(task.not_before, 1);
    let found = api.claim(claim("w")).await.unwrap().unwrap();
    assert_eq!((found.uuid, found.not_before), (task.uuid, 1));
}

#[tokio::test]
async fn the_timeout_starts_there() {
    let server = Server::start_with(|setup| setup.arg("--timeout-sweep", "off")).await;
    let mut api = server.api().await;
    let not_before = after_s(3600);
    let request = SubmitTaskRequest {
        timeout: 5,
        auto_target_state: "dead".into(),
        ..submit(not_before)
    };
    let task = api.submit(request).await.unwrap();
    let due = not_before + 5 * SECOND;
    assert_eq!(task.expires_at, due);
    assert_eq!(api.sweep_timeouts(due, "").await.unwrap(), 0);
    // An update leaves the task delayed; its timeout still starts at `not_before`.
    let update = UpdateTaskRequest {
        uuid: task.uuid.clone(),
        queue: "q".into(),
        new_state: "submitted".into(),
        timeout: 7,
        auto_target_state: "dead".into(),
        ..Default::default()
    };
    let updated = api.update(update).await.unwrap().unwrap();
    assert_eq!(updated.expires_at, not_before + 7 * SECOND);
    assert_eq!(api.claim(claim("w")).await.unwrap(), None);
    assert_eq!(
        api.sweep_timeouts(updated.expires_at + 1, "")
            .await
            .unwrap(),
        1
    );
    let state = GetNextTaskRequest {
        current_state: "dead".into(),
        ..claim("w")
    };
    assert_eq!(api.claim(state).await.unwrap(), None);
    let timed_out = api.get(&task.uuid).await.unwrap().unwrap();
    assert_eq!(timed_out.current_state, "dead");
    assert!(
        api.complete(complete(&timed_out, 0))
            .await
            .unwrap()
            .is_some()
    );
    assert_eq!(api.queues().await.unwrap(), (vec![], 0));
}

#[tokio::test]
#[ignore = "slow"]
async fn thousands_that_are_due_at_once_all_come() {
    const TASKS: usize = 2500;
    let (server, mut clock) = Server::start_with_clock(|setup| setup).await;
    let mut api = server.api().await;
    let at = after_s(DELAY_S);
    for _ in 0..TASKS / 500 {
        api.submit_tasks(vec![submit(at); 500]).await.unwrap();
    }

    clock.advance_s(DELAY_S);
    let mut left = TASKS;
    wait_until("all tasks", async || {
        for task in api.claim_tasks(claim("w"), 100).await.unwrap() {
            assert!(task.update_time >= at, "{task:?}");
            left -= 1;
        }
        (left == 0).then_some(())
    })
    .await;
    assert_eq!(api.claim(claim("w")).await.unwrap(), None);
}
