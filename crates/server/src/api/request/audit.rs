//! The audit trail, which records operators' changes and denied requests. Records are written to the server log, with
//! the target `audit`, and to the replicated state.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::Serialize;
use serde_json::Value;
use tonic::{Code, Status};

use super::origin::CallOrigin;
use crate::access::{Caller, Role, RoleScope};
use crate::api::wire::status::{CODE_NAMES, ellipsize};
use crate::node::Node;
use crate::proto::durable::{self, command::Kind};
use crate::proto::v1alpha1::{Act, UpdateTasksRequest};
use crate::queue::admin::audit::is_recorded;
use crate::{background, clock};

/// Rejections are aggregated over this interval, so that a flood of them produces only a few records.
const REJECTION_FLUSH_NS: u64 = 5_000_000_000;
const FLUSH_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A denial's subject is this prefix and a name, if it shows that this caller is locked out.
const LOCKED_OUT_PREFIX: &str = "as ";
/// The maximum number of distinct rejection records per flush. Further rejections are summed in one extra record.
const MAX_PENDING_REJECTIONS: usize = 20;
/// The maximum length of a text in a record, in bytes.
const MAX_TEXT_BYTES: usize = 500;
/// How long a response waits for its audit record to be replicated.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(2);
/// An unfinished operation that makes no progress for this long is considered interrupted.
const INTERRUPTED_AFTER_NS: i64 = 10_000_000_000;
/// The previous settings in the record of a call that saved the same settings again.
pub const NO_CHANGED_SETTINGS: &str = "{}";

/// Writes audit records. Clones share the same state.
#[derive(Clone)]
pub struct AuditTrail {
    node: Node,
    /// The cluster's wall time when this node started.
    pub started_ns: i64,
    refusals: Arc<Mutex<BTreeMap<RejectionKey, u64>>>,
}

/// The key by which rejections are aggregated.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct RejectionKey {
    caller: String,
    locked_out: Option<String>,
    address: String,
    call: &'static str,
    code: i32,
    message: String,
}

impl AuditTrail {
    /// Creates a trail that writes to the node's state. Its background flush runs until the last clone is dropped.
    pub fn new(node: Node) -> Self {
        let trail = Self {
            started_ns: node.clock().now().wall_ns,
            node,
            refusals: Arc::default(),
        };
        let (node, refusals) = (trail.node.clone(), Arc::downgrade(&trail.refusals));
        background::spawn(async move {
            let mut flushed_ns = node.clock().now().wall_ns;
            loop {
                tokio::time::sleep(FLUSH_POLL_INTERVAL).await;
                let Some(refusals) = refusals.upgrade() else {
                    return;
                };
                let now_ns = node.clock().now().wall_ns;
                if now_ns.abs_diff(flushed_ns) < REJECTION_FLUSH_NS {
                    continue;
                }
                flushed_ns = now_ns;
                let gathered = std::mem::take(&mut *refusals.lock());
                if !gathered.is_empty() {
                    let records = gathered
                        .into_iter()
                        .map(|(refusal, times)| refusal.into_record(times));
                    write_records(&node, records.collect()).await;
                }
            }
        });
        trail
    }

    /// Counts a denied request.
    pub fn record_rejection(
        &self,
        caller: Option<String>,
        locked_out: Option<String>,
        from: Option<IpAddr>,
        call: &'static str,
        status: &Status,
    ) {
        let mut refusal = RejectionKey {
            caller: caller.unwrap_or_default(),
            locked_out,
            address: from.map(|from| from.to_string()).unwrap_or_default(),
            call,
            code: status.code().into(),
            message: truncate_text(status.message()),
        };
        let mut refusals = self.refusals.lock();
        // A flood of other denials must not hide a lockout.
        let is_new_lockout = refusal.locked_out.is_some()
            && refusals
                .keys()
                .all(|it| it.locked_out != refusal.locked_out);
        if refusals.len() >= MAX_PENDING_REJECTIONS
            && !refusals.contains_key(&refusal)
            && !is_new_lockout
        {
            refusal = RejectionKey {
                code: Code::PermissionDenied.into(),
                message: "additional denied requests from multiple callers".to_owned(),
                ..RejectionKey::default()
            };
        }
        *refusals.entry(refusal).or_default() += 1;
    }

