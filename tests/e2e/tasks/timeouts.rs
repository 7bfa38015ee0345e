//! Timeouts, processed automatically and on request.

use corndogs::proto::v1alpha1::*;

use crate::common::{Server, wait_until};

const SECOND: i64 = 1_000_000_000;

/// Has the auto target state `dead`: otherwise the timeout applies only to claims.
fn submit(queue: &str, timeout: i64) -> SubmitTaskRequest {
    SubmitTaskRequest {
        queue: queue.into(),
        auto_target_state: "dead".into(),
        timeout,
        priority: 4,
        payload: "p".into(),
        ..Default::default()
    }
}

/// A server that applies timeouts only on request.
async fn without_sweep() -> Server {
    Server::start_with(|setup| setup.arg("--timeout-sweep", "off")).await
}

#[tokio::test]
async fn by_themselves() {
    let server = Server::start_with(|setup| setup.arg("--timeout-sweep", "50ms")).await;
    let mut api = server.api().await;
    let waiting = api.submit(submit("waiting", 1)).await.unwrap();
    let request = SubmitTaskRequest {
        auto_target_state: "late".into(),
        ..submit("claimed", 0)
    };
    api.submit(request).await.unwrap();
    let claim = GetNextTaskRequest {
        queue: "claimed".into(),
        override_timeout: 1,
        ..Default::default()
    };
    let claimed = api.claim(claim).await.unwrap().unwrap();
    let patient = api.submit(submit("patient", 3600)).await.unwrap();
    let expired = "lease expired: worker lost or not responding";
    for (before, state, error) in [(waiting, "dead", ""), (claimed, "submitted", expired)] {
        let after = wait_until("the timeout", async || {
            let task = api.get(&before.uuid).await.unwrap().unwrap();
            (task.current_state == state).then_some(task)
        })
        .await;
        let expected = Task {
            current_state: before.auto_target_state.clone(),
            auto_target_state: before.current_state.clone(),
            timeout: 0,
            expires_at: 0,
            update_time: after.update_time,
            failed_attempts: before.attempt,
            last_error: error.into(),
            is_lease_expired: (!error.is_empty()).then_some(true),
            ..before.clone()
        };
        assert_eq!(after, expected);
        assert!(after.update_time > before.update_time + SECOND);
    }
    assert_eq!(api.get(&patient.uuid).await.unwrap(), Some(patient));
}

#[tokio::test]
async fn off_means_only_when_asked() {
    let server = without_sweep().await;
    let mut api = server.api().await;
    let task = api.submit(submit("q", 1)).await.unwrap();
    tokio::time::sleep(std::time::Duration::from_millis(1500)).await;
    assert_eq!(api.get(&task.uuid).await.unwrap().as_ref(), Some(&task));
    assert_eq!(api.sweep_timeouts(0, "other").await.unwrap(), 0);
    assert_eq!(api.sweep_timeouts(0, "q").await.unwrap(), 1);
    assert_eq!(api.sweep_timeouts(0, "q").await.unwrap(), 0);
    let after = api.get(&task.uuid).await.unwrap().unwrap();
    assert_eq!((after.current_state.as_str(), after.timeout), ("dead", 0));
}

#[tokio::test]
async fn due_is_later_than_update_time_and_timeout() {
    let server = without_sweep().await;
    let mut api = server.api().await;
    let task = api.submit(submit("q", 100)).await.unwrap();
    let due = task.update_time + 100 * SECOND;
    assert_eq!(api.sweep_timeouts(due, "").await.unwrap(), 0);
    assert_eq!(api.get(&task.uuid).await.unwrap().as_ref(), Some(&task));
    assert_eq!(api.sweep_timeouts(due + 1, "").await.unwrap(), 1);
    let after = api.get(&task.uuid).await.unwrap().unwrap();
    // The request's `at_time` doesn't move the server's clock.
    assert!(after.update_time < due && after.update_time > task.update_time);
    let next = api.submit(submit("q", 0)).await.unwrap();
    assert!(next.submit_time < due);
}

