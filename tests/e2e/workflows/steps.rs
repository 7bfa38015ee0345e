//! Durable steps through the public API. The engine's scripts cover the rules themselves.

use corndogs::proto::cluster::AuditRequest;
use corndogs::proto::v1alpha1::work_act::Act;
use corndogs::proto::v1alpha1::*;
use tonic::Code;

use crate::common::worker_stream::Worker;
use crate::common::{Api, Server, code};
use crate::security::access::{Guarded, by, caller, role};
use crate::security::teams::cluster;
use crate::tasks::waiting::{MINUTE_MS, claim};

fn submit(queue: &str) -> SubmitTaskRequest {
    SubmitTaskRequest {
        queue: queue.into(),
        unique_key: "key".into(),
        ..Default::default()
    }
}

fn save(task: &Task, name: &str, bytes: usize) -> SaveStepRequest {
    SaveStepRequest {
        uuid: task.uuid.clone(),
        attempt: task.attempt,
        name: name.into(),
        value: vec![b'x'; bytes].into(),
        ..Default::default()
    }
}

fn suspend(task: &Task, waits: Vec<Wait>) -> SuspendTaskRequest {
    SuspendTaskRequest {
        uuid: task.uuid.clone(),
        attempt: task.attempt,
        waits,
        wait_for_all: true,
        ..Default::default()
    }
}

fn wait(name: &str) -> Wait {
    Wait {
        name: name.into(),
        ..Default::default()
    }
}

fn steps_of(task: &Task) -> GetStepsRequest {
    GetStepsRequest {
        uuid: task.uuid.clone(),
        ..Default::default()
    }
}

async fn running_task(api: &mut Api) -> Task {
    api.submit(submit("q")).await.unwrap();
    api.claim(claim("q", 0)).await.unwrap().unwrap()
}

#[tokio::test]
async fn sleep_ends_without_further_calls_and_wakes_a_waiting_claim() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let task = running_task(&mut api).await;
    let nap = Wait {
        timeout: 1,
        is_sleep: true,
        ..wait("nap")
    };
    let response = api.client.suspend_task(suspend(&task, vec![nap])).await;
    assert!(response.unwrap().into_inner().suspended);
    let resumed = api.claim(claim("q", MINUTE_MS)).await.unwrap().unwrap();
    assert_eq!(
        (resumed.attempt, resumed.failed_attempts, resumed.step_count),
        (2, 0, 1)
    );
}

#[tokio::test]
async fn largest_values_fit_into_pages_and_stream_responses() {
    const MAX: usize = 256 << 10;
    let server = Server::start().await;
    let mut api = server.api().await;
    let task = running_task(&mut api).await;
    let error = api
        .client
        .save_step(save(&task, "large", MAX + 1))
        .await
        .unwrap_err();
    assert!(
        error.code() == Code::InvalidArgument && error.message().contains("262144"),
        "{error}"
    );
    let hello = WorkRequest {
        hello: Some(WorkHello::default()),
        ..Default::default()
    };
    let mut worker = Worker::open(&api, hello).await;
    let names: Vec<String> = (0..16).map(|number| number.to_string()).collect();
    for name in &names {
        let answers = worker
            .send_operations(vec![Some(Act::SaveStep(save(&task, name, MAX)))])
            .await;
        assert_eq!(answers[0].steps[0].value.len(), MAX);
    }
    let error = api
        .client
        .save_step(save(&task, "more", 1))
        .await
        .unwrap_err();
    assert!(
        error.code() == Code::InvalidArgument && error.message().contains("4 MiB"),
        "{error}"
    );
    let all = suspend(&task, names.iter().map(|name| wait(name)).collect());
    let answers = worker.send_operations(vec![Some(Act::Suspend(all))]).await;
    assert_eq!(
        (
            answers[0].code,
            answers[0].suspended,
            answers[0].steps.len()
        ),
        (0, false, 1)
    );

    let (mut request, mut listed) = (steps_of(&task), Vec::new());
    while listed.is_empty() || !request.page_token.is_empty() {
        let page = api
            .client
            .get_steps(request.clone())
            .await
            .unwrap()
            .into_inner();
        listed.extend(page.steps.into_iter().map(|step| step.name));
        request.page_token = page.next_page_token;
    }
    assert_eq!(listed, names);
}

