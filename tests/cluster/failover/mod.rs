//! Crashes, restarts and loss of the majority.

pub mod disk_stalls;
pub mod election_timeout;
pub mod failures;
pub mod faults;
pub mod gaps;
pub mod lost_majority;
pub mod minority;
pub mod restarts;
pub mod rolling;
pub mod shutdown;
pub mod stale;
pub mod transfer;
pub mod unreceived_claims;
