//! `corndogs backup`: writes a snapshot of the state to a file, a directory or a bucket, once or periodically.

mod file;
mod offline;
mod periodic;
pub mod restore;
pub mod verify;

use std::path::{self, Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use clap::{ArgGroup, Args, value_parser};
use corndogs_backup::location::BackupLocation;
use corndogs_backup::location::upload::{ABORT_TIMEOUT, Upload};
use corndogs_backup::name::{BackupName, LogPosition, StatePoint};
use corndogs_console::CommandError;
use corndogs_console::notice::print_note;
use corndogs_console::stop_signal::StopListener;
use serde::Serialize;
use tokio::time::timeout;
use tonic::Streaming;

use crate::cli::connection::client::{ClientFlags, ClusterService, ServiceClient};
use crate::cli::output::command_result::CommandOutput;
use crate::cli::output::text_format::format_pairs;
use crate::clock;
use crate::config::value::parse_duration;
use crate::proto::cluster::{BackupChunk, BackupRequest, NoteBackupRequest, StatusRequest};
use crate::raft::last_entry_at;
use crate::store::parse_position;
use file::{BackupFileWriter, is_stdout};

/// The minimum timeout for starting a backup. The server first writes a snapshot, which takes minutes with millions of
/// tasks.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// The timeout for reporting a backup's outcome to the server.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// A write that blocks for this long can end the connection, whose pings get no response meanwhile.
const LONG_PAUSE: Duration = Duration::from_secs(10);
/// The maximum length of a name or failure reason that the server accepts, in bytes.
const MAX_TEXT_BYTES: usize = 1024;

/// Options that require a running server.
const ONLINE_ONLY_OPTIONS: [&str; 9] = [
    "every",
    "address",
    "port",
    "deadline",
    "token_file",
    "tls-ca",
    "tls-cert",
    "tls-key",
    "tls-server-name",
];

/// Back up a server to a file, directory or bucket
///
/// Backs up a running server or, with --data-dir, the data directory of a stopped node. A backup becomes visible only
/// once it is complete and durably stored. `corndogs cluster status` on any node then shows it, and also shows failed
/// backups. --deadline applies to each chunk, not to the whole backup.
///
/// Bucket credentials are read from environment variables. For S3: AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION
/// and, for providers other than Amazon, AWS_ENDPOINT_URL. Set AWS_CHECKSUM_ALGORITHM=none if the provider rejects
/// checksums. For Google Cloud Storage: GOOGLE_APPLICATION_CREDENTIALS (a service account key). For Azure:
/// AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("target").required(true).args(["out", "to"]))]
pub struct Backup {
    /// File to write, or `-` for stdout. An existing file is replaced once the backup is complete.
    #[arg(short, long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Backup location, which holds one file per backup: a directory, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or
    /// az://CONTAINER/PREFIX. Several clusters can share a location.
    #[arg(long, value_name = "DIR|URL")]
    to: Option<String>,
    /// Keep running, and take a backup whenever this cluster's newest backup in the location reaches this age.
    #[arg(long, value_name = "DURATION", value_parser = parse_interval, requires = "to", conflicts_with = "out")]
    every: Option<Duration>,
    /// Number of this cluster's backups to retain. Older ones are deleted from the location after each backup.
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..), requires = "to", conflicts_with = "out")]
    keep: Option<u32>,
    /// Back up everything in this data directory of a stopped node, without contacting a server. Use it for disaster
    /// recovery when a cluster has permanently lost its quorum.
    #[arg(long, value_name = "DIR", conflicts_with_all = ONLINE_ONLY_OPTIONS)]
    data_dir: Option<PathBuf>,
    /// Directory for a temporary copy of the node's state [default: the system's temporary directory].
    #[arg(long, value_name = "DIR", requires = "data_dir")]
    scratch: Option<PathBuf>,
    #[command(flatten)]
    client: ClientFlags,
}

/// Requires at least one second, because a shorter interval would only add load to the server.
fn parse_interval(text: &str) -> Result<Duration, String> {
    match parse_duration(text)? {
        every if every >= Duration::from_secs(1) => Ok(every),
        _ => Err("must be at least 1s".to_owned()),
    }
}

/// A backup that is durably stored.
#[derive(Serialize)]
struct SavedBackup {
    /// The backup's path or URL.
    file: String,
    bytes: u64,
    /// The number of older backups that were deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    deleted: Option<usize>,
    #[serde(flatten)]
    of: Option<offline::SourceNode>,
    #[serde(skip)]
    notes: Vec<String>,
}

