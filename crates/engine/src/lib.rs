//! The task model, and the commands that operate on tasks.
//!
//! - [`queue`]: the pure state machine, built on the store
//! - [`read`]: queries of the state, which are not replicated
//! - [`store`]: rows and indexes in the memtable, checkpoint and snapshot
//! - [`testing`]: sample rows and consistency checks, for the tests of other crates too
//! - [`traces`]: spans for the waits and leases of traced tasks

pub mod queue;
pub mod read;
pub mod store;
// Not behind a feature, which would make the tests compile the server again. The linker omits it from the binary.
pub mod testing;
pub mod traces;

use corndogs_clock::{blocking, clock, disk_activity, io_throttle, simulation};
use corndogs_protocol::{now, proto, version};
