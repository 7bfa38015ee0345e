//! Commands that concern the whole cluster: audit trail, backups, clock and version.

pub mod audit;
pub mod backup_status;
pub mod clock_epoch;
pub mod lineage;
pub mod raise_version;
#[cfg(debug_assertions)]
pub(super) mod test_version;
