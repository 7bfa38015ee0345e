//! JSON messages, in protobuf's canonical mapping, except that unknown fields are rejected. Otherwise, a misspelled
//! field name would silently change the meaning of a request.

use std::any::type_name;
use std::sync::LazyLock;

use corndogs_protocol::queue_settings::{SCALARS, Scalar, Unit};
use prost::Message;
use prost_reflect::{DescriptorPool, DeserializeOptions, DynamicMessage, MessageDescriptor};
use serde::Deserializer;
use serde::de::Error as _;
use serde_path_to_error::{Path, Segment, Track};

use super::quoted_integers::QuotedIntegers;
use crate::proto::PUBLIC_SCHEMA;

/// The descriptors of the public messages. The build generates them from the same files as the services.
pub static DESCRIPTOR_POOL: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(PUBLIC_SCHEMA).unwrap_or_default());

/// Deserializes a message of the given type.
///
/// # Errors
/// If the JSON is not a valid message of that type.
pub fn deserialize_message<'de, D: Deserializer<'de>>(
    kind: MessageDescriptor,
    json: D,
) -> Result<DynamicMessage, D::Error> {
    let options = DeserializeOptions::new().deny_unknown_fields(true);
    let mut track = Track::new();
    let json = serde_path_to_error::Deserializer::new(json, &mut track);
    let read =
        DynamicMessage::deserialize_with_options(kind.clone(), QuotedIntegers(json), &options);
    read.map_err(|error| D::Error::custom(explain_error(kind, &track.path(), &error.to_string())))
}

/// Whether the JSON would be a valid message if its unknown fields and enum values were ignored.
pub(crate) fn is_valid_apart_from_unknown_fields(kind: MessageDescriptor, text: &[u8]) -> bool {
    let options = DeserializeOptions::new().deny_unknown_fields(false);
    let mut json = serde_json::Deserializer::from_slice(text);
    DynamicMessage::deserialize_with_options(kind, QuotedIntegers(&mut json), &options).is_ok()
}

/// Rewrites an error so that it names the field and is easy to understand.
fn explain_error(kind: MessageDescriptor, path: &Path, why: &str) -> String {
    let field = path.iter().next_back().and_then(|segment| match segment {
        Segment::Map { key } => time_field_kind(key),
        _ => None,
    });
    let number = match field {
        Some(TimeFieldKind::Time) => "must be a timestamp in nanoseconds since 1970",
        Some(TimeFieldKind::Seconds) => "must be a whole number of seconds",
        Some(TimeFieldKind::Milliseconds) => "must be a whole number of milliseconds",
        None => "must be an integer",
    };
    let why = why.replace("invalid digit found in string", number);
    let why = why.replace("expected integer value", number);
    let why = suggest_enum_value(&why).map_or(why, |name| format!("must be written as {name}"));
    let why = suggest_field(kind, path, &why)
        .map_or(why.clone(), |name| format!("{why}; did you mean {name}?"));
    match path.iter().next() {
        Some(_) => format!("{path}: {why}"),
        None => why,
    }
}

/// The unit of a time field in a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeFieldKind {
    /// Nanoseconds since 1970.
    Time,
    /// Seconds.
    Seconds,
    /// Milliseconds.
    Milliseconds,
}

/// The unit of a timestamp or duration field; `None` for other fields.
pub fn time_field_kind(field: &str) -> Option<TimeFieldKind> {
    Some(match &*normalize_name(field) {
        "attime" | "duetime" | "notbefore" | "now" | "readat" | "retryat" | "since" | "until" => {
            TimeFieldKind::Time
        }
        "submittedfrom" | "submittedbefore" | "updatedfrom" | "updatedbefore" => {
            TimeFieldKind::Time
        }
        "cap" | "initial" | "expiresin" | "pausefor" | "per" | "retryafter" | "steplengths"
        | "ttl" | "exceededtimelimit" | "maxwait" => TimeFieldKind::Seconds,
        "waitms" | "agems" => TimeFieldKind::Milliseconds,
        name if name.ends_with("timeout") || is_duration_setting(name) => TimeFieldKind::Seconds,
        _ => return None,
    })
}

fn is_duration_setting(name: &str) -> bool {
    let is_duration = |setting: &&Scalar| {
        matches!(
            setting.unit,
            Unit::Seconds | Unit::SecondsOrOff | Unit::Lifetime
        )
    };
    SCALARS
        .iter()
        .filter(is_duration)
        .any(|setting| normalize_name(setting.name) == name)
}

/// Removes the case and separators from a name, so that its spellings compare equal.
fn normalize_name(name: &str) -> String {
    let letters = name.chars().filter(char::is_ascii_alphanumeric);
    letters.map(|letter| letter.to_ascii_lowercase()).collect()
}

/// Suggests the intended field for a name in another spelling, such as `Not-Before`, if the message at `path` has it.
fn suggest_field(mut kind: MessageDescriptor, path: &Path, why: &str) -> Option<String> {
    let written = why.split_once("unrecognized field name '")?.1;
    let written = normalize_name(written.split('\'').next()?);
    for segment in path {
        if let Segment::Map { key } = segment
            && let Some(field) = kind
                .get_field_by_json_name(key)
                .or(kind.get_field_by_name(key))
            && let Some(nested) = field.kind().as_message()
        {
            kind = nested.clone();
        }
    }
    let mut names = kind.fields().map(|field| field.name().to_owned());
    names.find(|name| normalize_name(name) == written)
}

/// Suggests the intended enum value for an unknown one, such as `replace`.
fn suggest_enum_value(why: &str) -> Option<String> {
    let word = why.split_once("unrecognized enum value '")?.1;
    let ending = format!("_{}", word.split('\'').next()?.to_uppercase());
    let mut enums = DESCRIPTOR_POOL.all_enums();
    enums.find_map(|kind| {
        let mut values = kind.values();
        let meant = values.find(|value| value.name().ends_with(&ending));
        meant.map(|value| value.name().to_owned())
    })
}

