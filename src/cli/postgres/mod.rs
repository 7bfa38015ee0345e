//! `corndogs relay` and `corndogs import`: both move rows of PostgreSQL into queues. A row is deleted only after its task is submitted, and
//! the task has the row's uuid: whatever dies between the two, the next try finds that task.
//!
//! `outbox` and `original` have the SQL; `relay` and `import` say what a step is, and `steps` repeats it through all outages.

mod batch;
mod import;
mod metrics;
mod original;
mod outbox;
mod relay;
mod sender;
mod session;
mod steps;
mod trouble;
pub mod url;

pub use import::Import;
pub use relay::Relay;

/// The most rows of a batch.
const BATCH_ROWS: usize = 500;
