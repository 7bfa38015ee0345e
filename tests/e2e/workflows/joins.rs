//! Joins (tasks with dependencies) and runs (workflows of related tasks).

use bytes::Bytes;
use corndogs::proto::v1alpha1::*;
use tonic::Code;

use crate::common::{Api, Server, code, error_mentions, wait_until};
use crate::security::access::{Guarded, by, caller, role};
use crate::tasks::waiting::{MINUTE_MS, SOON, claim};

fn submit(queue: &str, after: &[&Task]) -> SubmitTaskRequest {
    SubmitTaskRequest {
        queue: queue.into(),
        keep_result: true,
        run: "r".into(),
        after: after.iter().map(|part| part.uuid.clone()).collect(),
        ..Default::default()
    }
}

fn done(task: &Task, result: &str) -> CompleteTaskRequest {
    CompleteTaskRequest {
        uuid: task.uuid.clone(),
        result: Some(Bytes::copy_from_slice(result.as_bytes())),
        ..Default::default()
    }
}

fn cancel_of(run: &str) -> CancelRunRequest {
    CancelRunRequest {
        run: run.into(),
        undo: false,
        ..Default::default()
    }
}

async fn run(api: &mut Api, wait_ms: i64) -> GetRunResponse {
    let run = "r".into();
    let request = GetRunRequest { run, wait_ms };
    api.client.get_run(request).await.unwrap().into_inner()
}

