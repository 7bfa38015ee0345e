//! Durable steps: a task's named values, each of which is written once.

mod awaited;
mod journal;
mod ledger;
pub mod memory;
mod messages;
mod order;
mod roster;
mod signals;
mod store;

pub use awaited::{Awaited, Winner};
pub use journal::{Halt, Journal, Operation, StepOptions, catch_panic};
pub use ledger::Uncaught;
pub use messages::{Message, Receipt, TaskRef};
pub use store::{Pending, Source, Store};
