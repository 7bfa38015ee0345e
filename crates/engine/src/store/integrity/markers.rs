//! Durable markers that record that this node's state has diverged, or that it or its peers have lost data.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use crate::disk_activity;
use crate::store::Store;
use crate::store::durable_fs::{self, io_error};
use crate::store::error::Result;
use crate::store::recovery::Paths;

impl Store {
    /// Durably records that the state differs from that of the other nodes, and why. Installing a snapshot removes the
    /// marker.
    ///
    /// # Errors
    /// If the marker can't be written.
    pub fn mark_diverged(&self, why: &str) -> Result<()> {
        write_marker(&self.inner.paths.diverged, why)
    }

    /// The reason why the state is marked as diverged; `None` if it is not marked.
    ///
    /// # Errors
    /// If the marker can't be read.
    pub fn divergence_reason(&self) -> Result<Option<String>> {
        read_marker(&self.inner.paths.diverged)
    }

    /// Durably records that this node has lost data that it had acknowledged to others. The marker is never removed.
    ///
    /// # Errors
    /// If the marker can't be written.
    pub fn mark_data_loss(&self, why: &str) -> Result<()> {
        write_marker(&self.inner.paths.lost, why)
    }

    /// Durably records that a leader lacked entries that this node has committed. Only an operator removes the marker.
    ///
    /// # Errors
    /// If the marker can't be written.
    pub fn mark_log_conflict(&self, why: &str) -> Result<()> {
        write_marker(&self.inner.paths.log_conflict, why)
    }
}

/// The reason why the state in a Raft group's directory is marked as diverged; `None` if it is not marked.
///
/// # Errors
/// If the marker can't be read.
pub fn read_divergence_marker(group: &Path) -> Result<Option<String>> {
    read_marker(&Paths::new(group).diverged)
}

/// The data loss recorded in a Raft group's directory, if any.
///
/// # Errors
/// If the marker can't be read.
pub fn read_data_loss_marker(group: &Path) -> Result<Option<String>> {
    read_marker(&Paths::new(group).lost)
}

/// The conflict with a leader's log that is recorded in a Raft group's directory, if any.
///
/// # Errors
/// If the marker can't be read.
pub fn read_log_conflict_marker(group: &Path) -> Result<Option<String>> {
    read_marker(&Paths::new(group).log_conflict)
}

fn write_marker(path: &Path, why: &str) -> Result<()> {
    let _disk = disk_activity::begin();
    let tmp = path.with_extension("tmp");
    fs::write(&tmp, why).map_err(io_error("write", &tmp))?;
    durable_fs::sync_file(&tmp)?;
    durable_fs::publish(&tmp, path)
}

fn read_marker(path: &Path) -> Result<Option<String>> {
    let _disk = disk_activity::begin();
    match fs::read(path) {
        Ok(why) => Ok(Some(String::from_utf8_lossy(&why).into_owned())),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io_error("read", path)(error)),
    }
}
