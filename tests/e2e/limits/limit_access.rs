//! Authorization to set, pause and read limits, and what limits reveal about queues that the caller may not read.

use corndogs::proto::v1alpha1::*;
use tonic::Code;

use super::keyed_limits::{one_by, task};
use crate::common::error_mentions;
use crate::security::access::{Guarded, assert_denied, by, caller, role};
use crate::tasks::waiting::claim;

fn rules() -> String {
    caller("mailer", &role("operate", "mail"))
        + &caller("biller", &role("work", "bills"))
        + &caller("ops", &role("admin", "*"))
}

fn change(limit: Limit) -> SetLimitRequest {
    SetLimitRequest {
        limit: Some(limit),
        remove: false,
    }
}

#[tokio::test]
async fn a_limit_is_for_those_who_operate_all_its_queues() {
    let guarded = Guarded::start(&rules()).await;
    let client = &mut guarded.server.api().await.client;
    for limit in [
        one_by("theirs", &[], &["bills"]),
        one_by("both", &[], &["mail", "bills"]),
        one_by("all", &[], &[]),
    ] {
        let answer = client.set_limit(by("mailer", change(limit.clone()))).await;
        assert_denied(answer, &["operate"]);
        client.set_limit(by("ops", change(limit))).await.unwrap();
    }
    for name in ["theirs", "both", "all"] {
        let named = || Limit {
            name: name.into(),
            ..Default::default()
        };
        // Without queues, or with its own, it reaches no limit of others.
        for queues in [vec![], vec!["mail".to_owned()]] {
            for remove in [false, true] {
                let limit = Some(Limit {
                    queues: queues.clone(),
                    amount: Some(9),
                    ..named()
                });
                let request = SetLimitRequest { limit, remove };
                let status = client.set_limit(by("mailer", request)).await.unwrap_err();
                assert_eq!(status.code(), Code::PermissionDenied, "{status}");
                assert!(
                    error_mentions(&status, &[name]) && !error_mentions(&status, &["bills"]),
                    "{status}"
                );
            }
        }
        let pause = PauseLimitRequest {
            name: name.into(),
            pause_for: 60,
            ..Default::default()
        };
        assert_denied(client.pause_limit(by("mailer", pause)).await, &[name]);
    }
    let shown = client.get_limits(by("ops", all_limits())).await.unwrap();
    let limits = shown.into_inner().limits;
    assert!(
        limits.iter().all(|limit| limit.amount == Some(1)),
        "{limits:?}"
    );
}

fn all_limits() -> GetLimitsRequest {
    GetLimitsRequest {
        max_keys: 10,
        ..Default::default()
    }
}

#[tokio::test]
async fn a_team_sees_and_pauses_the_limits_of_its_own_queues() {
    let guarded = Guarded::start(&rules()).await;
    let client = &mut guarded.server.api().await.client;
    let own = change(one_by("own", &[], &["mail"]));
    client.set_limit(by("mailer", own)).await.unwrap();
    let both = change(one_by("both", &[], &["mail", "bills"]));
    client.set_limit(by("ops", both)).await.unwrap();
    let seen = client.get_limits(by("mailer", all_limits())).await.unwrap();
    let seen = seen.into_inner().limits;
    assert!(
        seen.iter().map(|limit| &*limit.name).eq(["own"]),
        "{seen:?}"
    );
    assert_denied(
        client.get_limits(by("biller", all_limits())).await,
        &["role read"],
    );
    let pause = PauseLimitRequest {
        name: "own".into(),
        pause_for: 60,
        reason: "the provider is down".into(),
        ..Default::default()
    };
    client.pause_limit(by("mailer", pause)).await.unwrap();
    let audit = guarded.server.wait_for_log("pause_for").await;
    assert!(
        audit.contains("the provider is down") && audit.contains("pause_for"),
        "{audit}"
    );
    let unknown = PauseLimitRequest {
        name: "typo".into(),
        ..Default::default()
    };
    let answer = client.pause_limit(by("mailer", unknown)).await.unwrap();
    assert_eq!(answer.into_inner(), GetLimitsResponse::default());
}

#[tokio::test]
async fn a_task_s_wait_tells_what_is_left_but_nothing_of_other_queues() {
    let guarded = Guarded::start(&rules()).await;
    let client = &mut guarded.server.api().await.client;
    let shared = change(one_by("org", &["org"], &["mail", "bills"]));
    client.set_limit(by("ops", shared)).await.unwrap();
    let mut uuids = Vec::new();
    for queue in ["mail", "mail", "bills"] {
        let submitted = client.submit_task(by("ops", task(queue, "org=acme"))).await;
        uuids.push(submitted.unwrap().into_inner().task.unwrap().uuid);
    }
    let held = client
        .get_next_task(by("ops", claim("mail", 0)))
        .await
        .unwrap();
    let held = held.into_inner().task.unwrap();
    let explain = || GetTaskRequest {
        uuid: uuids[2].clone(),
        explain: true,
        ..Default::default()
    };
    let fail = FailTaskRequest {
        uuid: held.uuid,
        attempt: held.attempt,
        message: "secret of mail".into(),
        retry_after: 60,
        pause_limits: vec!["org".into()],
        ..Default::default()
    };
    client.fail_task(by("ops", fail)).await.unwrap();
    let by_ops = client.get_task(by("ops", explain())).await.unwrap();
    let by_ops = by_ops.into_inner().waiting.unwrap().blocked_by.remove(0);
    assert_eq!(by_ops.pause_reason, "secret of mail");
    assert_eq!((&by_ops.first_uuid, by_ops.waiting), (&uuids[1], 2));
    let by_biller = client.get_task(by("biller", explain())).await.unwrap();
    let mut waiting = by_biller.into_inner().waiting.unwrap();
    let (reason, by_biller) = (waiting.reasons.remove(0), waiting.blocked_by.remove(0));
    assert_eq!(reason.text, "the limit `org` of acme is paused");
    assert!(reason.note.is_empty() && reason.uuids.is_empty() && reason.time > 0);
    let expected = LimitUse {
        pause_reason: String::new(),
        first_uuid: String::new(),
        first_needs: 0,
        waiting: 0,
        ..by_ops
    };
    assert_eq!(by_biller, expected);
}
