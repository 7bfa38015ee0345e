//! Reads and replaces the arguments in kombu's JSON envelope. Only JSON bodies are decoded.

use std::collections::BTreeMap;
use std::io::Read;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use flate2::bufread::{ZlibDecoder, ZlibEncoder};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::{RawValue, to_raw_value};

/// Kombu's name for zlib.
const ZLIB: &str = "application/x-gzip";
/// A search decompresses many bodies, so each may grow only by this factor, within the next two bounds.
const MAX_INFLATION: usize = 16;
const MIN_INFLATED_LIMIT: usize = 256 << 10;
const MAX_INFLATED_LIMIT: usize = 2 << 20;
/// Celery's default for `argsrepr` and `kwargsrepr`.
const MAX_REPR_CHARS: usize = 1024;
const MALFORMED: &str = "the arguments cannot be decoded, because the message's body is malformed";

/// Raw values keep large numbers and the order of nested keys.
pub type Object = BTreeMap<String, Box<RawValue>>;

pub fn field<T: DeserializeOwned>(object: &Object, name: &str) -> Option<T> {
    serde_json::from_str(object.get(name)?.get()).ok()
}

fn set(object: &mut Object, name: &str, value: &impl Serialize) -> Option<()> {
    object.insert(name.to_owned(), to_raw_value(value).ok()?);
    Some(())
}

/// The body in each of Celery's message protocols.
enum Body {
    Version1(Object),
    /// The args, the kwargs, and the chain, chord and callbacks.
    Version2([Box<RawValue>; 3]),
}

/// The message of a Celery task.
pub struct Message {
    envelope: Object,
    headers: Object,
    is_base64: bool,
    body: Result<Body, &'static str>,
}

impl Message {
    /// Returns `None` for any other payload. Labels don't decide, because a rerun has no `celery_id`.
    pub fn parse(payload: &[u8]) -> Option<Self> {
        let (message, properties) = Self::open(payload)?;
        let is_task = match &message.body {
            Ok(Body::Version1(body)) => body.contains_key("task"),
            Err(_) if properties.contains_key("delivery_info") => true,
            _ => message.headers.contains_key("task"),
        };
        is_task.then_some(message)
    }

    /// The body of a remote control command, which has the same envelope.
    pub fn parse_command(payload: &[u8]) -> Option<Object> {
        match Self::open(payload)?.0.body {
            Ok(Body::Version1(body)) => Some(body),
            _ => None,
        }
    }

    /// Any message of kombu, and its properties.
    fn open(payload: &[u8]) -> Option<(Self, Object)> {
        let text = std::str::from_utf8(payload).ok();
        let text = text.filter(|text| text.contains("\"content-type\""))?;
        let envelope: Object = serde_json::from_str(text).ok()?;
        let properties: Object = field(&envelope, "properties")?;
        let mut message = Self {
            headers: field(&envelope, "headers")?,
            is_base64: field::<String>(&properties, "body_encoding").as_deref() == Some("base64"),
            body: Err(MALFORMED),
            envelope,
        };
        message.body = message.decode(field(&message.envelope, "body")?);
        Some((message, properties))
    }

    fn compression(&self) -> Option<String> {
        field(&self.headers, "compression")
    }

