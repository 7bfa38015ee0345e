//! Generated JSON conversions for submits and worker streams, which are faster than conversion by reflection.
//!
//! Both functions return `None` for other methods and for any error. The caller then uses reflection, which also
//! explains what is wrong.
//!
//! The messages are generated a second time, because those of `proto` already serialize to the command line's JSON.

use prost::Message;
use serde::{Serialize, de::DeserializeOwned};

use messages::*;

#[allow(clippy::all, clippy::pedantic, reason = "generated code")]
mod messages {
    include!(concat!(env!("OUT_DIR"), "/corndogs.v1alpha1.rs"));
    include!(concat!(env!("OUT_DIR"), "/corndogs.v1alpha1.serde.rs"));
}

/// Converts a method's JSON request to protobuf.
pub(super) fn decode_request(method: &str, json: &[u8]) -> Option<Vec<u8>> {
    match method {
        "SubmitTask" => from_json::<SubmitTaskRequest>(json),
        "SubmitTasks" => from_json::<SubmitTasksRequest>(json),
        "SubmitEach" => from_json::<SubmitEachRequest>(json),
        "Work" => from_json::<WorkRequest>(json),
        _ => None,
    }
}

/// Converts a method's protobuf response to JSON.
pub(super) fn encode_response(method: &str, message: bytes::Bytes) -> Option<Vec<u8>> {
    match method {
        "SubmitTask" => to_json::<SubmitTaskResponse>(message),
        "SubmitTasks" => to_json::<SubmitTasksResponse>(message),
        "SubmitEach" => to_json::<SubmitEachResponse>(message),
        "Work" => to_json::<WorkResponse>(message),
        _ => None,
    }
}

fn from_json<M: Message + DeserializeOwned>(json: &[u8]) -> Option<Vec<u8>> {
    Some(serde_json::from_slice::<M>(json).ok()?.encode_to_vec())
}

fn to_json<M: Message + Default + Serialize>(message: bytes::Bytes) -> Option<Vec<u8>> {
    serde_json::to_vec(&M::decode(message).ok()?).ok()
}

#[cfg(test)]
mod tests;
