//! Converts a call's messages between the client's format and protobuf.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use prost_reflect::{DynamicMessage, MethodDescriptor};
use tonic::Status;

use super::format::MessageFormat;
use super::generated_json;
use crate::api::wire::bulk_requests;
use crate::api::wire::encoding_backlog::ENCODING_BACKLOG;
use crate::api::wire::json::{deserialize_message, is_valid_apart_from_unknown_fields};
use crate::api::wire::reason::Reason;
use crate::api::wire::request_limits::RequestLimits;
use crate::blocking::SerialWorker;
use crate::reload::BYTE_ORDER_MARK;

/// The dedicated thread that parses and serializes large JSON messages.
static JSON_THREAD: SerialWorker = SerialWorker::new("json");
/// Responses of at least this size are serialized on the JSON thread.
const OFFLOAD_RESPONSE_BYTES: usize = 64 << 10;
/// Requests of at least this size are parsed on the JSON thread.
const OFFLOAD_REQUEST_BYTES: usize = 256 << 10;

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

    /// Converts a request message to protobuf.
    pub(super) async fn decode_request(&self, message: Bytes) -> Result<Bytes, Status> {
        match self.format {
            MessageFormat::Proto => Ok(message),
            MessageFormat::Json if message.len() < OFFLOAD_REQUEST_BYTES => {
                from_json(&self.limits, &self.method, &message)
            }
            MessageFormat::Json => {
                let Self { method, limits, .. } = self.clone();
                let read = JSON_THREAD.run(move || from_json(&limits, &method, &message));
                // Released clients match "nothing was done".
                let failed = |error| Status::unavailable(format!("{error}; nothing was done"));
                read.await.map_err(failed)?
            }
        }
    }

    /// Converts a response message to the client's format.
    pub(super) async fn encode_response(&self, message: Bytes) -> Result<Bytes, Status> {
        match self.format {
            MessageFormat::Proto => Ok(message),
            MessageFormat::Json if message.len() < OFFLOAD_RESPONSE_BYTES => {
                to_json(&self.method, &message)
            }
            MessageFormat::Json => {
                let method = self.method.clone();
                let _queued = ENCODING_BACKLOG.add(message.len());
                let written = JSON_THREAD.run(move || to_json(&method, &message)).await;
                written.map_err(|error| Status::unavailable(error.to_string()))?
            }
        }
    }
}

/// The URL path of a method.
pub(super) fn method_path(method: &MethodDescriptor) -> String {
    let service = method.parent_service();
    format!("/{}/{}", service.full_name(), method.name())
}

/// Parses a JSON request. An empty body is a request without fields.
fn from_json(
    limits: &RequestLimits,
    method: &MethodDescriptor,
    body: &[u8],
) -> Result<Bytes, Status> {
    let invalid = |error: serde_json::Error| Status::invalid_argument(format!("JSON: {error}"));
    let body = body.strip_prefix(BYTE_ORDER_MARK).unwrap_or(body);
    let text = match body.trim_ascii().is_empty() {
        true => b"{}",
        false => body,
    };
    let counted = limits.check_json(&method_path(method), text);
    counted.map_err(invalid)?;
    if let Some(message) = generated_json::decode_request(method.name(), text) {
        return Ok(message.into());
    }
    let mut json = serde_json::Deserializer::from_slice(text);
    let message = deserialize_message(method.input(), &mut json).map_err(|error| {
        match is_valid_apart_from_unknown_fields(method.input(), text) {
            true => Reason::UnknownField.attach(invalid(error)),
            false => invalid(error),
        }
    })?;
    json.end().map_err(invalid)?;
    bulk_requests::check_json(method.name(), text)?;
    Ok(message.encode_to_vec().into())
}

/// Serializes a response as JSON.
fn to_json(method: &MethodDescriptor, message: &Bytes) -> Result<Bytes, Status> {
    if let Some(text) = generated_json::encode_response(method.name(), message.clone()) {
        return Ok(text.into());
    }
    let failed = |error: String| Status::internal(format!("cannot encode the response: {error}"));
    let message = DynamicMessage::decode(method.output(), &message[..]);
    let message = message.map_err(|error| failed(error.to_string()))?;
    let text = serde_json::to_vec(&message).map_err(|error| failed(error.to_string()))?;
    Ok(text.into())
}