    fn decode(&self, body: String) -> Result<Body, &'static str> {
        if self.envelope.contains_key("corndogs_body") {
            return Err("the arguments are stored separately, because the message is very large");
        }
        if field::<String>(&self.envelope, "content-type").as_deref() != Some("application/json") {
            return Err("the arguments cannot be decoded, because their serializer is not JSON");
        }
        let bytes = match self.is_base64 {
            true => STANDARD.decode(body).or(Err(MALFORMED))?,
            false => body.into_bytes(),
        };
        let bytes = match self.compression().as_deref() {
            None => bytes,
            Some(ZLIB) => inflate(&bytes)?,
            Some(_) => {
                return Err(
                    "the arguments cannot be decoded, because their compression is not zlib",
                );
            }
        };
        serde_json::from_slice(&bytes)
            .map(Body::Version2)
            .or_else(|_| serde_json::from_slice(&bytes).map(Body::Version1))
            .or(Err(MALFORMED))
    }

    /// The JSON of the args and of the kwargs, or why they are unavailable.
    pub fn arguments(&self) -> Result<[&str; 2], &'static str> {
        match &self.body {
            Ok(Body::Version1(body)) => Ok(arguments_in(body)),
            Ok(Body::Version2([args, kwargs, _])) => Ok([args.get(), kwargs.get()]),
            Err(why) => Err(why),
        }
    }

    /// The payload with other arguments: an array, an object, or an object with only `args` and `kwargs`.
    pub fn with_arguments(self, json: &[u8]) -> Result<Vec<u8>, &'static str> {
        const EXPECTED: &str = r#"a Celery task's arguments must be a JSON array, an object, or {"args": [...], "kwargs": {...}}"#;
        self.arguments()?;
        let json = serde_json::from_slice::<&RawValue>(json)
            .or(Err(EXPECTED))?
            .get();
        let object = serde_json::from_str::<Object>(json);
        let [args, kwargs] = match &object {
            Ok(both) if both.keys().all(|key| key == "args" || key == "kwargs") => {
                arguments_in(both)
            }
            Ok(_) => ["[]", json],
            Err(_) => [json, "{}"],
        };
        if !args.starts_with('[') || !kwargs.starts_with('{') {
            return Err(EXPECTED);
        }
        self.encode(args, kwargs).ok_or(MALFORMED)
    }

    fn encode(mut self, args: &str, kwargs: &str) -> Option<Vec<u8>> {
        let is_compressed = self.compression().is_some();
        let mut bytes = match self.body.ok()? {
            Body::Version1(mut body) => {
                body.insert("args".to_owned(), serde_json::from_str(args).ok()?);
                body.insert("kwargs".to_owned(), serde_json::from_str(kwargs).ok()?);
                serde_json::to_vec(&body).ok()?
            }
            Body::Version2([.., embed]) => {
                for (name, json) in [("argsrepr", args), ("kwargsrepr", kwargs)] {
                    set(&mut self.headers, name, &format!("{json:.MAX_REPR_CHARS$}"))?;
                }
                format!("[{args}, {kwargs}, {embed}]").into_bytes()
            }
        };
        if is_compressed {
            let plain = std::mem::take(&mut bytes);
            let mut encoder = ZlibEncoder::new(&*plain, Compression::fast());
            encoder.read_to_end(&mut bytes).ok()?;
        }
        let body = match self.is_base64 {
            true => STANDARD.encode(bytes),
            false => String::from_utf8(bytes).ok()?,
        };
        set(&mut self.envelope, "body", &body)?;
        set(&mut self.envelope, "headers", &self.headers)?;
        serde_json::to_vec(&self.envelope).ok()
    }
}

fn arguments_in(object: &Object) -> [&str; 2] {
    [("args", "[]"), ("kwargs", "{}")]
        .map(|(name, empty)| object.get(name).map_or(empty, |json| json.get()))
}

fn inflate(compressed: &[u8]) -> Result<Vec<u8>, &'static str> {
    let limit = (compressed.len() * MAX_INFLATION).clamp(MIN_INFLATED_LIMIT, MAX_INFLATED_LIMIT);
    let mut bytes = Vec::new();
    let mut decoder = ZlibDecoder::new(compressed).take(limit as u64 + 1);
    match decoder.read_to_end(&mut bytes).or(Err(MALFORMED))? > limit {
        true => Err("the arguments are too large to decompress"),
        false => Ok(bytes),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn message(body: &str) -> Option<Message> {
        let envelope = json!({"body": body, "content-type": "application/json", "headers": {"task": "f"}, "properties": {}});
        Message::parse(envelope.to_string().as_bytes())
    }

    #[test]
    fn each_form_of_arguments_replaces_both_kinds_in_both_protocols() {
        for body in [r#"[[0], {"z": 0}, {}]"#, r#"{"task": "f", "args": [0]}"#] {
            let edit = |json: &str| message(body).unwrap().with_arguments(json.as_bytes());
            for (json, expected) in [
                (" [1e999]\n", ["[1e999]", "{}"]),
                (r#"{"b":1,"args":2}"#, ["[]", r#"{"b":1,"args":2}"#]),
                (r#"{"args":[1],"kwargs":{"a":2}}"#, ["[1]", r#"{"a":2}"#]),
            ] {
                let edited = Message::parse(&edit(json).unwrap()).unwrap();
                assert_eq!(edited.arguments(), Ok(expected));
            }
            for wrong in ["", "1", "[1], {}", r#"{"args":1,"kwargs":{}}"#] {
                assert!(edit(wrong).is_err(), "{wrong}");
            }
        }
    }

    #[test]
    fn similar_payloads_are_not_task_messages() {
        assert!(message(r#"{"task_id": "a reply"}"#).is_none());
        let mail =
            br#"{"body": "hi", "content-type": "text/plain", "headers": {}, "properties": {}}"#;
        assert!(Message::parse(mail).is_none());
    }
}
