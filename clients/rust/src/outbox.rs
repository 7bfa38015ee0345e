//! Tasks as rows of a transactional outbox.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::proto::SubmitTaskRequest;
use crate::{Error, Submit};

/// A row for the table `corndogs_outbox`. Insert it in your own transaction, and `corndogs relay` submits it after the commit:
///
/// ```sql
/// INSERT INTO corndogs_outbox (uuid, task) VALUES ($1, $2::text::jsonb)
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// The uuid that the task will have.
    pub uuid: Uuid,
    /// The task, as JSON.
    pub task: String,
}

impl<C> Submit<C> {
    /// Converts the task to an outbox row. This does not contact a server.
    ///
    /// # Errors
    /// [`Error::Payload`] if the payload can't be serialized as JSON, or another string contains a NUL, which
    /// PostgreSQL can't store.
    pub fn row(self) -> Result<Row, Error> {
        let request = self.into_request()?;
        let uuid = Uuid::try_parse(&request.uuid).unwrap_or_else(|_| Uuid::now_v7());
        let mut task = to_json(request);
        if has_nul(&task) {
            let why =
                "a name or the metadata contains a NUL character, which PostgreSQL cannot store";
            return Err(Error::Payload(serde::ser::Error::custom(why)));
        }
        if let Value::Object(fields) = &mut task {
            fields.retain(|_, value| !value.is_null());
        }
        let task = task.to_string();
        Ok(Row { uuid, task })
    }
}

/// Converts a request to JSON. Fields that have their default value become null.
fn to_json(request: SubmitTaskRequest) -> Value {
    fn non_default<T: Default + PartialEq>(value: T) -> Option<T> {
        (value != T::default()).then_some(value)
    }
    // The pattern has no `..`, so that adding a field causes a compile error here.
    let SubmitTaskRequest {
        queue,
        current_state,
        auto_target_state,
        timeout,
        payload,
        priority,
        uuid: _,
        not_before,
        unique_key,
        metadata,
        claim_timeout,
        max_attempts,
        retry_backoff,
        queue_max_attempts,
        queue_retry_backoff,
        keep_result,
        expires_in,
        unique_mode,
        after,
        before,
        if_part_fails,
        run,
        costs,
    } = request;
    // Printable ASCII is stored as text: it is readable in the table, and valid in every database encoding.
    let is_text = payload.iter().all(|byte| (b' '..=b'~').contains(byte));
    json!({
        "queue": queue,
        "current_state": non_default(current_state),
        "auto_target_state": non_default(auto_target_state),
        "timeout": non_default(timeout),
        "payload_text": is_text.then(|| String::from_utf8_lossy(&payload)),
        "payload_base64": (!is_text).then(|| STANDARD.encode(&payload)),
        "priority": non_default(priority),
        "not_before": non_default(not_before),
        "unique_key": non_default(unique_key),
        "metadata": non_default(metadata),
        "claim_timeout": non_default(claim_timeout),
        "max_attempts": non_default(max_attempts),
        "retry_backoff": retry_backoff.map(|backoff| json!({
            "initial": backoff.initial,
            "cap": backoff.cap,
            "factor_percent": backoff.factor_percent,
            "jitter_percent": backoff.jitter_percent,
        })),
        "queue_max_attempts": queue_max_attempts,
        "queue_retry_backoff": queue_retry_backoff,
        "keep_result": non_default(keep_result),
        "expires_in": non_default(expires_in),
        "unique_mode": non_default(unique_mode),
        "after": non_default(after),
        "before": non_default(before),
        "if_part_fails": non_default(if_part_fails),
        "run": non_default(run),
        "costs": non_default(costs),
    })
}

fn has_nul(value: &Value) -> bool {
    match value {
        Value::String(text) => text.contains('\0'),
        Value::Object(fields) => fields
            .iter()
            .any(|(name, value)| name.contains('\0') || has_nul(value)),
        _ => false,
    }
}
