//! `GetTask`, `GetTaskHistory` and `ListTasks`.

use std::collections::BTreeSet;

use corndogs::proto::v1alpha1::*;
use tonic::Code;

use super::additions::{claim, complete, submit};
use crate::common::{Api, Server, error_mentions};

const UNKNOWN: &str = "0192f5e0-1234-7abc-8def-0123456789ab";

async fn get(api: &mut Api, uuid: &str) -> GetTaskResponse {
    let request = GetTaskRequest {
        uuid: uuid.into(),
        explain: true,
        ..Default::default()
    };
    api.client.get_task(request).await.unwrap().into_inner()
}

pub fn list(filter: TaskFilter) -> ListTasksRequest {
    ListTasksRequest {
        filter: Some(filter),
        ..Default::default()
    }
}

fn of_queue(queue: &str) -> TaskFilter {
    TaskFilter {
        queue: queue.into(),
        ..Default::default()
    }
}

/// For each transition: kind, old states, new states, worker, attempt.
fn steps(history: &GetTaskHistoryResponse) -> Vec<(&str, &str, &str, &str, i64)> {
    let transitions = history.transitions.iter();
    let steps = transitions.map(|one| {
        let (from, to) = (one.from_state.as_str(), one.to_state.as_str());
        (
            one.kind.as_str(),
            from,
            to,
            one.worker.as_str(),
            one.attempt,
        )
    });
    steps.collect()
}

#[tokio::test]
async fn a_task_is_answered_whole_with_where_it_stands() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let delayed = SubmitTaskRequest {
        not_before: i64::MAX,
        metadata: [("k".to_owned(), "v".to_owned())].into(),
        ..submit("later")
    };
    let delayed = api.submit(delayed).await.unwrap();
    let found = get(&mut api, &delayed.uuid).await;
    assert!(found.is_delayed && !found.is_archived && !found.is_in_flight);
    assert_eq!(found.task, Some(delayed));
    api.submit(submit("q")).await.unwrap();
    let task = api.claim(claim("w")).await.unwrap().unwrap();
    let found = get(&mut api, &task.uuid).await;
    assert!(!found.is_delayed && !found.is_archived && found.is_in_flight);
    assert_eq!(found.task.as_ref(), Some(&task));
    let ended = api.complete(complete(&task, 1)).await.unwrap();
    let found = get(&mut api, &task.uuid).await;
    assert!(!found.is_delayed && found.is_archived && !found.is_in_flight);
    assert_eq!(found.task, ended);
    assert_eq!(get(&mut api, UNKNOWN).await, GetTaskResponse::default());
    let request = GetTaskRequest {
        uuid: "x".into(),
        explain: false,
        ..Default::default()
    };
    let status = api.client.get_task(request).await.unwrap_err();
    assert!(status.code() == Code::InvalidArgument && error_mentions(&status, &["uuid"]));
}

#[tokio::test]
async fn a_history_tells_all_that_happened_and_survives_kills() {
    let mut server = Server::start_with(|setup| setup.arg("--timeout-sweep", "off")).await;
    let mut api = server.api().await;
    let request = SubmitTaskRequest {
        claim_timeout: 30,
        ..submit("q")
    };
    let task = api.submit(request).await.unwrap();
    let first = api.claim(claim("first")).await.unwrap().unwrap();
    api.sweep_timeouts(first.expires_at + 1, "q").await.unwrap();
    let second = api.claim(claim("second")).await.unwrap().unwrap();
    server.kill();
    let mut server = server.restart().await;
    let mut api = server.api().await;
    api.complete(complete(&second, 2)).await.unwrap().unwrap();
    let (new, busy) = ("submitted", "submitted-working");
    let expected = [
        ("submitted", "", new, "", 0),
        ("claimed", new, busy, "first", 1),
        ("timed_out", busy, new, "first", 1),
        ("claimed", new, busy, "second", 2),
        ("completed", busy, "completed", "second", 2),
    ];
    let history = api.task_history(&task.uuid).await.unwrap();
    assert_eq!(steps(&history), expected);
    assert_eq!(history.dropped, 0);
    let times: Vec<i64> = history.transitions.iter().map(|one| one.time).collect();
    assert!(times.is_sorted());
    assert_eq!((times[0], times[1]), (task.submit_time, first.update_time));
    server.kill();
    let server = server.restart().await;
    let mut api = server.api().await;
    assert_eq!(api.task_history(&task.uuid).await.unwrap(), history);
    let unknown = api.task_history(UNKNOWN).await.unwrap();
    assert_eq!(unknown, GetTaskHistoryResponse::default());
    assert_eq!(
        api.task_history("x").await.unwrap_err().code(),
        Code::InvalidArgument
    );
}

