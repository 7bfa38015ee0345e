//! `corndogs work --post`: a worker whose handler is an HTTP endpoint. It uses the worker stream, so that claims and
//! completions travel in batches, and cancellations arrive immediately.

mod flags;
mod leases;
mod outcome;
mod stream;
mod worker;

pub use flags::PushFlags;
pub use stream::WorkStream;
pub use worker::PushWorker;
