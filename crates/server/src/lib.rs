//! The server.
//!
//! - [`server`]: startup, shutdown and connections; the top layer
//! - [`api`]: the public API: translates and validates requests, and maps errors to gRPC codes
//! - [`http`]: metrics, probes and the dashboard
//! - `failure_counts`: counts live tasks that have failed, by cause
//! - `incident_log`: stored incidents, and the rules for their notifications
//! - [`access`]: authentication and authorization
//! - [`config`]: options from the command line, the environment and a file
//! - [`traces`]: spans, and their export to a collector

pub mod access;
pub mod api;
pub mod config;
mod error_causes;
mod failure_counts;
pub mod http;
mod incident_log;
pub mod server;
pub mod traces;
mod worker_roster;

use corndogs_clock::{background, blocking, clock, output, systemd, version};
use corndogs_cluster::{node, raft};
use corndogs_engine::{queue, store};
use corndogs_net::{connection, net, reload, tls};
use corndogs_protocol::{now, proto};
