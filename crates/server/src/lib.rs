//! The server.
//!
//! - [`server`]: start, stop and connections, above all others
//! - [`api`]: the public contract: translate, validate, errors to gRPC codes
//! - [`http`]: metrics, probes and the dashboard
//! - `tally`: counts live tasks that have failed, by what went wrong
//! - [`access`]: who may do what
//! - [`config`]: options, from the command line, the environment and a file
//! - [`traces`]: spans, and their way to a collector

pub mod access;
pub mod api;
mod causes;
pub mod config;
pub mod http;
pub mod server;
mod tally;
pub mod traces;

use corndogs_clock::{background, blocking, clock, output, systemd, version};
use corndogs_cluster::{node, raft};
use corndogs_engine::{queue, store};
use corndogs_net::{connection, net, reload, tls};
use corndogs_protocol::{now, proto};
