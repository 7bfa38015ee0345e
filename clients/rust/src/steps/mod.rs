//! Durable steps: a task's named values, each of which is written once.

mod awaited;
mod journal;
mod signals;
mod store;

pub use awaited::{Awaited, Winner};
pub use journal::{Halt, Journal};
pub use store::{Pending, Source, Store};
