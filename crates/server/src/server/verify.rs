//! `corndogs verify`: checks every file of a stopped node without modifying any.

use std::path::{Path, PathBuf};

use super::error::ServerError;
use super::open_storage::log_dir;
use crate::clock;
use crate::node::remedy::{self, Remedy};
use crate::queue::maintenance::lost_values;
use crate::raft::verify::{LogContents, SegmentSummary, read_log, sync_marker_path};
use crate::server::data_dir::{self, Identity};
use crate::store::damage::Copies;
use crate::store::rows::Position;
use crate::store::verify::{self, VerifiedSummary};
use crate::store::{
    ProgressReporter, StoreError, read_data_loss_marker, read_divergence_marker,
    read_log_conflict_marker,
};

/// Further damaged values are only counted.
const MAX_NAMED_VALUES: usize = 100;

/// The remedy for a corrupt part.
#[derive(Debug, Clone, Copy)]
enum Advice {
    NewIdentity,
    NewNode,
    NextSnapshot,
    ByItself,
    RemoveCheckpoint,
    NewState,
    RestoreAgain,
    OtherBackup,
    RepairValue,
}

/// The result of verifying a data directory or a backup.
#[derive(Debug, Default)]
pub struct VerificationResult {
    /// The directory's identity; `None` if it can't be read.
    pub identity: Option<Identity>,
    /// The checked parts, in order.
    pub parts: Vec<CheckedPart>,
}

/// A checked part of a data directory or backup.
#[derive(Debug)]
pub struct CheckedPart {
    /// The part's name.
    pub name: &'static str,
    /// The part's path.
    pub path: PathBuf,
    /// A description of its contents, or of the corruption.
    pub found: String,
    /// The remedy, if it is corrupt or can't be read.
    pub advice: Option<String>,
    /// Whether an operating system error prevented reading it, in which case it may be intact.
    pub is_refused: bool,
}

impl Advice {
    /// The advice as text. It includes the remedies for both a single node and a cluster node, because it isn't known
    /// here which applies.
    fn text(self, identity: Option<Identity>) -> String {
        let replace = match identity {
            Some(Identity { node_id, .. }) => Remedy::Replace { node_id }.to_string(),
            None => "start this node with an empty data directory and follow the instructions that it logs".to_owned(),
        };
        let replace_hint = format!("{}, or, in a cluster, {replace}", Remedy::Restore);
        match self {
            Self::NewIdentity => format!(
                "replace the identity file with the one from a copy of this directory; if there is no copy, {replace_hint}"
            ),
            Self::NewNode => format!("a corrupt log is never truncated: {replace_hint}"),
            Self::RestoreAgain => "run the same `corndogs restore` again".to_owned(),
            Self::OtherBackup => "this backup cannot be restored; use another backup".to_owned(),
            Self::RepairValue => "start the node, which repairs the value from a peer or from its log; if no copy exists, only this value is lost, and a task that needs it moves to the dead-letter queue".to_owned(),
            Self::NewState => format!("do not continue with this state: {replace_hint}"),
            Self::NextSnapshot => format!(
                "if the log and the checkpoint are intact, start the node and run `corndogs backup`, which writes a new snapshot; otherwise {replace_hint}"
            ),
            Self::ByItself => format!(
                "start the node, which rebuilds this part automatically (the checkpoint from the snapshot and the log); if those are corrupt, {replace_hint}"
            ),
            Self::RemoveCheckpoint => format!(
                "if the snapshot and the log are intact, remove this directory and start the node, which rebuilds the checkpoint from them; otherwise {replace_hint}"
            ),
        }
    }
}

impl VerificationResult {
    fn add_ok(&mut self, name: &'static str, path: &Path, found: String) {
        self.parts.push(CheckedPart {
            name,
            path: path.to_owned(),
            found,
            advice: None,
            is_refused: false,
        });
    }

