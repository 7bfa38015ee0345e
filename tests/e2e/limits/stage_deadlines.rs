//! A stage's `max_wait`, as a client with only generated code sees it.

use corndogs::proto::v1alpha1::*;
use tonic::Code;

use crate::common::{Api, Server, wait_until};

const DAY_S: i64 = 86_400;
const NS_PER_S: i64 = 1_000_000_000;

async fn submit(api: &mut Api) -> Task {
    let order = SubmitTaskRequest {
        queue: "orders".into(),
        current_state: "approval".into(),
        ..Default::default()
    };
    api.submit(order).await.unwrap()
}

async fn set_max_wait(api: &mut Api, stage: &str, after: &str) -> Result<(), Code> {
    let request = SetQueueRequest {
        queue: "orders".into(),
        stage: Some(SetStage {
            stage: stage.into(),
            max_wait: Some(DAY_S),
            after_max_wait: Some(after.into()),
            ..Default::default()
        }),
        ..Default::default()
    };
    let response = api.client.set_queue(request).await;
    response.map(drop).map_err(|status| status.code())
}

async fn wait_for(api: &mut Api, task: &Task, is_expected: impl Fn(&Task) -> bool) -> Task {
    wait_until("the task changes", async || {
        let task = api.get(&task.uuid).await.unwrap().unwrap();
        is_expected(&task).then_some(task)
    })
    .await
}

#[tokio::test]
async fn unapproved_tasks_lapse_and_cannot_be_approved_later() {
    // The deadline is no timeout, so it doesn't depend on this option.
    let (server, mut clock) =
        Server::start_with_clock(|setup| setup.arg("--timeout-sweep", "off")).await;
    let mut api = server.api().await;
    let earlier = submit(&mut api).await;
    set_max_wait(&mut api, "approval", "lapsed").await.unwrap();
    let later = submit(&mut api).await;
    assert_eq!(later.expires_at, later.submit_time + DAY_S * NS_PER_S);
    let shown = wait_for(&mut api, &earlier, |task| task.expires_at != 0).await;
    assert_eq!(shown.expires_at, earlier.submit_time + DAY_S * NS_PER_S);

    let cycle = set_max_wait(&mut api, "lapsed", "approval").await;
    assert_eq!(cycle, Err(Code::InvalidArgument));
    set_max_wait(&mut api, "lapsed", "dead").await.unwrap();

    clock.advance_s(86_401);
    wait_for(&mut api, &later, |task| task.current_state == "lapsed").await;
    let claim = GetNextTaskRequest {
        queue: "orders".into(),
        current_state: "lapsed".into(),
        override_timeout: 7 * DAY_S,
        ..Default::default()
    };
    let running = api.claim(claim).await.unwrap().unwrap();
    assert_eq!(running.uuid, earlier.uuid);
    let approval = UpdateTaskRequest {
        uuid: earlier.uuid.clone(),
        queue: "orders".into(),
        current_state: "approval".into(),
        new_state: "approved".into(),
        ..Default::default()
    };
    let approved = api.update(approval).await;
    assert!(!matches!(approved, Ok(Some(_))), "{approved:?}");

    clock.advance_s(86_401);
    let dead = wait_for(&mut api, &later, |task| task.current_state == "dead").await;
    let error = "the task exceeded the max_wait of 1d in the stage lapsed";
    assert_eq!((&*dead.last_error, dead.expires_at), (error, 0));
    let running = api.get(&running.uuid).await.unwrap().unwrap();
    assert_eq!(running.current_state, "lapsed-working");
}
