//! The client and its workers against real servers.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

#[path = "../common/mod.rs"]
mod common;

mod batches;
mod branches;
mod client;
mod failures;
mod fan_out;
mod hand_over;
mod joins;
mod leases;
mod limits;
mod log;
mod moves;
mod options;
mod replays;
mod results;
mod shared_submits;
mod steps;
mod strict_cancel;
mod supervision;
mod warnings;
mod worker;
