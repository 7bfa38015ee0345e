//! Statuses, unique keys, orders and notes in lists, counts and bulk operations.

use std::sync::LazyLock;

use corndogs::proto::PUBLIC_DESCRIPTORS;
use corndogs::proto::v1alpha1::*;
use prost_reflect::{DescriptorPool, DynamicMessage};
use serde_json::{Value, json};
use tonic::Code;

use super::additions::{claim, submit};
use crate::common::worker_stream::complete_by_attempt;
use crate::common::{Api, Server};

pub fn message<T: prost::Message + Default>(value: Value) -> T {
    static POOL: LazyLock<DescriptorPool> =
        LazyLock::new(|| DescriptorPool::decode(PUBLIC_DESCRIPTORS).unwrap());
    let name = std::any::type_name::<T>().rsplit("::").next().unwrap();
    let descriptor = POOL.all_messages().find(|it| it.name() == name).unwrap();
    let message = DynamicMessage::deserialize(descriptor, value).unwrap();
    message.transcode_to().unwrap()
}

async fn list(api: &mut Api, request: Value) -> ListTasksResponse {
    let request: ListTasksRequest = message(request);
    api.client.list_tasks(request).await.unwrap().into_inner()
}

/// The statuses of all listed tasks, read in pages of one.
async fn statuses(api: &mut Api, mut request: Value) -> String {
    let mut found = Vec::new();
    request["page_size"] = 1.into();
    while request["page_token"] != "" {
        let page = list(api, request.clone()).await;
        found.extend(page.tasks.into_iter().map(|task| task.status));
        request["page_token"] = page.next_page_token.into();
    }
    found.join(" ")
}

/// Submits a task for each of some statuses, which is also its key and payload. The uuids descend.
async fn start() -> (Server, Api) {
    let server = Server::start().await;
    let mut api = server.api().await;
    let mut now = 0;
    for (number, status) in ["completed", "dead", "retrying", "running", "scheduled"]
        .into_iter()
        .enumerate()
    {
        let request = SubmitTaskRequest {
            uuid: format!("{}0000000-0000-4000-8000-00000000abc{number}", 9 - number),
            unique_key: status.into(),
            payload: status.into(),
            not_before: i64::from(status == "scheduled") * (now + 3_600_000_000_000),
            ..submit("q")
        };
        now = api.submit(request).await.unwrap().submit_time;
        let Some(task) = api.claim(claim("w")).await.unwrap() else {
            break;
        };
        let fail = |after: i64| {
            message(
                json!({"uuid": task.uuid, "attempt": 1, "retry_after": after, "message": status}),
            )
        };
        match status {
            "completed" => api.complete(complete_by_attempt(&task)).await.unwrap(),
            "dead" => api.fail(fail(-1)).await.unwrap(),
            "retrying" => api.fail(fail(7200)).await.unwrap(),
            _ => None,
        };
    }
    (server, api)
}

#[tokio::test]
async fn lists_select_and_sort_by_status_key_and_time() {
    let (_server, mut api) = start().await;
    for (request, expected) in [
        (
            json!({"filter": {"statuses": ["all"]}, "order": "submit_time"}),
            "completed dead retrying running scheduled",
        ),
        (json!({"order": "due_time"}), "scheduled retrying"),
        (
            json!({"filter": {"statuses": ["In flight", "done"]}}),
            "running completed",
        ),
        (
            json!({"filter": {"current_state": "failed", "or_archived": true}}),
            "dead",
        ),
        (
            json!({"filter": {"current_state": "completed", "is_archived": false}}),
            "",
        ),
        (
            json!({"filter": {"current_state": "done", "is_archived": false}}),
            "",
        ),
        (
            json!({"filter": {"current_state": "failed", "is_archived": false}}),
            "dead",
        ),
        (
            json!({"filter": {"current_state": "completed"}}),
            "completed",
        ),
        (
            json!({"filter": {"current_state": "failed", "statuses": ["live"]}}),
            "",
        ),
        (json!({"filter": {"unique_key": "completed"}}), "completed"),
        (
            json!({"filter": {"unique_key": "completed", "is_archived": false}}),
            "",
        ),
        (json!({"uuid_suffix": "ABC2"}), "retrying"),
        (json!({"uuid_prefix": "8", "order": "submit_time"}), "dead"),
    ] {
        assert_eq!(
            statuses(&mut api, request.clone()).await,
            expected,
            "{request}"
        );
    }
    for request in [
        json!({"filter": {"statuses": [""]}}),
        json!({"order": "size"}),
        json!({"uuid_suffix": "x"}),
    ] {
        let response = api
            .client
            .list_tasks(message::<ListTasksRequest>(request))
            .await;
        assert_eq!(response.unwrap_err().code(), Code::InvalidArgument);
    }

    // A custom state stays one after its last task has left it.
    let custom = api
        .submit(message(json!({"queue": "q", "current_state": "failed"})))
        .await
        .unwrap();
    let by_state = json!({"filter": {"current_state": "failed"}});
    assert!(list(&mut api, by_state.clone()).await.tasks[0].has_custom_state);
    api.cancel(message(json!({"uuid": custom.uuid})))
        .await
        .unwrap();
    assert_eq!(statuses(&mut api, by_state).await, "");
}

