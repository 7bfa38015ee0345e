//! Calls for queues, limits and schedules.

pub(crate) mod counts;
pub(super) mod groups;
pub mod limit_changes;
pub mod limit_usage;
pub(super) mod schedules;
pub mod settings;
