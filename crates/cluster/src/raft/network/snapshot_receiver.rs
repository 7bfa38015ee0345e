//! Receives a snapshot into a file next to the existing snapshots, and replaces the state with it.

use std::fs::File;
use std::io::{self, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use parking_lot::Mutex;
use tonic::{Status, Streaming};

use super::wire;
use crate::background;
use crate::blocking;
use crate::disk_activity;
use crate::proto::durable;
use crate::proto::peer::{SnapshotChunk, SnapshotResponse, SnapshotStart, snapshot_chunk::Part};
use crate::raft::Raft;
use crate::raft::codec::membership_from_bytes;
use crate::raft::partial_snapshot::PartialSnapshot;
use crate::raft::state_machine::{SNAPSHOT_THREAD, SnapshotData};
use crate::raft::types::TypeConfig;
use crate::store::verify::{VerifiedSummary, check_snapshot};
use crate::store::{IncrementalSyncFile, check_space};
use prost::Message;

/// How long a partial snapshot is kept for the transfer to resume.
const PARTIAL_SNAPSHOT_TTL: Duration = Duration::from_secs(10 * 60);

/// Receives a snapshot and installs it, unless `admit` rejects it. Returns this node's vote at that time.
///
/// If the connection breaks, the partial snapshot is kept for `PARTIAL_SNAPSHOT_TTL`. A corrupt snapshot would stop
/// Raft permanently, so it is rejected with `DATA_LOSS` before Raft sees it. The leader then writes a new one.
pub async fn receive(
    raft: &Raft,
    mut chunks: Streaming<SnapshotChunk>,
    admit: impl Fn(&SnapshotStart) -> Result<(), Status>,
) -> Result<SnapshotResponse, Status> {
    let Some(Part::Start(start)) = chunks.message().await?.and_then(|chunk| chunk.part) else {
        return Err(Status::invalid_argument(
            "a snapshot stream must begin with a start message",
        ));
    };
    admit(&start)?;
    if start.asks {
        let partial = raft.partial.lock();
        let same = partial.as_ref().filter(|one| one.file_id == start.file_id);
        return Ok(SnapshotResponse {
            vote: None,
            held_bytes: same.map_or(0, |one| one.held_bytes),
        });
    }
    let vote = wire::decode_vote(start.vote)
        .map_err(|error| Status::invalid_argument(error.to_string()))?;
    let meta = decode_meta(&start)?;
    let path = begin_or_resume(raft, &start)?;
    let remaining = start.file_bytes.saturating_sub(start.offset);
    require_space(raft, remaining)?;
    tracing::info!(
        bytes = start.file_bytes,
        held_bytes = start.offset,
        "receiving a snapshot"
    );
    let failed = |error: io::Error| Status::unavailable(format!("{}: {error}", path.display()));
    // A broken connection returns here, and the partial snapshot is kept.
    let saved = save_chunks(raft, &path, &start, &mut chunks).await?;
    // If the disk fails or is full, the partial snapshot is deleted.
    let whole = raft.partial.lock().take_if(|one| one.path == path);
    saved.map_err(failed)?;
    let summary = check(path.clone(), &meta).await?;
    // Running out of space during the installation would stop Raft.
    require_space(raft, summary.install_bytes())?;
    // Another message may have revealed a conflict during the transfer.
    admit(&start)?;
    raft.log().record_snapshot_install(&meta).map_err(failed)?;
    let snapshot = SnapshotOf::<TypeConfig, SnapshotData> {
        meta,
        snapshot: SnapshotData { path: path.clone() },
    };
    let openraft = raft.openraft().clone();
    // Raft needs the file until the installation completes, even if the connection breaks now.
    let installed = background::spawn(async move {
        let installed = openraft.install_full_snapshot(vote, snapshot).await;
        drop(whole);
        installed
    });
    let installed = installed
        .await
        .map_err(|ended| Status::unavailable(ended.to_string()))?;
    let installed = installed.map_err(|fatal| Status::unavailable(fatal.to_string()))?;
    Ok(SnapshotResponse {
        vote: Some(wire::encode_vote(&installed.vote)),
        held_bytes: start.file_bytes,
    })
}

fn require_space(raft: &Raft, bytes: u64) -> Result<(), Status> {
    check_space(raft.store.directory(), bytes).map_err(|error| {
        let why = format!("cannot receive a snapshot: {error}; enlarge the volume, drain the backlog, or replace this node with an empty one");
        tracing::warn!("{why}");
        Status::resource_exhausted(why)
    })
}

/// Returns the file to write to: the partial snapshot that this transfer resumes, or a new file that replaces any other
/// partial snapshot.
fn begin_or_resume(raft: &Raft, start: &SnapshotStart) -> Result<PathBuf, Status> {
    let mut partial = raft.partial.lock();
    if start.offset == 0 {
        let path = raft.incoming_snapshot_path();
        *partial = Some(PartialSnapshot {
            file_id: start.file_id,
            path: path.clone(),
            held_bytes: 0,
        });
        background::spawn(expire_partial(raft.partial.clone(), path.clone()));
        return Ok(path);
    }
    let fits =
        |one: &&PartialSnapshot| one.file_id == start.file_id && one.held_bytes >= start.offset;
    let known = partial.as_ref().filter(fits).map(|one| one.path.clone());
    known.ok_or_else(|| {
        Status::unavailable(
            "cannot resume the snapshot transfer: the partial file is no longer available",
        )
    })
}

/// Removes a partial snapshot once its transfer has made no progress for a while.
async fn expire_partial(partial: Arc<Mutex<Option<PartialSnapshot>>>, path: PathBuf) {
    let held = || {
        let partial = partial.lock();
        let same = partial.as_ref().filter(|one| one.path == path);
        same.map(|one| one.held_bytes)
    };
    let mut before = None;
    while held() != before {
        before = held();
        tokio::time::sleep(PARTIAL_SNAPSHOT_TTL).await;
    }
    partial.lock().take_if(|one| one.path == path);
}

/// Checks the received file, row by row.
async fn check(
    path: PathBuf,
    meta: &SnapshotMetaOf<TypeConfig>,
) -> Result<VerifiedSummary, Status> {
    let index = meta.last_log_id.map_or(0, |log_id| log_id.index);
    let checked =
        blocking::run_low_priority(SNAPSHOT_THREAD, move || check_snapshot(&path, index)).await;
    let checked = checked.map_err(|error| Status::unavailable(error.to_string()))?;
    checked.map_err(|error| Status::data_loss(format!("invalid snapshot received: {error}")))
}

pub(super) fn decode_meta(start: &SnapshotStart) -> Result<SnapshotMetaOf<TypeConfig>, Status> {
    let membership = start
        .membership
        .as_ref()
        .map(durable::Membership::encode_to_vec);
    let membership = membership_from_bytes(&Bytes::from(membership.unwrap_or_default()));
    Ok(SnapshotMetaOf::<TypeConfig> {
        last_log_id: wire::decode_log_id(start.last_log_id.as_ref()),
        last_membership: membership.map_err(|error| Status::invalid_argument(error.to_string()))?,
    })
}

/// Writes chunks as they arrive, on a blocking thread. An earlier connection may still be writing too, but only
/// identical bytes.
async fn save_chunks(
    raft: &Raft,
    path: &Path,
    start: &SnapshotStart,
    chunks: &mut Streaming<SnapshotChunk>,
) -> Result<io::Result<()>, Status> {
    let mut file = match open_at(path, start.offset) {
        Ok(file) => IncrementalSyncFile::with_offset(file, start.offset),
        Err(error) => return Ok(Err(error)),
    };
    let mut written = start.offset;
    while let Some(chunk) = chunks.message().await? {
        let Some(Part::Data(data)) = chunk.part else {
            return Err(Status::invalid_argument(
                "a snapshot stream must contain only data after its start message",
            ));
        };
        written += data.len() as u64;
        let wrote = blocking::run(move || file.write_all(&data).map(|()| file)).await;
        file = match wrote.flatten() {
            Ok(file) => file,
            Err(error) => return Ok(Err(error)),
        };
        match &mut *raft.partial.lock() {
            Some(one) if one.path == path => one.held_bytes = one.held_bytes.max(written),
            _ => return Err(Status::aborted("superseded by another snapshot transfer")),
        }
    }
    if written != start.file_bytes {
        let what = format!(
            "received only {written} of the snapshot's {} bytes",
            start.file_bytes
        );
        return Ok(Err(io::Error::new(io::ErrorKind::UnexpectedEof, what)));
    }
    // The file is synced when it is installed.
    Ok(Ok(()))
}

fn open_at(path: &Path, offset: u64) -> io::Result<File> {
    let _disk = disk_activity::begin();
    let mut file = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(path)?;
    file.seek(SeekFrom::Start(offset))?;
    Ok(file)
}
