//! Per-key limits: the tasks that they admit, the sources of their usage, and other views of a queue's keys.

use std::collections::BTreeMap;

use corndogs::proto::v1alpha1::*;
use tonic::Code;

use crate::common::{
    Api, CallResult, Server, error_mentions, http_call, metrics, wait_until, with_idempotency_key,
};
use crate::tasks::waiting::claim;

/// A limit of one for each value of these metadata keys.
pub fn one_by(name: &str, by: &[&str], queues: &[&str]) -> Limit {
    let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    Limit {
        name: name.into(),
        queues: owned(queues),
        by: owned(by),
        amount: Some(1),
        ..Default::default()
    }
}

pub async fn set(api: &mut Api, limit: Limit) -> CallResult<GetLimitsResponse> {
    let request = SetLimitRequest {
        limit: Some(limit),
        remove: false,
    };
    Ok(api.client.set_limit(request).await?.into_inner())
}

pub async fn remove(api: &mut Api, name: &str) -> CallResult<GetLimitsResponse> {
    let limit = Some(Limit {
        name: name.into(),
        ..Default::default()
    });
    let request = SetLimitRequest {
        limit,
        remove: true,
    };
    Ok(api.client.set_limit(request).await?.into_inner())
}

pub async fn pause(api: &mut Api, name: &str, key: &str, pause_for: i64) -> GetLimitsResponse {
    let request = PauseLimitRequest {
        name: name.into(),
        key: key.into(),
        pause_for,
        reason: "the provider is down".into(),
        all_keys: false,
    };
    api.client.pause_limit(request).await.unwrap().into_inner()
}

pub async fn uses(api: &mut Api, name: &str) -> Vec<LimitUse> {
    let request = GetLimitsRequest {
        name: name.into(),
        max_keys: 10,
        ..GetLimitsRequest::default()
    };
    let answer = api.client.get_limits(request).await.unwrap();
    answer.into_inner().uses
}

/// A task whose metadata is `org=acme user=ann`.
pub fn task(queue: &str, metadata: &str) -> SubmitTaskRequest {
    let pairs = metadata.split_whitespace();
    let pairs = pairs.map(|pair| pair.split_once('=').unwrap());
    SubmitTaskRequest {
        queue: queue.into(),
        metadata: pairs
            .map(|(key, value)| (key.into(), value.into()))
            .collect(),
        ..Default::default()
    }
}

pub fn tokens(units: i64) -> BTreeMap<String, i64> {
    [("tokens".to_owned(), units)].into()
}

pub async fn complete(api: &mut Api, task: &Task) -> Task {
    let done = crate::common::worker_stream::complete_by_attempt(task);
    api.complete(done).await.unwrap().unwrap()
}

/// Waits until all tasks are sorted by the keys of limits: before that, the limits hold nothing.
pub async fn prepared(api: &Api) {
    wait_until("limits that hold", async || {
        let all = GetLimitsRequest::default();
        let answer = api.clone().client.get_limits(all).await.unwrap();
        answer.into_inner().preparing.is_empty().then_some(())
    })
    .await;
}

async fn why(api: &mut Api, task: &Task) -> Waiting {
    let request = GetTaskRequest {
        uuid: task.uuid.clone(),
        explain: true,
        ..Default::default()
    };
    let answer = api.client.get_task(request).await.unwrap();
    answer.into_inner().waiting.unwrap()
}

