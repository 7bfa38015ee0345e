//! Finished tasks: lookup by key, kept payloads and `RerunTask`.

use corndogs::proto::v1alpha1::*;
use tonic::Code;

use crate::cli::commands::read;
use crate::common::{Api, Server, code, metric, wait_until, with_idempotency_key};
use crate::security::access::{Guarded, assert_denied, by, caller, role};

fn order(queue: &str, key: &str) -> SubmitTaskRequest {
    SubmitTaskRequest {
        queue: queue.into(),
        unique_key: key.into(),
        payload: "order 4711".repeat(1000).into(),
        ..Default::default()
    }
}

fn by_key(queue: &str, key: &str) -> GetTaskRequest {
    GetTaskRequest {
        queue: queue.into(),
        unique_key: key.into(),
        with_kept_payload: true,
        ..Default::default()
    }
}

fn completion(task: &Task) -> CompleteTaskRequest {
    CompleteTaskRequest {
        uuid: task.uuid.clone(),
        ..Default::default()
    }
}

fn rerun_of(task: &Task) -> RerunTaskRequest {
    RerunTaskRequest {
        uuid: task.uuid.clone(),
        payload: None,
    }
}

async fn finish(api: &mut Api, request: SubmitTaskRequest) -> Task {
    let task = api.submit(request).await.unwrap();
    api.complete(completion(&task)).await.unwrap().unwrap()
}

async fn find(api: &mut Api, queue: &str, key: &str) -> GetTaskResponse {
    api.client
        .get_task(by_key(queue, key))
        .await
        .unwrap()
        .into_inner()
}

async fn set_retentions(api: &mut Api, tasks_s: i64, payloads_s: i64) {
    let request = SetQueueRequest {
        queue: "mail".into(),
        retention: Some(tasks_s),
        payload_retention: Some(payloads_s),
        ..Default::default()
    };
    api.client.set_queue(request).await.unwrap();
}

async fn wait_for_archive_size(api: &mut Api, max_bytes: i64) {
    wait_until("the archive has shrunk", async || {
        let overview = api.client.get_overview(GetOverviewRequest::default()).await;
        overview
            .unwrap()
            .into_inner()
            .archive
            .filter(|archive| archive.bytes <= max_bytes)
    })
    .await;
}

#[tokio::test]
async fn key_finds_its_holder_or_else_the_newest_task() {
    let server = Server::start().await;
    let api = &mut server.api().await;
    let holder = api.submit(order("bills", "k")).await.unwrap();
    let oldest = finish(api, order("letters", "k")).await;
    for _ in 0..33 {
        finish(api, order("mail", "k")).await;
    }
    let newest = finish(api, order("mail", "k")).await;
    for (queue, task) in [
        ("", Some(&holder)),
        ("bills", Some(&holder)),
        ("letters", Some(&oldest)),
        ("mail", Some(&newest)),
        ("other", None),
    ] {
        let found = find(api, queue, "k").await;
        assert_eq!((found.task.as_ref(), found.is_payload_kept), (task, false));
    }
    assert_eq!(find(api, "", "unknown").await.task, None);
    let both = GetTaskRequest {
        uuid: holder.uuid,
        ..by_key("", "k")
    };
    assert_eq!(
        code(&api.client.get_task(both).await),
        Code::InvalidArgument
    );
}

