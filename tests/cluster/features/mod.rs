//! Features that must work on any node and across leader changes.

pub mod any_node;
pub mod batches;
pub mod clocks;
pub mod delayed;
pub mod deliveries;
pub mod inspection;
pub mod keyed_limits;
pub mod leases;
pub mod queue_controls;
pub mod reads;
pub mod results;
pub mod retries;
pub mod schedules;
pub mod shared_runs;
pub mod stage_progress;
pub mod stats;
pub mod streams;
pub mod time_limits;
pub mod waiting;
