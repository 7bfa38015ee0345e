//! Calls with only the original's fields and `attempt` neither strand a task, nor succeed without their effect.

use corndogs::proto::v1alpha1::*;
use tonic::{Code, Status};

use crate::common::{Api, Server, error_mentions, now_ns, wait_until};
use crate::security::access::{Guarded, by, caller, role};

fn order() -> SubmitTaskRequest {
    SubmitTaskRequest {
        queue: "orders".into(),
        current_state: "new".into(),
        priority: 9,
        ..Default::default()
    }
}

async fn claim(api: &mut Api, state: &str) -> Option<Task> {
    let request = GetNextTaskRequest {
        queue: "orders".into(),
        current_state: state.into(),
        ..Default::default()
    };
    api.claim(request).await.unwrap()
}

async fn claimed_order(api: &mut Api) -> Task {
    api.submit(order()).await.unwrap();
    claim(api, "new").await.unwrap()
}

fn update(task: &Task, new_state: &str) -> UpdateTaskRequest {
    UpdateTaskRequest {
        uuid: task.uuid.clone(),
        attempt: task.attempt,
        new_state: new_state.into(),
        ..Default::default()
    }
}

fn complete(task: &Task) -> CompleteTaskRequest {
    CompleteTaskRequest {
        uuid: task.uuid.clone(),
        attempt: task.attempt,
        ..Default::default()
    }
}

fn bulk_update(task: &Task, new_state: &str) -> UpdateTasksRequest {
    let filter = TaskFilter {
        uuids: vec![task.uuid.clone()],
        ..Default::default()
    };
    UpdateTasksRequest {
        target: Some(BulkTarget {
            filter: Some(filter),
            include_in_flight: true,
            ..Default::default()
        }),
        new_state: new_state.into(),
        ..Default::default()
    }
}

async fn pass_an_hour(api: &mut Api) {
    let at_ns = i64::try_from(now_ns()).unwrap() + 3_600_000_000_000;
    api.sweep_timeouts(at_ns, "").await.unwrap();
}

#[track_caller]
fn assert_reason(status: &Status, reason: &str) {
    assert_eq!(status.code(), Code::FailedPrecondition, "{status}");
    assert_eq!(status.metadata().get("corndogs-reason").unwrap(), reason);
}

#[tokio::test]
async fn timeout_with_a_working_state_is_only_the_lease() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let request = SubmitTaskRequest {
        auto_target_state: "new-working".into(),
        timeout: 60,
        ..order()
    };
    api.submit(request).await.unwrap();
    pass_an_hour(&mut api).await;
    let task = claim(&mut api, "new").await.expect("a stranded order");
    assert_eq!(task.timeout, 60);

    let moved = UpdateTaskRequest {
        auto_target_state: "packing".into(),
        timeout: 70,
        ..update(&task, "paid")
    };
    api.update(moved).await.unwrap();
    let bulk = UpdateTasksRequest {
        timeout: Some(80),
        ..bulk_update(&task, "")
    };
    api.client.update_tasks(bulk).await.unwrap();
    let heartbeat = ExtendTaskRequest {
        uuid: task.uuid.clone(),
        current_state: "paid".into(),
        timeout: 90,
        ..Default::default()
    };
    api.extend(heartbeat).await.unwrap();
    pass_an_hour(&mut api).await;
    let task = claim(&mut api, "paid").await.expect("a stranded order");
    assert_eq!((&*task.current_state, task.timeout), ("packing", 80));

    let expiring = UpdateTaskRequest {
        auto_target_state: "dead".into(),
        timeout: 60,
        ..update(&task, "approval")
    };
    api.update(expiring).await.unwrap();
    pass_an_hour(&mut api).await;
    let task = api.get(&task.uuid).await.unwrap().unwrap();
    assert_eq!(task.current_state, "dead");
}

#[tokio::test]
async fn shipment_waits_for_its_dead_charge_unless_it_asks_to_run() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let charge = claimed_order(&mut api).await;
    let after_charge = |state: &str, policy: IfPartFails| SubmitTaskRequest {
        current_state: state.into(),
        after: vec![charge.uuid.clone()],
        if_part_fails: policy.into(),
        ..order()
    };
    let ship = after_charge("ship", IfPartFails::Unspecified);
    api.submit(ship).await.unwrap();
    api.update(update(&charge, "dead")).await.unwrap();
    assert_eq!(claim(&mut api, "ship").await, None);

    let report = after_charge("report", IfPartFails::Run);
    api.submit(report).await.unwrap();
    let join = claim(&mut api, "report").await.unwrap().join.unwrap();
    assert_eq!(join.if_part_fails(), IfPartFails::Run);
}

