//! Statistics, incidents, metrics and autoscaling.

pub mod causes;
mod explanations;
pub mod incidents;
pub mod many_queues;
pub mod operations;
pub mod scaler;
pub mod stats;
mod stats_scan;