#[tokio::test]
async fn payload_and_steps_are_kept_until_the_task_or_its_retention_ends() {
    let mut server = Server::start().await;
    let api = &mut server.api().await;
    set_retentions(api, 0, 3600).await;
    let task = api.submit(order("mail", "k")).await.unwrap();
    let signal = SignalTaskRequest {
        uuid: task.uuid.clone(),
        name: "approval".into(),
        value: "yes".into(),
        ..Default::default()
    };
    api.client.signal_task(signal).await.unwrap();
    assert_eq!(
        api.complete(completion(&task))
            .await
            .unwrap()
            .unwrap()
            .payload,
        ""
    );
    assert_eq!(api.get(&task.uuid).await.unwrap().unwrap().payload, "");

    server.kill();
    let server = server.restart().await;
    let api = &mut server.api().await;
    assert_eq!(find(api, "", "k").await.task.unwrap().payload, task.payload);
    let search = ListTasksRequest {
        filter: Some(TaskFilter {
            or_archived: true,
            ..Default::default()
        }),
        payload_part: "4711".into(),
        with_payload: true,
        ..Default::default()
    };
    assert_eq!(
        api.list(search)
            .await
            .unwrap()
            .0
            .remove(0)
            .task
            .unwrap()
            .payload,
        task.payload
    );
    let steps = GetStepsRequest {
        uuid: task.uuid,
        ..Default::default()
    };
    assert_eq!(
        api.client.get_steps(steps).await.unwrap().get_ref().steps[0].value,
        "yes"
    );

    set_retentions(api, 0, 1).await;
    wait_for_archive_size(api, 1000).await;
    set_retentions(api, 0, 3600).await;
    let found = find(api, "", "k").await;
    assert!(found.is_archived && !found.is_payload_kept);

    finish(api, order("mail", "k")).await;
    set_retentions(api, 1, 3600).await;
    wait_for_archive_size(api, 0).await;
    assert_eq!(find(api, "", "k").await.task, None);
}

#[tokio::test]
async fn oldest_payloads_are_deleted_at_the_size_limit() {
    let server = Server::start_with(|setup| {
        setup
            .arg("--max-archive", "256KiB")
            .arg("--payload-retention", "1h")
    })
    .await;
    let api = &mut server.api().await;
    wait_until("the option is replicated", async || {
        let request = GetQueueRequest {
            queue: "a".into(),
            ..Default::default()
        };
        (api.client
            .get_queue(request)
            .await
            .unwrap()
            .get_ref()
            .payload_retention
            == 3600)
            .then_some(())
    })
    .await;
    for number in 0..40 {
        finish(api, order(["a", "b"][number % 2], &number.to_string())).await;
    }
    wait_for_archive_size(api, 256 << 10).await;
    for (key, is_kept) in [("0", false), ("1", false), ("20", true), ("21", true)] {
        let found = find(api, "", key).await;
        assert_eq!((found.is_archived, found.is_payload_kept), (true, is_kept));
    }
    let evicted = "corndogs_history_evicted_total{kind=\"payloads\"}";
    wait_until("the evictions are counted", async || {
        (metric(server.http, evicted).await > 0.0).then_some(())
    })
    .await;
}

#[tokio::test]
async fn rerun_copies_the_options_once_and_is_audited() {
    let server = Server::start().await;
    let api = &mut server.api().await;
    set_retentions(api, 0, 3600).await;
    let request = SubmitTaskRequest {
        metadata: ["function", "traceparent", "corndogs.schedule"]
            .map(|key| (key.into(), "x".into()))
            .into(),
        current_state: "new".into(),
        priority: 7,
        max_attempts: 3,
        run: "import".into(),
        ..order("mail", "k")
    };
    let task = finish(api, request.clone()).await;
    let keyed = || with_idempotency_key("once", rerun_of(&task));
    let copy = api.client.rerun_task(keyed()).await.unwrap();
    let copy = copy.into_inner().task.unwrap();
    let metadata = [
        ("function".into(), "x".into()),
        ("corndogs.rerun_of".into(), task.uuid.clone()),
    ];
    assert_eq!(
        (&copy.metadata, &copy.payload),
        (&metadata.into(), &request.payload)
    );
    assert_eq!(
        (
            &*copy.current_state,
            copy.priority,
            copy.max_attempts,
            &*copy.run
        ),
        ("new", 7, 3, "")
    );
    assert!(
        api.client
            .rerun_task(rerun_of(&task))
            .await
            .unwrap()
            .get_ref()
            .existing
    );
    assert_eq!(
        code(&api.client.rerun_task(rerun_of(&copy)).await),
        Code::FailedPrecondition
    );

    api.complete(completion(&copy)).await.unwrap();
    for retention in [3600, -1] {
        set_retentions(api, 0, retention).await;
        let retried = api.client.rerun_task(keyed()).await.unwrap().into_inner();
        assert_eq!(retried.task.unwrap().uuid, copy.uuid);
    }
    assert_eq!(
        code(&api.client.rerun_task(rerun_of(&task)).await),
        Code::FailedPrecondition
    );
    let edited = RerunTaskRequest {
        payload: Some("secret".into()),
        ..rerun_of(&task)
    };
    let edited = api.client.rerun_task(edited).await.unwrap().into_inner();
    assert_eq!(edited.task.unwrap().payload, "secret");
    let audit = read(&server, "audit", "--json").await.stdout;
    assert!(
        audit.contains("with a new payload") && !audit.contains("secret"),
        "{audit}"
    );
}

