//! A queue's time limit, as a worker with only a generated client sees it.

use corndogs::proto::v1alpha1::*;
use tonic::Code;

use crate::cli::commands::read;
use crate::common::{Api, Server, wait_until};

const ERROR: &str = "the attempt exceeded its queue's time limit of 10m";

async fn submit(api: &mut Api) {
    let order = SubmitTaskRequest {
        queue: "orders".into(),
        current_state: "paid".into(),
        max_attempts: 2,
        ..Default::default()
    };
    api.submit(order).await.unwrap();
}

async fn claim(api: &mut Api) -> Task {
    let request = GetNextTaskRequest {
        queue: "orders".into(),
        current_state: "paid".into(),
        override_timeout: 3600,
        ..Default::default()
    };
    api.claim(request).await.unwrap().unwrap()
}

fn heartbeat(task: &Task) -> ExtendTaskRequest {
    ExtendTaskRequest {
        uuid: task.uuid.clone(),
        attempt: task.attempt,
        current_state: task.current_state.clone(),
        ..Default::default()
    }
}

async fn wait_for_state(api: &mut Api, task: &Task, state: &str) -> Task {
    wait_until("the attempt ends", async || {
        let task = api.get(&task.uuid).await.unwrap().unwrap();
        (task.current_state == state).then_some(task)
    })
    .await
}

#[tokio::test]
async fn heartbeats_do_not_extend_a_limit_that_is_set_during_the_attempt() {
    // The limit is no timeout, so it doesn't depend on this option.
    let (server, mut clock) =
        Server::start_with_clock(|setup| setup.arg("--timeout-sweep", "off")).await;
    let mut api = server.api().await;
    submit(&mut api).await;
    let first = claim(&mut api).await;
    clock.advance_s(700);
    submit(&mut api).await;
    let young = claim(&mut api).await;
    assert!(api.extend(heartbeat(&first)).await.unwrap().is_some());

    read(&server, "queue set orders --time-limit 10m", "").await;
    clock.advance_s(15);
    let failed = wait_for_state(&mut api, &first, "paid").await;
    assert_eq!((failed.failed_attempts, &*failed.last_error), (1, ERROR));
    assert_eq!(failed.is_lease_expired, Some(false));
    assert_eq!(api.extend(heartbeat(&first)).await.unwrap(), None);
    assert!(api.extend(heartbeat(&young)).await.unwrap().is_some());

    let second = claim(&mut api).await;
    let late = api.extend(heartbeat(&first)).await.unwrap_err();
    assert_eq!(late.code(), Code::FailedPrecondition);
    clock.advance_s(601);
    assert_eq!(
        wait_for_state(&mut api, &second, "dead").await.last_error,
        ERROR
    );
    wait_for_state(&mut api, &young, "paid").await;
}
