//! Clusters of real processes, and their guarantees while nodes fail.
//!
//! `CORNDOGS_BIN` selects another binary to test, and `CORNDOGS_SEED` reproduces random choices.
//! `CORNDOGS_FAULT_ROUNDS` sets the repetitions of each fault (20 in the full run).
//! `CORNDOGS_TEST_PLACEMENT_STRIDE=1` runs each case of stage starvation with every placement of its workers.
//! `CORNDOGS_RESTART_ROUNDS` sets how often the leader is killed and immediately restarted (100 in the full run).
//! `CORNDOGS_AWAY_ENTRIES` sets how many log entries an absent node misses (1000000 in the full run).
//! `CORNDOGS_QUEUES` sets the number of queues while clients inspect all of them (200000 in the full run).
//! `CORNDOGS_WAITERS` sets the number of waiting claims or result requests (10000 in the full run).
//! `CORNDOGS_ANSWERS` sets how many results are timed.
//! `CORNDOGS_STREAM_WORKERS` and `CORNDOGS_STREAM_KILLS` set the numbers of stream workers and node kills (1000, 10).
//! `CORNDOGS_LEASES` sets how many leases are granted while workers pause mid-task (1000000 in the full run).
//! `CORNDOGS_OLD_BIN` selects the earlier binary that is upgraded under load.
//! `CORNDOGS_RETRY_KILLS` and `CORNDOGS_RETRY_CLIENTS` set the numbers of leader kills and clients with idempotency keys (20,
//! 32).
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::disallowed_methods,
    missing_docs
)]

#[allow(dead_code)]
#[path = "../e2e/attacks.rs"]
mod attacks;
#[path = "../common/mod.rs"]
mod common;
#[allow(dead_code)]
#[path = "../e2e/wire.rs"]
mod wire;

mod failover;
mod features;
mod load;
mod members;
mod replication;
mod security;
