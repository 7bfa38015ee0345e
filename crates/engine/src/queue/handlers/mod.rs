//! The rules that follow from workers' reports about their handlers.
//!
//! A lease tells that a task was sent, but not whether it runs. A worker that reports its handlers gets two kinds of tasks:
//!
//! - An ordinary task starts immediately, and its start is reported later. If its lease expires before that, it may or may
//!   not have run. That uses no attempt, but the task is never ordinary again.
//! - A *reserved* task starts only after its start is committed. Until then, it can be taken back at no cost.

pub(super) mod expiry;
pub mod holds;
pub(super) mod reports;
