//! Recognizes the remote control commands that change Celery's workers, for the audit log.

use serde_json::Value;

use super::message::{Message, field};
use crate::proto::v1alpha1::WriteRecordsRequest;

/// `revoke` and `enable_events` are missing, because applications and Flower send them constantly.
const AUDITED_COMMANDS: [&str; 10] = [
    "add_consumer",
    "autoscale",
    "cancel_consumer",
    "disable_events",
    "pool_grow",
    "pool_restart",
    "pool_shrink",
    "rate_limit",
    "shutdown",
    "time_limit",
];

/// Returns `None` unless the request contains such a command, or one that cannot be decoded.
pub fn audit_subject(request: &WriteRecordsRequest) -> Option<String> {
    if !request.namespace.ends_with("celery.control") {
        return None;
    }
    // The key of a reply ends with its recipient.
    let writes = request
        .writes
        .iter()
        .filter(|it| it.key.ends_with(".pidbox"));
    let mut messages = writes
        .map(|write| &*write.value)
        .filter(|it| !it.is_empty());
    let first = messages.next()?;
    let command = match messages.count() {
        0 => describe(first)?,
        // Celery sends one at a time, and decompressing a whole batch could take seconds.
        more => format!("{} commands", more + 1),
    };
    Some(format!("{}: {command}", request.namespace))
}

fn describe(message: &[u8]) -> Option<String> {
    let body = Message::parse_command(message).unwrap_or_default();
    let Some(method) = field::<String>(&body, "method") else {
        return Some("a command that cannot be decoded".to_owned());
    };
    if !AUDITED_COMMANDS.contains(&&*method) {
        return None;
    }
    let names = field::<Vec<String>>(&body, "destination").filter(|names| !names.is_empty());
    let workers = names.map(|names| names.join(", "));
    let workers = workers.or_else(|| field(&body, "pattern"));
    let text = format!(
        "{method} on {}",
        workers.as_deref().unwrap_or("all workers")
    );
    Some(match field(&body, "arguments") {
        Some(Value::Object(given)) if !given.is_empty() => {
            format!("{text} {}", Value::Object(given))
        }
        _ => text,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::proto::v1alpha1::RecordWrite;

    #[test]
    fn changes_are_audited_but_inspections_and_replies_are_not() {
        let subject = |key: &str, body: &str| {
            let message = json!({"body": body, "content-type": "application/json", "headers": {}, "properties": {}});
            audit_subject(&WriteRecordsRequest {
                namespace: "shop.celery.control".into(),
                writes: vec![RecordWrite {
                    key: key.into(),
                    value: message.to_string().into(),
                    ..RecordWrite::default()
                }],
            })
        };
        let grow = r#"{"method": "pool_grow", "destination": ["a@b"], "arguments": {"n": 2}}"#;
        for (body, expected) in [
            (r#"{"method": "shutdown"}"#, Some("shutdown on all workers")),
            (grow, Some(r#"pool_grow on a@b {"n":2}"#)),
            ("pickled", Some("a command that cannot be decoded")),
            (r#"{"method": "ping"}"#, None),
        ] {
            let expected = expected.map(|text| format!("shop.celery.control: {text}"));
            assert_eq!(subject("celery.pidbox", body), expected);
            assert_eq!(subject("reply.celery.pidbox/1", body), None);
        }
    }
}
