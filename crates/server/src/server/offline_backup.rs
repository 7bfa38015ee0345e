//! `corndogs backup --data-dir`: backs up a stopped node's directory without modifying it.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::error::{ServerError, start_error};
use super::open_storage::log_dir;
use crate::clock;
use crate::proto::durable::LogPoint;
use crate::queue::admin::lineage;
use crate::queue::maintenance::lost_values;
use crate::raft::last_entry_at;
use crate::raft::repair::replay_despite_damage;
use crate::raft::verify::read_log;
use crate::server::data_dir::{self, DataDirError, Identity};
use crate::store::{
    ProgressReporter, View, read_data_loss_marker, read_divergence_marker,
    read_log_conflict_marker, verify,
};

/// The backup of a stopped node. Its file is deleted when this is dropped.
#[derive(Debug)]
pub struct OfflineBackup {
    /// The backup file.
    pub file: PathBuf,
    /// The node's identity.
    pub identity: Identity,
    /// The number of live tasks.
    pub live: u64,
    /// The term of the last log entry in it.
    pub term: u64,
    /// The leader of that entry.
    pub leader: u64,
    /// The index of that entry.
    pub index: u64,
    /// The backup that the cluster was restored from, if any.
    pub restored_from: Option<LogPoint>,
    /// The other voters as of that entry. Together, they may have acknowledged later entries.
    pub others: BTreeSet<u64>,
    /// The node's record of an earlier data loss, if any.
    pub lost: Option<String>,
    /// The corrupt values that the backup omits.
    pub discarded: Vec<String>,
    /// Whether a leader lacked entries that this node has committed.
    pub has_log_conflict: bool,
    _copy: verify::CheckpointCopy,
}

/// Makes a backup of everything that a stopped node holds, in a new directory under `scratch`, and changes nothing in `data_dir`.
///
/// # Errors
/// If the directory is locked by another process, contains no node's data or corrupt data, or the backup can't be
/// written.
pub fn back_up_offline(
    data_dir: &Path,
    scratch: &Path,
    report: ProgressReporter,
) -> Result<OfflineBackup, ServerError> {
    let _held = data_dir::lock_existing(data_dir)?;
    if data_dir::has_unfinished_restore(data_dir) {
        let path = data_dir.to_owned();
        return Err(DataDirError::Unfinished { path }.into());
    }
    let identity = data_dir::read_identity(data_dir)?;
    let group = data_dir.join("group-0");
    let refused = |why: String| start_error("cannot back up this directory")(why);
    let has_log_conflict = read_log_conflict_marker(&group)?.is_some();
    // After a log conflict, the state is expected to differ from that of the other nodes.
    if !has_log_conflict && let Some(why) = read_divergence_marker(&group)? {
        return Err(refused(format!(
            "{why}; back up the directory of another node"
        )));
    }
    let more = format!(
        "run `corndogs verify --data-dir {}` for details",
        data_dir.display()
    );
    let dir = log_dir(&group);
    let log = read_log(&dir).map_err(|damage| refused(format!("{damage}; {more}")))?;
    let copy_dir = scratch.join(format!("corndogs-backup-{}", clock::random_uuid()));
    let copy = verify::copy_state(&group, copy_dir)?;
    let store = copy.open(report.clone())?;
    let discarded = replay_despite_damage(&dir, &log, &store, report)
        .map_err(|why| refused(format!("{why}; {more}")))?;
    let position = store.lock().header().position.clone();
    let last = last_entry_at(&position).map_err(|why| refused(why.to_string()))?;
    let Some(last) = last else {
        let path = data_dir.to_owned();
        return Err(DataDirError::Nothing { path }.into());
    };
    let others: BTreeSet<u64> = last.voters.iter().map(|voter| voter.id()).collect();
    let live = store.lock().counts().total();
    let restored_from = lineage::restored_from(&*store.lock(), &identity.cluster_id.to_string())?;
    Ok(OfflineBackup {
        file: copy.write_backup(&store)?,
        identity,
        live,
        term: last.term,
        leader: last.leader,
        // Discarding takes an entry that the log doesn't have.
        index: position.index - u64::from(!discarded.is_empty()),
        discarded: discarded.iter().map(lost_values::describe).collect(),
        restored_from,
        others: &others - &BTreeSet::from([identity.node_id]),
        lost: read_data_loss_marker(&group)?,
        has_log_conflict,
        _copy: copy,
    })
}
