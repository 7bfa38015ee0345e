//! Calls for statistics, incidents, health and autoscaling.

pub(super) mod annotations;
pub mod archive_status;
pub(super) mod connected_workers;
pub(super) mod dead_causes;
mod delay_message;
pub(crate) mod health;
pub(crate) mod incidents;
mod late_stages;
pub(super) mod live_causes;
pub(super) mod log_deletion;
pub(super) mod overview;
pub(super) mod pipeline;
pub(super) mod scaler;
mod selected_queues;
pub(super) mod setting_changes;
mod stage_message;
pub(super) mod stats;
pub(super) mod status_messages;
mod worker_messages;
