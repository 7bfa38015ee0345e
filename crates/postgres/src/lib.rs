//! `corndogs relay` and `corndogs import`, which both move PostgreSQL rows into queues. A row is deleted only after its
//! task has been submitted, and the task has the row's uuid. If anything crashes between the two steps, the retry finds
//! the existing task.
//!
//! `outbox` and `legacy_table` contain the SQL. `relay` and `import` each define one step, which `transfer_loop`
//! repeats and retries during outages.

mod batch;
mod connector;
mod database_error;
mod full_queues;
pub mod import;
mod legacy_table;
mod metrics;
mod outbox;
mod peer_error;
mod pooler;
mod proxy_error;
pub mod relay;
mod session;
pub mod settings;
mod submitter;
mod transfer_loop;

pub use submitter::ServerConnection;

/// The maximum number of rows in a batch.
const MAX_BATCH_ROWS: usize = 500;