    /// Returns the audit context of a call.
    pub fn audit_context(&self, origin: &CallOrigin, caller: &Caller) -> AuditContext {
        AuditContext {
            now_ns: self.node.clock().now().wall_ns,
            may_operate: caller.has_role(&[Role::Operate], RoleScope::AnyQueue),
            is_named: caller.name().is_some(),
            is_by_hand: is_interactive_client(origin),
        }
    }

    /// Sets the outcome of a record written at `time_ns`, if its operation is unfinished.
    pub fn with_outcome(
        &self,
        time_ns: i64,
        mut record: durable::AuditRecord,
    ) -> durable::AuditRecord {
        if !record.is_unfinished || record.code != 0 {
            return record;
        }
        let silent_since_ns = self.node.clock().now().wall_ns - INTERRUPTED_AFTER_NS;
        let (code, message) =
            match time_ns.max(record.last_ns) <= silent_since_ns.max(self.started_ns) {
                true => (
                    Code::Aborted,
                    "the operation was interrupted; the count is exact",
                ),
                false => (Code::Unknown, "the operation is still in progress"),
            };
        (record.code, record.message) = (code.into(), message.to_owned());
        record
    }

    /// Starts the record of a call. `subject` describes the request, and `act` is the bulk operation that the call
    /// belongs to.
    pub fn begin(
        &self,
        call: &'static str,
        origin: &CallOrigin,
        caller: &Caller,
        subject: &str,
        act: Option<&Act>,
    ) -> PendingRecord {
        // All of the call's changes happen after this time.
        let began_ns = self.node.read_local(|view| Ok(view.header().now.wall_ns));
        let context = self.audit_context(origin, caller);
        let record = durable::AuditRecord {
            // The role alone doesn't decide: an application that declares schedules has it too.
            is_by_operator: context.may_operate && context.is_by_hand,
            caller: caller.full_name().unwrap_or_default(),
            address: client_address(origin),
            call: call.to_owned(),
            subject: truncate_text(subject),
            times: 1,
            act: act.map_or_else(String::new, |act| act.id.clone()),
            began_ns: began_ns.unwrap_or(0),
            ..durable::AuditRecord::default()
        };
        PendingRecord {
            node: self.node.clone(),
            continues: act.is_some_and(|act| act.continues),
            record: Some(record),
        }
    }
}

/// The facts about a call, other than its request, that determine whether it is audited.
pub struct AuditContext {
    /// When the call is made.
    pub now_ns: i64,
    /// Whether the caller has the `operate` role on any queue.
    pub may_operate: bool,
    /// Whether the access file names the caller.
    pub is_named: bool,
    /// Whether a person makes the call, from the command line or a browser.
    pub is_by_hand: bool,
}

impl AuditContext {
    /// Whether a task change with this attempt number is made by an operator rather than a worker or submitter.
    pub fn is_operator_change(&self, attempt: i64) -> bool {
        self.may_operate && (self.is_by_hand || (self.is_named && attempt == 0))
    }
}

/// The caller that a denial shows to be locked out.
pub fn locked_out_caller(denial: &durable::AuditRecord) -> Option<&str> {
    denial.subject.strip_prefix(LOCKED_OUT_PREFIX)
}

impl RejectionKey {
    fn into_record(self, times: u64) -> durable::AuditRecord {
        durable::AuditRecord {
            caller: self.caller,
            subject: self
                .locked_out
                .map_or_else(String::new, |name| format!("{LOCKED_OUT_PREFIX}{name}")),
            address: self.address,
            call: self.call.to_owned(),
            code: self.code,
            message: self.message,
            times,
            is_refusal: true,
            ..durable::AuditRecord::default()
        }
    }
}

/// The audit record of an operation in progress. If the caller disconnects before the operation ends, it is recorded as
/// cancelled.
pub struct PendingRecord {
    node: Node,
    record: Option<durable::AuditRecord>,
    /// Whether the client makes another call if tasks remain.
    continues: bool,
}

