//! Parses requests in JSON, as users and scripts write them.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io::{self, BufRead, Read};
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use corndogs_console::CommandError;
use corndogs_console::notice::print_note;
use corndogs_server::api::wire::entry_counts::MAX_BATCH_TASKS;
use corndogs_server::api::wire::json::{self, TimeFieldKind};
use encoding_rs::Encoding;
use prost::Message;
use serde::Deserializer;
use serde::de::{DeserializeSeed, Error, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use super::request_fields::{FUNCTION_KEY, parse_future_time_at};
use crate::clock;
use crate::config::value::{parse_milliseconds, parse_seconds};
use crate::reload::normalize_text;

const EXPECTED_JSON_MESSAGE: &str =
    r#"must be JSON with one object per task, such as {"queue": "mail", "payload_text": "hello"}"#;
const TOO_MANY_ERROR: &str = "too many";
/// The size limit for input with a byte order mark, which is converted all at once.
const MAX_MARKED_BYTES: u64 = 256 << 20;

/// The JSON parser's error for a file in another encoding.
const INVALID_UNICODE_ERROR: &str = "invalid unicode code point";
/// The JSON parser's error for a comma between lines, and for unquoted strings.
const EXPECTED_VALUE_ERROR: &str = "expected value";

/// Parses a request from JSON. Its payload may also be given as `payload_text` or `payload_base64`, and a result likewise.
pub fn from_json<M: Message + Default>(text: &str) -> Result<M, String> {
    from_json_at(text, clock::wall_ns())
}

/// Like `from_json`, but relative times such as `10m` count from `now_ns`.
pub fn from_json_at<M: Message + Default>(text: &str, now_ns: i64) -> Result<M, String> {
    let json = serde_json::from_str(text).map_err(|error| error.to_string())?;
    from_value(parse_object(json, parse_request_field)?, now_ns)
}

/// Parses each field of an object with `parse_field`, and any other value as usual.
fn parse_object(
    json: &RawValue,
    parse_field: fn(&str, &RawValue) -> Result<Value, String>,
) -> Result<Value, String> {
    let Ok(fields) = serde_json::from_str::<BTreeMap<String, &RawValue>>(json.get()) else {
        return parse_value(json);
    };
    let fields = fields.into_iter();
    fields
        .map(|(name, json)| parse_field(&name, json).map(|value| (name, value)))
        .collect()
}

fn parse_request_field(name: &str, json: &RawValue) -> Result<Value, String> {
    match name {
        "next_task" | "nextTask" => parse_object(json, parse_task_field),
        _ => parse_task_field(name, json),
    }
}

/// A payload or result in JSON keeps its text, because parsing it would round numbers and sort keys.
fn parse_task_field(name: &str, json: &RawValue) -> Result<Value, String> {
    match matches!(name, "payload" | "result") && json.get().starts_with(['{', '[']) {
        true => Ok(STANDARD.encode(json.get()).into()),
        false => parse_value(json),
    }
}

fn parse_value(json: &RawValue) -> Result<Value, String> {
    serde_json::from_str(json.get()).map_err(|error| without_location(&error))
}

fn without_location(error: &serde_json::Error) -> String {
    let why = error.to_string();
    why.split(" at line ").next().unwrap_or_default().to_owned()
}

/// Parses a request as the HTTP API does: field names may be in snake case or camel case, and numbers may be strings.
fn from_value<M: Message + Default>(value: Value, now_ns: i64) -> Result<M, String> {
    let Value::Object(mut request) = value else {
        return Err("must be a JSON object".to_owned());
    };
    normalize_function(&mut request)?;
    normalize_bytes_field(&mut request, "payload")?;
    normalize_bytes_field(&mut request, "result")?;
    normalize_times(&mut request, now_ns)?;
    for name in ["next_task", "nextTask"] {
        if let Some(Value::Object(next)) = request.get_mut(name) {
            let read =
                normalize_bytes_field(next, "payload").and_then(|()| normalize_times(next, now_ns));
            read.map_err(|reason| format!("{name}: {reason}"))?;
        }
    }
    json::deserialize_request(Value::Object(request))
        .map_err(|error: serde_json::Error| error.to_string())
}

/// Reads requests as one JSON object per line, as objects that span several lines, or as an array.
///
/// # Errors
/// If the input is invalid; the message includes the location. Reading stops once the input exceeds the limit of one
/// call.
pub fn read_requests<M: Message + Default>(input: impl BufRead) -> Result<Vec<M>, CommandError> {
    let unreadable = |error: io::Error| CommandError::Usage(format!("stdin: {error}"));
    let mut input = decode_to_utf8(input).map_err(unreadable)?;
    if !matches!(
        peek_non_whitespace(&mut input).map_err(unreadable)?,
        None | Some(b'{' | b'[')
    ) {
        return Err(CommandError::Usage(format!(
            "stdin: line 1: {EXPECTED_JSON_MESSAGE}"
        )));
    }
    let mut requests = Vec::new();
    let mut reader = serde_json::Deserializer::from_reader(input);
    // An error from `end` means that more input follows.
    while reader.end().is_err() {
        let read = RequestCollector(&mut requests).deserialize(&mut reader);
        read.map_err(|error| to_command_error(&error))?;
    }
    if requests.is_empty() {
        return Err(CommandError::Usage("stdin: no requests".to_owned()));
    }
    Ok(requests)
}

/// Like `read_requests`, from a file.
pub fn read_requests_from<M: Message + Default>(path: &Path) -> Result<Vec<M>, CommandError> {
    let name = path.display().to_string();
    let file = File::open(path).map_err(|error| CommandError::Usage(format!("{name}: {error}")))?;
    read_requests(io::BufReader::new(file)).map_err(|mut error| {
        let (CommandError::Usage(text) | CommandError::Failed(text)) = &mut error;
        *text = text.replacen("stdin", &name, 1);
        error
    })
}

fn to_command_error(error: &serde_json::Error) -> CommandError {
    let (line, why) = (error.line(), without_location(error));
    match why.as_str() {
        TOO_MANY_ERROR => CommandError::Failed(format!(
            "stdin: one call accepts at most {MAX_BATCH_TASKS} tasks\nhint: split the input into several calls with \
             `split -l {MAX_BATCH_TASKS} --filter='corndogs …'`"
        )),
        INVALID_UNICODE_ERROR => CommandError::Usage(format!(
            "stdin: line {line}: {why}\nhint: save the file as UTF-8"
        )),
        EXPECTED_VALUE_ERROR => CommandError::Usage(format!(
            "stdin: line {line}: invalid JSON\nhint: put strings in double quotes, and use commas between objects \
             only inside an array"
        )),
        why => CommandError::Usage(format!("stdin: line {line}: {why}")),
    }
}

/// Collects one request, or all requests of an array.
struct RequestCollector<'a, M>(&'a mut Vec<M>);

