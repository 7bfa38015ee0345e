//! Tests the rules by scripts, by comparison with a naive model, and with input that no client sends.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::result_large_err,
    reason = "tests fail by panicking and are not performance-critical"
)]

mod audit_records;
mod bursts;
mod clock_epochs;
mod deliveries;
mod filter_model;
mod finished_tasks;
mod fuzz;
mod history_limits;
mod idempotency;
mod joins;
mod large_payloads;
mod limit_histories;
mod limit_replay;
mod limit_trees;
mod lists;
mod malformed;
mod model;
mod model_assertions;
mod model_types;
mod payload_storage;
mod promotion;
mod property;
mod queue_settings_model;
mod random_log;
mod recent_activity;
mod records;
mod resolver;
mod return_states;
mod script;
mod stats;
mod steps_model;
mod successors_model;
mod task_conditions;
mod two_stores;
mod unique_replace;
mod versioned_features_model;
mod wait_reasons;

use uuid::Uuid;

use crate::proto::durable::{Command, RequestKey, Submit, command::Kind};
pub use crate::testing::assert_consistent;

/// Makes a task's uuid from its name in a script or test: its letters, then zeros.
fn uuid_of(name: &str) -> Uuid {
    let mut bytes = [0; 16];
    let length = name.len().min(16);
    bytes[..length].copy_from_slice(&name.as_bytes()[..length]);
    Uuid::from_bytes(bytes)
}

fn bytes_of(uuid: Uuid) -> bytes::Bytes {
    bytes::Bytes::copy_from_slice(uuid.as_bytes())
}

fn command(kind: Kind) -> Command {
    Command {
        kind: Some(kind),
        key: None,
        audit_record: None,
    }
}

/// An idempotency key; `request` distinguishes requests.
fn request_key(key: &str, request: u8, window_ns: i64) -> RequestKey {
    RequestKey {
        key: key.into(),
        request_digest: bytes::Bytes::from(vec![request; 16]),
        window_ns,
        ..RequestKey::default()
    }
}

/// A submit with the defaults that the API fills in.
fn submit(name: &str) -> Submit {
    Submit {
        uuid: bytes_of(uuid_of(name)),
        queue: "default".into(),
        current_state: "submitted".into(),
        auto_target_state: "submitted-working".into(),
        ..Submit::default()
    }
}
