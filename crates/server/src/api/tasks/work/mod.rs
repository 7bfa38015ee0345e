//! The worker stream: a bidirectional stream that carries all of a worker's claims and operations.
//!
//! The replicated state records which tasks a session holds, and each node notifies the session's stream of changes as
//! it applies them. A task therefore reaches the worker regardless of the node and stream that claimed it, and the
//! stream detects the end of a lease regardless of the cause.
//!
//! After a disconnect, the worker opens a new stream to any node, takes over its session, and lists the tasks that it
//! holds. Any other task of the session never arrived, and is redelivered with the same attempt number. A log entry
//! (`queue::tasks::take_over`) closes the session's earlier streams on all nodes.
//!
//! The server closes a stream after 10 to 20 minutes, to rebalance the load across the nodes. The operations in one
//! message are written to the log together.

use std::sync::Arc;

use futures::StreamExt;
use tokio::sync::mpsc;
use tonic::body::Body;
use tonic::codegen::http::Response;
use tonic::{Request, Status, Streaming};

mod claiming;
#[cfg(test)]
mod fuzz;
mod leases;
mod operations;
mod pending_claims;
mod prefetch;
mod proposals;
mod receipts;
mod response_body;
mod session;
mod stream;

use crate::access::caller_limits::UsagePermit;
use crate::access::{AccessDenied, RoleScope};
use crate::api::request::authorization::{AccessControlled, CANCEL, RoleCheck};
use crate::api::request::backend::Backend;
use crate::api::request::deliveries::Deliveries;
use crate::api::request::origin::CallOrigin;
use crate::background;
use crate::proto::v1alpha1::{WorkAct, WorkHello, WorkRequest, work_act::Act};
use stream::{ResponseSender, WorkerStream};

impl AccessControlled for WorkHello {
    fn check(&self, needs: &mut RoleCheck) -> Result<(), AccessDenied> {
        match &self.claim {
            Some(claim) => claim.check(needs),
            None => needs.require(CANCEL, RoleScope::AnyQueue),
        }
    }
}

impl AccessControlled for WorkAct {
    fn check(&self, needs: &mut RoleCheck) -> Result<(), AccessDenied> {
        match &self.act {
            Some(Act::Submit(act)) => act.check(needs),
            Some(Act::Complete(act)) => act.check(needs),
            Some(Act::Fail(act)) => act.check(needs),
            Some(Act::Release(act)) => act.check(needs),
            Some(Act::Extend(act)) => act.check(needs),
            Some(Act::Update(act)) => act.check(needs),
            Some(Act::BeginStep(act)) => act.check(needs),
            Some(Act::SaveStep(act)) => act.check(needs),
            Some(Act::Suspend(act)) => act.check(needs),
            Some(Act::Cancel(act)) => act.check(needs),
            None => Ok(()),
        }
    }
}

/// Opens a stream for a worker that has the `work` or `submit` role on any queue. The stream's messages specify the
/// queues.
///
/// # Errors
/// If the worker is not authorized, or has too many open streams.
pub async fn open(
    backend: Arc<Backend>,
    request: Request<Streaming<WorkRequest>>,
) -> Result<Response<Body>, Status> {
    let (responses, stream) = mpsc::channel(1);
    let (metadata, extensions, requests) = request.into_parts();
    let origin = CallOrigin::new(metadata, &extensions);
    let turn = backend
        .permits
        .authorize_stream("Work", &origin, Some(CANCEL))
        .await?;
    let deliveries = Deliveries::new(backend.node.deliveries());
    let response = response_body::respond(stream, deliveries.clone());
    background::spawn(serve(
        backend, origin, requests, responses, deliveries, turn,
    ));
    Ok(response)
}

/// Serves one stream until either side ends it.
async fn serve(
    backend: Arc<Backend>,
    origin: CallOrigin,
    mut requests: Streaming<WorkRequest>,
    responses: ResponseSender,
    deliveries: Arc<Deliveries>,
    _turn: UsagePermit,
) {
    let served = async {
        let first = requests.next().await.transpose()?;
        let Some(first) = first else {
            return Ok(());
        };
        let mut stream = WorkerStream::open(backend, origin, deliveries, first).await?;
        let result = stream.run(requests, &responses).await;
        background::spawn(stream.close());
        result
    };
    let open = metrics::gauge!("corndogs_worker_streams");
    open.increment(1.0);
    let ended = served.await;
    open.decrement(1.0);
    if let Err(status) = ended {
        tracing::debug!(code = ?status.code(), message = status.message(), "worker stream ended");
        // The send fails only if the worker has disconnected, and then it needs no error.
        let _ = responses.send(Err(status)).await;
    }
}