impl<M: Message + Default> RequestCollector<'_, M> {
    fn add<E: Error>(&mut self, value: Value) -> Result<(), E> {
        if self.0.len() == MAX_BATCH_TASKS {
            return Err(E::custom(TOO_MANY_ERROR));
        }
        self.0
            .push(from_value(value, clock::wall_ns()).map_err(E::custom)?);
        Ok(())
    }
}

impl<'de, M: Message + Default> DeserializeSeed<'de> for RequestCollector<'_, M> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de, M: Message + Default> Visitor<'de> for RequestCollector<'_, M> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(EXPECTED_JSON_MESSAGE)
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<(), A::Error> {
        let mut object = Map::new();
        while let Some((name, json)) = map.next_entry::<String, Box<RawValue>>()? {
            if object.contains_key(&name) {
                return Err(A::Error::custom(format!("{name}: is given more than once")));
            }
            let value = parse_request_field(&name, &json).map_err(A::Error::custom)?;
            object.insert(name, value);
        }
        self.add(Value::Object(object))
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<(), A::Error> {
        while let Some(item) = items.next_element::<Box<RawValue>>()? {
            self.add(parse_object(&item, parse_request_field).map_err(A::Error::custom)?)?;
        }
        Ok(())
    }
}

/// The input as UTF-8 without a byte order mark.
fn decode_to_utf8(mut input: impl BufRead) -> io::Result<impl BufRead> {
    let mut marked = Vec::new();
    if Encoding::for_bom(input.fill_buf()?).is_some() {
        (&mut input)
            .take(MAX_MARKED_BYTES)
            .read_to_end(&mut marked)?;
    }
    Ok(io::Cursor::new(normalize_text(marked)).chain(input))
}

/// Returns the first byte that isn't whitespace, without consuming it.
fn peek_non_whitespace(input: &mut impl BufRead) -> io::Result<Option<u8>> {
    loop {
        let buffered = input.fill_buf()?;
        if buffered.is_empty() {
            return Ok(None);
        }
        let spaces = buffered
            .iter()
            .take_while(|byte| byte.is_ascii_whitespace());
        let spaces = spaces.count();
        if let Some(first) = buffered.get(spaces) {
            return Ok(Some(*first));
        }
        input.consume(spaces);
    }
}