/// The destination of a backup.
enum BackupDestination<'a> {
    File(&'a Path),
    Place(&'a BackupLocation, &'a BackupName),
}

/// A backup that is being written.
enum BackupWriter<'a> {
    File(BackupFileWriter<'a>),
    Upload(Box<Upload<'a>>),
}

/// A backup that is being received from a server.
struct BackupStream {
    first: Bytes,
    rest: Streaming<BackupChunk>,
}

impl BackupStream {
    /// Returns the backup's log position, or `None` if this version doesn't know its format. The position is in the
    /// header, which always fits in the first chunk.
    fn position(&self) -> Option<LogPosition> {
        let position = parse_position(&self.first).ok()??;
        let last = last_entry_at(&position).ok()??;
        Some(LogPosition {
            term: last.term,
            leader: last.leader,
            index: position.index,
        })
    }
}

impl<'a> BackupDestination<'a> {
    fn name(&self) -> String {
        match self {
            Self::File(out) => {
                let whole = path::absolute(out);
                whole.as_deref().unwrap_or(out).display().to_string()
            }
            Self::Place(place, name) => place.backup_url(name),
        }
    }

    async fn open_writer(&self) -> Result<BackupWriter<'a>, CommandError> {
        Ok(match *self {
            Self::File(out) => BackupWriter::File(BackupFileWriter::begin(out)?),
            Self::Place(place, name) => {
                BackupWriter::Upload(Box::new(Upload::begin(place, name).await?))
            }
        })
    }

    /// Stores the data that `copy` writes, and leaves nothing behind on failure. Returns the size in bytes.
    async fn store(
        &self,
        stop: &mut StopListener,
        copy: impl AsyncFnOnce(&mut BackupWriter<'a>) -> Result<u64, CommandError>,
    ) -> Result<u64, CommandError> {
        let stopped = || interrupted_error(&self.name());
        let mut begun = pin!(self.open_writer());
        let mut writer = tokio::select! {
            writer = &mut begun => writer?,
            () = stop.recv() => {
                // The bucket may have started an upload, and only its response identifies the upload to abort.
                if let Ok(Ok(writer)) = timeout(ABORT_TIMEOUT, begun).await {
                    writer.abort().await;
                }
                return Err(stopped());
            }
        };
        let stored = tokio::select! {
            stored = copy(&mut writer) => stored,
            () = stop.recv() => Err(stopped()),
        };
        if stored.is_err() {
            writer.abort().await;
        }
        stored
    }
}

impl BackupWriter<'_> {
    async fn write(&mut self, piece: Bytes) -> Result<(), CommandError> {
        match self {
            Self::File(file) => file.write(&piece),
            Self::Upload(upload) => upload.write(piece).await,
        }
    }

    async fn finish(&mut self) -> Result<(), CommandError> {
        match self {
            Self::File(file) => file.finish(),
            Self::Upload(upload) => upload.finish().await,
        }
    }

    async fn abort(self) {
        match self {
            Self::File(file) => file.abort(),
            Self::Upload(upload) => upload.abort().await,
        }
    }
}