#[tokio::test]
async fn rerun_of_a_moved_task_has_the_policy_of_its_submit() {
    let server = Server::start().await;
    let api = &mut server.api().await;
    let settings = SetQueueRequest {
        queue: "mail".into(),
        payload_retention: Some(3600),
        default_max_attempts: Some(5),
        ..Default::default()
    };
    api.client.set_queue(settings).await.unwrap();
    for (max_attempts, is_default, expected) in [(1, false, 1), (0, false, 0), (25, true, 5)] {
        let request = SubmitTaskRequest {
            max_attempts,
            queue_max_attempts: Some(is_default),
            ..order("mail", "")
        };
        let task = api.submit(request).await.unwrap();
        for stage in ["paid", "packed"] {
            let update = UpdateTaskRequest {
                uuid: task.uuid.clone(),
                new_state: stage.into(),
                ..Default::default()
            };
            assert_eq!(api.update(update).await.unwrap().unwrap().max_attempts, 5);
        }
        api.complete(completion(&task)).await.unwrap().unwrap();
        let copy = api.client.rerun_task(rerun_of(&task)).await.unwrap();
        assert_eq!(copy.into_inner().task.unwrap().max_attempts, expected);
    }
}

#[tokio::test]
async fn lookup_and_rerun_need_roles_on_the_queue() {
    let rules = caller("ops", &role("operate", "mail"))
        + &caller("reader", &role("read", "mail"))
        + &caller("sender", &role("submit", "mail"))
        + &caller("biller", &role("operate", "bills"));
    let guarded = Guarded::start(&rules).await;
    let client = &mut guarded.server.api().await.client;
    let task = client
        .submit_task(by("ops", order("mail", "k")))
        .await
        .unwrap()
        .into_inner()
        .task
        .unwrap();
    client
        .complete_task(by("ops", completion(&task)))
        .await
        .unwrap();
    let rerun = || RerunTaskRequest {
        payload: Some("".into()),
        ..rerun_of(&task)
    };
    for (name, may_see) in [("reader", true), ("biller", false)] {
        let found = client.get_task(by(name, by_key("", "k"))).await.unwrap();
        assert_eq!(found.get_ref().task.is_some(), may_see);
        assert_denied(client.rerun_task(by(name, rerun())).await, &["operate"]);
    }
    assert_denied(
        client.get_task(by("biller", by_key("mail", "k"))).await,
        &["mail"],
    );
    let guess = || by("sender", by_key("mail", "k"));
    assert_denied(client.get_task(guess()).await, &["read"]);
    client.rerun_task(by("ops", rerun())).await.unwrap();
    client.get_task(guess()).await.unwrap();
}

#[tokio::test]
async fn task_at_the_metadata_limits_can_be_rerun_repeatedly() {
    let server = Server::start().await;
    let api = &mut server.api().await;
    set_retentions(api, 0, 3600).await;
    for (entries, entry_bytes) in [(64, 3), (1, 16 << 10), (64, 256)] {
        let entry = |number| (format!("{number:02}"), "x".repeat(entry_bytes - 2));
        let request = SubmitTaskRequest {
            metadata: (0..entries).map(entry).collect(),
            ..order("mail", "")
        };
        let mut task = finish(api, request).await;
        for _ in 0..2 {
            let copy = api.client.rerun_task(rerun_of(&task)).await.unwrap();
            let copy = copy.into_inner().task.unwrap();
            task.metadata.insert("corndogs.rerun_of".into(), task.uuid);
            assert_eq!(copy.metadata, task.metadata);
            task = api.complete(completion(&copy)).await.unwrap().unwrap();
        }
    }
}