    fn add_keyspaces(&mut self, path: &Path, sound: &VerifiedSummary) {
        for (keyspace, rows) in &sound.rows {
            self.add_ok("keyspace", path, format!("{keyspace}: {rows} rows"));
        }
    }

    fn add_corrupt(
        &mut self,
        name: &'static str,
        path: &Path,
        found: impl ToString,
        advice: Advice,
    ) {
        let found = found.to_string();
        let of_system = remedy::for_os_error(&found, path);
        self.parts.push(CheckedPart {
            name,
            path: path.to_owned(),
            found,
            is_refused: of_system.is_some(),
            advice: Some(of_system.unwrap_or_else(|| advice.text(self.identity))),
        });
    }
}

/// Checks a stopped node's directory. The checkpoint is checked in a copy under `scratch`.
/// Before the copy is made, `tell` is called with its path and its size in bytes.
///
/// # Errors
/// If the directory is locked by another process, contains no node's data, or the copy can't be made.
pub fn verify(
    data_dir: &Path,
    scratch: &Path,
    tell: impl Fn(&Path, u64),
) -> Result<VerificationResult, ServerError> {
    let _held = data_dir::lock_existing(data_dir)?;
    let group = data_dir.join("group-0");
    let mut verified = VerificationResult::default();
    if data_dir::has_unfinished_restore(data_dir) {
        let why = "the restore did not finish, so no node can start with this directory yet";
        verified.add_corrupt("restore", data_dir, why, Advice::RestoreAgain);
        return Ok(verified);
    }
    check_identity(data_dir, &mut verified);
    let log = check_log(&group, &mut verified);
    let redo_is_whole = check_redo(&group, &mut verified);
    let snapshot = check_snapshots(&group, &mut verified);
    if let Some(log) = &log {
        check_snapshot_position(&group, log, snapshot.as_ref(), &mut verified);
    }
    check_diverged(&group, &mut verified)?;
    if redo_is_whole {
        check_checkpoint(&group, scratch, tell, log.as_ref(), &mut verified)?;
    } else {
        let why = "cannot be verified because a redo file is corrupt; changes may be missing";
        verified.add_corrupt(
            "checkpoint",
            &group.join("checkpoint"),
            why,
            Advice::ByItself,
        );
    }
    Ok(verified)
}

/// Checks a backup, and reports its contents or its corruption.
pub fn verify_backup(file: &Path) -> VerificationResult {
    let mut verified = VerificationResult::default();
    match verify::check_backup(file) {
        Ok(sound) => {
            verified.add_keyspaces(file, &sound);
            verified.add_ok("backup", file, describe(&sound));
        }
        Err(error) => verified.add_corrupt("backup", file, error, Advice::OtherBackup),
    }
    verified
}

fn check_identity(data_dir: &Path, verified: &mut VerificationResult) {
    let path = data_dir.join("identity");
    match data_dir::read_identity(data_dir) {
        Ok(identity) => {
            verified.identity = Some(identity);
            let found = format!(
                "node {} of cluster {}",
                identity.node_id, identity.cluster_id
            );
            verified.add_ok("identity", &path, found);
        }
        Err(error) => verified.add_corrupt("identity", &path, error, Advice::NewIdentity),
    }
}

fn check_log(group: &Path, verified: &mut VerificationResult) -> Option<LogContents> {
    let dir = log_dir(group);
    let log = match read_log(&dir) {
        Ok(log) => log,
        Err(damage) => {
            verified.add_corrupt("log", &damage.path, &damage.detail, Advice::NewNode);
            return None;
        }
    };
    for file in log.files() {
        verified.add_ok("log", &file.path, describe_file(file));
    }
    let found = format!(
        "entries {} to {} (exclusive)",
        log.first_index(),
        log.next_index()
    );
    verified.add_ok("log", &dir, found);
    let note = sync_marker_path(&dir);
    if log.note_is_damaged {
        let found = "the sync marker, which records how far the log was synced, is corrupt";
        verified.add_corrupt("log-synced", &note, found, Advice::ByItself);
    } else {
        let found = format!("the log was synced up to byte {}", log.synced_bytes);
        verified.add_ok("log-synced", &note, found);
    }
    Some(log)
}