#[tokio::test]
async fn each_key_has_its_own_amount_and_the_others_go_on() {
    let server = Server::start().await;
    let mut api = server.api().await;
    set(&mut api, one_by("tenants", &["tenant"], &["q"]))
        .await
        .unwrap();
    let mut tasks = Vec::new();
    for tenant in ["acme", "acme", "acme", "globex"] {
        let task = task("q", &format!("tenant={tenant}"));
        tasks.push(api.submit(task).await.unwrap());
    }
    let first = api.claim(claim("q", 0)).await.unwrap().unwrap();
    assert_eq!(first.uuid, tasks[0].uuid);
    let other = api.claim(claim("q", 0)).await.unwrap().unwrap();
    assert_eq!(other.uuid, tasks[3].uuid);
    assert_eq!(api.claim(claim("q", 0)).await.unwrap(), None);

    let shown = uses(&mut api, "tenants").await;
    let figures = |used: &LimitUse| (used.key.clone(), used.amount, used.reserved, used.waiting);
    let expected = [("acme".to_owned(), 1, 1, 2), ("globex".to_owned(), 1, 1, 0)];
    assert!(shown.iter().map(figures).eq(expected), "{shown:?}");
    assert_eq!(
        (&shown[0].first_uuid, shown[0].first_needs),
        (&tasks[1].uuid, 1)
    );
    // The last one waits behind another one of its tenant.
    let waiting = why(&mut api, &tasks[2]).await;
    assert_eq!(waiting.blocked_by, shown[..1], "{waiting:?}");

    complete(&mut api, &first).await;
    let next = api.claim(claim("q", 0)).await.unwrap().unwrap();
    assert_eq!(next.uuid, tasks[1].uuid);
    // A key that has no tasks is shown for as long as it is paused.
    pause(&mut api, "tenants", "zoo", 60).await;
    let shown = uses(&mut api, "tenants").await;
    assert!(shown.iter().any(|used| used.key == "zoo"), "{shown:?}");
}

#[tokio::test]
async fn groups_are_those_of_group_by_whatever_limits_sort_by() {
    let server = Server::start().await;
    let mut api = server.api().await;
    set(&mut api, one_by("users", &["org", "user"], &["q"]))
        .await
        .unwrap();
    for (org, user, tasks) in [
        ("acme", "ann", 2),
        ("acme", "bob", 2),
        ("acme b", "x", 1),
        ("zoo", "cid", 3),
    ] {
        let mut task = task("q", &format!("user={user}"));
        task.metadata.insert("org".into(), org.into());
        api.submit_tasks(vec![task; tasks]).await.unwrap();
    }
    api.submit(task("q", "org=acme")).await.unwrap();
    let listed = async |after: &str, max_groups, largest_first| {
        let request = GetQueueRequest {
            queue: "q".into(),
            max_groups,
            after_group: after.into(),
            largest_first,
        };
        let answer = api
            .clone()
            .client
            .get_queue(request)
            .await
            .unwrap()
            .into_inner();
        let groups = answer.groups.into_iter();
        let groups = groups.map(|group| (group.group, group.waiting, group.in_flight));
        (groups.collect::<Vec<_>>(), answer.has_more_groups)
    };
    assert_eq!(listed("", 10, false).await, (vec![], false));
    let grouped = SetQueueRequest {
        queue: "q".into(),
        group_by: Some("org".into()),
        ..Default::default()
    };
    api.clone().client.set_queue(grouped).await.unwrap();
    let held = wait_until("a task", async || {
        api.clone().claim(claim("q", 0)).await.unwrap()
    })
    .await;
    assert_eq!(held.metadata["user"], "ann");
    let [acme, between, zoo] = [("acme", 4, 1), ("acme b", 1, 0), ("zoo", 3, 0)]
        .map(|(name, waiting, held)| (name.to_owned(), waiting, held));
    assert_eq!(
        listed("", 2, false).await,
        (vec![acme.clone(), between.clone()], true)
    );
    assert_eq!(
        listed("acme", 1, false).await,
        (vec![between.clone()], true)
    );
    assert_eq!(listed("acme b", 2, false).await, (vec![zoo.clone()], false));
    assert_eq!(listed("", 2, true).await, (vec![acme, zoo], true));
}