async fn parts(api: &mut Api, join: &Task, page_size: i32) -> Vec<(String, String)> {
    let (mut parts, mut page_token) = (Vec::new(), String::new());
    loop {
        let request = GetPartsRequest {
            uuid: join.uuid.clone(),
            page_size,
            page_token,
        };
        let page = api.client.get_parts(request).await.unwrap().into_inner();
        parts.extend(page.parts.into_iter().map(|part| {
            let result = part.result.unwrap_or_default();
            (part.uuid, String::from_utf8_lossy(&result).into_owned())
        }));
        page_token = page.next_page_token;
        if page_token.is_empty() {
            return parts;
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_join_runs_once_its_parts_are_over_whatever_is_killed() {
    let mut server = Server::start().await;
    let mut api = server.api().await;
    let tasks = (0..300).map(|_| submit("part", &[])).collect();
    let made = api.submit_tasks(tasks).await.unwrap();
    let join = submit("sum", &made.iter().collect::<Vec<_>>());
    let join = api.submit(join).await.unwrap();
    let held = join.join.unwrap();
    assert_eq!((held.parts, held.left, held.is_held_back), (300, 300, true));
    let waits = GetTaskRequest {
        uuid: join.uuid.clone(),
        explain: true,
        ..Default::default()
    };
    let found = api.client.get_task(waits).await.unwrap().into_inner();
    let waiting = found.waiting.unwrap();
    assert_eq!(waiting.parts_left, 300);
    assert_eq!(waiting.unfinished_parts[0], made[0].uuid);

    let (last, others) = made.split_last().unwrap();
    for (number, part) in others.iter().enumerate() {
        api.complete(done(part, &number.to_string())).await.unwrap();
        if number == 150 {
            server.kill();
            server = server.restart().await;
            api = server.api().await;
        }
    }
    assert!(api.claim(claim("sum", 0)).await.unwrap().is_none());
    let waiter = {
        let mut api = api.clone();
        tokio::spawn(async move { api.claim(claim("sum", MINUTE_MS)).await })
    };
    api.complete(done(last, "299")).await.unwrap();
    let claimed = tokio::time::timeout(SOON, waiter).await.unwrap().unwrap();
    assert_eq!(claimed.unwrap().unwrap().uuid, join.uuid);
    let expected = made.iter().zip(0..);
    let expected = expected.map(|(part, number)| (part.uuid.clone(), number.to_string()));
    assert_eq!(
        parts(&mut api, &join, 70).await,
        expected.collect::<Vec<_>>()
    );

    let mut waiting = api.clone();
    let waiter = tokio::spawn(async move { run(&mut waiting, MINUTE_MS).await });
    api.complete(done(&join, "all")).await.unwrap();
    let over = tokio::time::timeout(SOON, waiter).await.unwrap().unwrap();
    assert!(over.is_over && !over.is_canceled, "{over:?}");
    assert_eq!((over.submitted, over.completed), (301, 301));
    let way: Vec<&str> = over.slowest_way.iter().map(|task| &*task.uuid).collect();
    assert_eq!(way, [&last.uuid, &join.uuid]);
}

#[tokio::test]
async fn a_canceled_run_ends_with_all_that_comes_later() {
    let server = Server::start().await;
    let mut api = server.api().await;
    for _ in 0..3 {
        let tasks = (0..1000).map(|_| submit("many", &[])).collect();
        api.submit_tasks(tasks).await.unwrap();
    }
    let held = api.claim(claim("many", 0)).await.unwrap().unwrap();
    let cancel = cancel_of("r");
    let canceled = api.client.cancel_run(cancel).await.unwrap().into_inner();
    assert!(canceled.is_known);
    wait_until("all are canceled", async || {
        let run = run(&mut api, 0).await;
        (run.is_canceled && run.canceled == 3000 && run.is_over).then_some(())
    })
    .await;
    // Its worker has lost the task, and what it submits for the run ends, too.
    let late = api.complete(done(&held, "late")).await.unwrap();
    assert_eq!(late, None);
    let more = api.submit(submit("many", &[])).await.unwrap();
    let more = api.get(&more.uuid).await.unwrap().unwrap();
    assert_eq!(more.current_state, "canceled");
    assert!(more.last_error.contains("run"), "{}", more.last_error);
    let cancel = cancel_of("nobody's");
    let canceled = api.client.cancel_run(cancel).await.unwrap().into_inner();
    assert!(!canceled.is_known);
}

#[tokio::test]
async fn bad_names_are_refused_with_the_field() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let part = api.submit(submit("q", &[])).await.unwrap();
    let unknown = "0195a0a0-0000-7000-8000-000000000000";
    let bad: [(Code, &str, SubmitTaskRequest); 7] = [
        (
            Code::InvalidArgument,
            "after",
            SubmitTaskRequest {
                after: vec!["x".into()],
                ..Default::default()
            },
        ),
        (
            Code::NotFound,
            "after",
            SubmitTaskRequest {
                after: vec![unknown.into()],
                ..Default::default()
            },
        ),
        (
            Code::FailedPrecondition,
            "before",
            SubmitTaskRequest {
                before: vec![part.uuid.clone()],
                ..Default::default()
            },
        ),
        (
            Code::InvalidArgument,
            "if_part_fails",
            SubmitTaskRequest {
                if_part_fails: 9,
                ..submit("q", &[&part])
            },
        ),
        (
            Code::InvalidArgument,
            "unique_mode",
            SubmitTaskRequest {
                unique_key: "k".into(),
                unique_mode: 1,
                ..submit("q", &[&part])
            },
        ),
        (
            Code::InvalidArgument,
            "after",
            SubmitTaskRequest {
                after: vec![part.uuid.clone(); 10_001],
                ..Default::default()
            },
        ),
        (
            Code::InvalidArgument,
            "run",
            SubmitTaskRequest {
                run: "a\nb".into(),
                ..Default::default()
            },
        ),
    ];
    for (wanted, field, request) in bad {
        let refused = api.submit(request).await;
        assert_eq!(code(&refused), wanted, "{field}: {refused:?}");
        assert!(error_mentions(&refused.unwrap_err(), &[field]), "{field}");
    }
}

#[tokio::test]
async fn the_names_of_a_batch_count_together() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let part = api.submit(submit("q", &[])).await.unwrap();
    let tasks = vec![
        SubmitTaskRequest {
            after: vec![part.uuid; 6000],
            ..Default::default()
        };
        2
    ];
    let refused = api.submit_tasks(tasks).await.unwrap_err();
    assert!(error_mentions(&refused, &["after", "10000"]), "{refused}");
}

#[tokio::test]
async fn nobody_holds_back_or_reads_what_is_another_teams() {
    let team = |name: &str| {
        let may = format!("{}, {}", role("work", name), role("submit", name));
        caller(name, &may)
    };
    let guarded = Guarded::start(&(team("mail") + &team("bills"))).await;
    let mut client = guarded.server.api().await.client;
    let bill = client.submit_task(by("bills", submit("bills", &[]))).await;
    let bill = bill.unwrap().into_inner().task.unwrap();
    let join = client
        .submit_task(by("bills", submit("bills", &[&bill])))
        .await;
    let join = join.unwrap().into_inner().task.unwrap();
    let after = submit("mail", &[&bill]);
    let before = SubmitTaskRequest {
        before: vec![join.uuid.clone()],
        ..submit("mail", &[])
    };
    for request in [after, before] {
        let refused = client.submit_task(by("mail", request)).await;
        assert_eq!(refused.unwrap_err().code(), Code::PermissionDenied);
    }
    let uuid = join.uuid.clone();
    let request = GetPartsRequest {
        uuid,
        ..Default::default()
    };
    let refused = client.get_parts(by("mail", request)).await;
    assert_eq!(refused.unwrap_err().code(), Code::PermissionDenied);
    let cancel = cancel_of("r");
    let canceled = client.cancel_run(by("mail", cancel.clone())).await;
    let canceled = canceled.unwrap().into_inner();
    assert!(!canceled.is_known && canceled.others_left, "{canceled:?}");
    let run = GetRunRequest {
        run: "r".into(),
        wait_ms: 0,
    };
    let seen = client.get_run(by("mail", run)).await.unwrap().into_inner();
    assert_eq!(seen, GetRunResponse::default());
    client.cancel_run(by("bills", cancel)).await.unwrap();
}
