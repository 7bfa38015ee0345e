//! Capabilities, reasons, releases and retry fallbacks. The engine's scripts test the rules behind them.

use corndogs::proto::v1alpha1::work_act::Act;
use corndogs::proto::v1alpha1::*;
use serde_json::{Value, json};
use tonic::{Request, Status};

use crate::common::worker_stream::{Worker, complete_by_attempt, credit, hello};
use crate::common::{Api, Server, http_call, wait_until};

const CAPABILITIES: [&str; 17] = [
    "reasons",
    "further_tasks",
    "steps",
    "release",
    "retry_fallback",
    "queue_weights",
    "step_recovery",
    "handler_reports",
    "finish_attempt",
    "strict_order",
    "step_order",
    "abandoned_handlers",
    "strict_cancel",
    "claim_next",
    "stages",
    "overruns",
    "ordered_queues",
];

fn submit() -> SubmitTaskRequest {
    SubmitTaskRequest {
        queue: "q".into(),
        ..Default::default()
    }
}

fn release(task: &Task) -> ReleaseTaskRequest {
    ReleaseTaskRequest {
        uuid: task.uuid.clone(),
        attempt: task.attempt,
        ..Default::default()
    }
}

fn fail(task: &Task) -> FailTaskRequest {
    FailTaskRequest {
        uuid: task.uuid.clone(),
        attempt: task.attempt,
        fallback_backoff: Some(RetryBackoff::default()),
        ..Default::default()
    }
}

fn reason(status: &Status) -> &str {
    status
        .metadata()
        .get("corndogs-reason")
        .unwrap()
        .to_str()
        .unwrap()
}

async fn call(server: &Server, method: &str, request: Value) -> Value {
    http_call(server.grpc, method, "", &request.to_string())
        .await
        .1
}

async fn worker_with_tasks(api: &mut Api, count: usize) -> Worker {
    api.submit_tasks(vec![submit(); count]).await.unwrap();
    let mut worker = Worker::open(api, hello("session", &[])).await;
    worker.send(credit(count as i64)).await;
    worker
        .receive_until("tasks", |worker| worker.tasks.len() == count)
        .await;
    worker
}

#[tokio::test]
async fn capabilities_come_with_tasks_and_after_changes() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let mut worker = worker_with_tasks(&mut api, 2).await;
    let tasks = worker.tasks.clone();
    worker.complete(&tasks[0]).await;
    call(
        &server,
        "SetQueue",
        json!({"queue": "q", "orderBy": ["account"]}),
    )
    .await;
    worker
        .send_operations(vec![Some(Act::Release(release(&tasks[1])))])
        .await;
    assert_eq!(
        worker.capabilities,
        [&CAPABILITIES[..16], &CAPABILITIES[..]]
    );

    let claim = json!({"next": {"queue": "q", "waitMs": 30_000}, "maxTasks": 1});
    assert_eq!(
        call(&server, "GetNextTasks", claim).await["capabilities"],
        json!(CAPABILITIES)
    );
}

#[tokio::test]
async fn fail_and_release_return_the_state_despite_invalid_usage() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let mut worker = worker_with_tasks(&mut api, 3).await;
    let tasks = worker.tasks.clone();
    let used = || [("tokens".to_owned(), -1)].into();
    let operations = [
        Act::Fail(FailTaskRequest {
            pause_limits: vec!["\n".into()],
            ..fail(&tasks[0])
        }),
        Act::Fail(FailTaskRequest {
            used: used(),
            fallback_max_attempts: 1,
            ..fail(&tasks[1])
        }),
        Act::Release(ReleaseTaskRequest {
            used: used(),
            has_begun: true,
            ..release(&tasks[2])
        }),
    ];
    let responses = worker.send_operations(operations.map(Some).into()).await;
    for (response, state) in responses.iter().zip(["submitted", "dead", "submitted"]) {
        assert_eq!(
            (&*response.state, response.warnings.len()),
            (state, 1),
            "{response:?}"
        );
    }
    assert_eq!(worker.lost, []);
    let failed = api.get(&tasks[0].uuid).await.unwrap().unwrap();
    assert_eq!(failed.not_before - failed.update_time, 1_000_000_000);
}

#[tokio::test]
async fn drain_releases_undelivered_tasks() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let task = worker_with_tasks(&mut api, 1).await.tasks.remove(0);
    let _worker = Worker::open(
        &api,
        WorkRequest {
            drain: true,
            ..hello("session", &[])
        },
    )
    .await;
    wait_until("the release", async || {
        let history = call(&server, "GetTaskHistory", json!({"uuid": task.uuid})).await;
        history.to_string().contains("released").then_some(())
    })
    .await;
}

