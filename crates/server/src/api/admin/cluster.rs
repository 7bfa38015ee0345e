//! Calls about the cluster, for operators.

use std::sync::Arc;

use tonic::Status;

use super::backups;
use crate::access::Caller;
use crate::api::convert::responses::saturating_i64;
use crate::api::convert::validate;
use crate::api::monitoring::status_messages;
use crate::api::request::audit;
use crate::api::request::backend::Backend;
use crate::api::request::origin::CallOrigin;
use crate::api::wire::status as codes;
use crate::diagnostics::failure_counts::{FailureTable, RequeuedCounts};
use crate::node::describe_skew;
use crate::proto::cluster::*;
use crate::proto::durable;
use crate::queue;
use crate::raft::Leadership;

/// The maximum and default numbers of audit records in a response.
const MAX_AUDIT_RECORDS: i32 = 1000;
const DEFAULT_AUDIT_RECORDS: usize = 100;

pub async fn get_status(
    backend: &Backend,
    _: StatusRequest,
    _: Arc<Caller>,
) -> Result<StatusResponse, Status> {
    let node = &backend.node;
    let (mut nodes, outages) = tokio::join!(node.nodes(), node.outages());
    for absent in nodes.iter_mut().filter(|node| node.role == "unreachable") {
        let ongoing = outages
            .iter()
            .find(|it| it.node_id == absent.id && it.until_ns == 0);
        absent.unreachable_since = ongoing.map_or(0, |outage| outage.since_ns);
    }
    // The leader and the term must come from one observation, because a stalled disk delays the stored vote.
    let group = node.status();
    let known_leader = group
        .leader
        .filter(|_| node.raft().leadership() != Leadership::Nobody);
    let known_leader = known_leader.map(|leader| leader.id());
    let leader = known_leader
        .or_else(|| node.reported_leader(&nodes))
        .unwrap_or(0);
    let cluster_id = node.peers().cluster_id();
    let leading = nodes.iter().find(|node| node.id == leader);
    let changes = leading.map(|leader| leader.changes.clone());
    let mut status = StatusResponse {
        leader,
        term: group.term,
        cluster_id: cluster_id.map(|id| id.to_string()).unwrap_or_default(),
        changes: changes
            .filter(|changes| !changes.is_empty())
            .unwrap_or_else(|| node.describe_membership_changes()),
        nodes,
        cluster_version: node.version(),
        last_backup: node.last_backup().map(backups::last_backup_to_proto),
        outlook: String::new(),
        is_restart_safe: false,
        clock_trouble: String::new(),
        restored_from: node.restored_from().map(backups::restore_point_to_proto),
    };
    status.clock_trouble = describe_skew(&status.nodes, leader);
    status.outlook = match node.is_former_member() {
        true => status_messages::describe_former_member(group.id.id()),
        false => status_messages::describe_availability(&status),
    };
    if let Some(problem) = node.memory().problem() {
        status.outlook += &format!(" Node {} reports: {problem}.", group.id.id());
    }
    status.is_restart_safe = status_messages::is_restart_safe(&status);
    // A leader that only the other nodes know belongs to a later term.
    status.leader = known_leader.unwrap_or(0);
    Ok(status)
}

pub async fn change(
    backend: &Backend,
    request: ChangeRequest,
    _: CallOrigin,
) -> Result<(ChangeResponse, i64), Status> {
    let changed = backend.node.change_cluster(request).await;
    Ok((changed.map_err(codes::to_status)?, 1))
}

pub async fn who_am_i(
    backend: &Backend,
    _: WhoAmIRequest,
    caller: Arc<Caller>,
) -> Result<WhoAmIResponse, Status> {
    let grants = caller.grants().map(|(roles, queues)| Grant {
        roles: roles
            .iter()
            .map(|role| role.protocol_name().to_owned())
            .collect(),
        queues,
    });
    Ok(WhoAmIResponse {
        name: caller.full_name().unwrap_or_default(),
        grants: grants.collect(),
        is_unguarded: backend.permits.is_unguarded,
        node_id: backend.node.status().id.id(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        is_debug_build: cfg!(debug_assertions),
    })
}

/// Lists the most recent audit records, newest first.
///
/// # Errors
/// If a field is invalid, or the node cannot read its state.
pub async fn list_audit_records(
    backend: &Backend,
    request: AuditRequest,
    _: Arc<Caller>,
) -> Result<AuditResponse, Status> {
    validate::range("limit", 0..=MAX_AUDIT_RECORDS.into(), request.limit.into())?;
    validate::time("before", request.before)?;
    let limit = match usize::try_from(request.limit) {
        Ok(limit) if limit > 0 => limit,
        _ => DEFAULT_AUDIT_RECORDS,
    };
    let before = match request.before {
        0 => i64::MAX,
        before => before,
    };
    let mut found = backend
        .node
        .read(|view| queue::admin::audit::records_before(view, before, limit + 1))
        .await
        .map_err(codes::to_status)?;
    let more = found.len() > limit;
    found.truncate(limit);
    let left = |book: &FailureTable| {
        let records = found.iter();
        let left = records.map(|(time, record)| remaining_requeued(book, *time, record));
        left.collect::<Vec<_>>()
    };
    let left = backend.tally.read(left).await.map_err(codes::to_status)?;
    let trail = &backend.permits.trail;
    let found = found
        .into_iter()
        .map(|(time, record)| (time, trail.with_outcome(time, record)));
    let records = found.zip(left);
    let records = records.map(|((time, record), left)| AuditRecord {
        time,
        caller: record.caller,
        address: record.address,
        call: record.call,
        subject: record.subject,
        changed: record.changed,
        outcome: audit::code_name(record.code).to_owned(),
        message: record.message,
        times: i64::try_from(record.times).unwrap_or(i64::MAX),
        act: record.act,
        previous: record.previous,
        last_time: time.max(record.last_ns),
        left: left.map(|left| saturating_i64(left.live)),
        dead: left.map(|left| saturating_i64(left.dead)),
    });
    Ok(AuditResponse {
        records: records.collect(),
        more,
    })
}

/// Counts the tasks of a bulk requeue that are still live or dead again. Returns `None` for other operations, and while
/// this node cannot determine the counts.
fn remaining_requeued(
    book: &FailureTable,
    time: i64,
    record: &durable::AuditRecord,
) -> Option<RequeuedCounts> {
    let is_known = record.call == "RequeueTasks" && record.began_ns > 0 && record.changed > 0;
    let operator = match &*record.caller {
        "" => &record.address,
        caller => caller,
    };
    let until_ns = time.max(record.last_ns);
    (is_known && book.percent == 100)
        .then(|| book.remaining_requeued(operator, record.began_ns, until_ns))
}
