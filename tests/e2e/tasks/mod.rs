//! Submitting, claiming and finishing tasks.

pub mod additions;
pub mod batches;
pub mod bulk;
pub mod claims;
pub mod client_uuids;
pub mod contract;
pub mod counts;
pub mod extend;
mod finished;
pub mod idempotency;
pub mod idempotent_waits;
pub mod inspection;
pub mod multi_queue_claims;
pub mod not_before;
pub mod original_suite;
pub mod retries;
mod safe_defaults;
mod search;
pub mod statuses;
pub mod submit_each;
pub mod task_fields;
pub mod timeouts;
pub mod unique_keys;
pub mod waiting;