#[tokio::test]
async fn rate_limited_queue_is_not_prefetched() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let set_rate_limit = async |limit: Value| {
        let request = json!({"queue": "q", "rateLimit": limit});
        let response = call(&server, "SetQueue", request).await;
        assert!(response.get("code").is_none(), "{response}");
    };
    set_rate_limit(json!({"amount": 100, "per": 60})).await;
    api.submit_tasks(vec![submit(); 10]).await.unwrap();
    let mut headers = Request::new(());
    headers.metadata_mut().insert("corndogs-prefetch", 5.into());
    let first = WorkRequest {
        credit: 7,
        ..hello("session", &[])
    };
    let mut worker = Worker::open_with_metadata(&api, headers, first)
        .await
        .unwrap();
    worker
        .receive_until("a task for each slot", |worker| worker.tasks.len() >= 2)
        .await;
    worker.complete(&worker.tasks[0].clone()).await;
    assert_eq!(worker.tasks.len(), 2);

    set_rate_limit(json!({})).await;
    worker.send(credit(8)).await;
    worker
        .receive_until("prefetched tasks", |worker| worker.tasks.len() == 8)
        .await;
}

#[tokio::test]
async fn claims_of_one_stream_share_log_entries_during_a_backlog() {
    let server = Server::start().await;
    let mut api = server.api().await;
    for _ in 0..4 {
        api.submit_tasks(vec![submit(); 1000]).await.unwrap();
    }
    let mut tasks = worker_with_tasks(&mut api, 500).await.tasks;
    // A claim takes at most 100 tasks, and gives them the time of its entry.
    tasks.dedup_by_key(|task| task.update_time);
    assert!(tasks.len() < 5, "{} entries", tasks.len());
}

#[tokio::test]
async fn automatic_prefetch_redelivers_without_credit() {
    let server = Server::start().await;
    let mut api = server.api().await;
    worker_with_tasks(&mut api, 3).await;
    let mut headers = Request::new(());
    for (name, value) in [
        ("corndogs-prefetch", "auto"),
        ("corndogs-reports", "handlers"),
    ] {
        headers.metadata_mut().insert(name, value.parse().unwrap());
    }
    let mut worker = Worker::open_with_metadata(&api, headers, hello("session", &[]))
        .await
        .unwrap();
    worker
        .receive_until("the tasks", |worker| worker.tasks.len() == 3)
        .await;
    assert!(worker.tasks.iter().all(|task| task.attempt == 1));
}

#[tokio::test]
async fn grpc_rejections_have_reasons() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let mut worker = worker_with_tasks(&mut api, 1).await;
    let task = worker.tasks.remove(0);
    let stale = Task {
        attempt: 7,
        ..task.clone()
    };
    assert_eq!(worker.complete(&stale).await.reason, "lease_lost");
    let batch = api.complete_tasks(vec![complete_by_attempt(&stale)]).await;
    assert_eq!(batch.unwrap()[0].reason, "lease_lost");
    let lost = api.client.release_task(release(&stale)).await.unwrap_err();
    assert_eq!(reason(&lost), "lease_lost");
    worker.complete(&task).await;
    assert_eq!(worker.complete(&stale).await.reason, "task_not_found");

    // The default reason, in headers and in trailers.
    assert_eq!(reason(&api.get("x").await.unwrap_err()), "invalid_argument");
    worker.send(credit(-1)).await;
    assert_eq!(reason(&worker.wait_for_end().await), "invalid_argument");

    let large = SubmitTaskRequest {
        payload: vec![0; 17 << 20].into(),
        ..submit()
    };
    assert_eq!(
        reason(&api.submit(large).await.unwrap_err()),
        "message_too_large"
    );
}

#[tokio::test]
async fn json_rejections_have_reasons() {
    let server = Server::start().await;
    call(&server, "SetQueue", json!({"queue": "q", "maxWaiting": 1})).await;
    let task = server.api().await.submit(submit()).await.unwrap();
    for (request, reason) in [
        (json!({"queue": "q"}), "queue_full"),
        (json!({"uuid": task.uuid}), "uuid_taken"),
        (json!({"retryBackoff": {"first": 1}}), "unknown_field"),
        (json!({"priority": "high"}), "invalid_argument"),
    ] {
        assert_eq!(call(&server, "SubmitTask", request).await["reason"], reason);
    }
    let each = call(
        &server,
        "SubmitEach",
        json!({"submits": [{"task": {"queue": "q"}}]}),
    )
    .await;
    assert_eq!(each["results"][0]["reason"], "queue_full");
}
