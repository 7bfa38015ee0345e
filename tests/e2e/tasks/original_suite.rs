//! The original's own tests (`test/` in TnLCommunity/corndogs, in Go), one function each, against a server with
//! `--as-original`.

use corndogs::proto::v1alpha1::*;

use crate::common::{Api, Server};

const SUBMITTED: &str = "testSubmitted";
const WORKING: &str = "testSubmitted-working";
const SECOND: i64 = 1_000_000_000;

fn submit(queue: &str, timeout: i64, priority: i64) -> SubmitTaskRequest {
    SubmitTaskRequest {
        queue: queue.into(),
        current_state: SUBMITTED.into(),
        auto_target_state: WORKING.into(),
        payload: "testPayload".into(),
        timeout,
        priority,
        ..Default::default()
    }
}

fn next(queue: &str, override_timeout: i64) -> GetNextTaskRequest {
    GetNextTaskRequest {
        queue: queue.into(),
        current_state: SUBMITTED.into(),
        override_timeout,
        ..Default::default()
    }
}

/// Submits a task and claims it.
async fn worked_on(api: &mut Api, queue: &str, timeout: i64, override_timeout: i64) -> Task {
    let submitted = api.submit(submit(queue, timeout, 0)).await.unwrap();
    assert_eq!(submitted.timeout, timeout.max(0));
    let task = api.claim(next(queue, override_timeout)).await.unwrap();
    let task = task.unwrap();
    assert_eq!(
        (&*task.current_state, &*task.auto_target_state),
        (WORKING, SUBMITTED)
    );
    task
}

/// Times out all tasks that are due within five seconds.
async fn clean_up(api: &mut Api, queue: &str) -> i64 {
    let now = api
        .submit(submit("clock", -1, 0))
        .await
        .unwrap()
        .submit_time;
    api.sweep_timeouts(now + 5 * SECOND, queue).await.unwrap()
}

async fn basic_flow(api: &mut Api) {
    let task = worked_on(api, "flow", -1, 0).await;
    let update = UpdateTaskRequest {
        uuid: task.uuid.clone(),
        queue: "flow".into(),
        current_state: WORKING.into(),
        auto_target_state: "testSubmitted-completing".into(),
        new_state: "testSubmitted-updated".into(),
        ..Default::default()
    };
    let updated = api.update(update.clone()).await.unwrap().unwrap();
    assert_eq!(updated.current_state, update.new_state);
    assert_eq!(updated.auto_target_state, update.auto_target_state);
    let again = GetNextTaskRequest {
        current_state: "testSubmitted-updated".into(),
        ..next("flow", 0)
    };
    let again = api.claim(again).await.unwrap().unwrap();
    assert_eq!(again.current_state, "testSubmitted-completing");
    // The request names another state.
    let complete = CompleteTaskRequest {
        uuid: again.uuid,
        queue: "flow".into(),
        current_state: "testSubmitted-updated-working".into(),
        ..Default::default()
    };
    let completed = api.complete(complete).await.unwrap().unwrap();
    assert_eq!(completed.current_state, "completed");
    assert!(completed.payload.is_empty());
}

async fn override_state(api: &mut Api) {
    api.submit(submit("override", -1, 0)).await.unwrap();
    let request = GetNextTaskRequest {
        override_current_state: "current".into(),
        override_auto_target_state: "target".into(),
        ..next("override", 0)
    };
    let task = api.claim(request).await.unwrap().unwrap();
    assert_eq!(
        (&*task.current_state, &*task.auto_target_state),
        ("current", "target")
    );
}

async fn state_by_id(api: &mut Api) {
    for _ in 0..3 {
        let task = api.submit(submit("id", -1, 0)).await.unwrap();
        assert_eq!(api.get(&task.uuid).await.unwrap(), Some(task));
    }
}

async fn state_by_id_archived(api: &mut Api) {
    let task = api.submit(submit("archived", -1, 0)).await.unwrap();
    let complete = CompleteTaskRequest {
        uuid: task.uuid.clone(),
        queue: task.queue,
        current_state: task.current_state,
        ..Default::default()
    };
    let completed = api.complete(complete).await.unwrap();
    assert_eq!(api.get(&task.uuid).await.unwrap(), completed);
}

