//! Creates a new data directory from a backup.

use std::path::{Path, PathBuf};
use std::{fs, io};

use uuid::Uuid;

use super::incidents;
use crate::clock;
use crate::node::remedy::os_error_hint;
use crate::node::reserve_bytes;
use crate::proto::durable::{Ancestry, LogPoint, RestorePlan};
use crate::queue::admin::{lineage, raise_version};
use crate::raft;
use crate::server::data_dir::{self, DataDirError, Identity, RestoreDir};
use crate::server::error::{ServerError, start_error};
use crate::server::open_storage::log_dir;
use crate::server::peer_listener::SINGLE_NODE_ID;
use crate::store::rows::Position;
use crate::store::verify::{VerifiedSummary, check_backup};
use crate::store::{self, DiskSpace, Store, StoreError, View, ViewMut};

/// The name of the backup's temporary copy, which is needed because installing a snapshot moves the file.
const BACKUP_COPY_FILE: &str = "restore.tmp";

/// A backup that is available as a local file.
pub struct FetchedBackup {
    /// The file: either the original, or the copy that was requested.
    pub path: PathBuf,
    /// The id of the backed-up cluster, if the backup's name has it.
    pub cluster_id: Option<String>,
}

/// What was restored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreSummary {
    /// The number of live tasks.
    pub live: u64,
    /// The last log index in the backup.
    pub index: u64,
    /// When the backup's last log entry was created, in nanoseconds since 1970.
    pub last_entry_ns: i64,
    /// The cluster that was backed up; `None` if it is unknown.
    pub cluster_id: Option<String>,
}

/// The reason why a restore failed.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The backup is corrupt or incomplete. The data directory is unchanged.
    #[error("{0}")]
    Damaged(String),
    /// Any other error.
    #[error(transparent)]
    Failed(#[from] ServerError),
}

impl From<DataDirError> for RestoreError {
    fn from(error: DataDirError) -> Self {
        Self::Failed(error.into())
    }
}

impl From<StoreError> for RestoreError {
    fn from(error: StoreError) -> Self {
        Self::Failed(error.into())
    }
}

/// A verified backup, and the log position from which the new cluster continues.
struct VerifiedBackup {
    sound: VerifiedSummary,
    start: Position,
    /// The id of the backed-up cluster, according to the backup's name.
    cluster_id: Option<String>,
}

/// The result of installing a backup.
struct Installed {
    summary: RestoreSummary,
    ancestry: Ancestry,
    /// Equal on all nodes that installed the same backup for the same cluster.
    hash: u64,
}

/// Creates a data directory for a single node from a backup. The directory must be new, empty, or left over from an
/// unfinished restore. No node can start from it until the restore is complete.
///
/// `cluster_id` is the id of the cluster that was backed up, if known. Otherwise it is read from the backup, unless an
/// early version wrote that.
///
/// # Errors
/// If the backup is corrupt or the directory contains anything else; the directory is then unchanged. Also if files
/// can't be written, which leaves the directory as an unfinished restore.
pub fn restore(
    data_dir: &Path,
    backup: &Path,
    cluster_id: Option<String>,
) -> Result<RestoreSummary, RestoreError> {
    let backup = FetchedBackup {
        path: backup.to_owned(),
        cluster_id,
    };
    let installed = restore_file(SINGLE_NODE_ID, data_dir, &backup, &single_node_plan())?;
    Ok(installed.summary)
}

/// A plan without members leaves the restoring node as the only voter, and version 0 keeps the backup's version.
fn single_node_plan() -> RestorePlan {
    RestorePlan {
        cluster_id: clock::random_uuid().to_string(),
        ..RestorePlan::default()
    }
}

/// Creates one member's data directory for a planned cluster, and adds the backup's ancestry to the plan. Returns a hash
/// of the state. Without a backup, the directory has only an identity.
pub(super) fn stage(
    node_id: u64,
    data_dir: &Path,
    backup: Option<FetchedBackup>,
    plan: &mut RestorePlan,
) -> Result<Option<u64>, RestoreError> {
    let Some(backup) = backup else {
        return populate_data_dir(node_id, data_dir, plan, |_| Ok(None));
    };
    let volume = data_dir.parent().unwrap_or(data_dir);
    let backup_bytes = fs::metadata(&backup.path).map_err(restore_error)?.len();
    // Small rows need more, since the snapshot and the checkpoint each hold them. The store checks that as it writes.
    check_free_space(volume, backup_bytes)?;
    let installed = restore_file(node_id, data_dir, &backup, plan)?;
    check_free_space(volume, 0)?;
    plan.ancestry = Some(installed.ancestry);
    Ok(Some(installed.hash))
}

/// Checks that the node could still run after writing this much.
fn check_free_space(volume: &Path, bytes: u64) -> Result<(), ServerError> {
    let space = DiskSpace::of(volume).unwrap_or_default();
    let needed = bytes.saturating_add(2 * reserve_bytes(space.total_bytes));
    if space.total_bytes == 0 || space.free_bytes >= needed {
        return Ok(());
    }
    let missing_mib = (needed - space.free_bytes).div_ceil(1 << 20);
    Err(start_error("not enough disk space")(format!(
        "{} needs at least {missing_mib} MiB more to hold both the earlier and the restored data; free some space, or enlarge the volume",
        volume.display()
    )))
}

