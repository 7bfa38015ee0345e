//! The data behind the overview and the incidents. The calls that present it are in `api::monitoring`.

pub mod error_causes;
pub mod failure_counts;
mod in_flight_lanes;
pub mod incident_log;
pub mod worker_roster;
