//! `FinishAttempt`, and the record that its effects append to.

use tonic::Status;
use tonic::transport::Channel;

use super::convert::{self, with_idempotency_key};
use crate::history::{OperationKind, Response, TaskSpec, WorkerOperation};
use crate::proto::v1alpha1::framework_service_client::FrameworkServiceClient;
use crate::proto::v1alpha1::record_service_client::RecordServiceClient;
use crate::proto::v1alpha1::*;

const RECORD: &str = "effects";
const TTL_S: i64 = 365 * 86_400;

pub async fn finish_attempt(
    channel: Channel,
    act: &WorkerOperation,
    effect: &TaskSpec,
    key: Option<&str>,
) -> Result<Response, Status> {
    let entry = RecordWrite {
        key: RECORD.into(),
        append: true,
        value: effect.payload.clone().into_bytes(),
        ttl: TTL_S,
        ..Default::default()
    };
    let mut request = FinishAttemptRequest {
        tasks: vec![convert::submit_request(effect)],
        records: vec![WriteRecordsRequest {
            namespace: act.queue.clone(),
            writes: vec![entry],
        }],
        ..Default::default()
    };
    match act.deed {
        OperationKind::Complete { next: None } => {
            request.complete = Some(convert::complete_request(act, None))
        }
        OperationKind::Fail => request.fail = Some(convert::fail_request(act)),
        OperationKind::Cancel => request.cancel = Some(convert::cancel_request(act)),
        _ => return Err(Status::invalid_argument("this operation has no effects")),
    }
    let mut service = FrameworkServiceClient::new(channel);
    let request = with_idempotency_key(request, key);
    let response = service.finish_attempt(request).await?.into_inner();
    Ok(match response.is_finished {
        true => Response::Done,
        false => convert::task_response(None, None),
    })
}

pub async fn read(channel: Channel, queue: &str) -> Result<Response, Status> {
    let mut service = RecordServiceClient::new(channel);
    let mut query = RecordQuery {
        key: RECORD.into(),
        entries: true,
        ..Default::default()
    };
    let mut names = Vec::new();
    loop {
        let request = ReadRecordsRequest {
            namespace: queue.to_owned(),
            queries: vec![query.clone()],
            wait_ms: 0,
        };
        let page = service.read_records(request).await?.into_inner();
        for record in page.records {
            names.push(String::from_utf8_lossy(&record.value).into_owned());
            query.after_entry = record.entry;
        }
        if !page.has_more {
            return Ok(Response::Effects(names));
        }
    }
}
