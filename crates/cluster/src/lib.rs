//! The nodes of a cluster, in two layers.
//!
//! - [`node`]: proposals, reads, timeouts and other periodic work; the upper layer
//! - [`raft`]: openraft over our log, state machine and network
//!
//! Futures that the server awaits are boxed in this crate. Otherwise an async function, and all generic code that it
//! calls, would be compiled again in each crate that awaits it.

pub mod node;
mod number_file;
pub mod raft;

use corndogs_clock::{background, blocking, clock, disk_activity, io_throttle, simulation};
use corndogs_engine::{queue, read, store, traces};
use corndogs_net::{connection, idle_timeout, net, tls};
use corndogs_protocol::{now, proto};
