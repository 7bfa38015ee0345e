//! The contract, checked from outside: each test talks to a server process of its own.
//!
//! `CORNDOGS_BIN` names another binary to test, `CORNDOGS_SEED` repeats random choices,
//! `CORNDOGS_KILL_ROUNDS` says how often the server is killed under load.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::disallowed_methods,
    missing_docs
)]

#[path = "../common/mod.rs"]
mod common;

mod access;
mod additions;
mod archive_limit;
#[allow(dead_code)]
mod attacks;
mod bad_requests;
mod batches;
mod bulk;
mod bursts;
mod callers;
mod causes;
mod claims;
mod client_uuids;
mod clocks;
mod commands;
mod contract;
mod counts;
mod crash;
mod descriptor;
mod directory;
mod diskfull;
mod extend;
mod fan_out;
mod figures;
mod floods;
mod formats;
mod fsync;
mod history;
mod hostile;
mod idempotency;
mod incidents;
mod joins;
mod json;
mod keyed_limits;
mod keyed_waits;
mod large_requests;
mod limit_access;
mod limit_versions;
mod limit_waits;
mod limits;
mod looking;
mod many_queues;
mod not_before;
mod operations;
mod options;
mod original;
mod outside;
mod pauses;
mod people;
mod queue_controls;
mod queues;
mod recovery;
mod restore;
mod results;
mod retries;
mod room;
mod scaler;
mod schedules;
mod scrub;
mod shared_runs;
mod shutdown;
mod slips;
mod stopped;
mod stream_shares;
mod streams;
mod task_fields;
mod teams;
mod timeouts;
mod tls;
mod unique_keys;
mod verify;
mod waiting;
mod wire;
mod work;