#[tokio::test]
async fn the_newest_transitions_are_told() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let task = api.submit(submit("q")).await.unwrap();
    for number in 1..=150 {
        let update = UpdateTaskRequest {
            uuid: task.uuid.clone(),
            queue: "q".into(),
            current_state: if number == 1 { "submitted" } else { "s" }.into(),
            new_state: "s".into(),
            priority: Some(number),
            ..Default::default()
        };
        assert!(api.update(update).await.unwrap().is_some());
        let history = api.task_history(&task.uuid).await.unwrap();
        let told = history.transitions.len() as i64;
        assert_eq!(
            (told, told + history.dropped),
            (100.min(number + 1), number + 1)
        );
    }
    let last = api.get(&task.uuid).await.unwrap().unwrap();
    let history = api.task_history(&task.uuid).await.unwrap();
    assert_eq!(history.transitions[99].time, last.update_time);
}

#[tokio::test]
async fn lists_come_in_pages_without_payloads() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let mut uuids = BTreeSet::new();
    for _ in 0..5 {
        let tasks = vec![submit("q"); 50];
        let tasks = api.submit_tasks(tasks).await.unwrap();
        uuids.extend(tasks.into_iter().map(|task| task.uuid));
    }
    api.submit(submit("other")).await.unwrap();
    let (listed, pages) = api.list(list(of_queue("q"))).await.unwrap();
    let found: Vec<String> = tasks(&listed).map(|task| task.uuid.clone()).collect();
    assert!(found.iter().eq(uuids.iter()));
    assert!(tasks(&listed).all(|task| task.payload.is_empty()));
    assert_eq!(pages, 3);
    let (listed, _) = api
        .list(ListTasksRequest {
            page_size: 7,
            with_payload: true,
            ..list(of_queue("q"))
        })
        .await
        .unwrap();
    assert!(tasks(&listed).all(|task| &task.payload[..] == b"p"));
    assert_eq!(listed.len(), 250);
    let newest_first = ListTasksRequest {
        newest_first: true,
        ..list(of_queue("q"))
    };
    let (listed, pages) = api.list(newest_first).await.unwrap();
    let found: Vec<String> = tasks(&listed).map(|task| task.uuid.clone()).collect();
    assert!(found.iter().eq(uuids.iter().rev()));
    assert_eq!(pages, 3);
    // Archived tasks have exchanged their states, but keep their order.
    for _ in 0..10 {
        let task = api.claim(claim("w")).await.unwrap().unwrap();
        api.complete(complete(&task, 0)).await.unwrap().unwrap();
    }
    let (listed, _) = api.list(list(of_queue("q"))).await.unwrap();
    assert_eq!(listed.len(), 240);
    let both = TaskFilter {
        or_archived: true,
        ..of_queue("q")
    };
    let (listed, _) = api.list(list(both)).await.unwrap();
    let found: Vec<String> = tasks(&listed).map(|task| task.uuid.clone()).collect();
    assert!(found.iter().eq(uuids.iter()));
    let archived = TaskFilter {
        is_archived: Some(true),
        worker: "w".into(),
        ..Default::default()
    };
    let (listed, _) = api.list(list(archived)).await.unwrap();
    assert_eq!(listed.iter().filter(|one| one.is_archived).count(), 10);
    assert_eq!(listed.len(), 10);
}

