//! Extracts the arguments from the payloads of the client libraries and of frameworks.
//!
//! A search looks through arrays, so an array here also stands for alternative forms of one value.

use serde_json::{Map, Value, json};
use uuid::Uuid;

use crate::api::tasks::celery::message::Message;

/// A search decodes many payloads without yielding.
const MAX_DECODED_BYTES: usize = 256 << 10;

/// Returns `None` if the arguments are too large, or neither JSON nor plain text.
pub fn decode(payload: &[u8]) -> Option<Value> {
    let mut arguments = match Message::parse(payload) {
        Some(message) => {
            let [args, kwargs] = message.arguments().ok()?.map(parse);
            Value::from_iter([("args", args?), ("kwargs", kwargs?)])
        }
        None if payload.is_empty() => json!([]),
        None => without_job_fields(parse(std::str::from_utf8(payload).ok()?)?),
    };
    unwrap_typed_values(&mut arguments);
    Some(arguments)
}

fn parse(text: &str) -> Option<Value> {
    let text = (text.len() <= MAX_DECODED_BYTES).then(|| text.trim())?;
    let plain = || (!text.starts_with(['{', '['])).then(|| text.into());
    serde_json::from_str(text).ok().or_else(plain)
}

/// Removes the envelope of a Sidekiq job, and that of Active Job inside it.
fn without_job_fields(mut job: Value) -> Value {
    if job["class"].is_string() && job["jid"].is_string() && job["args"].is_array() {
        let inner = &job["args"][0];
        let args = match inner["job_class"].is_string() && inner["arguments"].is_array() {
            true => job["args"][0]["arguments"].take(),
            false => job["args"].take(),
        };
        return Value::from_iter([("args", args)]);
    }
    job
}

/// The parser has limited the depth.
fn unwrap_typed_values(value: &mut Value) {
    match value {
        Value::Array(values) => values.iter_mut().for_each(unwrap_typed_values),
        Value::Object(fields) => {
            fields.values_mut().for_each(unwrap_typed_values);
            match typed_value(fields) {
                Some(inner) => *value = inner,
                None => fields.retain(|name, _| !name.starts_with("_aj_")),
            }
        }
        _ => {}
    }
}

/// Kombu and Active Job wrap uuids, decimals, dates and database records in objects.
fn typed_value(fields: &mut Map<String, Value>) -> Option<Value> {
    if let Some(Value::String(id)) = fields.get("_aj_globalid") {
        return Some(json!([id, id.rsplit('/').next()]));
    }
    if fields.contains_key("_aj_serialized") {
        return fields.remove("value");
    }
    fields.get("__type__")?;
    let inner = fields.remove("__value__")?;
    Some(match inner["hex"].as_str().map(Uuid::try_parse) {
        Some(Ok(uuid)) => json!([inner["hex"], uuid.to_string()]),
        _ => inner,
    })
}
