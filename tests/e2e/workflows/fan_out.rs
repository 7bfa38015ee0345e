//! Fan-out: a completion submits many tasks atomically, in the same step.

use corndogs::proto::v1alpha1::work_act::Act;
use corndogs::proto::v1alpha1::*;
use serde_json::json;
use tonic::Code;

use crate::common::worker_stream::{Worker, complete_by_attempt, credit, hello};
use crate::common::{Api, Server, code, error_mentions, http_call, with_idempotency_key};
use crate::security::access::{Guarded, by, caller, role};
use crate::tasks::client_uuids::uuid;

fn submit(queue: &str, number: u128) -> SubmitTaskRequest {
    SubmitTaskRequest {
        queue: queue.into(),
        uuid: uuid(number),
        ..Default::default()
    }
}

/// Parts with the first uuids, and a join of them.
fn fan_out(held: &Task, queue: &str, parts: u128) -> CompleteTaskRequest {
    let further_tasks: Vec<_> = (1..=parts).map(|part| submit(queue, part)).collect();
    let join = SubmitTaskRequest {
        after: further_tasks.iter().map(|part| part.uuid.clone()).collect(),
        ..submit("joins", 0)
    };
    CompleteTaskRequest {
        next_task: Some(join),
        further_tasks,
        ..complete_by_attempt(held)
    }
}

fn claim(queue: &str) -> GetNextTaskRequest {
    GetNextTaskRequest {
        queue: queue.into(),
        ..Default::default()
    }
}

/// A claimed task.
async fn held(api: &mut Api) -> Task {
    let task = SubmitTaskRequest {
        queue: "q".into(),
        run: "r".into(),
        ..Default::default()
    };
    api.submit(task).await.unwrap();
    api.claim(claim("q")).await.unwrap().unwrap()
}

async fn limit(api: &mut Api, queue: &str, max_waiting: i64) {
    let settings = SetQueueRequest {
        queue: queue.into(),
        max_waiting: Some(max_waiting),
        ..Default::default()
    };
    api.client.set_queue(settings).await.unwrap();
}

#[tokio::test]
async fn parts_and_join_come_with_the_completion() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let task = held(&mut api).await;
    let request = fan_out(&task, "parts", 999);
    let answer = api
        .client
        .complete_task(with_idempotency_key("k", request.clone()))
        .await;
    let answer = answer.unwrap().into_inner();
    let join = answer.next_task.clone().unwrap();
    assert_eq!((&*join.uuid, &*join.run), (&*uuid(0), "r"));
    assert_eq!(join.join.unwrap().left, 999);
    // Retries, with the key and without, get the same answer and submit nothing.
    let again = api
        .client
        .complete_task(with_idempotency_key("k", request.clone()))
        .await;
    assert_eq!(again.unwrap().into_inner(), answer);
    let again = api.complete_with_next(request).await.unwrap();
    assert_eq!(again, (answer.task, answer.next_task));
    assert_eq!(api.queues().await.unwrap().1, 1000);

    let part = GetTaskRequest {
        uuid: uuid(999),
        ..Default::default()
    };
    let part = api.client.get_task(part).await.unwrap().into_inner();
    assert_eq!(part.previous_uuid, task.uuid);
    assert_eq!(part.task.unwrap().run, "r");
    let parts = api.claim_tasks(claim("parts"), 1000).await.unwrap();
    assert_eq!(parts.len(), 999);
    assert_eq!(api.claim(claim("joins")).await.unwrap(), None);
    let ends = parts.iter().map(complete_by_attempt).collect();
    api.complete_tasks(ends).await.unwrap();
    let join = api.claim(claim("joins")).await.unwrap().unwrap();
    assert_eq!(join.uuid, uuid(0));
}

#[tokio::test]
async fn without_room_the_task_is_still_held() {
    let server = Server::start().await;
    let mut api = server.api().await;
    limit(&mut api, "parts", 2).await;
    let first = api.submit(submit("parts", 9)).await.unwrap();
    let task = held(&mut api).await;
    let full = api.complete(fan_out(&task, "parts", 2)).await;
    assert_eq!(code(&full), Code::ResourceExhausted);
    let never = api.complete(fan_out(&task, "parts", 3)).await.unwrap_err();
    assert_eq!(never.code(), Code::InvalidArgument);
    assert!(
        error_mentions(&never, &["\"parts\"", "3 tasks", "max_waiting is 2"]),
        "{never}"
    );
    assert_eq!(api.get(&task.uuid).await.unwrap(), Some(task.clone()));
    assert_eq!(api.get(&uuid(1)).await.unwrap(), None);

    api.complete(complete_by_attempt(&first)).await.unwrap();
    let (done, join) = api
        .complete_with_next(fan_out(&task, "parts", 2))
        .await
        .unwrap();
    assert!(done.is_some() && join.is_some());
}

