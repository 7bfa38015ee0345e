//! Joins, runs, results and schedules.

pub mod fan_out;
pub mod joins;
pub mod results;
pub mod schedules;
pub mod shared_runs;
mod steps;
