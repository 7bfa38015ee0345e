//! Offline backups of a stopped node's data directory, for `--data-dir`.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use bytes::Bytes;
use corndogs_backup::location::BackupLocation;
use corndogs_backup::name::{BackupName, LogPosition, StatePoint};
use corndogs_console::CommandError;
use corndogs_console::notice::print_note;
use corndogs_console::stop_signal::StopListener;
use serde::Serialize;

use super::{Backup, BackupDestination, BackupWriter, SavedBackup};
use crate::cli::output::command_result::CommandOutput;
use crate::clock;
use crate::server::data_dir::DataDirError;
use crate::server::{self, OfflineBackup, ServerError};
use crate::store::ProgressReporter;

const CHUNK_BYTES: usize = 1 << 20;

/// The node that was backed up, and its log position.
#[derive(Serialize)]
pub struct SourceNode {
    node_id: u64,
    live_tasks: u64,
    log_term: u64,
    log_leader: u64,
    log_index: u64,
}

impl SourceNode {
    pub fn to_pairs(&self) -> [(&'static str, String); 5] {
        [
            ("node", self.node_id.to_string()),
            ("live tasks", self.live_tasks.to_string()),
            ("log term", self.log_term.to_string()),
            ("log leader", self.log_leader.to_string()),
            ("log index", self.log_index.to_string()),
        ]
    }
}

impl Backup {
    /// Backs up the directory of a stopped node.
    pub(super) async fn back_up_offline(
        &self,
        data_dir: &Path,
    ) -> Result<CommandOutput, CommandError> {
        let began_ns = clock::wall_ns();
        let place = self.to.as_deref().map(BackupLocation::open).transpose()?;
        let scratch = self.scratch.clone().unwrap_or_else(std::env::temp_dir);
        let report = ProgressReporter::new(|what| print_note(&what));
        let saved =
            server::back_up_offline(data_dir, &scratch, report).map_err(to_command_error)?;
        // Before this point, a signal terminates the process immediately.
        let mut stop = StopListener::listen()?;
        let state = StatePoint {
            cluster: saved.identity.cluster_id,
            position: LogPosition {
                term: saved.term,
                leader: saved.leader,
                index: saved.index,
            },
        };
        let from = saved.restored_from.as_ref();
        let name = BackupName::new(began_ns, state, from.and_then(StatePoint::from_log_point));
        let target = match &place {
            Some(place) => BackupDestination::Place(place, &name),
            None => BackupDestination::File(self.out.as_deref().unwrap_or(Path::new(""))),
        };
        let copy = async |writer: &mut BackupWriter<'_>| copy_file(&saved.file, writer).await;
        let mut written = SavedBackup {
            bytes: target.store(&mut stop, copy).await?,
            file: target.name(),
            deleted: None,
            of: Some(SourceNode {
                node_id: saved.identity.node_id,
                live_tasks: saved.live,
                log_term: saved.term,
                log_leader: saved.leader,
                log_index: saved.index,
            }),
            notes: completeness_warnings(&saved),
        };
        if let Some(place) = &place {
            self.prune(place, &name, &mut written).await;
        }
        self.render_result(&written)
    }
}

async fn copy_file(from: &Path, writer: &mut BackupWriter<'_>) -> Result<u64, CommandError> {
    let failed = |error: io::Error| CommandError::Failed(format!("{}: {error}", from.display()));
    let mut file = File::open(from).map_err(failed)?;
    let mut bytes = 0;
    loop {
        let mut piece = Vec::with_capacity(CHUNK_BYTES);
        let mut next = file.by_ref().take(CHUNK_BYTES as u64);
        if next.read_to_end(&mut piece).map_err(failed)? == 0 {
            writer.finish().await?;
            return Ok(bytes);
        }
        bytes += piece.len() as u64;
        writer.write(Bytes::from(piece)).await?;
    }
}

/// Returns warnings about data that may be missing from the backup.
fn completeness_warnings(saved: &OfflineBackup) -> Vec<String> {
    let id = saved.identity.node_id;
    let lost = saved.lost.clone();
    let others: Vec<String> = saved.others.iter().map(u64::to_string).collect();
    let others = (!others.is_empty()).then(|| {
        let others = others.join(", ");
        if saved.has_log_conflict {
            return format!(
                "this backup contains committed entries that the other nodes ({others}) have lost, and lacks their \
                 later writes; restore it even if their log term is higher, unless the volume of node {id} was \
                 itself rolled back"
            );
        }
        format!(
            "this backup contains only the data of node {id}, and may lack writes that the other nodes ({others}) \
             acknowledged without it; if their data directories still exist, back them up too, and restore the \
             backup with the highest log term (break ties by the highest log leader, then the highest log index), \
             ignoring any node whose volume was rolled back"
        )
    });
    let discarded = saved
        .discarded
        .iter()
        .map(|value| format!("this backup omits {value}, which is corrupt"));
    lost.into_iter().chain(discarded).chain(others).collect()
}

fn to_command_error(error: ServerError) -> CommandError {
    match error {
        ServerError::Directory(DataDirError::Nothing { .. }) => {
            CommandError::Usage(error.to_string())
        }
        ServerError::Directory(DataDirError::InUse { path }) => CommandError::Failed(format!(
            "{} is in use by a running node\nhint: stop the node, or omit --data-dir to back it up while it runs",
            path.display()
        )),
        ServerError::Store(full) if full.is_disk_full() => CommandError::Failed(format!(
            "{full}\nhint: use --scratch to put the temporary copy in another directory"
        )),
        _ => CommandError::Failed(error.to_string()),
    }
}
