//! Limits before and after all nodes support them. They are rejected at first, except where a worker must end its task. Existing
//! queue settings keep working.

use std::collections::BTreeMap;

use corndogs::proto::v1alpha1::*;
use corndogs::version::LIMITS;
use tonic::{Code, Status};

use super::keyed_limits::{one_by, set, task, tokens};
use crate::common::worker_stream::complete_by_attempt;
use crate::common::{Api, Server, error_mentions, wait_until};
use crate::tasks::waiting::claim;

fn too_early<T: std::fmt::Debug>(answer: Result<T, Status>) {
    let status = answer.unwrap_err();
    assert_eq!(status.code(), Code::FailedPrecondition, "{status}");
    assert!(error_mentions(&status, &["limits", "upgrade"]), "{status}");
}

/// A server of the version before.
async fn earlier() -> Server {
    let hold = (LIMITS.since - 1).to_string();
    Server::start_with(|setup| setup.env("CORNDOGS_HOLD_VERSION", &hold)).await
}

fn costly() -> SubmitTaskRequest {
    SubmitTaskRequest {
        costs: tokens(1),
        ..task("q", "tenant=acme")
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn what_an_earlier_program_would_drop_is_refused() {
    let server = earlier().await;
    let mut api = server.api().await;
    too_early(set(&mut api, one_by("org", &["org"], &[])).await);
    let pause = PauseLimitRequest {
        name: "org".into(),
        pause_for: 1,
        ..Default::default()
    };
    too_early(api.client.pause_limit(pause).await);
    too_early(api.submit(costly()).await);
    too_early(api.submit_tasks(vec![task("q", ""), costly()]).await);
    let same = || SetQueueRequest {
        queue: "q".into(),
        ..Default::default()
    };
    for change in [
        SetQueueRequest {
            weights: [("acme".to_owned(), 2)].into(),
            ..same()
        },
        SetQueueRequest {
            order_by: vec!["tenant".into()],
            ..same()
        },
        SetQueueRequest {
            paused: Some(true),
            pause_for: 60,
            ..same()
        },
    ] {
        too_early(api.client.set_queue(change).await);
    }
    assert_eq!(api.queues().await.unwrap(), (vec![], 0));
}

#[tokio::test]
async fn a_worker_ends_its_task_whatever_it_says_of_limits() {
    let server = earlier().await;
    let mut api = server.api().await;
    api.submit(task("q", "")).await.unwrap();
    let held = api.claim(claim("q", 0)).await.unwrap().unwrap();
    let next = CompleteTaskRequest {
        next_task: Some(costly()),
        ..complete_by_attempt(&held)
    };
    too_early(api.complete(next).await);
    let fail = FailTaskRequest {
        uuid: held.uuid.clone(),
        attempt: held.attempt,
        retry_after: 1,
        used: tokens(5),
        pause_limits: vec!["org".into()],
        ..Default::default()
    };
    let failed = api.fail(fail).await.unwrap().unwrap();
    assert_eq!(
        (failed.used, &*failed.current_state),
        (BTreeMap::new(), "submitted")
    );
}

/// The groups of a queue, once its tasks are sorted.
async fn groups(api: &Api, queue: &str) -> Vec<GroupFigures> {
    let request = GetQueueRequest {
        queue: queue.into(),
        max_groups: 10,
        ..Default::default()
    };
    wait_until("groups", async || {
        let answer = api.clone().client.get_queue(request.clone()).await;
        let answer = answer.unwrap().into_inner();
        let is_sorted = !answer.figures.unwrap().regrouping;
        is_sorted.then_some(answer.groups)
    })
    .await
}

#[tokio::test]
async fn groups_of_the_version_before_go_on() {
    let mut server = earlier().await;
    let mut api = server.api().await;
    for queue in ["tenant", "run"] {
        let grouped = SetQueueRequest {
            queue: queue.into(),
            group_by: Some(queue.into()),
            max_in_flight_per_group: Some(1),
            ..Default::default()
        };
        api.client.set_queue(grouped).await.unwrap();
        for _ in 0..3 {
            let task = SubmitTaskRequest {
                run: "weekly".into(),
                ..task(queue, "tenant=acme")
            };
            api.submit(task).await.unwrap();
        }
    }
    let held = api.claim(claim("tenant", 0)).await.unwrap().unwrap();
    assert_eq!(api.claim(claim("tenant", 0)).await.unwrap(), None);
    // In that version, `run` is a metadata key like any other, and no task has it.
    for _ in 0..2 {
        assert!(api.claim(claim("run", 0)).await.unwrap().is_some());
    }
    assert_eq!(server.stop().await, Some(0));
    let setup = server.setup().without_env("CORNDOGS_HOLD_VERSION");
    let server = server.restart_with(setup).await;
    let mut api = server.api().await;
    wait_until("the newest version", async || {
        let limit = one_by("org", &["org"], &["other"]);
        set(&mut api.clone(), limit).await.ok()
    })
    .await;
    let runs = groups(&api, "run").await;
    assert_eq!(
        (&*runs[0].group, runs[0].in_flight),
        ("weekly", 2),
        "{runs:?}"
    );
    assert_eq!(api.claim(claim("run", 0)).await.unwrap(), None);
    assert_eq!(groups(&api, "tenant").await[0].group, "acme");
    assert_eq!(api.claim(claim("tenant", 0)).await.unwrap(), None);
    api.complete(complete_by_attempt(&held))
        .await
        .unwrap()
        .unwrap();
    assert!(api.claim(claim("tenant", 0)).await.unwrap().is_some());
}

#[tokio::test]
async fn limit_options_are_rejected_before_cluster_version_5() {
    let hold = LIMITS.since.to_string();
    let server = Server::start_with(|setup| setup.env("CORNDOGS_HOLD_VERSION", &hold)).await;
    let mut api = server.api().await;
    let rate = || Limit {
        per: 60,
        ..one_by("calls", &["org"], &[])
    };
    set(&mut api, rate()).await.unwrap();
    for limit in [
        Limit {
            smooth: Some(true),
            ..rate()
        },
        Limit {
            count_from_end: Some(true),
            ..rate()
        },
        Limit {
            tiers: [("*".to_owned(), 2)].into(),
            ..rate()
        },
    ] {
        let status = set(&mut api, limit).await.unwrap_err();
        assert!(error_mentions(&status, &["cluster version 5"]), "{status}");
    }
}
