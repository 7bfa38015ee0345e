//! The audit records of completions by operators.

use serde_json::json;
use uuid::Uuid;

use crate::api::convert::responses;
use crate::api::request::audit;
use crate::api::request::authorization::AuthorizedCall;
use crate::api::request::backend::Backend;
use crate::api::request::call_runner::CallRunner;
use crate::api::request::command_context::CommandContext;
use crate::api::request::origin::CallOrigin;

/// Attributes a completion to its caller if the caller is an operator, or if no worker holds the task. A worker
/// specifies the attempt or holds the task, and is not recorded.
pub(super) fn attribute_to_caller(
    backend: &Backend,
    terms: CommandContext,
    origin: &CallOrigin,
    pass: &AuthorizedCall,
    names_attempt: bool,
) -> CommandContext {
    let act = backend.permits.trail.audit_context(origin, pass.caller());
    let is_everyday = names_attempt || !act.is_named;
    if is_everyday && !act.is_by_hand {
        return terms;
    }
    CommandContext {
        operator: audit::caller_identity(origin, pass.caller()),
        unless_held: is_everyday || !act.may_operate,
        ..terms
    }
}

/// Writes an audit record for the completions that were attributed to the caller.
pub(super) async fn audit_completions(
    backend: &Backend,
    call: &CallRunner,
    origin: &CallOrigin,
    pass: &AuthorizedCall,
    uuids: Vec<Uuid>,
) {
    if !uuids.is_empty() {
        let uuids: Vec<String> = uuids.iter().map(Uuid::to_string).collect();
        let subject = match &uuids[..] {
            [uuid] => json!({ "uuid": uuid }),
            uuids => json!({ "target": { "filter": { "uuids": uuids } } }),
        };
        let subject = audit::summarize_request(&subject);
        let trail = &backend.permits.trail;
        let record = trail.begin(call.method(), origin, pass.caller(), &subject, None);
        record
            .finish(Ok(responses::saturating_i64(uuids.len() as u64)))
            .await;
    }
}
