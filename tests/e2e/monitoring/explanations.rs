//! The server's explanations of waiting tasks and late queues.

use corndogs::proto::v1alpha1::*;
use serde_json::{Value, json};

use crate::common::{Api, Server, TestClock, wait_until};
use crate::limits::keyed_limits::{one_by, pause, prepared, set, task};
use crate::tasks::additions::claim;
use crate::tasks::statuses::message;

async fn set_queue(api: &mut Api, request: Value) {
    let request: SetQueueRequest = message(request);
    api.client.set_queue(request).await.unwrap();
}

/// Submits a task, and returns why it waits.
async fn reasons(api: &mut Api, request: SubmitTaskRequest) -> Vec<WaitReason> {
    let uuid = api.submit(request).await.unwrap().uuid;
    let request: GetTaskRequest = message(json!({"uuid": uuid, "explain": true}));
    let response = api.client.get_task(request).await.unwrap();
    response.into_inner().waiting.unwrap().reasons
}

#[tokio::test]
async fn reasons_name_key_holders_and_paused_functions() {
    let server = Server::start().await;
    let api = &mut server.api().await;
    let unique = SubmitTaskRequest {
        unique_key: "key".into(),
        unique_mode: UniqueMode::Replace.into(),
        ..task("q", "")
    };
    let function = json!({"function": "mail", "paused": true, "pause_for": 600, "reason": "SMTP"});
    set_queue(
        api,
        json!({"queue": "q", "order_by": ["org"], "pause_function": function}),
    )
    .await;
    assert_eq!(reasons(api, unique.clone()).await[0].kind, "unclaimed");
    let holder = api.claim(claim("q")).await.unwrap().unwrap();
    let found = reasons(api, unique).await;
    assert_eq!((found.len(), &*found[0].kind), (1, "unique_key"));
    assert_eq!(found[0].uuids, [holder.uuid]);

    for metadata in ["function=mail", "function=mail org=a"] {
        let paused = reasons(api, task("q", metadata)).await.remove(0);
        assert_eq!(paused.text, "its function mail is paused");
        assert_eq!((&*paused.time_label, &*paused.note), ("until", "SMTP"));
    }
    assert_eq!(reasons(api, task("q", "org=a")).await[0].kind, "order");
    assert_eq!(reasons(api, task("q", "org=b")).await[0].kind, "next");

    set_queue(
        api,
        json!({"queue": "q", "pause_function": {"function": "mail"}}),
    )
    .await;
    let history = api.stats_history(GetHistoryRequest::default()).await;
    let marks = Vec::from_iter(history.unwrap().marks.into_iter().map(|mark| mark.text));
    assert_eq!(
        marks,
        ["q: function mail paused", "q: function mail resumed"]
    );
}

#[tokio::test]
async fn key_behind_a_dead_or_resting_task_names_the_holder_and_the_remedy() {
    let mut clock = TestClock::new();
    let server = Server::start_with(|setup| clock.apply_to(setup)).await;
    let api = &mut server.api().await;
    let command = "corndogs queue set shipped --stage shipped --releases-key";
    for (state, remedy) in [("dead", "requeue or cancel it"), ("shipped", command)] {
        set_queue(api, json!({"queue": state, "order_by": ["org"]})).await;
        api.submit(task(state, "org=a")).await.unwrap();
        let from_queue = message(json!({ "queue": state }));
        let holder = api.claim(from_queue).await.unwrap().unwrap().uuid;
        let update: UpdateTaskRequest =
            message(json!({"uuid": holder, "attempt": 1, "new_state": state}));
        api.client.update_task(update).await.unwrap();

        let reason = reasons(api, task(state, "org=a")).await.remove(0);
        assert_eq!(reason.uuids, std::slice::from_ref(&holder));
        assert!(reason.text.contains(remedy), "{}", reason.text);

        clock.advance_s(120);
        let request: GetOverviewRequest = message(json!({"with_incidents": true}));
        let incident = wait_until("the incident of the held key", async || {
            let found = api.client.get_overview(request.clone()).await.unwrap();
            let mut incidents = found.into_inner().incidents.into_iter();
            incidents.find(|it| it.kind == "stuck" && it.subject == holder)
        })
        .await;
        assert_eq!(incident.tasks, 1);
        assert!(incident.text.contains(remedy), "{}", incident.text);
    }
}

#[tokio::test]
async fn late_queues_count_only_the_tasks_that_are_blocked() {
    let mut clock = TestClock::new();
    let server = Server::start_with(|setup| clock.apply_to(setup)).await;
    let api = &mut server.api().await;
    set(api, one_by("orgs", &["org"], &[])).await.unwrap();
    prepared(api).await;
    pause(api, "orgs", "a", -1).await;
    set_queue(
        api,
        json!({"queue": "mail", "pause_function": {"function": "f", "paused": true}}),
    )
    .await;
    let mut tasks = vec![task("some", "org=a"); 2];
    tasks.extend([
        task("some", "org=b"),
        task("all", "org=a"),
        task("mail", "function=f"),
    ]);
    api.submit_tasks(tasks).await.unwrap();
    clock.advance_s(600);
    let request: GetOverviewRequest = message(json!({"by_name": true, "with_incidents": true}));
    let queues = wait_until("the incident of the paused limit", async || {
        let found = api
            .client
            .get_overview(request.clone())
            .await
            .unwrap()
            .into_inner();
        let is_counted = |it: &Incident| it.text.starts_with("2 tasks in some are blocked");
        found
            .incidents
            .iter()
            .any(is_counted)
            .then_some(found.queues)
    });
    let [all, mail, some] = <[_; 3]>::try_from(queues.await).unwrap();
    let limit = all.throttled_by.unwrap();
    assert_eq!(
        (&*limit.limit, &*limit.key, limit.paused_until),
        ("orgs", "a", i64::MAX)
    );
    assert_eq!((some.throttled_by, mail.throttled_by), (None, None));
    assert!(
        mail.late
            .contains(": 1 task waits for the paused function f")
    );
    assert!(!mail.late.contains("worker"), "{}", mail.late);
}
