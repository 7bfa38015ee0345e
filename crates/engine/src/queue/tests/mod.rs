//! Tests the rules by scripts, by comparison with a naive model, and with input that no client sends.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::result_large_err,
    reason = "a test fails by panicking, and need not be fast"
)]

mod audit_records;
mod bursts;
mod conditions;
mod eras;
mod figures;
mod filter_model;
mod fuzz;
mod history_limits;
mod joins;
mod lately;
mod later_model;
mod limit_histories;
mod limit_replay;
mod limit_trees;
mod limits_model;
mod looking;
mod malformed;
mod model;
mod newest;
mod next_model;
mod property;
mod random_log;
mod remembered;
mod resolver;
mod ripening;
mod row;
mod same_state;
mod script;
mod script_args;
mod script_limits;
mod script_output;
mod two_stores;
mod waits;

use uuid::Uuid;

use crate::proto::durable::{Command, RequestKey, Submit, command::Kind};
pub use crate::testing::assert_in_step;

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

/// An idempotency key; `request` tells requests apart.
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