#[tokio::test]
async fn invalid_waits_name_the_field_and_keep_the_lease() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let task = running_task(&mut api).await;
    for (waits, field) in [
        (vec![], "waits"),
        (vec![wait("a"); 1001], "waits"),
        (vec![wait("a"), wait("a")], "waits[1].name"),
        (vec![wait("")], "waits[0].name"),
        (
            vec![Wait {
                timeout: -2,
                ..wait("a")
            }],
            "waits[0].timeout",
        ),
        (
            vec![Wait {
                is_sleep: true,
                ..wait("a")
            }],
            "waits[0].is_sleep",
        ),
        (
            vec![Wait {
                child: Some(submit("\n")),
                ..wait("a")
            }],
            "waits[0].child.queue",
        ),
    ] {
        let error = api
            .client
            .suspend_task(suspend(&task, waits))
            .await
            .unwrap_err();
        assert!(
            error.code() == Code::InvalidArgument && error.message().starts_with(field),
            "{error}"
        );
    }
    assert_eq!(api.get(&task.uuid).await.unwrap(), Some(task));
}

#[tokio::test]
async fn steps_need_roles_on_the_queue_and_signals_are_audited_without_their_values() {
    let rules = caller("worker", &role("work", "q"))
        + &caller("web", &role("submit", "q"))
        + &caller("other", &role("operate", "elsewhere"))
        + &caller("ops", &role("admin", "*"));
    let guarded = Guarded::start(&rules).await;
    let mut client = guarded.server.api().await.client;
    client.submit_task(by("web", submit("q"))).await.unwrap();
    let claimed = client.get_next_task(by("worker", claim("q", 0))).await;
    let task = claimed.unwrap().into_inner().task.unwrap();
    let signal = |uuid: &str, queue: &str, key: &str| SignalTaskRequest {
        uuid: uuid.into(),
        queue: queue.into(),
        unique_key: key.into(),
        name: "go".into(),
        value: "secret".into(),
        ..Default::default()
    };
    let child = Wait {
        child: Some(submit("elsewhere")),
        ..wait("child")
    };
    let denied = [
        code(&client.save_step(by("web", save(&task, "a", 1))).await),
        code(&client.save_step(by("other", save(&task, "a", 1))).await),
        code(
            &client
                .suspend_task(by("other", suspend(&task, vec![wait("a")])))
                .await,
        ),
        code(
            &client
                .suspend_task(by("worker", suspend(&task, vec![child])))
                .await,
        ),
        code(
            &client
                .signal_task(by("worker", signal(&task.uuid, "", "")))
                .await,
        ),
        code(
            &client
                .signal_task(by("other", signal(&task.uuid, "", "")))
                .await,
        ),
        code(
            &client
                .signal_task(by("other", signal("", "q", "key")))
                .await,
        ),
        code(&client.get_steps(by("other", steps_of(&task))).await),
    ];
    assert_eq!(denied, [Code::PermissionDenied; 8]);
    let wrong_queue = client
        .signal_task(by("other", signal(&task.uuid, "elsewhere", "")))
        .await;
    assert_eq!(wrong_queue.unwrap().into_inner().step, None);

    let sent = client.signal_task(by("web", signal("", "q", "key"))).await;
    assert_eq!(sent.unwrap().into_inner().step.unwrap().caller, "web");
    let audit = cluster(&guarded.server)
        .await
        .audit(by("ops", AuditRequest::default()))
        .await;
    let mut records = audit.unwrap().into_inner().records;
    records.retain(|record| record.call == "SignalTask" && record.caller == "web");
    assert_eq!((records.len(), records[0].changed), (1, 1));
    assert!(
        records[0].subject.contains("go") && !records[0].subject.contains("value"),
        "{records:?}"
    );
}

fn message(uuid: &str, queue: &str, key: &str) -> SendMessageRequest {
    SendMessageRequest {
        uuid: uuid.into(),
        queue: queue.into(),
        unique_key: key.into(),
        topic: "chat".into(),
        value: "secret".into(),
        ..Default::default()
    }
}

fn reply_to(sent: &SendMessageResponse) -> GetStepRequest {
    GetStepRequest {
        uuid: sent.uuid.clone(),
        queue: sent.queue.clone(),
        unique_key: sent.unique_key.clone(),
        message_id: sent.message_id.clone(),
        wait_ms: MINUTE_MS,
        ..Default::default()
    }
}