/// Deserializes a request of the public package.
///
/// # Errors
/// If the JSON is not a valid request of that type.
pub fn deserialize_request<'de, M: Message + Default, D: Deserializer<'de>>(
    json: D,
) -> Result<M, D::Error> {
    let name = type_name::<M>().rsplit("::").next().unwrap_or_default();
    let kind = DESCRIPTOR_POOL.get_message_by_name(&format!("corndogs.v1alpha1.{name}"));
    let kind = kind.ok_or_else(|| D::Error::custom(format!("{name} is not a protobuf message")))?;
    deserialize_message(kind, json)?
        .transcode_to()
        .map_err(D::Error::custom)
}

#[cfg(test)]
mod tests {
    use prost_reflect::Kind;

    use super::*;

    /// Numeric request fields that are neither timestamps nor durations, apart from queue settings.
    const NON_TIME_FIELDS: &[&str] = &[
        "after_revision",
        "amount",
        "attempt",
        "before",
        "count",
        "credit",
        "done",
        "factor_percent",
        "fallback_max_attempts",
        "id",
        "jitter_percent",
        "from_offset",
        "limit",
        "offset",
        "page",
        "max_attempts",
        "max_payload_bytes",
        "max_tasks",
        "priority",
        // Only workers send this time, so it takes no unit.
        "run_time_us",
        "running_attempt",
        "total",
        "unless_total",
        "value",
    ];

    #[test]
    fn each_number_of_a_request_has_its_measure() {
        let methods = DESCRIPTOR_POOL.services().flat_map(|service| {
            let inputs = service.methods().map(|method| method.input());
            inputs.collect::<Vec<MessageDescriptor>>()
        });
        let mut open: Vec<MessageDescriptor> = methods.collect();
        let (mut seen, mut unknown) = (Vec::new(), Vec::new());
        while let Some(message) = open.pop() {
            if seen.contains(&message) {
                continue;
            }
            for field in message.fields() {
                match field.kind() {
                    Kind::Message(inner) => open.push(inner),
                    Kind::Int64 if time_field_kind(field.name()).is_none() => {
                        unknown.push(field.name().to_owned());
                    }
                    _ => {}
                }
            }
            seen.push(message);
        }
        unknown.retain(|name| !NON_TIME_FIELDS.contains(&&**name));
        unknown.retain(|name| SCALARS.iter().all(|setting| setting.name != name));
        unknown.sort();
        unknown.dedup();
        assert!(unknown.is_empty(), "{unknown:?}");
    }

    fn submit(json: &serde_json::Value) -> Option<crate::proto::v1alpha1::SubmitTaskRequest> {
        deserialize_request(json).ok()
    }

    #[test]
    fn quoted_integer_may_have_an_exponent_if_it_is_whole_and_in_range() {
        let priority = |text: &str| Some(submit(&serde_json::json!({"priority": text}))?.priority);
        for text in ["1e2", "1E+2", "100.0", "0.1e3", "1000e-1"] {
            assert_eq!(priority(text), Some(100), "{text}");
        }
        assert_eq!(priority("0.0e-5"), Some(0));
        assert_eq!(priority("9.223372036854775807e18"), Some(i64::MAX));
        assert_eq!(priority("-9.223372036854775808e18"), Some(i64::MIN));
        for text in "1.5 1e-1 1e19 1e999999999 1e e2 .0 1. --1e2 1e2e3".split(' ') {
            assert_eq!(priority(text), None, "{text}");
        }
    }

    #[test]
    fn exponents_apply_to_nested_integers_but_not_to_text() {
        let task = |number: &str| {
            submit(&serde_json::json!({
                "retryBackoff": {"initial": number}, "costs": {"1e2": number},
                "queue": "1e2", "metadata": {"1e2": "1e2"}, "after": ["1e2"], "payload": "1e10",
            }))
            .unwrap()
        };
        let read = task("1e2");
        assert_eq!(read, task("100"));
        assert_eq!(
            [&read.queue, &read.metadata["1e2"], &read.after[0]],
            ["1e2"; 3]
        );
        assert_eq!(read.payload.len(), 3);
    }

    #[test]
    fn refusals_say_what_to_write() {
        for (written, said) in [
            (
                r#"{"notBefore": "2026-12-24 18:00"}"#,
                "notBefore: must be a timestamp in nanoseconds",
            ),
            (
                r#"{"retry_backoff": {"initial": "5m"}}"#,
                "initial: must be a whole number of seconds",
            ),
            (
                r#"{"timeout": 1.5}"#,
                "timeout: must be a whole number of seconds",
            ),
            (r#"{"priority": "high"}"#, "priority: must be an integer"),
            (r#"{"Not-Before": 1}"#, "did you mean not_before?"),
            (r#"{"worker": ""}"#, "'worker'"),
            (r#"{"retryBackoff": {"Cap": 1}}"#, "did you mean cap?"),
            (r#"{"claimNext": {}}"#, "'claimNext'"),
            (r#"{"retryBackoff": {"notBefore": 1}}"#, "'notBefore'"),
            (r#"{"remarks": 1}"#, "unrecognized field name 'remarks'"),
        ] {
            let mut json = serde_json::Deserializer::from_str(written);
            let read =
                deserialize_request::<crate::proto::v1alpha1::SubmitTaskRequest, _>(&mut json);
            let why = read.unwrap_err().to_string();
            assert!(
                why.contains(said) && why.contains("did you mean") == said.contains("did you mean"),
                "{why}"
            );
        }
    }
}
