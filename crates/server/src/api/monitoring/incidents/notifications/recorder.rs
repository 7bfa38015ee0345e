//! The leader's rounds, each of which stores the changes of incidents together with their notification.

use std::sync::Arc;
use std::time::Duration;

use tonic::Status;

use super::delivery;
use crate::access::Caller;
use crate::api::monitoring::incidents::detection;
use crate::api::request::authorization::READ;
use crate::api::request::backend::{Backend, task_from_outcome};
use crate::api::wire::status::to_status;
use crate::diagnostics::incident_log::{
    Entry, IncidentLog, MINUTE_NS, message, notices, pending_message,
};
use crate::node::Node;
use crate::proto::durable::{Submit, command::Kind};
use crate::proto::v1alpha1::Incident;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const ROUND_INTERVAL_NS: i64 = MINUTE_NS / 6;

pub async fn run(backend: Arc<Backend>) {
    let (node, caller) = (&backend.node, Arc::new(Caller::unrestricted()));
    let (mut last_ns, mut failures) = (None, 0_u32);
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let now_ns = node.clock().now().steady_ns;
        if !node.is_ready_leader() {
            // A new leader waits for one interval, in which workers reconnect.
            last_ns = None;
        } else if now_ns - *last_ns.get_or_insert(now_ns) >= ROUND_INTERVAL_NS {
            last_ns = Some(now_ns);
            let result = round(&backend, &caller).await;
            metrics::counter!("corndogs_incident_checks_total").increment(result.is_ok().into());
            failures = if result.is_ok() { 0 } else { failures + 1 };
            // A single round also fails in every failover.
            if let (Err(status), 3) = (result, failures) {
                tracing::warn!("cannot store incidents: {}", status.message());
            }
        }
    }
}

async fn round(backend: &Backend, caller: &Arc<Caller>) -> Result<(), Status> {
    let node = &backend.node;
    let roster = backend.roster.get(node).await.map_err(to_status)?;
    let unreachable = unreachable_nodes(node).await?;
    let now = node.clock().now();
    let (mut log, _) =
        detection::current_log(backend, &roster, (caller, READ), now, Some(unreachable)).await?;
    log.admit(now.wall_ns);
    if node
        .read_local(notices::message_task)
        .map_err(to_status)?
        .is_none()
    {
        // Every change writes the header.
        log.header.message.clear();
    }
    if let Some(webhook) = &backend.webhook {
        notices::mark_due(&mut log, now.wall_ns);
        let mut notified = log.clone();
        let mut notices = notices::take(&mut notified, now.wall_ns);
        if !notices.is_empty()
            && node
                .read_local(pending_message)
                .map_err(to_status)?
                .is_none()
        {
            node.read_local(|view| {
                notices::count_dead(view, &mut notices);
                Ok(())
            })
            .map_err(to_status)?;
            let task = delivery::new_task(backend)?;
            notified.header.message_uuid = task.uuid.clone();
            notified.header.message = message::for_notices(&notices, &webhook.sender(node));
            match store(node, &notified, Some(task)).await {
                Ok(()) => return Ok(()),
                Err(status) => {
                    tracing::warn!("cannot submit a notification yet: {}", status.message())
                }
            }
        }
    }
    store(node, &log, None).await
}

/// Stores the changes, unless the incidents have changed since they were read.
pub async fn store(
    node: &Node,
    log: &IncidentLog,
    notification: Option<Submit>,
) -> Result<(), Status> {
    let Some(mut record) = log.changes() else {
        return Ok(());
    };
    record.notification = notification.map(Box::new);
    let outcome = node.execute(Kind::RecordIncidents(record), None).await;
    task_from_outcome(outcome.map_err(to_status)?).map(drop)
}

/// The nodes that have been absent for longer than a restart takes.
async fn unreachable_nodes(node: &Node) -> Result<Vec<Entry>, Status> {
    let mut outages = node.outages().await;
    let status = node.status();
    outages.retain(|one| one.until_ns == 0 && status.member(one.node_id).is_some());
    if outages.is_empty() {
        return Ok(Vec::new());
    }
    let now_ns = node.clock().now().wall_ns;
    let log = node
        .read_local(|view| IncidentLog::read(view, now_ns))
        .map_err(to_status)?;
    let entries = outages.iter().map(|one| {
        Entry::from(Incident {
            kind: "node".to_owned(),
            text: format!("node {} is unreachable", one.node_id),
            since: one.since_ns,
            subject: one.node_id.to_string(),
            ..Incident::default()
        })
    });
    // A new leader may have seen only the end of an outage.
    let is_known = |one: &Entry| {
        log.entries
            .iter()
            .any(|old| old.is_open() && old.state.key == one.state.key)
    };
    Ok(entries
        .filter(|one| now_ns - one.since >= MINUTE_NS || is_known(one))
        .collect())
}
