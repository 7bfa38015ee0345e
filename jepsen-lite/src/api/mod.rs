//! The client: turns requests into calls, and responses into history entries.

mod client;
mod convert;
mod effects;
mod failure;
mod http;
mod steps;
mod stream;

pub use client::{NodeAddrs, NodeClient, work_hello};
pub use convert::to_observed_task;
pub use failure::classify_failure;
pub use http::{CALL_TIMEOUT, http_get};
pub use stream::WorkerStream;
