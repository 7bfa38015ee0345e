//! Queue settings, rate limits, concurrency limits, quotas and fair scheduling.

pub(super) mod byte_limit;
pub(crate) mod consumption;
mod fair_groups;
pub(crate) mod fair_queues;
pub(crate) mod group_review;
pub(crate) mod grouping;
pub(super) mod max_wait;
pub mod memory_growth;
pub(crate) mod ordering;
pub(crate) mod oversized;
pub(super) mod paid_costs;
mod partial_pauses;
pub(super) mod pause_limit;
pub mod paused_functions;
pub mod queue_limits;
pub(super) mod queue_weights;
pub(super) mod regroup;
pub(super) mod set_limit;
pub(super) mod set_queue;
mod set_stage;
pub mod setting_limits;
pub(crate) mod stage_attempts;
pub mod stage_order;
pub mod uncounted;
