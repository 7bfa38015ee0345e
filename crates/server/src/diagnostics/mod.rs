//! The data behind the overview and the incidents. The calls that present it are in `api::monitoring`.

pub mod error_causes;
pub mod failure_counts;
pub mod incident_log;
pub mod worker_roster;