fn describe_file(file: &SegmentSummary) -> String {
    let name = file.path.file_name().unwrap_or_default();
    let found = format!("{}: {} records", name.display(), file.records);
    match file.torn_bytes {
        0 => found,
        bytes => format!(
            "{found}; a crash truncated the last record after {bytes} bytes; it was never acknowledged, and the next start discards it"
        ),
    }
}

/// Reports whether this node's state was found to differ from its cluster's, or to have lost entries.
fn check_diverged(group: &Path, verified: &mut VerificationResult) -> Result<(), ServerError> {
    if let Some(why) = read_log_conflict_marker(group)? {
        verified.add_ok("log", &group.join("log-conflict"), why);
    } else if let Some(why) = read_divergence_marker(group)? {
        verified.add_corrupt("state", &group.join("diverged"), why, Advice::NewState);
    }
    if let Some(why) = read_data_loss_marker(group)? {
        verified.add_corrupt("log", &group.join("lost"), why, Advice::NewNode);
    }
    Ok(())
}

fn check_redo(group: &Path, verified: &mut VerificationResult) -> bool {
    let names = ["redo", "redo.done"];
    let mut are_whole = true;
    for (name, path) in names.into_iter().zip(verify::redo_files(group)) {
        match verify::check_redo(&path) {
            Ok(None) => verified.add_ok(name, &path, "none".to_owned()),
            Ok(Some(changes)) => verified.add_ok(name, &path, format!("{changes} changes")),
            Err(error) => {
                verified.add_corrupt(name, &path, error, Advice::ByItself);
                are_whole = false;
            }
        }
    }
    are_whole
}

/// Checks all snapshots, and returns the newest intact one.
fn check_snapshots(group: &Path, verified: &mut VerificationResult) -> Option<VerifiedSummary> {
    let dir = group.join("snapshot");
    let files = match verify::snapshots(group) {
        Ok(files) => files,
        Err(error) => {
            verified.add_corrupt("snapshot", &dir, error, Advice::NextSnapshot);
            return None;
        }
    };
    if files.is_empty() {
        verified.add_ok("snapshot", &dir, "none".to_owned());
    }
    let mut newest = None;
    for file in files {
        match verify::check_snapshot(&file.path, file.index) {
            Ok(sound) => {
                let name = file.path.file_name().unwrap_or_default();
                let found = format!("{}: {}", name.display(), describe(&sound));
                verified.add_ok("snapshot", &file.path, found);
                newest.get_or_insert(sound);
            }
            Err(error) => verified.add_corrupt("snapshot", &file.path, error, Advice::NextSnapshot),
        }
    }
    newest
}

fn describe(sound: &VerifiedSummary) -> String {
    format!(
        "{} live tasks at log index {}, state hash {:016x}",
        sound.live, sound.position.index, sound.state_hash
    )
}

/// Checks that the log continues where the newest intact snapshot ends, so that no purged entry existed only in the
/// log.
fn check_snapshot_position(
    group: &Path,
    log: &LogContents,
    snapshot: Option<&VerifiedSummary>,
    verified: &mut VerificationResult,
) {
    let dir = group.join("snapshot");
    let position = snapshot.map(|sound| &sound.position);
    let fits = log.check_position(position.unwrap_or(&Position::default()));
    match (fits, position) {
        (Ok(()), Some(_)) => {
            let found = "the state can be rebuilt from the newest snapshot and the log".to_owned();
            verified.add_ok("snapshot and log", &dir, found);
        }
        (Ok(()), None) => {
            let found = "the state can be rebuilt from the log alone".to_owned();
            verified.add_ok("snapshot and log", &dir, found);
        }
        (Err(why), Some(position)) => {
            let why = format!(
                "the newest intact snapshot, at index {}: {why}",
                position.index
            );
            verified.add_corrupt("snapshot and log", &dir, why, Advice::NextSnapshot);
        }
        (Err(why), None) => {
            let why =
                format!("there is no intact snapshot, and the log alone is insufficient: {why}");
            verified.add_corrupt("snapshot and log", &dir, why, Advice::NextSnapshot);
        }
    }
}

