//! Request headers. Their names come only from this module and from the operator, never from a task.

use std::fmt::Write;
use std::str::FromStr;

use corndogs_net::reload::content_lines;
use corndogs_protocol::proto::v1alpha1::Task;
use hyper::HeaderMap;
use hyper::header::{HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

/// The ASCII characters that are percent-encoded in names.
const ENCODED: &AsciiSet = &CONTROLS.add(b' ').add(b'%').add(b'+');
/// Prefixes of the headers that describe the task or frame the request.
const RESERVED: [&str; 6] = [
    "corndogs-task-",
    "webhook-id",
    "webhook-timestamp",
    "webhook-signature",
    "content-length",
    "transfer-encoding",
];

/// A header that the operator adds to each request, written as `Name: value`.
#[derive(Debug, Clone)]
pub struct Header(pub(crate) HeaderName, pub(crate) HeaderValue);

impl FromStr for Header {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, value) = text.split_once(':').ok_or("expected 'Name: value'")?;
        let name: HeaderName = name.parse().map_err(|_| "invalid header name")?;
        if RESERVED.iter().any(|own| name.as_str().starts_with(own)) {
            return Err(format!("the worker sets {name} itself"));
        }
        match HeaderValue::from_bytes(value.trim().as_bytes()) {
            Ok(value) => Ok(Self(name, value)),
            Err(_) => Err(format!("the value of {name} contains a control character")),
        }
    }
}

/// Parses a file with one header on each line.
pub fn parse_file(text: &[u8]) -> Result<HeaderMap, String> {
    let headers = content_lines(text).map(|line| String::from_utf8_lossy(line).parse());
    let headers = headers.map(|header| header.map(|Header(name, value)| (name, value)));
    match headers.collect::<Result<HeaderMap, String>>()? {
        // A file that is being rewritten is briefly empty.
        headers if headers.is_empty() => Err("contains no header".into()),
        headers => Ok(headers),
    }
}

/// Adds the headers that describe a task.
pub fn describe_task(headers: &mut HeaderMap, task: &Task) {
    let encoded = |name: &str| utf8_percent_encode(name, ENCODED).to_string();
    insert(headers, "corndogs-task-uuid", &task.uuid);
    insert(headers, "corndogs-task-queue", &encoded(&task.queue));
    headers.insert("corndogs-task-attempt", task.attempt.into());
    headers.insert("corndogs-task-failed-attempts", task.failed_attempts.into());
    headers.insert("corndogs-task-max-attempts", task.max_attempts.into());
    let metadata = serde_json::to_string(&task.metadata).unwrap_or_default();
    insert(headers, "corndogs-task-metadata", &to_ascii_json(&metadata));
    if !task.run.is_empty() {
        insert(headers, "corndogs-task-run", &encoded(&task.run));
    }
    for name in ["traceparent", "tracestate"] {
        if let Some(value) = task.metadata.get(name).filter(|value| value.is_ascii()) {
            insert(headers, name, value);
        }
    }
}

/// Sets a header, unless the value contains a control character.
pub fn insert(headers: &mut HeaderMap, name: &'static str, value: &str) {
    if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
        headers.insert(name, value);
    }
}

/// Escapes everything but printable ASCII, because most frameworks decode headers as Latin-1.
fn to_ascii_json(json: &str) -> String {
    let mut ascii = String::with_capacity(json.len());
    for unit in json.encode_utf16() {
        match u8::try_from(unit) {
            Ok(byte @ b' '..=b'~') => ascii.push(byte.into()),
            _ => _ = write!(ascii, "\\u{unit:04x}"),
        }
    }
    ascii
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn text_from_a_task_is_preserved_and_adds_no_header() {
        let text = "é 🌭\u{7f}\0\r\nx-admin: 1";
        let pairs = [
            (text, text),
            ("host", "other"),
            ("traceparent", "a\r\nb: c"),
        ];
        let task = Task {
            queue: "é %\n".into(),
            metadata: pairs.map(|(key, value)| (key.into(), value.into())).into(),
            ..Task::default()
        };
        let mut headers = HeaderMap::new();
        describe_task(&mut headers, &task);
        assert!(
            headers
                .keys()
                .all(|name| name.as_str().starts_with("corndogs-task-"))
        );
        assert_eq!(headers["corndogs-task-queue"], "%C3%A9%20%25%0A");
        let json = headers["corndogs-task-metadata"].to_str().unwrap();
        let metadata: BTreeMap<String, String> = serde_json::from_str(json).unwrap();
        assert_eq!(metadata, task.metadata);
    }

    #[test]
    fn operators_header_may_have_a_value_that_is_not_ascii() {
        let Header(_, value) = "X-Team: Zoë".parse().unwrap();
        assert_eq!(value.as_bytes(), "Zoë".as_bytes());
    }

    #[test]
    fn malformed_and_reserved_headers_are_rejected() {
        for text in [
            "a",
            "a b: c",
            "a: b\nc: d",
            "Content-Length: 1",
            "Webhook-Id: 1",
        ] {
            assert!(text.parse::<Header>().is_err(), "{text}");
        }
        assert!(parse_file(b"\n").is_err());
        assert_eq!(parse_file(b"A: b:c\r\nD:e\n").unwrap()["a"], "b:c");
    }
}
