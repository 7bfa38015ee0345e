//! A client submits a task and retrieves its result.

use std::process::{Command, Output};
use std::time::Duration;

use bytes::Bytes;
use corndogs::proto::v1alpha1::*;
use futures::future::join_all;
use tokio::task::JoinHandle;
use tonic::{Code, Status};

use crate::common::{Api, Server, binary, metric, wait_until};
use crate::tasks::waiting::{MINUTE_MS, SOON, claim};

fn asked(queue: &str) -> SubmitTaskRequest {
    SubmitTaskRequest {
        queue: queue.into(),
        keep_result: true,
        ..Default::default()
    }
}

fn wait(api: &Api, uuid: &str) -> JoinHandle<Result<GetTaskResponse, Status>> {
    let (mut api, uuid) = (api.clone(), uuid.to_owned());
    tokio::spawn(async move {
        let request = GetTaskRequest {
            uuid,
            wait_ms: MINUTE_MS,
            ..Default::default()
        };
        let answer = api.client.get_task(request).await;
        answer.map(tonic::Response::into_inner)
    })
}

fn done(task: &Task, result: &str) -> CompleteTaskRequest {
    CompleteTaskRequest {
        uuid: task.uuid.clone(),
        attempt: task.attempt,
        result: Some(Bytes::copy_from_slice(result.as_bytes())),
        ..Default::default()
    }
}

async fn answer(waiter: JoinHandle<Result<GetTaskResponse, Status>>) -> GetTaskResponse {
    let answer = tokio::time::timeout(SOON, waiter).await;
    answer.expect("no answer").unwrap().unwrap()
}

#[tokio::test]
async fn whoever_waits_is_answered_as_soon_as_the_task_is_over() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let task = api.submit(asked("q")).await.unwrap();
    let waiters: Vec<_> = (0..50).map(|_| wait(&api, &task.uuid)).collect();
    let held = api.claim(claim("q", 0)).await.unwrap().unwrap();
    api.complete(done(&held, "42")).await.unwrap();
    for found in join_all(waiters.into_iter().map(answer)).await {
        assert_eq!(found.result.as_deref(), Some(&b"42"[..]));
        assert!(found.is_archived);
    }
    // Another process only has the uuid, and comes later. A second completion changes nothing.
    api.complete(done(&held, "43")).await.unwrap();
    assert_eq!(
        answer(wait(&api, &task.uuid)).await.result.as_deref(),
        Some(&b"42"[..])
    );

    // A task that nobody wants to hear of, and one whose result is too long, are done all the same.
    let silent = api
        .submit(SubmitTaskRequest {
            keep_result: false,
            ..asked("q")
        })
        .await
        .unwrap();
    let held = api.claim(claim("q", 0)).await.unwrap().unwrap();
    api.complete(done(&held, "x")).await.unwrap();
    assert_eq!(answer(wait(&api, &silent.uuid)).await.result, None);
    let long = api.submit(asked("q")).await.unwrap();
    let held = api.claim(claim("q", 0)).await.unwrap().unwrap();
    api.complete(done(&held, &"x".repeat(65_537)))
        .await
        .unwrap();
    let found = answer(wait(&api, &long.uuid)).await;
    assert_eq!(found.result, None);
    assert!(
        found.result_missing.contains("65"),
        "{}",
        found.result_missing
    );
}

#[tokio::test]
async fn a_dead_task_is_an_answer_too() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let task = SubmitTaskRequest {
        max_attempts: 1,
        ..asked("q")
    };
    let task = api.submit(task).await.unwrap();
    let waiter = wait(&api, &task.uuid);
    let held = api.claim(claim("q", 0)).await.unwrap().unwrap();
    let failed = FailTaskRequest {
        uuid: held.uuid.clone(),
        attempt: held.attempt,
        message: "no such customer".into(),
        ..Default::default()
    };
    api.fail(failed).await.unwrap();
    let found = answer(waiter).await.task.unwrap();
    assert_eq!(
        (&*found.current_state, &*found.last_error),
        ("dead", "no such customer")
    );
}

