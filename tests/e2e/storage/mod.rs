//! Durability, recovery, disk space, backups and stored formats.

pub mod archive_limit;
pub mod crash;
mod damaged_values;
pub mod directory;
pub mod disk_space;
pub mod diskfull;
mod drain;
pub mod formats;
pub mod fsync;
pub mod history_checker;
pub mod offline_backup;
pub mod pauses;
pub mod recovery;
pub mod restore;
pub mod scrub;
pub mod verify;