fn check_checkpoint(
    group: &Path,
    scratch: &Path,
    tell: impl Fn(&Path, u64),
    log: Option<&LogContents>,
    verified: &mut VerificationResult,
) -> Result<(), ServerError> {
    let dir = group.join("checkpoint");
    if let Err(error) = verify::check_corruption_marker(group) {
        verified.add_corrupt("checkpoint", &dir, error, Advice::ByItself);
        return Ok(());
    }
    let Some(bytes) = verify::required_copy_bytes(group)? else {
        // A node that was stopped right after its first start has no checkpoint yet, and no state to keep in one.
        if log.is_some_and(|log| log.next_index() == 0) {
            verified.add_ok("checkpoint", &dir, "none".to_owned());
        } else {
            verified.add_corrupt(
                "checkpoint",
                &dir,
                "the checkpoint is missing",
                Advice::ByItself,
            );
        }
        return Ok(());
    };
    let copy_dir = scratch.join(format!("corndogs-verify-{}", clock::random_uuid()));
    tell(&copy_dir, bytes);
    let copy = verify::copy_checkpoint(group, copy_dir.clone(), bytes)?;
    let sound = match copy.check() {
        Ok(sound) => sound,
        Err(error) if error.is_disk_full() => return Err(error.into()),
        Err(error) => {
            // The copy is deleted before the user reads the error, so report the original's path.
            let error = error.to_string();
            let error = error.replace(
                &copy_dir.display().to_string(),
                &group.display().to_string(),
            );
            verified.add_corrupt("checkpoint", &dir, error, Advice::RemoveCheckpoint);
            return Ok(());
        }
    };
    verified.add_keyspaces(&dir, &sound);
    verified.add_ok("checkpoint", &dir, describe(&sound));
    check_values(group, &copy, verified)?;
    match log.map(|log| log.check_position(&sound.position)) {
        Some(Ok(())) => {
            let found = "the log continues from the checkpoint".to_owned();
            verified.add_ok("checkpoint and log", &dir, found);
        }
        Some(Err(why)) => {
            let why = format!("the checkpoint, at index {}: {why}", sound.position.index);
            verified.add_corrupt("checkpoint and log", &dir, why, Advice::NewNode);
        }
        // The log is corrupt, so the checkpoint can't be checked against it.
        None => {}
    }
    Ok(())
}

/// Reads the payloads and other large values, and names the damaged ones.
fn check_values(
    group: &Path,
    copy: &verify::CheckpointCopy,
    verified: &mut VerificationResult,
) -> Result<(), ServerError> {
    let (dir, store) = (
        group.join("payloads"),
        copy.open(ProgressReporter::default())?,
    );
    let mut survey = store.repair_all(|_| Copies::new())?;
    let unnamed = survey.damaged.len().saturating_sub(MAX_NAMED_VALUES);
    survey.damaged.truncate(MAX_NAMED_VALUES);
    let losses = store.losses(&survey)?;
    for value in &survey.damaged {
        if let StoreError::Unreadable { path, source } = &value.error {
            let with_task = losses
                .iter()
                .find(|lost| !lost.key.is_empty() && lost.key == value.lost.key);
            let found = format!(
                "{}: {source}",
                lost_values::describe(with_task.unwrap_or(&value.lost))
            );
            verified.add_corrupt(
                "value",
                &dir.join(path.file_name().unwrap_or_default()),
                found,
                Advice::RepairValue,
            );
        }
    }
    if unnamed > 0 {
        verified.add_corrupt(
            "value",
            &dir,
            format!("{unnamed} more values are unreadable"),
            Advice::RepairValue,
        );
    }
    Ok(())
}