impl Backup {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        if self.out.as_deref() == Some(Path::new("json")) {
            print_note(
                "writing the backup to a file named json, because -o means --out here; for JSON output, use --format json",
            );
        }
        if let Some(data_dir) = &self.data_dir {
            return self.back_up_offline(data_dir).await;
        }
        let mut stop = StopListener::listen()?;
        if let Some(out) = &self.out {
            let written = self.back_up_to_file(out, &mut stop).await?;
            return self.render_result(&written);
        }
        let place = self.open_location().await?;
        if let Some(every) = self.every {
            return self.run_periodically(&place, every, &mut stop).await;
        }
        let (written, _) = self
            .back_up_to_location(&place, clock::wall_ns(), &mut stop)
            .await?;
        self.render_result(&written)
    }

    /// Opens the backup location. A failure is also reported to the server.
    async fn open_location(&self) -> Result<BackupLocation, CommandError> {
        let to = self.to.as_deref().unwrap_or_default();
        let place = BackupLocation::open(to);
        if let Err(failure @ CommandError::Failed(_)) = &place {
            self.report_failure(to, clock::monotonic(), failure).await;
        }
        place
    }

    /// Returns the cluster's id and, if the cluster was restored, the state that it was restored from.
    async fn fetch_cluster_identity(&self) -> Result<(String, Option<StatePoint>), CommandError> {
        let status = self.client.read(StatusRequest {}, ClusterService::status);
        let status = status.await?;
        let from = status.restored_from.as_ref();
        Ok((status.cluster_id, from.and_then(StatePoint::from_status)))
    }

    /// Asks the server to start a backup, and builds the backup's name.
    async fn start_backup(
        &self,
        began_ns: i64,
    ) -> Result<(BackupName, BackupStream), CommandError> {
        let source = self.open_stream().await?;
        // Fetch the identity second, because by then the node has applied everything that the backup contains.
        let (cluster_id, from) = self.fetch_cluster_identity().await?;
        let position = source.position();
        let state = position.and_then(|position| StatePoint::new(&cluster_id, position));
        let name = match state {
            Some(state) => BackupName::new(began_ns, state, from),
            // The server runs another version. The backup is still complete.
            None => BackupName::without_position(began_ns, &cluster_id),
        };
        Ok((name, source))
    }

    fn render_result(&self, written: &SavedBackup) -> Result<CommandOutput, CommandError> {
        let mut answer = self.client.render(written, |w| {
            let mut pairs = vec![("file", w.file.clone()), ("bytes", w.bytes.to_string())];
            pairs.extend(w.deleted.map(|deleted| ("deleted", deleted.to_string())));
            pairs.extend(w.of.iter().flat_map(offline::SourceNode::to_pairs));
            format_pairs(&pairs)
        })?;
        if self.out.as_deref().is_some_and(is_stdout) {
            answer.text.clear();
        }
        answer.note = (!written.notes.is_empty()).then(|| written.notes.join("; "));
        Ok(answer)
    }

    /// Writes a backup to a location, then prunes old backups.
    async fn back_up_to_location(
        &self,
        place: &BackupLocation,
        began_ns: i64,
        stop: &mut StopListener,
    ) -> Result<(SavedBackup, BackupName), CommandError> {
        let began = clock::monotonic();
        let begun = tokio::select! {
            begun = self.start_backup(began_ns) => begun,
            () = stop.recv() => Err(interrupted_error(&place.name)),
        };
        let (name, source) = match begun {
            Ok(begun) => begun,
            Err(failure) => {
                self.report_failure(&place.name, began, &failure).await;
                return Err(failure);
            }
        };
        let target = BackupDestination::Place(place, &name);
        let copy = async |writer: &mut BackupWriter<'_>| self.copy_stream(source, writer).await;
        let stored = target.store(stop, copy).await;
        let mut written = self
            .report_and_summarize(target.name(), began, stored)
            .await?;
        self.prune(place, &name, &mut written).await;
        Ok((written, name))
    }

    /// Deletes old backups, and partial files that killed processes left behind.
    async fn prune(&self, place: &BackupLocation, newest: &BackupName, written: &mut SavedBackup) {
        place.remove_stale_partials(newest);
        if let Some(keep) = self.keep {
            match place.prune(keep as usize, newest).await {
                Ok(deleted) => written.deleted = Some(deleted),
                // Only a warning, because the backup itself succeeded.
                Err(failure) => written.notes.push(format!(
                    "cannot delete older backups: {}",
                    error_message(&failure)
                )),
            }
        }
    }

    /// Writes a backup to a file.
    async fn back_up_to_file(
        &self,
        out: &Path,
        stop: &mut StopListener,
    ) -> Result<SavedBackup, CommandError> {
        let began = clock::monotonic();
        let target = BackupDestination::File(out);
        let copy = async |writer: &mut BackupWriter<'_>| {
            self.copy_stream(self.open_stream().await?, writer).await
        };
        let stored = match self.client.connect().await {
            Ok(_) => target.store(stop, copy).await,
            Err(failure) => Err(failure),
        };
        self.report_and_summarize(target.name(), began, stored)
            .await
    }

    /// Reports a backup's outcome to the server, and returns the summary to print.
    async fn report_and_summarize(
        &self,
        name: String,
        began: Duration,
        stored: Result<u64, CommandError>,
    ) -> Result<SavedBackup, CommandError> {
        let told = self.report_outcome(name.clone(), began, stored.as_ref().copied());
        let told = timeout(REPORT_TIMEOUT, told).await;
        let told = told.unwrap_or_else(|_| Err(CommandError::Failed("no response".to_owned())));
        // A failed backup takes precedence over a failed report, because the server is then often unreachable anyway.
        let bytes = stored?;
        let untold = told.err().map(|failure| {
            let why = error_message(&failure);
            format!("the backup was stored, but could not be reported to the server: {why}")
        });
        Ok(SavedBackup {
            file: name,
            bytes,
            deleted: None,
            of: None,
            notes: untold.into_iter().collect(),
        })
    }

    /// Reports a failure to the server, if it is reachable.
    async fn report_failure(&self, name: &str, began: Duration, failure: &CommandError) {
        let told = self.report_outcome(name.to_owned(), began, Err(failure));
        _ = timeout(REPORT_TIMEOUT, told).await;
    }

    /// Asks the server to start streaming a backup.
    async fn open_stream(&self) -> Result<BackupStream, CommandError> {
        let mut service = ClusterService::from_channel(self.client.connect().await?);
        let limit = self.client.deadline.max(SNAPSHOT_TIMEOUT);
        let chunks = service.backup(BackupRequest {});
        let mut chunks = self
            .client
            .with_timeout(limit, "", chunks)
            .await?
            .into_inner();
        match self.client.with_deadline(chunks.message()).await? {
            Some(first) if !first.data.is_empty() => Ok(BackupStream {
                first: first.data,
                rest: chunks,
            }),
            _ => Err(CommandError::Failed(
                "the server sent no backup data".to_owned(),
            )),
        }
    }

    async fn copy_stream(
        &self,
        mut source: BackupStream,
        writer: &mut BackupWriter<'_>,
    ) -> Result<u64, CommandError> {
        let mut next = Some(source.first);
        let (mut bytes, mut longest_pause) = (0, Duration::ZERO);
        while let Some(data) = next {
            bytes += data.len() as u64;
            let began = clock::monotonic();
            writer.write(data).await?;
            longest_pause = longest_pause.max(clock::monotonic() - began);
            let chunk = self.client.with_deadline(source.rest.message()).await;
            let chunk = chunk.map_err(|failure| explain_pause(failure, longest_pause))?;
            next = chunk.map(|chunk| chunk.data);
        }
        writer.finish().await?;
        Ok(bytes)
    }

    /// Reports a backup's outcome to the server. `began` is its start time, by the monotonic clock.
    async fn report_outcome(
        &self,
        name: String,
        began: Duration,
        stored: Result<u64, &CommandError>,
    ) -> Result<(), CommandError> {
        let age_ms = (clock::monotonic() - began).as_millis() + 1;
        let note = NoteBackupRequest {
            age_ms: i64::try_from(age_ms).unwrap_or(i64::MAX),
            bytes: stored.unwrap_or(0),
            place: truncate_text(name),
            failure: truncate_text(stored.err().map(error_message).unwrap_or_default()),
        };
        let noted = self.client.read(note, ClusterService::note_backup);
        noted.await.map(drop)
    }
}

