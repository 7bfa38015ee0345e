//! Rules that several commands apply: retries, unique keys, idempotency, history and archiving.

pub(super) mod archive;
pub mod backoff;
pub(super) mod cancellation;
pub(crate) mod declined;
pub(super) mod due_order;
pub mod idempotency_records;
pub(super) mod imported_deaths;
pub mod kept_payloads;
pub(super) mod late_cancellation;
pub mod notices;
pub mod prefetch;
pub mod release;
pub(super) mod requested_retries;
pub(super) mod requeue;
pub(super) mod retry_policy;
pub mod return_state;
pub(crate) mod skipped;
pub(crate) mod stage;
pub(super) mod stored_outcome;
pub(super) mod submit_defaults;
pub(crate) mod suspects;
pub mod time_limit;
pub mod transition;
pub mod unique_keys;
pub(super) mod unstarted_leases;