/// Converts timestamps and durations, with the same syntax as in options. Numbers are left unchanged.
fn normalize_times(request: &mut Map<String, Value>, now_ns: i64) -> Result<(), String> {
    for (name, value) in request {
        if let Value::Object(backoff) = value
            && matches!(&**name, "retry_backoff" | "retryBackoff")
        {
            normalize_times(backoff, now_ns).map_err(|reason| format!("{name}.{reason}"))?;
        }
        let (Value::String(text), Some(measure)) = (&*value, json::time_field_kind(name)) else {
            continue;
        };
        let read = match measure {
            // Options reject a small number as a timestamp, but a quoted one has always been accepted here.
            TimeFieldKind::Time => {
                parse_future_time_at(text, now_ns).or_else(|why| text.parse().map_err(|_| why))
            }
            TimeFieldKind::Seconds => parse_seconds(text),
            TimeFieldKind::Milliseconds => parse_milliseconds(text),
        };
        *value = read
            .map_err(|why| format!("{name}: {text:?} {why}"))?
            .into();
    }
    Ok(())
}

/// Moves the field `function` into the metadata, as `--function` does.
fn normalize_function(request: &mut Map<String, Value>) -> Result<(), String> {
    if let Some(name) = request.remove(FUNCTION_KEY) {
        let metadata = request.entry("metadata").or_insert(Map::new().into());
        let metadata = metadata
            .as_object_mut()
            .ok_or("metadata: must be an object")?;
        if metadata.insert(FUNCTION_KEY.to_owned(), name).is_some() {
            return Err("function: is given more than once".to_owned());
        }
    }
    Ok(())
}

/// Stores a payload or a result in its field as base64, in whichever form it was given.
fn normalize_bytes_field(request: &mut Map<String, Value>, field: &str) -> Result<(), String> {
    let mut take = |snake: &str, camel: &str| {
        let snake = request.remove(&format!("{field}_{snake}"));
        snake.or_else(|| request.remove(&format!("{field}{camel}")))
    };
    let text = take("text", "Text").filter(|text| !text.is_null());
    let base64 = take("base64", "Base64").filter(|base64| !base64.is_null());
    let written = match (text, base64, request.get(field)) {
        (None, None, Some(Value::String(word))) if looks_like_word(word) => {
            return Err(format!(
                "{field}: {word:?} looks like text, but this field is decoded as base64; use {field}_text for text, \
                 or {field}_base64 for base64"
            ));
        }
        (None, None, given) => {
            if let Some(Value::String(word)) = given
                && looks_like_text(word)
            {
                print_note(&format!(
                    "{field}: {word:?} is decoded as base64; for text, use {field}_text"
                ));
            }
            return Ok(());
        }
        (Some(Value::String(text)), None, None) => Value::String(STANDARD.encode(text)),
        (Some(_), None, None) => return Err(format!("{field}_text: must be a string")),
        (None, Some(base64), None) => base64,
        _ => return Err(format!("{field}: is given more than once")),
    };
    request.insert(field.to_owned(), written);
    Ok(())
}

/// Whether a value is probably a short text, such as `order123`: it is valid base64, but doesn't decode to text.
fn looks_like_text(base64: &str) -> bool {
    let is_short = base64.len() <= 32 && !base64.contains(['+', '/', '=']);
    let bytes = STANDARD.decode(base64).unwrap_or_default();
    is_short && !bytes.is_empty() && std::str::from_utf8(&bytes).is_err()
}