fn explain_pause(failure: CommandError, pause: Duration) -> CommandError {
    if pause < LONG_PAUSE {
        return failure;
    }
    let (seconds, error) = (pause.as_secs(), error_message(&failure));
    CommandError::Failed(format!(
        "the backup's destination accepted no data for {seconds} s, and the server cancels a backup that is not being read ({error})\n\
         hint: write the backup to a local file with --out FILE, and pass that file to the slow program or destination"
    ))
}

fn interrupted_error(name: &str) -> CommandError {
    CommandError::Failed(format!("{name}: interrupted by a signal"))
}

fn error_message(failure: &CommandError) -> String {
    match failure {
        CommandError::Failed(why) | CommandError::Usage(why) => why.clone(),
    }
}

/// Truncates a text to the length that the server accepts.
fn truncate_text(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(MAX_TEXT_BYTES));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_after_a_long_pause_names_the_destination_and_keeps_the_error() {
        let explained = |seconds| {
            let failure = CommandError::Failed("h2 protocol error".to_owned());
            error_message(&explain_pause(failure, Duration::from_secs(seconds)))
        };
        assert_eq!(explained(1), "h2 protocol error");
        for part in ["accepted no data for 60 s", "h2 protocol error", "\nhint: "] {
            assert!(explained(60).contains(part), "{part}");
        }
    }
}
