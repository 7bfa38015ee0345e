//! What the layers above get from the machine: time, chance, threads for blocking work, and output; and the version of the cluster.

pub mod background;
pub mod blocking;
pub mod clock;
pub mod output;
pub mod pace;
pub mod simulation;
pub mod systemd;
pub mod version;

use corndogs_protocol::now;