impl PendingRecord {
    /// The operator's name from the access file, or else the client's address.
    pub fn operator(&self) -> String {
        let record = self.record.as_ref();
        let named = record.map(|record| match &*record.caller {
            "" => record.address.clone(),
            caller => caller.to_owned(),
        });
        named.unwrap_or_default()
    }

    /// The record that the call's commands write together with their changes. Retries with the same idempotency
    /// key share one record.
    pub fn command_record(
        &mut self,
        key: Option<&durable::RequestKey>,
    ) -> Option<Box<durable::AuditRecord>> {
        let record = self.record.as_mut()?;
        record.call_id =
            key.map_or_else(|| clock::random_uuid().to_string(), |key| key.key.clone());
        Some(Box::new(durable::AuditRecord {
            is_unfinished: self.continues,
            ..record.clone()
        }))
    }

    /// Records the outcome and the number of changed objects.
    pub async fn finish(mut self, changed: Result<i64, &Status>) {
        let Some(mut record) = self.record.take() else {
            return;
        };
        match changed {
            Ok(changed) => record.changed = changed,
            Err(status) => {
                record.code = status.code().into();
                record.message = truncate_text(status.message());
            }
        }
        write_records(&self.node, vec![record]).await;
    }
}

impl Drop for PendingRecord {
    fn drop(&mut self) {
        if let Some(mut record) = self.record.take() {
            record.code = Code::Cancelled.into();
            record.message = "the caller disconnected before the response; the operation may have been partially applied".to_owned();
            let node = self.node.clone();
            // There is no runtime to write the record while the process exits.
            if let Ok(runtime) = tokio::runtime::Handle::try_current() {
                runtime.spawn(async move { write_records(&node, vec![record]).await });
            }
        }
    }
}

/// The caller's name from the access file, or else the client's address.
pub fn caller_identity(origin: &CallOrigin, caller: &Caller) -> String {
    caller.full_name().unwrap_or_else(|| client_address(origin))
}

/// The client's address, or an empty string if it is unknown.
pub fn client_address(origin: &CallOrigin) -> String {
    let from = origin.address();
    from.map(|from| from.to_string()).unwrap_or_default()
}

/// Whether a call comes from the Corndogs CLI or a browser, rather than from a client library.
fn is_interactive_client(origin: &CallOrigin) -> bool {
    let agent = origin.metadata.get("user-agent");
    let agent = agent.and_then(|agent| agent.to_str().ok());
    let by_hand = ["corndogs/", "Mozilla/"];
    agent.is_some_and(|agent| by_hand.iter().any(|one| agent.starts_with(one)))
}

/// Writes records to the server log, then to the replicated state. The operation has already been performed, so it does
/// not fail if its record cannot be replicated.
async fn write_records(node: &Node, records: Vec<durable::AuditRecord>) {
    for record in &records {
        let durable::AuditRecord {
            caller,
            address,
            call,
            subject,
            changed,
            times,
            ..
        } = record;
        let outcome = code_name(record.code);
        match record.is_refusal {
            false => {
                tracing::info!(target: "audit", caller, address, call, subject, changed, outcome, "{}", record.message)
            }
            true => {
                tracing::warn!(target: "audit", caller, address, call, times, "request denied: {}", record.message)
            }
        }
    }
    if records
        .iter()
        .all(|record| is_recorded(&*node.store().lock(), record))
    {
        return;
    }
    let command = Kind::Audit(durable::Audit { records });
    let written = tokio::time::timeout(REPLICATION_TIMEOUT, node.execute(command, None)).await;
    let why = match written {
        Ok(Ok(_)) => return,
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("not replicated within {REPLICATION_TIMEOUT:?}"),
    };
    tracing::warn!(target: "audit", "audit records were not replicated and exist only in this log: {why}");
}

/// The name of a gRPC code.
pub fn code_name(code: i32) -> &'static str {
    let at = usize::try_from(code).ok();
    at.and_then(|at| CODE_NAMES.get(at))
        .copied()
        .unwrap_or("UNKNOWN")
}

/// Formats a request as JSON, without unset fields. For a bulk operation of several calls, it includes only the fields
/// that are the same in every call.
pub fn summarize_request(request: &impl Serialize) -> String {
    set_fields(request).map_or_else(String::new, |value| value.to_string())
}

