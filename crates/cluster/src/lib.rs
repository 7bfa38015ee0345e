//! The nodes of a cluster.
//!
//! - [`node`]: proposals, reads, timeouts and other due work, above
//! - [`raft`]: openraft over our log, state machine and network
//!
//! What the server awaits is boxed here: the code of an async function, and all generic code that it calls, would be compiled
//! again in each crate that awaits it.

pub mod node;
mod number_file;
pub mod raft;

use corndogs_clock::{background, blocking, clock, pace, simulation};
use corndogs_engine::{queue, store, traces};
use corndogs_net::{alive, connection, net, tls};
use corndogs_protocol::{now, proto};