pub fn tasks(listed: &[ListedTask]) -> impl Iterator<Item = &Task> {
    listed.iter().filter_map(|listed| listed.task.as_ref())
}

/// A page with payloads is not larger than clients accept by default.
#[tokio::test]
async fn pages_are_bounded() {
    let server = Server::start().await;
    let mut api = server.api().await;
    for _ in 0..9 {
        let request = SubmitTaskRequest {
            payload: vec![7; 1 << 20].into(),
            ..submit("q")
        };
        api.submit(request).await.unwrap();
    }
    let request = ListTasksRequest {
        with_payload: true,
        ..list(of_queue("q"))
    };
    let mut client = api.client.clone().max_decoding_message_size(4 << 20);
    let page = client.list_tasks(request.clone()).await.unwrap();
    assert_eq!(page.get_ref().tasks.len(), 3);
    let (listed, pages) = api.list(request).await.unwrap();
    assert_eq!((listed.len(), pages), (9, 3));
    // A call looks at a limited number of tasks only once it has found something: an empty page would look like an empty queue.
    for _ in 0..11 {
        api.submit_tasks(vec![submit("q"); 1000]).await.unwrap();
    }
    api.submit(submit("late")).await.unwrap();
    let (listed, pages) = api.list(list(of_queue("late"))).await.unwrap();
    assert_eq!((listed.len(), pages), (1, 1));
}

/// A task that exists all the time is listed once, while it and others change.
#[tokio::test]
#[ignore = "slow"]
async fn a_list_is_stable_under_change() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let mut uuids = BTreeSet::new();
    for _ in 0..3 {
        let tasks = api.submit_tasks(vec![submit("q"); 40]).await.unwrap();
        uuids.extend(tasks.into_iter().map(|task| task.uuid));
    }
    let mut other = server.api().await;
    let moving = tokio::spawn(async move {
        while let Some(task) = other.claim(claim("w")).await.unwrap() {
            other.complete(complete(&task, 0)).await.unwrap().unwrap();
            other.submit(submit("new")).await.unwrap();
        }
    });
    let mut rounds = 0;
    while !moving.is_finished() || rounds < 3 {
        let request = ListTasksRequest {
            page_size: 13,
            ..list(TaskFilter {
                or_archived: true,
                ..of_queue("q")
            })
        };
        let (listed, _) = api.list(request).await.unwrap();
        let found: Vec<String> = tasks(&listed).map(|task| task.uuid.clone()).collect();
        assert!(found.iter().eq(uuids.iter()), "round {rounds}");
        rounds += 1;
    }
    moving.await.unwrap();
}

#[tokio::test]
async fn bad_lists_are_refused() {
    let server = Server::start().await;
    let mut api = server.api().await;
    api.submit_tasks(vec![submit("q"); 3]).await.unwrap();
    let first = ListTasksRequest {
        page_size: 1,
        ..list(of_queue("q"))
    };
    let page = api.client.list_tasks(first.clone()).await.unwrap();
    let page_token = page.into_inner().next_page_token;
    let page = |page_size, page_token: &str, filter| ListTasksRequest {
        page_size,
        page_token: page_token.into(),
        ..list(filter)
    };
    let newest_first = ListTasksRequest {
        newest_first: true,
        ..page(1, &page_token, of_queue("q"))
    };
    let worker = TaskFilter {
        worker: "w".repeat(256),
        ..Default::default()
    };
    let time = TaskFilter {
        updated_from: -1,
        ..Default::default()
    };
    let both = TaskFilter {
        is_archived: Some(true),
        or_archived: true,
        ..Default::default()
    };
    let bad = [
        ("page_size", page(-1, "", of_queue("q"))),
        ("page_size", page(1001, "", of_queue("q"))),
        ("page_token", page(1, "x", of_queue("q"))),
        ("page_token", page(1, &page_token, of_queue("r"))),
        ("page_token", newest_first),
        ("filter.queue", list(of_queue("a\nb"))),
        ("filter.worker", list(worker)),
        ("filter.updated_from", list(time)),
        ("filter.is_archived", list(both)),
    ];
    for (field, request) in bad {
        let status = api.client.list_tasks(request).await.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument, "{field}: {status}");
        assert!(error_mentions(&status, &[field]), "{status}");
    }
    // The page size may change between pages.
    let rest = ListTasksRequest {
        page_token,
        page_size: 0,
        ..first
    };
    let rest = api.client.list_tasks(rest).await.unwrap().into_inner();
    assert_eq!((rest.tasks.len(), rest.next_page_token.as_str()), (2, ""));
}

