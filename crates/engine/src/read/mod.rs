//! Read-only queries of the state.

pub mod attention;
pub mod autoscaling;
pub mod backlog;
pub mod blocking_limits;
pub mod claims;
pub mod delay_analysis;
pub mod forecast;
pub mod functions;
pub mod incidents;
pub mod indexed;
pub mod intended_waits;
pub mod joins;
pub mod lane_heads;
pub mod largest_group;
pub mod limit_usage;
pub mod list;
pub mod longest_wait;
pub mod overview;
pub mod queue_stats;
pub mod run_cursor;
pub mod stage_waits;
pub mod stuck;
pub mod task_history;
pub mod task_logs;
pub mod wait_reasons;
