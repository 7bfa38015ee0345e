//! Without the role `read`, a unique key leads only to the published values of its finished tasks.

use corndogs::proto::v1alpha1::*;
use serde_json::{Value, json};
use tonic::Request;

use super::access::{Guarded, by, caller, role};
use super::teams::command;
use crate::common::Api;
use crate::tasks::statuses::message;

const FINISHED: &str = "f0000000-0000-4000-8000-000000000000";

fn request<T: prost::Message + Default>(caller: &str, fields: Value) -> Request<T> {
    by(caller, message(fields))
}

fn keyed<T: prost::Message + Default>(caller: &str, mut fields: Value) -> Request<T> {
    (fields["queue"], fields["unique_key"]) = ("mail".into(), "k".into());
    request(caller, fields)
}

/// Completes a task with a published and an unpublished value. Each caller is named after its role.
async fn start(next_task: Option<Value>) -> (Guarded, Api) {
    let rules = ["submit", "work", "read", "operate"].map(|name| caller(name, &role(name, "mail")));
    let guarded = Guarded::start_with(&rules.concat(), |setup| {
        setup.arg("--payload-retention", "1h")
    })
    .await;
    let mut api = guarded.server.api().await;
    let submit = keyed("submit", json!({"uuid": FINISHED, "run": "night"}));
    api.client.submit_task(submit).await.unwrap();
    let claim = request("work", json!({"queue": "mail"}));
    api.client.get_next_task(claim).await.unwrap();
    for (name, is_published) in [("public", true), ("private", false)] {
        let step =
            json!({"uuid": FINISHED, "attempt": 1, "name": name, "is_published": is_published});
        api.client.save_step(request("work", step)).await.unwrap();
    }
    let complete = request("operate", json!({"uuid": FINISHED, "next_task": next_task}));
    api.client.complete_task(complete).await.unwrap();
    (guarded, api)
}

#[tokio::test]
async fn value_by_key_has_a_finished_uuid_only_for_readers() {
    let (guarded, mut api) = start(None).await;
    for (caller, uuid) in [("submit", ""), ("work", ""), ("read", FINISHED)] {
        for (query, name) in [
            (json!({"name": "public"}), "public"),
            (json!({"name": "private", "wait_ms": 1000}), ""),
            (json!({"is_prefix": true}), "public"),
            (json!({"message_id": uuid::Uuid::nil().to_string()}), ""),
        ] {
            let found = api.client.get_step(keyed(caller, query)).await;
            let found = found.unwrap().into_inner();
            assert_eq!((&*found.uuid, found.has_ended), (uuid, true));
            assert_eq!(found.step.unwrap_or_default().name, name);
        }
    }
    let by_uuid = request("submit", json!({"uuid": FINISHED, "name": "public"}));
    let found = api.client.get_step(by_uuid).await.unwrap();
    assert_eq!(found.get_ref().uuid, FINISHED);
    let line = "task value -q mail --unique-key k private";
    let (_, text) = command(&guarded, "submit", line).await;
    assert!(text.contains("the task is completed"), "{text}");
}

#[tokio::test]
async fn other_calls_by_key_never_name_a_finished_task() {
    let (guarded, _) = start(None).await;
    for verb in [
        "get",
        "list",
        "history",
        "steps",
        "signal private",
        "send chat",
        "rerun",
        "retry",
        "cancel",
        "cancel --all",
        "submit",
    ] {
        let line = format!("task {verb} -q mail --unique-key k --json");
        let (is_done, text) = command(&guarded, "submit", &line).await;
        assert_eq!(is_done, verb == "submit", "{text}");
        assert!(
            !text.contains(FINISHED) && !text.contains("Usage:"),
            "{text}"
        );
    }
}

#[tokio::test]
async fn holder_leads_to_its_predecessor_only_for_readers() {
    let (_guarded, mut api) = start(Some(json!({"queue": "mail", "unique_key": "k"}))).await;
    let value = keyed("submit", json!({"name": "public"}));
    let holder = api.client.get_step(value).await.unwrap().into_inner().uuid;
    for _ in ["live", "canceled"] {
        for (caller, previous) in [("submit", ""), ("read", FINISHED)] {
            let get = request(caller, json!({"uuid": holder}));
            let found = api.client.get_task(get).await.unwrap().into_inner();
            assert_eq!(found.previous_uuid, previous);
            let get = request::<GetRunRequest>(caller, json!({"run": found.task.unwrap().run}));
            let run = api.client.get_run(get).await.unwrap();
            assert_eq!(format!("{run:?}").contains(FINISHED), caller == "read");
        }
        let cancel = request("submit", json!({"uuid": holder}));
        api.client.cancel_task(cancel).await.unwrap();
    }
}
