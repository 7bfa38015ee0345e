//! The server.
//!
//! - [`server`]: startup, shutdown and connections; the top layer
//! - [`api`]: the public API: translates and validates requests, and maps errors to gRPC codes
//! - [`http`]: metrics, probes and the dashboard
//! - `diagnostics`: causes of failures, connected workers and stored incidents
//! - [`access`]: authentication and authorization
//! - [`config`]: options from the command line, the environment and a file
//! - [`traces`]: spans, and their export to a collector

pub mod access;
pub mod api;
pub mod config;
mod diagnostics;
pub mod http;
pub mod server;
pub mod traces;

use corndogs_clock::{background, blocking, clock, output, systemd};
use corndogs_cluster::{node, raft};
use corndogs_engine::{queue, read, store};
use corndogs_net::{connection, net, reload, tls};
use corndogs_protocol::{now, proto, version};
