//! Queue settings, rate limits, concurrency limits and quotas.

pub mod bursts;
pub mod keyed_limits;
pub mod limit_access;
pub mod limit_waits;
pub mod queue_controls;
pub mod queue_storage;
pub mod stage_deadlines;
pub mod stage_settings;
pub mod time_limits;