#[tokio::test]
async fn a_worker_says_what_it_used_and_pauses_a_limit_for_its_key() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let budget = Limit {
        unit: "tokens".into(),
        amount: Some(100),
        per: 3600,
        ..one_by("budget", &["org"], &["chat"])
    };
    set(&mut api, budget).await.unwrap();
    let provider = Limit {
        amount: None,
        ..one_by("provider", &[], &["chat"])
    };
    set(&mut api, provider).await.unwrap();
    let asks = |units| SubmitTaskRequest {
        costs: tokens(units),
        ..task("chat", "org=acme")
    };
    let too_much = api.submit(asks(101)).await.unwrap_err();
    assert_eq!(too_much.code(), Code::InvalidArgument);
    assert!(
        error_mentions(&too_much, &["costs", "budget", "101", "100"]),
        "{too_much}"
    );
    for _ in 0..3 {
        api.submit(asks(60)).await.unwrap();
    }
    let first = api.claim(claim("chat", 0)).await.unwrap().unwrap();
    assert_eq!(first.costs, tokens(60));
    assert_eq!(api.claim(claim("chat", 0)).await.unwrap(), None);
    let done = CompleteTaskRequest {
        used: tokens(30),
        ..crate::common::worker_stream::complete_by_attempt(&first)
    };
    assert_eq!(api.complete(done).await.unwrap().unwrap().used, tokens(30));
    let spent = uses(&mut api, "budget").await;
    assert_eq!((spent[0].reserved, spent[0].spent), (0, 30));

    let second = api.claim(claim("chat", 0)).await.unwrap().unwrap();
    let fail = FailTaskRequest {
        uuid: second.uuid.clone(),
        attempt: second.attempt,
        message: "429".into(),
        retry_after: 600,
        not_tried: true,
        pause_limits: vec!["provider".into(), "no such limit".into()],
        ..Default::default()
    };
    api.fail(fail.clone()).await.unwrap().unwrap();
    assert_eq!(api.claim(claim("chat", 0)).await.unwrap(), None);
    let paused = uses(&mut api, "provider").await;
    assert!(
        paused[0].paused_until > 0 && paused[0].pause_reason == "429",
        "{paused:?}"
    );
    // It was not tried, so it has spent nothing.
    assert_eq!(uses(&mut api, "budget").await[0].spent, 30);
    pause(&mut api, "provider", "", 0).await;
    let third = api.claim(claim("chat", 0)).await.unwrap().unwrap();
    let no_time = FailTaskRequest {
        uuid: third.uuid,
        attempt: third.attempt,
        retry_after: 0,
        ..fail
    };
    let failed = api.fail(no_time).await.unwrap().unwrap();
    assert_eq!(failed.not_before - failed.update_time, 1_000_000_000);
}

#[tokio::test]
async fn a_retry_with_its_key_changes_a_limit_once() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let one = one_by("org", &["org"], &["q"]);
    let add = || SetLimitRequest {
        limit: Some(one.clone()),
        remove: false,
    };
    let first = api
        .client
        .set_limit(with_idempotency_key("add", add()))
        .await
        .unwrap()
        .into_inner();
    assert_eq!(first.limits[0].amount, Some(1));
    remove(&mut api, "org").await.unwrap();
    // The retry of an earlier request brings nothing back.
    let again = api
        .client
        .set_limit(with_idempotency_key("add", add()))
        .await
        .unwrap()
        .into_inner();
    assert_eq!(again, GetLimitsResponse::default());
    let other = SetLimitRequest {
        remove: true,
        ..add()
    };
    let reused = api
        .client
        .set_limit(with_idempotency_key("add", other))
        .await
        .unwrap_err();
    assert!(error_mentions(&reused, &["idempotency-key"]), "{reused}");
    assert_eq!(
        remove(&mut api, "org").await.unwrap(),
        GetLimitsResponse::default()
    );
    assert_eq!(
        pause(&mut api, "org", "", 60).await,
        GetLimitsResponse::default()
    );
}

