//! What tasks are, and what commands do to them.
//!
//! - [`queue`]: the pure state machine, above
//! - [`store`]: rows and indexes: memtable, checkpoint, snapshot
//! - [`traces`]: which waits and leases of traced tasks have ended

pub mod queue;
pub mod store;
pub mod testing;
pub mod traces;

use corndogs_clock::{blocking, clock, pace, simulation, version};
use corndogs_protocol::{now, proto};
