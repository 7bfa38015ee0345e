//! `ListTasksRequest.search`: one text that matches ids, keys, functions, errors, arguments and metadata.

use corndogs::proto::v1alpha1::*;
use serde_json::{Value, json};
use tonic::{Code, Status};

use super::additions::claim;
use super::statuses::message;
use crate::common::worker_stream::complete_by_attempt;
use crate::common::{Api, Server};

/// The queues of the matching tasks, which are read in pages of one.
async fn search(api: &mut Api, terms: Value) -> Result<String, Status> {
    let mut request: ListTasksRequest = message(
        json!({"filter": {"or_archived": true}, "search": terms, "page_size": 1, "order": "submit_time"}),
    );
    let mut queues = Vec::new();
    loop {
        let page = api.client.list_tasks(request.clone()).await?.into_inner();
        queues.extend(page.tasks.into_iter().map(|it| it.task.unwrap().queue));
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            return Ok(queues.join(" "));
        }
    }
}

async fn submit(api: &mut Api, request: Value, payload: &'static [u8]) {
    let request = SubmitTaskRequest {
        payload: payload.into(),
        ..message(request)
    };
    api.submit(request).await.unwrap();
}

async fn fill(api: &mut Api) {
    let claim_from = |queue: &str| GetNextTaskRequest {
        queue: queue.into(),
        ..claim("w")
    };
    let keyed = json!({"queue": "key", "unique_key": "Confirm-4711"});
    submit(api, keyed, b"").await;
    let task = api.claim(claim_from("key")).await.unwrap().unwrap();
    api.complete(complete_by_attempt(&task)).await.unwrap();

    submit(api, json!({"queue": "error"}), b"\xff").await;
    let task = api.claim(claim_from("error")).await.unwrap().unwrap();
    let error = "Connection refused: status=503, order 4711";
    let failure = json!({"uuid": task.uuid, "attempt": 1, "retry_after": -1, "message": error});
    api.fail(message(failure)).await.unwrap();

    let arguments = br#"{"order": 4711, "name": "M\u00fcller"}"#;
    submit(api, json!({"queue": "argument"}), arguments).await;
    let metadata = json!({"function": "send_invoice", "Tenant": "Acme", "jid": "ab4711cd"});
    submit(api, json!({"queue": "metadata", "metadata": metadata}), b"").await;
    let uuid = "47110000-0000-4000-8000-00000000abcd";
    submit(api, json!({"queue": "uuid", "uuid": uuid}), b"").await;
}

#[tokio::test]
async fn search_matches_each_term_in_any_field() {
    let server = Server::start().await;
    let mut api = server.api().await;
    fill(&mut api).await;
    for (terms, expected) in [
        (json!(["4711"]), "key error argument"),
        (json!([" confirm-4711 "]), "key"),
        (json!(["connection REFUSED"]), "error"),
        (json!(["status=503"]), "error"),
        (json!(["order=4711"]), "argument"),
        (json!(["order=471"]), ""),
        (json!(["MÜLL"]), "argument"),
        (json!(["4711", "refused"]), "error"),
        (json!(["invoice", "acme", "tenant=acme"]), "metadata"),
        (json!(["jid=acme"]), ""),
        (json!(["ab4711cd"]), "metadata"),
        (json!(["47110000-0000-4000-8000-00000000ABCD"]), "uuid"),
        (json!(["47110000", "47110000…abcd"]), "uuid"),
        (json!(["47110000...abcd"]), "uuid"),
        (json!(["47110000…abce"]), ""),
        (json!(["*"]), ""),
    ] {
        let found = search(&mut api, terms.clone()).await.unwrap();
        assert_eq!(found, expected, "{terms}");
    }
    for terms in [json!([" "]), json!(vec!["a"; 17])] {
        let error = search(&mut api, terms).await.unwrap_err();
        assert_eq!(error.code(), Code::InvalidArgument);
    }
}