#[tokio::test]
async fn a_search_reports_what_it_missed() {
    let (_server, mut api) = start().await;
    let by_payload = json!({"filter": {"or_archived": true}, "payload_part": "scheduled"});
    let page = list(&mut api, by_payload.clone()).await;
    assert!(page.notes[0].contains("not kept"));
    let capabilities = ["task_statuses", "argument_search", "stages", "strict_bulk"];
    assert_eq!(page.capabilities, capabilities);
    let by_argument = json!({"arguments": ["R*", "*ing"]});
    assert_eq!(statuses(&mut api, by_argument).await, "running retrying");
    for near in [
        json!({"arguments": ["a=dead"]}),
        json!({"payload_part": "DEAD"}),
    ] {
        let page = list(&mut api, near).await;
        assert!(page.tasks.is_empty() && page.notes[0].starts_with("Other tasks"));
    }
    let finished = list(&mut api, json!({"uuid_suffix": "abc0"})).await;
    assert!(finished.notes[0].contains("Matching finished tasks"));
    assert!(
        list(&mut api, json!({"uuid_suffix": "f"}))
            .await
            .notes
            .is_empty()
    );

    let keep: SetQueueRequest = message(json!({"queue": "q", "payload_retention": 3600}));
    api.client.set_queue(keep).await.unwrap();
    let uuid = &page.tasks[0].task.as_ref().unwrap().uuid;
    api.cancel(message(json!({"uuid": uuid}))).await.unwrap();
    assert_eq!(statuses(&mut api, by_payload).await, "canceled");
    let kept = json!({"filter": {"or_archived": true}, "arguments": ["scheduled"]});
    assert_eq!(statuses(&mut api, kept).await, "canceled");

    for request in [
        json!({"filter": {"statuses": ["retrying"]}}),
        json!({"payload_part": "retry"}),
        json!({"arguments": ["retrying"]}),
    ] {
        let found = api
            .client
            .list_causes(message::<ListCausesRequest>(request))
            .await
            .unwrap()
            .into_inner();
        assert_eq!(
            (
                found.is_filtered,
                found.cause_count,
                found.causes[0].retried
            ),
            (true, 1, 1)
        );
    }
}

#[tokio::test]
async fn bulk_operations_change_only_the_selected_statuses_and_keys() {
    let (_server, mut api) = start().await;
    api.submit_tasks(vec![submit("q"); 400]).await.unwrap();
    let target = |filter: Value| json!({"target": {"filter": filter}});
    let retry: RequeueTasksRequest = message(target(json!({"statuses": ["dead", "retrying"]})));
    assert_eq!(
        api.client
            .requeue_tasks(retry)
            .await
            .unwrap()
            .get_ref()
            .changed,
        2
    );
    for (filter, changed) in [
        (json!({"unique_key": "dead"}), 1),
        (json!({"unique_key": "unused"}), 0),
        (json!({"current_state": "waiting"}), 0),
    ] {
        let done = api
            .client
            .cancel_tasks(message::<CancelTasksRequest>(target(filter)))
            .await;
        assert_eq!(done.unwrap().get_ref().changed, changed);
    }

    let overview = api
        .client
        .get_overview(GetOverviewRequest::default())
        .await
        .unwrap()
        .into_inner();
    let counts =
        ["scheduled", "retrying", "waiting", "running", "dead"].map(|it| overview.statuses[it]);
    assert_eq!(counts, [1, 0, 401, 1, 0]);
    assert!(!overview.queues[0].has_custom_states);
    let queue = api
        .client
        .get_queue(message::<GetQueueRequest>(json!({"queue": "q"})))
        .await;
    assert_eq!(
        queue.unwrap().into_inner().figures.unwrap().statuses,
        overview.statuses
    );
}