#[tokio::test]
async fn wait_for_a_reply_follows_the_unique_key_and_ends_with_the_last_task() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let first = running_task(&mut api).await;
    let mut replies = Vec::new();
    for _ in 0..2 {
        let mut client = api.client.clone();
        let sent = client.send_message(message("", "q", "key")).await.unwrap();
        let request = reply_to(sent.get_ref());
        replies.push(tokio::spawn(async move {
            client.get_step(request).await.unwrap().into_inner()
        }));
    }
    let complete = |task: &Task, next_task| CompleteTaskRequest {
        uuid: task.uuid.clone(),
        next_task,
        ..Default::default()
    };
    api.client
        .complete_task(complete(&first, Some(submit("q"))))
        .await
        .unwrap();

    let task = api.claim(claim("q", 0)).await.unwrap().unwrap();
    let receive = Wait {
        topic: "chat".into(),
        ..wait("turn")
    };
    let received = api
        .client
        .suspend_task(suspend(&task, vec![receive]))
        .await
        .unwrap();
    let reply = SaveStepRequest {
        reply_to: received.get_ref().steps[0].message_id.clone(),
        ..save(&task, "turn/reply", 2)
    };
    api.client.save_step(reply).await.unwrap();
    assert_eq!(replies.remove(0).await.unwrap().step.unwrap().value, "xx");

    api.client
        .complete_task(complete(&task, None))
        .await
        .unwrap();
    let unanswered = replies.remove(0).await.unwrap();
    assert_eq!((unanswered.step, unanswered.has_ended), (None, true));
    let history = api
        .client
        .get_task_history(GetTaskHistoryRequest { uuid: task.uuid })
        .await;
    let last = history.unwrap().into_inner().transitions.pop().unwrap();
    assert_eq!(last.error, r#"unread: message "chat""#);
}

#[tokio::test]
async fn messages_and_replies_need_roles_on_the_queue_and_are_audited_without_their_contents() {
    let rules = caller("worker", &role("work", "q"))
        + &caller("web", &role("submit", "q"))
        + &caller("other", &role("operate", "elsewhere"))
        + &caller("ops", &role("admin", "*"));
    let guarded = Guarded::start(&rules).await;
    let mut client = guarded.server.api().await.client;
    let starting = |queue| SendMessageRequest {
        submit: Some(submit(queue)),
        ..message("", "q", "key")
    };
    let sent = client.send_message(by("web", starting("q"))).await;
    let sent = sent.unwrap().into_inner();
    let claimed = client.get_next_task(by("worker", claim("q", 0))).await;
    let task = claimed.unwrap().into_inner().task.unwrap();
    let mut reply = save(&task, "reply", 1);
    reply.reply_to = sent.message_id.clone();
    client.save_step(by("worker", reply)).await.unwrap();

    for request in [
        starting("q"),
        message("", "q", "key"),
        message(&task.uuid, "", ""),
    ] {
        let denied = client.send_message(by("other", request)).await;
        assert_eq!(code(&denied), Code::PermissionDenied);
    }
    let mixed = client.send_message(by("other", starting("elsewhere")));
    assert_eq!(code(&mixed.await), Code::InvalidArgument);
    let wrong_queue = client.send_message(by("other", message(&task.uuid, "elsewhere", "")));
    assert_eq!(wrong_queue.await.unwrap().into_inner().uuid, "");
    let end = SignalTaskRequest {
        uuid: task.uuid,
        ends_wait: true,
        ..Default::default()
    };
    let denied = client.signal_task(by("web", end)).await;
    assert_eq!(code(&denied), Code::PermissionDenied);

    let mut by_id = reply_to(&sent);
    (by_id.uuid, by_id.unique_key) = Default::default();
    for (name, may_read) in [("web", true), ("other", false)] {
        let found = client.get_step(by(name, by_id.clone())).await.unwrap();
        assert_eq!(found.into_inner().step.is_some(), may_read);
    }

    let mut admin = cluster(&guarded.server).await;
    let audit = admin.audit(by("ops", AuditRequest::default())).await;
    let mut records = audit.unwrap().into_inner().records;
    records.retain(|record| record.call == "SendMessage" && record.caller == "web");
    let subject = &records[0].subject;
    assert!(subject.contains("chat") && !subject.contains("value"));
}
