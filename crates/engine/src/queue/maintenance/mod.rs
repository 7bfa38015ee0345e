//! Commands that the leader proposes as time passes: timeouts, delays, expiry and retention.

pub(super) mod delayed;
pub mod lost_values;
pub(super) mod overdue_waits;
pub(super) mod purge_archive;
pub mod purge_dead;
pub mod purge_expired;
pub(super) mod run_timers;
pub(super) mod start_deadline;
pub(super) mod timeout;
pub mod trim_archive;