async fn basic_timeout(api: &mut Api) {
    assert_eq!(worked_on(api, "timeout", 5, 0).await.timeout, 5);
    assert_eq!(clean_up(api, "timeout").await, 1);
    let again = api.claim(next("timeout", 0)).await.unwrap().unwrap();
    assert_eq!((again.timeout, &*again.current_state), (0, WORKING));
}

async fn no_timeout(api: &mut Api) {
    assert_eq!(worked_on(api, "none", -1, 0).await.timeout, 0);
    assert_eq!(clean_up(api, "none").await, 0);
    assert_eq!(api.claim(next("none", 0)).await.unwrap(), None);
}

/// A timeout that is overridden, removed by the override, and kept.
async fn override_timeout(api: &mut Api) {
    for (given, overridden, timeout) in [(-1, 5, 5), (5, -1, 0), (5, 0, 5)] {
        let queue = format!("override {given} {overridden}");
        let task = worked_on(api, &queue, given, overridden).await;
        assert_eq!(task.timeout, timeout);
        assert_eq!(clean_up(api, &queue).await, i64::from(timeout > 0));
    }
}

/// Cleans up one queue after the other, then all.
async fn timeout_of_queues(api: &mut Api) {
    for name in ["first", "second"] {
        worked_on(api, name, 5, 0).await;
    }
    for name in ["first", "second"] {
        assert_eq!(clean_up(api, name).await, 1);
    }
    for name in ["third", "fourth"] {
        worked_on(api, name, 5, 0).await;
    }
    assert!(clean_up(api, "").await >= 2);
}

/// The highest priority goes first, wherever it was submitted.
async fn priorities(api: &mut Api) {
    for (queue, others, first) in [("up", 0, 1), ("down", -1, 0)] {
        api.submit(submit(queue, 0, others)).await.unwrap();
        let best = api.submit(submit(queue, 0, first)).await.unwrap();
        api.submit(submit(queue, 0, others)).await.unwrap();
        let task = api.claim(next(queue, 0)).await.unwrap().unwrap();
        assert_eq!((task.uuid, task.priority), (best.uuid, first));
        let task = api.claim(next(queue, 0)).await.unwrap().unwrap();
        assert_eq!(task.priority, others);
    }
}

/// Priority up, down and not specified; no state is given.
async fn updated_priorities(api: &mut Api) {
    for (before, priority) in [(0, 1), (0, -1), (1, 0)] {
        let task = api.submit(submit("update", 0, before)).await.unwrap();
        let update = UpdateTaskRequest {
            uuid: task.uuid,
            queue: "update".into(),
            priority: Some(priority),
            ..Default::default()
        };
        let updated = api.update(update).await.unwrap().unwrap();
        assert_eq!(updated.priority, priority);
    }
}

/// All four kinds of counts.
async fn counts(api: &mut Api) {
    for queue in ["counts", "more counts"] {
        api.submit(submit(queue, -1, 0)).await.unwrap();
        worked_on(api, queue, -1, 0).await;
        let counts = api.state_counts(queue).await.unwrap();
        let states = [(SUBMITTED.to_owned(), 1), (WORKING.to_owned(), 1)];
        assert_eq!((counts.count, counts.state_counts), (2, states.into()));
        let (queues, total) = api.queues().await.unwrap();
        assert!(queues.contains(&queue.to_owned()) && total >= 2);
    }
    let request = GetQueueTaskCountsRequest {};
    let counts = api.client.get_queue_task_counts(request).await.unwrap();
    assert_eq!(counts.into_inner().queue_counts["counts"], 2);
    let request = GetQueueAndStateCountsRequest {};
    let counts = api
        .client
        .get_queue_and_state_counts(request)
        .await
        .unwrap();
    let counts = counts.into_inner().queue_and_state_counts;
    assert_eq!(counts["more counts"].state_counts[WORKING], 1);
}

#[tokio::test]
async fn its_own_tests_pass() {
    let server = Server::start_with(|setup| setup.arg("--as-original", "true")).await;
    let api = &mut server.api().await;
    basic_flow(api).await;
    override_state(api).await;
    state_by_id(api).await;
    state_by_id_archived(api).await;
    basic_timeout(api).await;
    no_timeout(api).await;
    override_timeout(api).await;
    timeout_of_queues(api).await;
    priorities(api).await;
    updated_priorities(api).await;
    counts(api).await;
}
