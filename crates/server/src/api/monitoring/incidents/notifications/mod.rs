//! The background work that stores incidents and sends their notifications, and the call for a test message.

mod delivery;
mod local_outages;
mod node_problems;
mod recorder;

use std::sync::Arc;

use tonic::Status;

use crate::api::request::backend::Backend;
use crate::api::request::origin::CallOrigin;
use crate::background;
use crate::diagnostics::incident_log::message;
use crate::proto::cluster::{TestNotificationRequest, TestNotificationResponse};
use node_problems::Kind;
pub use node_problems::NodeFiles;

/// Starts the background work, which runs until the process exits.
pub fn start(backend: &Arc<Backend>, files: NodeFiles) {
    background::spawn(recorder::run(backend.clone()));
    for kind in [
        Kind::Quorum,
        Kind::Disk,
        Kind::Memory,
        Kind::Certificate,
        Kind::Config,
        Kind::Issuer,
    ] {
        background::spawn(local_outages::watch(backend.clone(), files.clone(), kind));
    }
    background::spawn(delivery::run(backend.clone()));
}

/// Handles `TestNotification`.
///
/// # Errors
/// If no webhook is configured, or it does not accept the message.
pub async fn send_test(
    backend: &Backend,
    _: TestNotificationRequest,
    _: CallOrigin,
) -> Result<(TestNotificationResponse, i64), Status> {
    let node_id = backend.node.status().id.id();
    let Some(webhook) = &backend.webhook else {
        return Err(Status::failed_precondition(format!(
            "node {node_id} has no webhook; start all nodes with --notify-url or --notify-url-file"
        )));
    };
    let task = delivery::direct_task(message::for_test(node_id, &webhook.sender(&backend.node)));
    match webhook.send(&task).await {
        Ok(()) => Ok((TestNotificationResponse { node_id }, 1)),
        Err(error) => Err(Status::failed_precondition(format!(
            "node {node_id} could not deliver the test message: {}",
            error.message
        ))),
    }
}
