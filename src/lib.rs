//! Corndogs is a background job server: it stores the state of tasks durably, replicates it, and serves it over gRPC.
//!
//! This crate is the command line. The layers below it are separate crates in `crates/`; `ARCHITECTURE.md` describes
//! them.

pub mod cli;

pub use corndogs_clock::{clock, output, systemd};
pub use corndogs_cluster::{node, raft};
pub use corndogs_engine::{queue, read, store};
pub use corndogs_net::{net, reload, tls};
pub use corndogs_protocol::{now, proto, version};
pub use corndogs_server::{access, config, server};

#[cfg(test)]
mod architecture_tests;