fn restore_file(
    node_id: u64,
    data_dir: &Path,
    FetchedBackup {
        path: backup,
        cluster_id,
    }: &FetchedBackup,
    plan: &RestorePlan,
) -> Result<Installed, RestoreError> {
    data_dir::check_restore_target(data_dir)?;
    // Open the backup now, so that it stays readable even if it is deleted in the meantime.
    let mut file = fs::File::open(backup).map_err(|source| StoreError::Io {
        action: "open",
        path: backup.to_owned(),
        source,
    })?;
    let checked = validate_backup(plan, backup, cluster_id.clone())?;
    populate_data_dir(node_id, data_dir, plan, |directory| {
        let copy = directory.group_dir(0).join(BACKUP_COPY_FILE);
        let copied = fs::File::create(&copy).and_then(|mut copy| io::copy(&mut file, &mut copy));
        copied.map_err(restore_error)?;
        install_backup(directory, plan, checked)
    })
}

/// Creates a data directory from a backup that `fetch` writes to a file inside it, so that no space is needed
/// elsewhere.
///
/// # Errors
/// As [`restore`], or if `fetch` fails.
pub fn restore_fetched(
    data_dir: &Path,
    cluster_id: Option<String>,
    fetch: impl FnOnce(&Path) -> io::Result<()>,
) -> Result<RestoreSummary, RestoreError> {
    let plan = &single_node_plan();
    populate_data_dir(SINGLE_NODE_ID, data_dir, plan, |directory| {
        let copy = directory.group_dir(0).join(BACKUP_COPY_FILE);
        fetch(&copy).map_err(restore_error)?;
        let checked = validate_backup(plan, &copy, cluster_id)?;
        Ok(install_backup(directory, plan, checked)?.summary)
    })
}

/// Locks the directory for a new cluster, and commits it once `fill` has written everything.
fn populate_data_dir<T>(
    node_id: u64,
    data_dir: &Path,
    plan: &RestorePlan,
    fill: impl FnOnce(&RestoreDir) -> Result<T, RestoreError>,
) -> Result<T, RestoreError> {
    let cluster_id = Uuid::parse_str(&plan.cluster_id)
        .map_err(|error| restore_error(io::Error::other(error)))?;
    let directory = RestoreDir::begin(
        data_dir,
        Identity {
            cluster_id,
            node_id,
            incarnation: 0,
        },
    )?;
    let made = fs::create_dir_all(directory.group_dir(0)).map_err(restore_error);
    let filled = made.map_err(RestoreError::from);
    match filled.and_then(|()| fill(&directory)) {
        Ok(restored) => {
            directory.commit()?;
            Ok(restored)
        }
        Err(error) => {
            match error {
                // The same command would fail again.
                RestoreError::Damaged(_)
                | RestoreError::Failed(ServerError::Store(StoreError::TooNew { .. })) => {
                    directory.roll_back();
                }
                RestoreError::Failed(_) => directory.clear(),
            }
            Err(error)
        }
    }
}

fn validate_backup(
    plan: &RestorePlan,
    backup: &Path,
    cluster_id: Option<String>,
) -> Result<VerifiedBackup, RestoreError> {
    let sound = check_backup(backup).map_err(|error| match error {
        // Omit the path, because the caller knows the name by which the user refers to the file.
        StoreError::Damaged { detail, .. } => RestoreError::Damaged(detail),
        error => error.into(),
    })?;
    let start = match plan.members.is_empty() {
        true => raft::single_node_position(SINGLE_NODE_ID, &sound.position),
        false => raft::restored_position(&plan.members, &sound.position),
    };
    Ok(VerifiedBackup {
        sound,
        start: start.map_err(restore_error)?,
        cluster_id,
    })
}

/// Installs the backup's copy as the state of a new cluster, and creates a log that continues from there.
fn install_backup(
    directory: &RestoreDir,
    plan: &RestorePlan,
    checked: VerifiedBackup,
) -> Result<Installed, RestoreError> {
    let VerifiedBackup { sound, start, .. } = checked;
    let group = directory.group_dir(0);
    let store = Store::open(&group, store::StoreOptions::default())?;
    store.install_snapshot(&group.join(BACKUP_COPY_FILE))?;
    let last_entry_ns = store.lock().header().now.wall_ns;
    let source = lineage::read(&*store.lock())?;
    let theirs = checked
        .cluster_id
        .or_else(|| Some(source.cluster_id.clone()).filter(|id| !id.is_empty()));
    // The backup's restore ids are not inherited, since they may be those of another installation.
    let mut inherited = Ancestry {
        restores: Vec::new(),
        ..lineage::ancestry(&source)
    };
    inherited.superseded.extend(theirs.clone());
    let ancestry = lineage::merge(plan.ancestry.iter().chain([&inherited]));

    if let Some(last) = raft::last_entry_at(&sound.position).map_err(restore_error)? {
        let point = theirs.clone().map(|cluster_id| LogPoint {
            cluster_id,
            term: last.term,
            leader: last.leader,
            index: sound.position.index,
        });
        let mut state = store.lock();
        let now = state.header().now;
        state.begin_entry(now);
        for change in raise_version::changes(&*state, plan.version) {
            state.record(change)?;
        }
        for change in incidents::separate(&*state, plan, last_entry_ns)? {
            state.record(change)?;
        }
        let change = lineage::set_origin(
            &*state,
            plan.cluster_id.clone(),
            point,
            Some(ancestry.clone()),
        );
        state.record(change)?;
        state.end_entry(start.clone())?;
        drop(state);
        // The state may later be rebuilt from a snapshot, which must include this change too.
        store.write_snapshot(true)?;
    }
    raft::begin_log_at(&log_dir(&group), &start).map_err(restore_error)?;

    let hash = store.lock().header().state_hash ^ start.index;
    let summary = RestoreSummary {
        live: sound.live,
        index: sound.position.index,
        last_entry_ns,
        cluster_id: theirs,
    };
    Ok(Installed {
        summary,
        ancestry,
        hash,
    })
}

fn restore_error(why: io::Error) -> ServerError {
    let hint = os_error_hint(&why, Path::new(""));
    start_error("restore failed")(format!("{why}{hint}"))
}
