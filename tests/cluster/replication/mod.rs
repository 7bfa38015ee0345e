//! Followers that catch up, receive snapshots or are repaired.

mod damaged_values;
pub mod full_disk;
pub mod long_absence;
pub mod repair;
pub mod scrub;
pub mod slow_links;
pub mod snapshot;
