//! Backups: streams them to clients, and records their outcomes.

use std::time::Duration;

use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use tokio::sync::mpsc::{self, error::SendTimeoutError};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use crate::api::convert::validate::{self, CheckResult};
use crate::api::request::audit::client_address;
use crate::api::request::backend::Backend;
use crate::api::request::call_runner::CallRunner;
use crate::api::request::origin::CallOrigin;
use crate::api::request::revocation;
use crate::api::wire::status::to_status;
use crate::background;
use crate::blocking;
use crate::node;
use crate::proto::cluster::{
    BackupChunk, BackupRequest, LastBackup, NoteBackupRequest, NoteBackupResponse, RestoredFrom,
};
use crate::proto::durable::{BackupAttempt, LogPoint};
use crate::store::SnapshotExport;

/// How many chunks of a backup are buffered for a slow client.
const BUFFERED_CHUNKS: usize = 4;
/// A backup keeps the payloads of finished tasks on disk, so a client that reads nothing for this long loses it.
const STALL_TIMEOUT: Duration = Duration::from_secs(5 * 60);
const NS_PER_MS: i64 = 1_000_000;

type BackupStream = BoxStream<'static, Result<BackupChunk, Status>>;

/// Streams a backup of the current state, for as long as the caller remains authorized.
pub async fn send(
    backend: &Backend,
    request: Request<BackupRequest>,
    call: &CallRunner,
) -> Result<Response<BackupStream>, Status> {
    call.run_admin(request, |request, origin| async move {
        let file = backend.node.backup().await.map_err(to_status)?;
        let permits = backend.permits.clone();
        let revoked = async move { permits.wait_for_revocation(&origin, &request).await };
        Ok((
            revocation::until_revoked(stream_file(file), revoked).boxed(),
            0,
        ))
    })
    .await
}

/// Records the outcome of a backup.
pub async fn record_attempt(
    backend: &Backend,
    request: NoteBackupRequest,
    origin: CallOrigin,
) -> Result<(NoteBackupResponse, i64), Status> {
    let known = backend.permits.authenticate(&origin)?;
    let caller = known.caller.name().unwrap_or_default();
    let now_ns = backend.node.clock().now().wall_ns;
    let attempt = BackupAttempt {
        caller: caller.to_owned(),
        address: client_address(&origin),
        ..parse_attempt(request, now_ns)?
    };
    log_attempt(&attempt);
    backend
        .node
        .record_backup(attempt)
        .await
        .map_err(to_status)?;
    Ok((NoteBackupResponse {}, 0))
}

/// Streams a file at the client's pace, and stops when the client disconnects.
fn stream_file(file: SnapshotExport) -> impl Stream<Item = Result<BackupChunk, Status>> {
    let (chunks, stream) = mpsc::channel(BUFFERED_CHUNKS);
    background::spawn(send_chunks(file, chunks));
    ReceiverStream::new(stream)
}

async fn send_chunks(file: SnapshotExport, chunks: mpsc::Sender<Result<BackupChunk, Status>>) {
    let mut pieces = file.chunks(0);
    drop(file);
    loop {
        let piece = match blocking::run(move || (pieces.next(), pieces)).await {
            Ok((None, _)) => return,
            Ok((Some(piece), rest)) => {
                pieces = rest;
                piece.map(|data| BackupChunk { data })
            }
            // The runtime is shutting down, which ends the stream.
            Err(_) => return,
        };
        let chunk =
            piece.map_err(|error| Status::internal(format!("cannot read the snapshot: {error}")));
        match chunks.send_timeout(chunk, STALL_TIMEOUT).await {
            Ok(()) => {}
            Err(SendTimeoutError::Closed(_)) => return,
            Err(SendTimeoutError::Timeout(_)) => break,
        }
    }
    drop(pieces);
    let stalled = Status::aborted(
        "the backup was canceled because its client stopped reading; start it again",
    );
    drop(chunks.send(Err(stalled)).await);
}

/// Parses the backup attempt that the node records.
///
/// # Errors
/// If the request specifies neither a size nor a failure, or a field is invalid.
fn parse_attempt(request: NoteBackupRequest, now_ns: i64) -> CheckResult<BackupAttempt> {
    validate::not_negative("age_ms", request.age_ms)?;
    validate::message("place", &request.place)?;
    validate::message("failure", &request.failure)?;
    if request.bytes == 0 && request.failure.is_empty() {
        return validate::invalid("bytes", "must be greater than 0 unless failure is set");
    }
    let age_ns = request.age_ms.saturating_mul(NS_PER_MS);
    Ok(BackupAttempt {
        began_ns: now_ns.saturating_sub(age_ns).max(0),
        bytes: request.bytes,
        place: request.place,
        failure: request.failure,
        ..BackupAttempt::default()
    })
}

/// Logs the outcome of a backup.
fn log_attempt(attempt: &BackupAttempt) {
    let BackupAttempt {
        bytes,
        place,
        failure,
        ..
    } = attempt;
    match failure.is_empty() {
        true => tracing::info!(place, bytes, "backup stored"),
        false => tracing::warn!(place, "backup failed: {failure}"),
    }
}

/// The audit subject for a backup.
pub fn audit_subject(request: &NoteBackupRequest) -> String {
    let NoteBackupRequest { bytes, place, .. } = request;
    match &*request.failure {
        "" => format!("{place}: stored, {bytes} bytes"),
        why => format!("{place}: failed: {why}"),
    }
}

/// Converts the latest backup for the status response.
pub fn last_backup_to_proto(last: node::LastBackup) -> LastBackup {
    LastBackup {
        time: last.taken_ns,
        bytes: last.bytes,
        place: last.place,
        caller: last.caller,
        address: last.address,
        failures: last.failures_since,
        last_failure: last.last_failure,
    }
}

/// Converts the backup that the cluster was restored from, for the status response.
pub fn restore_point_to_proto(point: LogPoint) -> RestoredFrom {
    RestoredFrom {
        cluster_id: point.cluster_id,
        log_term: point.term,
        log_leader: point.leader,
        log_index: point.index,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_at_fixed_time(request: NoteBackupRequest) -> CheckResult<BackupAttempt> {
        parse_attempt(request, 10 * NS_PER_MS)
    }

    #[test]
    fn a_note_says_when_and_how_large() {
        let request = NoteBackupRequest {
            age_ms: 3,
            bytes: 5,
            ..NoteBackupRequest::default()
        };
        let known = parse_at_fixed_time(request.clone()).unwrap();
        assert_eq!((known.began_ns, known.bytes), (7 * NS_PER_MS, 5));
        let failure = "no space".into();
        let failed = NoteBackupRequest {
            bytes: 0,
            failure,
            ..request.clone()
        };
        assert!(parse_at_fixed_time(failed.clone()).is_ok());
        for wrong in [
            NoteBackupRequest::default(),
            NoteBackupRequest {
                age_ms: -1,
                ..request
            },
            NoteBackupRequest {
                place: "x".repeat(1025),
                ..failed
            },
        ] {
            assert!(parse_at_fixed_time(wrong.clone()).is_err(), "{wrong:?}");
        }
    }
}