/// Like [`summarize_request`], but includes changes to 0, and the fact that the payload was replaced.
pub fn summarize_update(request: &UpdateTasksRequest) -> String {
    let mut summary = set_fields(request).unwrap_or_else(|| serde_json::json!({}));
    for (field, value) in [
        ("due_time", request.due_time.map(Value::from)),
        (
            "payload",
            request.payload.as_ref().map(|_| "replaced".into()),
        ),
        ("priority", request.priority.map(Value::from)),
        ("timeout", request.timeout.map(Value::from)),
    ] {
        if let Some(value) = value {
            summary[field] = value;
        }
    }
    summary.to_string()
}

fn set_fields(request: &impl Serialize) -> Option<Value> {
    let mut value = serde_json::to_value(request).unwrap_or_default();
    if let Some(Value::Object(target)) = value.get_mut("target")
        && let Some(Value::Object(act)) = target.get_mut("act")
    {
        act.remove("id");
        act.remove("continues");
        target.remove("page_token");
        if let Some(Value::Object(filter)) = target.get_mut("filter") {
            filter.remove("uuids");
        }
    }
    strip_defaults(value)
}

/// Formats a request as JSON, for requests in which 0 and false are meaningful values.
pub fn summarize_settings_request(request: &impl Serialize) -> String {
    let mut value = serde_json::to_value(request).unwrap_or_default();
    if let Value::Object(fields) = &mut value {
        // Lists, maps and `pause_for` are not optional fields, so an empty value means that they are unset.
        fields.retain(|field, value| match value {
            Value::Array(values) => !values.is_empty(),
            Value::Object(values) => !values.is_empty(),
            Value::Number(number) => field != "pause_for" || number.as_i64() != Some(0),
            value => !value.is_null(),
        });
        for (field, value) in fields.iter_mut().filter(|(_, value)| value.is_object()) {
            match value.as_object_mut().filter(|_| field == "stage") {
                // A stage's settings are optional too.
                Some(stage) => stage.retain(|field, value| {
                    !value.is_null() && (field != "clear" || value.as_bool() == Some(true))
                }),
                None => *value = strip_defaults(value.take()).unwrap_or_default(),
            }
        }
        for field in ["pause_function", "pause_state"] {
            if let Some(Value::Object(pause)) = fields.get_mut(field) {
                pause.entry("paused").or_insert(false.into());
            }
        }
    }
    value.to_string()
}

fn strip_defaults(value: Value) -> Option<Value> {
    match value {
        Value::Object(fields) => {
            let fields = fields
                .into_iter()
                .filter_map(|(key, value)| Some((key, strip_defaults(value)?)));
            let fields: serde_json::Map<String, Value> = fields.collect();
            (!fields.is_empty()).then_some(Value::Object(fields))
        }
        Value::Null => None,
        Value::Bool(false) => None,
        Value::Number(number) if number.as_i64() == Some(0) => None,
        Value::String(text) if text.is_empty() => None,
        Value::Array(values) if values.is_empty() => None,
        value => Some(value),
    }
}

fn truncate_text(text: &str) -> String {
    ellipsize(text, MAX_TEXT_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::v1alpha1::{BulkTarget, TaskFilter};

    #[test]
    fn a_request_is_shown_without_its_payload_and_what_is_not_set() {
        let request = UpdateTasksRequest {
            target: Some(BulkTarget {
                filter: Some(TaskFilter {
                    queue: "mail".into(),
                    ..TaskFilter::default()
                }),
                ..BulkTarget::default()
            }),
            payload: Some("secret".into()),
            priority: Some(7),
            due_time: Some(0),
            new_queue: "slow".into(),
            ..UpdateTasksRequest::default()
        };
        assert_eq!(
            summarize_update(&request),
            r#"{"due_time":0,"new_queue":"slow","payload":"replaced","priority":7,"target":{"filter":{"queue":"mail"}}}"#
        );
        assert!(truncate_text(&"ä".repeat(MAX_TEXT_BYTES)).len() <= MAX_TEXT_BYTES + 3);
    }
}