#[tokio::test]
async fn what_is_too_much_is_refused_before_anything_is_done() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let task = held(&mut api).await;
    let many = fan_out(&task, "parts", 1000);
    let mut invalid = fan_out(&task, "parts", 3);
    invalid.further_tasks[1].queue = "a\nb".into();
    let mut no_part = fan_out(&task, "parts", 3);
    no_part.further_tasks.pop();
    for (request, expected, words) in [
        (many, Code::InvalidArgument, "further_tasks: at most 999"),
        (invalid, Code::InvalidArgument, "further_tasks[1].queue"),
        (no_part, Code::NotFound, "does not exist"),
    ] {
        let status = api.complete(request).await.unwrap_err();
        assert_eq!(status.code(), expected);
        assert!(error_mentions(&status, &[words]), "{status}");
    }
    let batch = vec![fan_out(&task, "parts", 1)];
    let status = api.complete_tasks(batch).await.unwrap_err();
    assert!(
        error_mentions(&status, &["tasks[0].further_tasks", "CompleteTask"]),
        "{status}"
    );
    assert_eq!(api.get(&task.uuid).await.unwrap(), Some(task));
    assert_eq!(api.queues().await.unwrap().1, 1);
}

#[tokio::test]
async fn over_http_and_over_a_stream() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let task = held(&mut api).await;
    let request = json!({
        "uuid": task.uuid,
        "furtherTasks": [{"queue": "parts", "uuid": uuid(1)}, {"queue": "parts"}],
        "next_task": {"queue": "joins", "after": [uuid(1)]},
    });
    let (status, answer) = http_call(server.http, "CompleteTask", "", &request.to_string()).await;
    assert_eq!(
        (status, &answer["nextTask"]["queue"]),
        (200, &json!("joins"))
    );
    assert_eq!(api.queue_counts().await.unwrap().0["parts"], 2);

    api.submit(submit("q", 5)).await.unwrap();
    let mut worker = Worker::open(&api, hello("s", &[])).await;
    worker.send(credit(1)).await;
    worker
        .receive_until("a task", |worker| !worker.tasks.is_empty())
        .await;
    assert!(worker.takes_further_tasks);
    let act = Act::Complete(CompleteTaskRequest {
        further_tasks: vec![submit("parts", 6), submit("parts", 7)],
        ..complete_by_attempt(&worker.tasks[0])
    });
    let answers = worker.send_operations(vec![Some(act)]).await;
    assert_eq!((answers[0].code, &answers[0].uuid), (0, &uuid(7)));
    assert_eq!(api.queue_counts().await.unwrap().0["parts"], 4);
}

#[tokio::test]
async fn each_task_needs_the_role_on_its_queue() {
    let may = [
        role("work", "q"),
        role("submit", "q"),
        role("submit", "joins"),
    ]
    .join(", ");
    let rules = caller("team", &may) + &caller("ops", &role("admin", "*"));
    let guarded = Guarded::start(&rules).await;
    let mut client = guarded.server.api().await.client;
    client
        .submit_task(by("team", submit("q", 9)))
        .await
        .unwrap();
    let task = client.get_next_task(by("team", claim("q"))).await.unwrap();
    let task = task.into_inner().task.unwrap();
    let refused = client
        .complete_task(by("team", fan_out(&task, "other", 2)))
        .await;
    let status = refused.unwrap_err();
    assert_eq!(status.code(), Code::PermissionDenied);
    assert!(
        error_mentions(&status, &["role submit", "\"other\""]),
        "{status}"
    );
    // Its join may name what the same call submits.
    let done = client
        .complete_task(by("team", fan_out(&task, "q", 2)))
        .await;
    assert_eq!(done.unwrap().into_inner().next_task.unwrap().uuid, uuid(0));
}
