//! Calls for queues, limits and schedules.

pub(crate) mod counts;
pub(super) mod groups;
pub mod limit_changes;
pub(super) mod limit_usage;
pub(super) mod schedules;
pub(super) mod settings;
mod stage_settings;

// For the dry run of `corndogs settings`.
pub use limit_usage::{limits_response, list_unlimited};
pub use settings::{current_settings, translate_set as translate_set_queue};
