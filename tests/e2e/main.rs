//! End-to-end tests of the API (docs/reference/api.md). Each test uses its own server process.
//!
//! `CORNDOGS_BIN` selects another binary to test, `CORNDOGS_SEED` reproduces random choices, and `CORNDOGS_KILL_ROUNDS` sets how
//! often the server is killed under load. `CORNDOGS_TEST_FULL_DISKS` sets how many disks are filled at full speed.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::disallowed_methods,
    missing_docs
)]

#[path = "../common/mod.rs"]
mod common;

#[allow(dead_code)]
mod attacks;
mod cli;
mod limits;
mod monitoring;
mod protocol;
mod security;
mod server;
mod storage;
mod tasks;
mod wire;
mod workers;
mod workflows;