#[tokio::test]
async fn worker_cannot_complete_an_order_on_hold() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let task = claimed_order(&mut api).await;
    let hold = bulk_update(&task, "on-hold");
    api.client.update_tasks(hold).await.unwrap();
    let rejected = api.complete(complete(&task)).await.unwrap_err();
    assert_reason(&rejected, "lease_lost");
    let task = api.get(&task.uuid).await.unwrap().unwrap();
    assert_eq!(task.current_state, "on-hold");
}

#[tokio::test]
async fn completion_with_a_wrong_state_fails_and_names_the_right_one() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let request = CompleteTaskRequest {
        current_state: "new".into(),
        attempt: 0,
        ..complete(&claimed_order(&mut api).await)
    };
    let rejected = api.complete(request).await.unwrap_err();
    assert_reason(&rejected, "task_mismatch");
    assert!(error_mentions(&rejected, &["new-working", "orders"]));
}

#[tokio::test]
async fn mismatch_reveals_nothing_about_a_task_of_another_team() {
    let rules = caller("mail", &role("work", "mail")) + &caller("ops", &role("admin", "*"));
    let guarded = Guarded::start(&rules).await;
    let mut client = guarded.server.api().await.client;
    let submitted = client.submit_task(by("ops", order())).await.unwrap();
    let request = CompleteTaskRequest {
        queue: "mail".into(),
        ..complete(&submitted.into_inner().task.unwrap())
    };
    let response = client.complete_task(by("mail", request.clone())).await;
    assert_eq!(response.unwrap().into_inner().task, None);
    let rejected = client.complete_task(by("ops", request)).await.unwrap_err();
    assert_reason(&rejected, "task_mismatch");
}

#[tokio::test]
async fn update_with_an_attempt_keeps_what_it_omits() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let task = claimed_order(&mut api).await;
    let saved = api.update(update(&task, "")).await.unwrap().unwrap();
    assert_eq!((&*saved.current_state, saved.priority), ("new-working", 9));
    assert_eq!((&*saved.auto_target_state, saved.timeout), ("new", 3600));
    let moved = api.update(update(&task, "paid")).await.unwrap().unwrap();
    assert_eq!(moved.priority, 9);
    let lowered = UpdateTaskRequest {
        priority: Some(0),
        ..update(&claim(&mut api, "paid").await.unwrap(), "packed")
    };
    assert_eq!(api.update(lowered).await.unwrap().unwrap().priority, 0);
}

#[tokio::test]
async fn move_to_a_finished_status_is_rejected_with_the_right_call() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let task = claimed_order(&mut api).await;
    for state in ["completed", "canceled", "expired"] {
        let bulk = bulk_update(&task, state);
        let requeue = RequeueTasksRequest {
            target: bulk.target.clone(),
            new_state: state.into(),
            ..Default::default()
        };
        for rejected in [
            api.update(update(&task, state)).await.unwrap_err(),
            api.client.update_tasks(bulk).await.unwrap_err(),
            api.client.requeue_tasks(requeue).await.unwrap_err(),
        ] {
            assert_eq!(rejected.code(), Code::InvalidArgument);
            assert!(error_mentions(&rejected, &[state, "CompleteTask"]));
        }
    }
}

#[tokio::test]
async fn long_failure_message_is_truncated_and_ends_the_lease() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let request = FailTaskRequest {
        uuid: claimed_order(&mut api).await.uuid,
        message: "€".repeat(2000),
        ..Default::default()
    };
    let task = api.fail(request).await.unwrap().unwrap();
    assert_eq!(task.current_state, "new");
    assert_eq!(task.last_error, "€".repeat(341));
}

#[tokio::test]
async fn task_whose_deadline_passed_during_downtime_expires() {
    let mut server = Server::start().await;
    let request = SubmitTaskRequest {
        expires_in: 2,
        ..order()
    };
    let task = server.api().await.submit(request).await.unwrap();
    server.kill();
    let has_passed = async || (now_ns() > task.start_by.unsigned_abs()).then_some(());
    wait_until("the deadline", has_passed).await;
    let server = server.restart().await;
    let mut api = server.api().await;
    assert_eq!(claim(&mut api, "new").await, None);
    let state = async || {
        api.get(&task.uuid)
            .await
            .unwrap()
            .filter(|it| it.current_state == "expired")
    };
    wait_until("the expiry", state).await;
}