/// Whether a value is probably a plain word: it has only letters, and as base64 doesn't decode to text.
fn looks_like_word(base64: &str) -> bool {
    let rest = base64.trim_start_matches(|c: char| c.is_ascii_uppercase());
    let is_one = base64.len() - rest.len() <= 1 && rest.chars().all(|c| c.is_ascii_lowercase());
    let bytes = STANDARD.decode(base64).unwrap_or_default();
    is_one && std::str::from_utf8(&bytes).is_err()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use corndogs_console::CommandError;

    use super::{from_json, read_requests};
    use crate::proto::v1alpha1::{CompleteTaskRequest, SubmitTaskRequest};

    #[test]
    fn a_payload_is_written_as_text_or_in_base64() {
        for (written, payload) in [
            (r#"{"payload_text":"task"}"#, &b"task"[..]),
            (r#"{"payload":"dGFzaw=="}"#, b"task"),
            (r#"{"payload":"AP8="}"#, b"\x00\xff"),
            (r#"{"payload_base64":"task"}"#, b"\xb5\xab\x24"),
        ] {
            let read: SubmitTaskRequest = from_json(written).unwrap();
            assert_eq!(&*read.payload, payload, "{written}");
        }
        let next = r#"{"uuid":"u","next_task":{"payload_text":"x"}}"#;
        let read: CompleteTaskRequest = from_json(next).unwrap();
        assert_eq!(&*read.next_task.unwrap().payload, b"x");
        let done = from_json::<CompleteTaskRequest>(r#"{"uuid":"u","result_text":"yes"}"#);
        assert_eq!(done.unwrap().result.as_deref(), Some(&b"yes"[..]));
    }

    #[test]
    fn json_payloads_and_results_keep_their_text() {
        let json = r#"{"z": -97.64560034263705, "a": [12345678901234567.89, 18446744073709551617, 1e999]}"#;
        let one = format!(r#"{{"result": {json} , "next_task": {{"payload": {json}}}}}"#);
        let mut all: Vec<CompleteTaskRequest> =
            read_requests(format!("{one}\n[{one}]").as_bytes()).unwrap();
        all.push(from_json(&one).unwrap());
        assert_eq!(all.len(), 3);
        for request in all {
            assert_eq!(request.result.unwrap(), json);
            assert_eq!(request.next_task.unwrap().payload, json);
        }
    }

    #[test]
    fn times_are_written_as_options_have_them() {
        let written = r#"{"not_before":"2026-12-24 18:00Z","timeout":"1h30m","claimTimeout":"90","expires_in":60,
            "retry_backoff":{"initial":"5m","cap":"1d"},"metadata":{"timeout":"10m"}}"#;
        let read: SubmitTaskRequest = from_json(written).unwrap();
        assert_eq!(read.not_before, 1_798_135_200_000_000_000);
        let lengths = (read.timeout, read.claim_timeout, read.expires_in);
        assert_eq!(lengths, (5400, 90, 60));
        let backoff = read.retry_backoff.unwrap();
        assert_eq!((backoff.initial, backoff.cap), (300, 86_400));
        assert_eq!(read.metadata["timeout"], "10m");
        let next = r#"{"uuid":"u","next_task":{"notBefore":"20261224"}}"#;
        let read: CompleteTaskRequest = from_json(next).unwrap();
        let day = read.next_task.unwrap().not_before;
        assert_eq!(day, 1_798_070_400_000_000_000);
        for (number, same) in [("5", 5), ("1798135200000000000", 1_798_135_200_000_000_000)] {
            for written in [number.to_owned(), format!("{number:?}")] {
                let read =
                    from_json::<SubmitTaskRequest>(&format!(r#"{{"not_before":{written}}}"#));
                assert_eq!(read.unwrap().not_before, same, "{written}");
            }
        }
    }

    #[test]
    fn a_refusal_names_line_and_cause() {
        for (written, line, named) in [
            (
                "{}\n{\"not_before\":\"24.12.2026\"}",
                "line 2",
                "not_before: \"24.12.2026\" must be a time such as",
            ),
            ("{}\n{\"timeout\":\"soon\"}", "line 2", "such as 10m"),
            ("{\"queue\":\"a\"},\n{}", "line 1", "commas"),
            ("{}\n{\"Queue\":\"a\"}", "line 2", "did you mean queue?"),
            (
                "{\"queue\":\"a\",\"queue\":\"b\"}",
                "line 1",
                "queue: is given more than once",
            ),
            ("[{},\n{},]", "line 2", "trailing comma"),
        ] {
            let Err(CommandError::Usage(why)) =
                read_requests::<SubmitTaskRequest>(written.as_bytes())
            else {
                panic!("{written}: it was read");
            };
            assert!(why.contains(line) && why.contains(named), "{why}");
        }
    }

    #[test]
    fn marked_and_utf_16_input_is_read_like_plain_input() {
        let text = "\u{feff}{\"queue\": \"größe\"}\r\n";
        let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for input in [text.as_bytes(), &little, &big] {
            let read: Vec<SubmitTaskRequest> = read_requests(input).unwrap();
            assert_eq!(read[0].queue, "größe");
        }
    }

    #[test]
    fn another_encoding_is_named() {
        let windows_1252 = b"{\"queue\": \"gr\xfc\xdfe\"}\n";
        let refused = read_requests::<SubmitTaskRequest>(&windows_1252[..]);
        let Err(CommandError::Usage(why)) = refused else {
            panic!("it was read");
        };
        assert!(why.contains("line 1") && why.contains("UTF-8"), "{why}");
    }

    #[test]
    fn what_looks_like_a_mistake_is_refused() {
        for (written, named) in [
            (r#"{"payload":"task"}"#, "payload_text"),
            (r#"{"payload":"Mail"}"#, "payload_text"),
            (r#"{"next_task":{"payload":"task"}}"#, "next_task: payload"),
            (r#"{"payload":"no base64"}"#, "base64"),
            (r#"{"payload":"AP8=","payload_text":"x"}"#, "more than once"),
            (r#"{"payload_text":1}"#, "payload_text"),
            (r#"[]"#, "object"),
        ] {
            let error = from_json::<SubmitTaskRequest>(written).unwrap_err();
            assert!(error.contains(named), "{written}: {error}");
        }
    }
}
