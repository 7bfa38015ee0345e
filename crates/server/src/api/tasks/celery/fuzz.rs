//! Fuzzes Celery's envelope: an edit is rejected, or yields a message with exactly the new arguments.

use corndogs_fuzzing::fuzz_target;
use serde_json::json;

use super::describe_arguments;
use super::message::Message;

fuzz_target!(
    /// A task's payload.
    celery_message,
    2000,
    seeds,
    run
);

fn run(bytes: &[u8]) {
    let Some(message) = Message::parse(bytes) else {
        return;
    };
    assert!(describe_arguments(bytes, 13).unwrap().arguments.len() <= 13);
    if let Ok(edited) = message.with_arguments(b"[7]") {
        let edited = Message::parse(&edited).unwrap();
        assert_eq!(edited.arguments(), Ok(["[7]", "{}"]));
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let envelope = |body: &str, encoding: &str, compression: Option<&str>| {
        let headers = json!({"task": "f", "compression": compression});
        let properties = json!({"body_encoding": encoding, "delivery_info": {}});
        json!({"body": body, "content-type": "application/json", "headers": headers, "properties": properties})
    };
    let envelopes = [
        envelope(r#"[["é\ud83c\udf2d"], {"a": 1e999}, {}]"#, "", None),
        envelope(r#"{"task": "f", "args": [0]}"#, "", None),
        envelope(
            "eJyLjjaM1VGorgXhWAAbqAQq",
            "base64",
            Some("application/x-gzip"),
        ),
    ];
    envelopes.map(|json| json.to_string().into_bytes()).into()
}