#[tokio::test]
async fn limits_are_set_and_paused_by_http() {
    let server = Server::start().await;
    let call = async |call: &str, json: &str| {
        let (status, answer) = http_call(server.grpc, call, "", json).await;
        assert_eq!(status, 200, "{answer}");
        answer
    };
    let org = r#"{"limit": {"name": "org", "queues": ["chat", "agents"], "by": ["org"], "unit": "tokens", "amount": 2000000, "per": 86400}}"#;
    let shown = call("SetLimit", org).await;
    assert_eq!(shown["limits"][0]["amount"], "2000000", "{shown}");
    let exception = r#"{"limit": {"name": "org", "amounts": {"acme": "5"}}}"#;
    let shown = call("SetLimit", exception).await;
    assert_eq!(shown["limits"][0]["amounts"]["acme"], "5", "{shown}");
    let costly = r#"{"queue": "chat", "metadata": {"org": "acme"}, "costs": {"tokens": 5}}"#;
    let submitted = call("SubmitTask", costly).await;
    assert_eq!(submitted["task"]["costs"]["tokens"], "5", "{submitted}");
    call(
        "PauseLimit",
        r#"{"name": "org", "key": "acme", "pauseFor": 60}"#,
    )
    .await;
    let uses = call("GetLimits", r#"{"maxKeys": 5}"#).await["uses"].clone();
    assert_eq!(
        (&uses[0]["key"], &uses[0]["waiting"]),
        (&"acme".into(), &"1".into())
    );
    assert!(uses[0]["pausedUntil"].is_string(), "{uses}");
}

#[tokio::test]
async fn metrics_tell_which_limit_holds_tasks_up() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let shared = Limit {
        amount: Some(3),
        ..one_by("shared", &[], &[])
    };
    set(&mut api, shared).await.unwrap();
    set(&mut api, one_by("tenants", &["tenant"], &["q"]))
        .await
        .unwrap();
    api.submit_tasks(vec![task("q", "tenant=acme"); 2])
        .await
        .unwrap();
    let shown = async |name: &str| metrics(server.http).await.get(name).copied();
    assert_eq!(shown(r#"corndogs_queue_held_up{queue="q"}"#).await, None);
    let held = api.claim(claim("q", 0)).await.unwrap().unwrap();
    assert_eq!(
        shown(r#"corndogs_queue_held_up{queue="q"}"#).await,
        Some(1.0)
    );
    let waits = r#"corndogs_limit_waiting_seconds{limit="tenants"}"#;
    assert!(shown(waits).await.is_some());
    for (condition, units) in [("amount", 3.0), ("reserved", 1.0), ("spent", 0.0)] {
        let name = format!(r#"corndogs_limit_units{{limit="shared",condition="{condition}"}}"#);
        assert_eq!(shown(&name).await, Some(units), "{name}");
    }
    complete(&mut api, &held).await;
    assert_eq!(shown(waits).await, None);
}

#[tokio::test]
async fn exact_key_is_returned_even_without_usage() {
    let server = Server::start().await;
    let mut api = server.api().await;
    set(&mut api, one_by("calls", &["org"], &[])).await.unwrap();
    api.submit(task("q", "org=10")).await.unwrap();
    let request = |name: &str, key: &str| GetLimitsRequest {
        name: name.into(),
        key: key.into(),
        ..Default::default()
    };
    for (key, waiting) in [("1", 0), ("10", 1)] {
        let found = api
            .client
            .get_limits(request("calls", key))
            .await
            .unwrap()
            .into_inner();
        let found: Vec<_> = found
            .uses
            .iter()
            .map(|one| (&*one.key, one.amount, one.waiting))
            .collect();
        assert_eq!(found, [(key, 1, waiting)]);
    }
    for invalid in [request("", "1"), request("calls", "1/2")] {
        assert_eq!(
            api.client.get_limits(invalid).await.unwrap_err().code(),
            Code::InvalidArgument
        );
    }
}
