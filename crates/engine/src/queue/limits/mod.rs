//! Queue settings, rate limits, concurrency limits, quotas and fair scheduling.

pub(super) mod byte_limit;
pub(super) mod consumption;
mod fair_groups;
pub(super) mod fair_queues;
pub(super) mod group_review;
pub(super) mod grouping;
pub(super) mod ordering;
pub(super) mod oversized;
pub(super) mod paid_costs;
pub(super) mod pause_limit;
pub mod paused_functions;
pub mod queue_limits;
pub(super) mod queue_weights;
pub mod rate_limit;
pub(super) mod regroup;
pub(super) mod set_limit;
pub(super) mod set_queue;
pub mod uncounted;
