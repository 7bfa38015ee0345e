//! A call's messages, from the client's format to protobuf and back.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use prost_reflect::{DynamicMessage, MethodDescriptor};
use tonic::Status;

use super::format::MessageFormat;
use crate::api::entries::RequestLimits;
use crate::api::json::read;
use crate::blocking::Aside;
use crate::reload::BYTE_ORDER_MARK;

/// Reads and writes long JSON.
static ASIDE: Aside = Aside::new("json");
/// Answers from this length on are written on a thread of their own.
const LONG_BYTES: usize = 64 << 10;
/// Requests from this length on are read there.
const LONG_REQUEST_BYTES: usize = 256 << 10;

/// Translates the messages of one call.
#[derive(Clone)]
pub(super) struct Codec {
    method: MethodDescriptor,
    pub(super) format: MessageFormat,
    limits: Arc<RequestLimits>,
}

impl Codec {
    pub(super) fn new(
        method: MethodDescriptor,
        format: MessageFormat,
        limits: Arc<RequestLimits>,
    ) -> Self {
        Self {
            method,
            format,
            limits,
        }
    }

    /// A client's message as protobuf.
    pub(super) async fn read(&self, message: Bytes) -> Result<Bytes, Status> {
        match self.format {
            MessageFormat::Proto => Ok(message),
            MessageFormat::Json if message.len() < LONG_REQUEST_BYTES => {
                from_json(&self.limits, &self.method, &message)
            }
            MessageFormat::Json => {
                let Self { method, limits, .. } = self.clone();
                let read = ASIDE.run(move || from_json(&limits, &method, &message));
                let failed = |error| Status::unavailable(format!("{error}; nothing was done"));
                read.await.map_err(failed)?
            }
        }
    }

    /// A service's message as the client takes it.
    pub(super) async fn write(&self, message: Bytes) -> Result<Bytes, Status> {
        match self.format {
            MessageFormat::Proto => Ok(message),
            MessageFormat::Json if message.len() < LONG_BYTES => to_json(&self.method, &message),
            MessageFormat::Json => {
                let method = self.method.clone();
                let written = ASIDE.run(move || to_json(&method, &message)).await;
                written.map_err(|error| Status::unavailable(error.to_string()))?
            }
        }
    }
}

/// Where a call is posted.
pub(super) fn path(method: &MethodDescriptor) -> String {
    let service = method.parent_service();
    format!("/{}/{}", service.full_name(), method.name())
}

/// Calls that change every task if their request has no fields: then it must say `{}`.
const WIDE: [&str; 3] = ["CancelTasks", "RequeueTasks", "UpdateTasks"];

/// Reads a request; an empty one has no fields.
fn from_json(
    limits: &RequestLimits,
    method: &MethodDescriptor,
    body: &[u8],
) -> Result<Bytes, Status> {
    let invalid = |error: serde_json::Error| Status::invalid_argument(format!("JSON: {error}"));
    let body = body.strip_prefix(BYTE_ORDER_MARK).unwrap_or(body);
    let text = match body.trim_ascii().is_empty() {
        true if WIDE.contains(&method.name()) => {
            let why = "the request is empty; to change all tasks, send {}";
            return Err(Status::invalid_argument(why));
        }
        true => b"{}",
        false => body,
    };
    let counted = limits.check_json(&path(method), text);
    counted.map_err(invalid)?;
    let mut json = serde_json::Deserializer::from_slice(text);
    let message = read(method.input(), &mut json).map_err(invalid)?;
    json.end().map_err(invalid)?;
    Ok(message.encode_to_vec().into())
}

/// Writes a response.
fn to_json(method: &MethodDescriptor, message: &[u8]) -> Result<Bytes, Status> {
    let failed = |error: String| Status::internal(format!("the answer can't be written: {error}"));
    let message = DynamicMessage::decode(method.output(), message);
    let message = message.map_err(|error| failed(error.to_string()))?;
    let text = serde_json::to_vec(&message).map_err(|error| failed(error.to_string()))?;
    Ok(text.into())
}