#[tokio::test]
async fn one_queue_or_all() {
    let server = without_sweep().await;
    let mut api = server.api().await;
    for (queue, timeout) in [("a", 10), ("a", 20), ("b", 10), ("c", 0), ("c", i64::MAX)] {
        api.submit(submit(queue, timeout)).await.unwrap();
    }
    let now = api.submit(submit("d", 0)).await.unwrap().submit_time;
    assert_eq!(api.sweep_timeouts(now + 15 * SECOND, "a").await.unwrap(), 1);
    assert_eq!(api.sweep_timeouts(now + 15 * SECOND, "").await.unwrap(), 1);
    // A deadline that would overflow is never due.
    assert_eq!(api.sweep_timeouts(i64::MAX, "").await.unwrap(), 1);
    assert_eq!(api.sweep_timeouts(i64::MAX, "").await.unwrap(), 0);
    assert_eq!(
        api.state_counts("c").await.unwrap().state_counts,
        [("submitted".to_owned(), 2)].into()
    );
}

#[tokio::test]
async fn a_timed_out_task_keeps_its_place() {
    let server = without_sweep().await;
    let mut api = server.api().await;
    let first = api.submit(submit("q", 5)).await.unwrap();
    let second = api.submit(submit("q", 0)).await.unwrap();
    let claim = GetNextTaskRequest {
        queue: "q".into(),
        ..Default::default()
    };
    let claimed = api.claim(claim.clone()).await.unwrap().unwrap();
    assert_eq!(claimed.uuid, first.uuid);
    assert_eq!(
        api.sweep_timeouts(claimed.expires_at + 1, "q")
            .await
            .unwrap(),
        1
    );
    let again = api.claim(claim.clone()).await.unwrap().unwrap();
    assert_eq!(
        (&again.uuid, again.attempt, again.submit_time),
        (&first.uuid, 2, first.submit_time)
    );
    assert_eq!(api.claim(claim).await.unwrap().unwrap().uuid, second.uuid);
}

/// More tasks than one step of the clean-up handles.
#[tokio::test]
async fn thousands_at_once() {
    const TASKS: usize = 2500;
    let server = without_sweep().await;
    let api = server.api().await;
    let submits = (0..TASKS).map(|_| {
        let mut api = api.clone();
        async move { api.submit(submit("q", 1)).await.unwrap() }
    });
    let tasks = futures::future::join_all(submits).await;
    let last = tasks.iter().map(|task| task.expires_at).max().unwrap();
    let mut api = api;
    assert_eq!(
        api.sweep_timeouts(last + 1, "").await.unwrap(),
        TASKS as i64
    );
    let counts = api.state_counts("q").await.unwrap().state_counts;
    assert_eq!(counts, [("dead".to_owned(), TASKS as i64)].into());
}

#[tokio::test]
async fn the_default_timeout() {
    let server = Server::start_with(|setup| setup.arg("--default-timeout", "77")).await;
    let mut api = server.api().await;
    let timeouts = [(0, 77), (-1, 0), (5, 5)];
    for (asked, stored) in timeouts {
        assert_eq!(
            api.submit(submit("q", asked)).await.unwrap().timeout,
            stored
        );
    }
}

#[tokio::test]
async fn the_archive_forgets() {
    let (server, mut clock) =
        Server::start_with_clock(|setup| setup.arg("--archive-retention", "1h")).await;
    let mut api = server.api().await;
    let task = api.submit(submit("q", 0)).await.unwrap();
    let live = api.submit(submit("q", 0)).await.unwrap();
    let cancel = CancelTaskRequest {
        uuid: task.uuid.clone(),
        queue: "q".into(),
        current_state: "submitted".into(),
        attempt: 0,
        ..Default::default()
    };
    api.cancel(cancel).await.unwrap().unwrap();
    assert!(api.get(&task.uuid).await.unwrap().is_some());
    clock.advance_s(2 * 3600);
    wait_until("the archive to forget", async || {
        api.get(&task.uuid).await.unwrap().is_none().then_some(())
    })
    .await;
    assert_eq!(api.get(&live.uuid).await.unwrap(), Some(live));
}
