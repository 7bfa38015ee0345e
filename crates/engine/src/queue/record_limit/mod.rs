//! The size limit of keyed records.
//!
//! The leader evicts records from the namespaces that exceed their share of the limit. If too few can go, a namespace
//! keeps growing, until nodes reject its writes. Only [`evictions`] is part of the state machine, so the other rules can
//! change without a cluster version.

pub mod candidates;
mod celery;
pub mod evictions;
pub mod shares;
