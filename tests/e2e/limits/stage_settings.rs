//! The settings of a stage, as a client with only generated code sees them.

use corndogs::proto::v1alpha1::*;

use crate::common::{Api, Server, wait_until, with_idempotency_key};

fn change(stage: SetStage) -> SetQueueRequest {
    SetQueueRequest {
        queue: "docs".into(),
        stage: Some(SetStage {
            stage: "extracted".into(),
            ..stage
        }),
        ..Default::default()
    }
}

/// Changes the queue, and checks that all calls return the same settings.
async fn set(api: &mut Api, request: SetQueueRequest) -> QueueSettings {
    let response = api.client.set_queue(request).await.unwrap();
    let settings = response.into_inner().settings.unwrap();
    let get = GetQueueRequest {
        queue: "docs".into(),
        ..Default::default()
    };
    let found = api.client.get_queue(get).await.unwrap().into_inner();
    assert_eq!(found.settings.as_ref(), Some(&settings));
    let list = ListQueueSettingsRequest::default();
    let listed = api.client.list_queue_settings(list).await.unwrap();
    let without_settings = QueueSettings {
        queue: "docs".into(),
        ..Default::default()
    };
    let expected = Vec::from_iter((settings != without_settings).then(|| settings.clone()));
    assert_eq!(listed.into_inner().queues, expected);
    settings
}

#[tokio::test]
async fn all_calls_return_a_stage_even_if_it_has_only_limits() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let rate_limit = Some(RateLimit { amount: 5, per: 1 });
    let limits = change(SetStage {
        max_in_flight: Some(2),
        rate_limit,
        ..Default::default()
    });
    let mut expected = StageSettings {
        stage: "extracted".into(),
        max_in_flight: 2,
        rate_limit,
        ..Default::default()
    };
    let settings = set(&mut api, limits).await;
    assert_eq!(settings.stages, std::slice::from_ref(&expected));
    assert_eq!((settings.rate_limit, settings.max_claims_per_s), (None, 0));

    let attempts = change(SetStage {
        max_attempts: Some(20),
        max_in_flight: Some(-1),
        ..Default::default()
    });
    (expected.max_attempts, expected.max_in_flight) = (20, 0);
    for _ in 0..2 {
        let request = with_idempotency_key("once", attempts.clone());
        let response = api.client.set_queue(request).await.unwrap();
        let stages = response.into_inner().settings.unwrap().stages;
        assert_eq!(stages, std::slice::from_ref(&expected));
    }
}

#[tokio::test]
async fn claims_per_second_and_rate_limit_are_one_setting() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let rate = |amount, per| Some(RateLimit { amount, per });
    for (sent, expected) in [
        ((None, Some(2)), (rate(2, 1), 2)),
        ((rate(50, 1), Some(2)), (rate(50, 1), 50)),
        ((rate(100, 60), None), (rate(100, 60), 0)),
        ((None, Some(-1)), (rate(100, 60), 0)),
        ((rate(0, 0), Some(3)), (rate(3, 1), 3)),
        ((rate(-1, 0), Some(-1)), (None, 0)),
    ] {
        let request = SetQueueRequest {
            queue: "docs".into(),
            rate_limit: sent.0,
            max_claims_per_s: sent.1,
            ..Default::default()
        };
        let settings = set(&mut api, request).await;
        assert_eq!((settings.rate_limit, settings.max_claims_per_s), expected);
    }
}

async fn start(api: &mut Api, stage: &str) -> Task {
    let submit = SubmitTaskRequest {
        queue: "docs".into(),
        current_state: stage.into(),
        ..Default::default()
    };
    api.submit(submit).await.unwrap();
    let claim = GetNextTaskRequest {
        queue: "docs".into(),
        current_state: stage.into(),
        override_current_state: "working".into(),
        override_timeout: 3600,
        ..Default::default()
    };
    api.claim(claim).await.unwrap().unwrap()
}

#[tokio::test]
async fn time_limit_of_a_stage_spares_other_stages_in_the_same_working_state() {
    let (server, mut clock) = Server::start_with_clock(|setup| setup).await;
    let mut api = server.api().await;
    let other = start(&mut api, "review").await;
    let limited = start(&mut api, "extracted").await;
    let limit = change(SetStage {
        time_limit: Some(10),
        ..Default::default()
    });
    set(&mut api, limit).await;
    clock.advance_s(60);
    let failed = wait_until("the attempt ends", async || {
        let task = api.get(&limited.uuid).await.unwrap().unwrap();
        (task.failed_attempts == 1).then_some(task)
    })
    .await;
    assert!(failed.last_error.ends_with("time limit of 10s"));
    let other = api.get(&other.uuid).await.unwrap().unwrap();
    assert_eq!(other.current_state, "working");
}
