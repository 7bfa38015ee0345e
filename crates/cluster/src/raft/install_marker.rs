//! Records the last index of a peer's snapshot before that snapshot replaces the state.
//!
//! Raft purges the log up to the snapshot only after installing it. A node that stops in between has a state that is
//! ahead of its log, just as if the log had lost its tail. This marker distinguishes the two cases. Raft closes the gap
//! at the next start.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use crate::disk_activity;
use crate::number_file::{self, Magic};

const FILE_NAME: &str = "snapshot-installed";
/// The file's magic number, which is followed by a log index.
const MAGIC: Magic = *b"CDin";

/// The path of the marker, next to the log in `dir`.
fn path(dir: &Path) -> PathBuf {
    dir.with_file_name(FILE_NAME)
}

/// Records durably that a snapshot up to `index` is about to be installed.
///
/// # Errors
/// If the marker can't be written.
pub(super) fn write(dir: &Path, index: u64) -> io::Result<()> {
    let _disk = disk_activity::begin();
    let path = path(dir);
    number_file::write(&path, MAGIC, index)?.sync_all()?;
    // The file may be new, so sync its directory, too.
    path.parent()
        .map_or(Ok(()), |group| File::open(group)?.sync_all())
}

/// The last index of the newest snapshot that was about to be installed; 0 if there was none.
///
/// # Errors
/// If the marker can't be read.
pub fn installed_index(dir: &Path) -> io::Result<u64> {
    number_file::read(&path(dir), MAGIC)
}
