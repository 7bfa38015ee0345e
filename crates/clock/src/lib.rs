//! The machine's services for the layers above: time, randomness, threads for blocking work, and output.

pub mod background;
pub mod blocking;
pub mod clock;
pub mod disk_activity;
pub mod durations;
pub mod io_throttle;
pub mod output;
pub mod reclaim;
pub mod simulation;
pub mod systemd;
mod test_offset;

use corndogs_protocol::now;
