//! A worker stream to one node.

use std::time::Duration;

use futures::SinkExt;
use futures::channel::mpsc;
use tonic::metadata::MetadataValue;
use tonic::{Status, Streaming};

use super::client::NodeClient;
use super::convert;
use super::http::CALL_TIMEOUT;
use crate::history::{OperationKind, Request, WorkerOperation};
use crate::proto::v1alpha1::work_act::Act as Message;
use crate::proto::v1alpha1::*;

/// An open stream.
pub struct WorkerStream {
    /// The node that serves it.
    pub node: u64,
    requests: mpsc::Sender<WorkRequest>,
    responses: Streaming<WorkResponse>,
    last_id: i64,
}

impl NodeClient {
    /// Opens a stream that may bring `credit` tasks. With `reporting_slots`, it uses handler reports and automatic prefetch.
    ///
    /// # Errors
    /// If the node refuses it.
    pub async fn open_stream(
        &self,
        hello: WorkHello,
        credit: i64,
        reporting_slots: Option<usize>,
    ) -> Result<WorkerStream, Status> {
        let (mut requests, outgoing) = mpsc::channel(8);
        let mut request = tonic::Request::new(outgoing);
        if let Some(slots) = reporting_slots {
            let headers = request.metadata_mut();
            headers.insert("corndogs-reports", MetadataValue::from_static("handlers"));
            headers.insert("corndogs-confirms", MetadataValue::from_static("late"));
            headers.insert("corndogs-prefetch", MetadataValue::from_static("auto"));
            headers.insert("corndogs-slots", slots.into());
            if let Ok(instance) = hello.session.parse() {
                headers.insert("corndogs-instance", instance);
            }
        }
        let first = WorkRequest {
            hello: Some(hello),
            credit,
            ..Default::default()
        };
        // The receiver is here, and has room.
        let _ = requests.try_send(first);
        let mut service = self.service.clone();
        let responses = service.work(request).await?;
        Ok(WorkerStream {
            node: self.node,
            requests,
            responses: responses.into_inner(),
            last_id: 0,
        })
    }
}

impl WorkerStream {
    /// Lets the stream bring this many tasks in all.
    pub async fn grant_credit(&mut self, credit: i64) {
        self.send(WorkRequest {
            credit,
            ..Default::default()
        })
        .await;
    }

    /// Sends changes with their idempotency keys in one message, and returns the ids that their responses will have.
    pub async fn send_operations(&mut self, changes: &[(Request, Option<String>)]) -> Vec<i64> {
        let mut acts = Vec::new();
        for (request, key) in changes {
            self.last_id += 1;
            acts.push(WorkAct {
                id: self.last_id,
                act: to_stream_operation(request),
                key: key.clone().unwrap_or_default(),
            });
        }
        let ids = acts.iter().map(|act| act.id).collect();
        self.send(WorkRequest {
            acts,
            ..Default::default()
        })
        .await;
        ids
    }

    /// If the stream is broken, the next response says so.
    async fn send(&mut self, request: WorkRequest) {
        let _ = tokio::time::timeout(CALL_TIMEOUT, self.requests.send(request)).await;
    }

    /// The next response; none if there is none within this time.
    ///
    /// # Errors
    /// If the stream has ended.
    pub async fn receive(&mut self, limit: Duration) -> Result<Option<WorkResponse>, Status> {
        match tokio::time::timeout(limit, self.responses.message()).await {
            Ok(Ok(Some(response))) => Ok(Some(response)),
            Ok(Ok(None)) => Err(Status::unavailable("the node closed the stream")),
            Ok(Err(status)) => Err(status),
            Err(_) => Ok(None),
        }
    }
}

fn to_stream_operation(request: &Request) -> Option<Message> {
    let act: &WorkerOperation = match request {
        Request::Submit(task) => return Some(Message::Submit(convert::submit_request(task))),
        Request::Act(act) => act,
        _ => return None,
    };
    Some(match &act.deed {
        OperationKind::Update {
            new_state,
            priority,
        } => Message::Update(convert::update_request(act, new_state, *priority)),
        OperationKind::Complete { next } => {
            Message::Complete(convert::complete_request(act, next.as_ref()))
        }
        OperationKind::Cancel => Message::Cancel(convert::cancel_request(act)),
        OperationKind::Fail => Message::Fail(convert::fail_request(act)),
        OperationKind::Release => Message::Release(convert::release_request(act)),
        OperationKind::Extend => Message::Extend(convert::extend_request(act)),
    })
}