#[tokio::test]
async fn results_survive_a_kill() {
    let mut server = Server::start().await;
    let mut api = server.api().await;
    let task = api.submit(asked("q")).await.unwrap();
    let held = api.claim(claim("q", 0)).await.unwrap().unwrap();
    api.complete(done(&held, "kept")).await.unwrap();
    server.kill();
    let server = server.restart().await;
    let found = answer(wait(&server.api().await, &task.uuid)).await;
    assert_eq!(found.result.as_deref(), Some(&b"kept"[..]));
}

#[tokio::test]
async fn a_task_that_nobody_starts_in_time_expires() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let task = SubmitTaskRequest {
        expires_in: 1,
        ..asked("q")
    };
    let task = api.submit(task).await.unwrap();
    let found = answer(wait(&api, &task.uuid)).await;
    assert_eq!(found.task.unwrap().current_state, "expired");
    assert_eq!(
        metric(server.http, "corndogs_expired_tasks_total").await,
        1.0
    );
    assert_eq!(api.claim(claim("q", 0)).await.unwrap(), None);
}

#[tokio::test]
async fn the_newest_submit_counts() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let sync = |payload: &str| SubmitTaskRequest {
        unique_key: "customer-7".into(),
        payload: payload.to_owned().into(),
        unique_mode: UniqueMode::Replace.into(),
        ..asked("sync")
    };
    let first = api.submit(sync("1")).await.unwrap();
    assert_eq!(api.submit(sync("2")).await.unwrap().uuid, first.uuid);
    let held = api.claim(claim("sync", 0)).await.unwrap().unwrap();
    assert_eq!(held.payload, "2");
    let next = api.submit(sync("3")).await.unwrap();
    assert_ne!(next.uuid, first.uuid);
    assert_eq!(next.unique_key, "customer-7");
    assert_eq!(api.claim(claim("sync", 0)).await.unwrap(), None);
    let request = GetTaskRequest {
        uuid: next.uuid.clone(),
        explain: true,
        ..Default::default()
    };
    let found = api.client.get_task(request).await.unwrap().into_inner();
    assert_eq!(found.waiting.unwrap().behind_uuid, first.uuid);
    api.complete(done(&held, "")).await.unwrap();
    assert_eq!(
        api.claim(claim("sync", 0)).await.unwrap().unwrap().payload,
        "3"
    );

    let bad = SubmitTaskRequest {
        unique_key: String::new(),
        ..sync("4")
    };
    let refused = api.submit(bad).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
    assert!(refused.message().contains("unique_mode"), "{refused}");
}

async fn corndogs(server: &Server, args: &[&str]) -> Output {
    let mut command = Command::new(binary());
    command
        .args(args)
        .args(["-a", &server.grpc.to_string()])
        .env_clear();
    tokio::task::spawn_blocking(move || command.output().unwrap())
        .await
        .unwrap()
}

#[tokio::test]
#[ignore = "slow"]
async fn a_command_waits_and_says_how_far_it_is() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let asking = corndogs(
        &server,
        &["submit-task", "-q", "q", "--payload", "2+2", "--wait", "1m"],
    );
    let working = async {
        let held = api.claim(claim("q", MINUTE_MS)).await.unwrap().unwrap();
        let said = corndogs(
            &server,
            &["task", "extend", &held.uuid, "--progress", "3/10 pages"],
        )
        .await;
        assert!(said.status.success(), "{said:?}");
        tokio::time::sleep(Duration::from_secs(6)).await;
        api.complete(done(&held, "4")).await.unwrap();
    };
    let (asked, ()) = tokio::join!(asking, working);
    assert!(asked.status.success(), "{asked:?}");
    assert_eq!(asked.stdout, b"4\n");
    let said = String::from_utf8(asked.stderr).unwrap();
    assert!(said.contains("3 of 10, pages"), "{said}");
}

#[tokio::test]
async fn a_waiter_that_is_gone_costs_nothing() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let task = api.submit(asked("q")).await.unwrap();
    let waiters: Vec<_> = (0..20).map(|_| wait(&api, &task.uuid)).collect();
    let waiting = async |number: f64| {
        wait_until("the waiters are counted", async || {
            let found = metric(server.http, "corndogs_waiting_asks").await;
            (found == number).then_some(())
        })
        .await;
    };
    waiting(20.0).await;
    for waiter in waiters {
        waiter.abort();
    }
    waiting(0.0).await;
}
