//! `SubmitEach`: every submit has its own result, idempotency key and authorization.

use corndogs::proto::v1alpha1::*;
use tonic::Code;

use super::additions::{claim, submit};
use crate::common::{Api, Server, code, with_idempotency_key};
use crate::security::access::{Guarded, by, caller, role};

fn keyed(key: &str, task: SubmitTaskRequest) -> KeyedSubmit {
    KeyedSubmit {
        task: Some(task),
        key: key.into(),
    }
}

async fn submit_each(api: &mut Api, submits: Vec<KeyedSubmit>) -> Vec<SubmitResult> {
    let response = api.client.submit_each(SubmitEachRequest { submits }).await;
    response.unwrap().into_inner().results
}

fn codes(results: &[SubmitResult]) -> Vec<Code> {
    results.iter().map(|result| result.code.into()).collect()
}

fn uuid(result: &SubmitResult) -> &str {
    &result.task.as_ref().unwrap().uuid
}

#[tokio::test]
async fn rejected_submits_do_not_affect_their_neighbours() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let unique = SubmitTaskRequest {
        unique_key: "order-7".into(),
        ..submit("q")
    };
    let submits = vec![
        keyed("a", unique.clone()),
        keyed("", submit("bad\0name")),
        keyed("", unique),
        KeyedSubmit::default(),
        keyed("caf\u{e9}", submit("q")),
        keyed("a", submit("other")),
        keyed("", submit("q")),
    ];
    let results = submit_each(&mut api, submits).await;
    let succeeded: Vec<_> = results.iter().map(|result| result.code == 0).collect();
    assert_eq!(succeeded, [true, false, true, false, false, false, true]);
    let alone = api.submit(submit("bad\0name")).await.unwrap_err();
    assert_eq!(results[1].code, i32::from(alone.code()));
    assert_eq!(results[1].message, alone.message());
    assert!(!results[0].existing && results[2].existing);
    assert_eq!(uuid(&results[0]), uuid(&results[2]));
    assert!(results[2].task.as_ref().unwrap().payload.is_empty());

    let claimed = api.claim_tasks(claim("w"), 10).await.unwrap();
    let claimed: Vec<_> = claimed
        .iter()
        .map(|task| (&*task.uuid, &*task.payload))
        .collect();
    assert_eq!(
        claimed,
        [(uuid(&results[0]), &b"p"[..]), (uuid(&results[6]), b"p")]
    );
}

#[tokio::test]
async fn submit_can_be_retried_through_either_call() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let first = with_idempotency_key("alone", submit("q"));
    let first = api.client.submit_task(first).await.unwrap().into_inner();
    let submits = vec![keyed("shared", submit("q")), keyed("alone", submit("q"))];
    let results = submit_each(&mut api, submits).await;
    assert_eq!(uuid(&results[1]), first.task.unwrap().uuid);
    let retry = with_idempotency_key("shared", submit("q"));
    let retry = api.client.submit_task(retry).await.unwrap().into_inner();
    assert_eq!(uuid(&results[0]), retry.task.unwrap().uuid);
    assert_eq!(api.claim_tasks(claim("w"), 10).await.unwrap().len(), 2);
}

#[tokio::test]
async fn empty_and_oversized_requests_are_rejected() {
    let server = Server::start().await;
    let mut api = server.api().await;
    for count in [0, 1001] {
        let submits = vec![keyed("", submit("q")); count];
        let response = api.client.submit_each(SubmitEachRequest { submits }).await;
        assert_eq!(code(&response), Code::InvalidArgument, "{count}");
    }
    assert!(api.claim_tasks(claim("w"), 10).await.unwrap().is_empty());
}

#[tokio::test]
async fn each_submit_is_authorized_and_keyed_for_its_caller() {
    let mail = role("submit", "mail");
    let guarded = Guarded::start(&(caller("one", &mail) + &caller("two", &mail))).await;
    let mut api = guarded.server.api().await;
    let mut uuids = Vec::new();
    for name in ["one", "two"] {
        let submits = vec![keyed("a", submit("bills")), keyed("b", submit("mail"))];
        let request = by(name, SubmitEachRequest { submits });
        let response = api.client.submit_each(request).await.unwrap();
        let results = response.into_inner().results;
        assert_eq!(codes(&results), [Code::PermissionDenied, Code::Ok]);
        uuids.push(uuid(&results[1]).to_owned());
    }
    assert_ne!(uuids[0], uuids[1]);
}
