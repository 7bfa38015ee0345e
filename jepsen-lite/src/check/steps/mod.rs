//! The checkers of durable steps.

pub mod messages;
pub mod tasks;
pub mod totals;
pub mod values;
mod workflow;