#[tokio::test]
async fn it_is_told_why_a_task_waits() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let submit = |priority: i64, not_before: i64| SubmitTaskRequest {
        queue: "q".into(),
        priority,
        not_before,
        ..Default::default()
    };
    let first = api.submit(submit(1, 0)).await.unwrap();
    let second = api.submit(submit(0, 0)).await.unwrap();
    let later = i64::MAX / 2;
    let delayed = api.submit(submit(0, later)).await.unwrap();
    let waiting = async |api: &mut Api, task: &Task| get(api, &task.uuid).await.waiting.unwrap();
    let why = waiting(&mut api, &second).await;
    assert_eq!(
        (why.ahead, why.ahead_by_priority, why.claims_in_last_hour),
        (1, 1, 0)
    );
    assert_eq!(waiting(&mut api, &delayed).await.delayed_until, later);
    let limit = SetQueueRequest {
        queue: "q".into(),
        max_in_flight: Some(1),
        ..Default::default()
    };
    api.client.set_queue(limit).await.unwrap();
    assert!(waiting(&mut api, &second).await.limits.is_empty());
    let claim = || GetNextTaskRequest {
        queue: "q".into(),
        ..Default::default()
    };
    let held = api.claim(claim()).await.unwrap().unwrap();
    assert_eq!(held.uuid, first.uuid);
    assert_eq!(get(&mut api, &first.uuid).await.waiting, None);
    let why = waiting(&mut api, &second).await;
    assert_eq!((why.ahead, why.claims_in_last_hour), (0, 1));
    assert_eq!(why.limits, ["max_in_flight"]);

    // With that taken away, the next claim gets it. A failure is told for its attempt, and what came before and after.
    let next_task = Some(SubmitTaskRequest {
        queue_retry_backoff: Some(false),
        ..submit(9, 0)
    });
    let complete = CompleteTaskRequest {
        uuid: first.uuid.clone(),
        next_task,
        ..Default::default()
    };
    let next = api.client.complete_task(complete).await.unwrap();
    let next = next.into_inner().next_task.unwrap();
    assert_eq!(get(&mut api, &first.uuid).await.next_uuid, next.uuid);
    assert_eq!(get(&mut api, &next.uuid).await.previous_uuid, first.uuid);
    assert_eq!(waiting(&mut api, &second).await.ahead, 1);
    for message in ["no route", "busy"] {
        let held = api.claim(claim()).await.unwrap().unwrap();
        assert_eq!(held.uuid, next.uuid);
        let fail = FailTaskRequest {
            uuid: held.uuid,
            message: message.into(),
            ..Default::default()
        };
        api.client.fail_task(fail).await.unwrap();
    }
    let request = GetTaskHistoryRequest { uuid: next.uuid };
    let history = api.client.get_task_history(request).await.unwrap();
    let history = history.into_inner().transitions;
    let errors = history.iter().filter(|one| one.kind == "failed");
    let errors: Vec<(i64, &str)> = errors.map(|one| (one.attempt, &*one.error)).collect();
    assert_eq!(errors, [(1, "no route"), (2, "busy")]);
}
