//! Restores of a backup: into a new directory (`corndogs restore`), or by all members of a cluster (`--restore-from`).

mod incidents;
mod install;
mod participant;
mod protocol;
#[cfg(test)]
mod tests;

pub use install::{FetchedBackup, RestoreError, RestoreSummary, restore, restore_fetched};
pub use participant::FetchBackup;
pub(super) use participant::{Participant, Progress};
