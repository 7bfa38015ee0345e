//! Receives a snapshot into a file next to the existing snapshots, fetches its missing blobs, and replaces the state with it.

use std::fs::File;
use std::io::{self, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use tonic::{Code, Status, Streaming};

use super::blobs::{BlobSources, staging_status};
use super::wire;
use crate::background;
use crate::blocking;
use crate::disk_activity;
use crate::proto::durable;
use crate::proto::peer::{SnapshotChunk, SnapshotResponse, SnapshotStart, snapshot_chunk::Part};
use crate::raft::Raft;
use crate::raft::codec::membership_from_bytes;
use crate::raft::member_id::MemberId;
use crate::raft::partial_snapshot::{PartialSnapshot, SharedStaging};
use crate::raft::state_machine::SnapshotData;
use crate::raft::types::TypeConfig;
use crate::store::{IncrementalSyncFile, StagedSnapshot, check_space};
use prost::Message;

/// How long a partial snapshot is kept for the transfer to resume.
const PARTIAL_SNAPSHOT_TTL: Duration = Duration::from_secs(10 * 60);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(5);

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
    let vote = wire::decode_vote(start.vote)
        .map_err(|error| Status::invalid_argument(error.to_string()))?;
    let (meta, sender) = (decode_meta(&start)?, vote.leader_id.node_id);
    let sources = blob_sources(raft, sender, &meta);
    if start.asks {
        let partial = raft.partial.lock();
        let same = partial.as_ref().filter(|one| one.file_id == start.file_id);
        return Ok(SnapshotResponse {
            vote: None,
            held_bytes: same.map_or(0, |one| one.held_bytes),
            accepts_references: raft.peers.address(sender).is_some(),
        });
    }

    let staged = transfer(raft, &start, &mut chunks, sources).await;
    if staged
        .as_ref()
        .is_err_and(|status| status.code() == Code::ResourceExhausted)
    {
        background::spawn(raft.clone().purge_applied());
    }
    let staged = staged?;
    // Another message may have revealed a conflict during the transfer.
    admit(&start)?;
    raft.log()
        .record_snapshot_install(&meta)
        .map_err(|error| Status::unavailable(error.to_string()))?;
    let snapshot = SnapshotOf::<TypeConfig, SnapshotData> {
        meta,
        snapshot: SnapshotData {
            path: staged.path.clone(),
        },
    };
    let openraft = raft.openraft().clone();
    // Raft needs the file until the installation completes, even if the connection breaks now.
    let installed = background::spawn(async move {
        let installed = openraft.install_full_snapshot(vote, snapshot).await;
        drop(staged);
        installed
    });
    let installed = installed
        .await
        .map_err(|ended| Status::unavailable(ended.to_string()))?;
    let installed = installed.map_err(|fatal| Status::unavailable(fatal.to_string()))?;
    Ok(SnapshotResponse {
        vote: Some(wire::encode_vote(&installed.vote)),
        held_bytes: start.file_bytes,
        accepts_references: false,
    })
}

/// The sender, and then the snapshot's other members. An empty node learns their addresses only here.
fn blob_sources(raft: &Raft, sender: MemberId, meta: &SnapshotMetaOf<TypeConfig>) -> BlobSources {
    let mut others = Vec::new();
    for (&member, node) in meta.last_membership.nodes() {
        if member.id() != raft.me().id() {
            if raft.peers.address(member).is_none() {
                raft.peers.record_address(member, &node.addr);
            }
            others.push(member);
        }
    }
    BlobSources::new(raft, sender, others)
}

/// Receives the rest of the file and of its blobs. A broken connection keeps both, and any other failure deletes them.
async fn transfer(
    raft: &Raft,
    start: &SnapshotStart,
    chunks: &mut Streaming<SnapshotChunk>,
    sources: BlobSources,
) -> Result<Arc<StagedSnapshot>, Status> {
    let path = begin_or_resume(raft, start)?;
    let remaining = start.file_bytes.saturating_sub(start.offset);
    check_space(raft.store.directory(), remaining).map_err(|error| staging_status(&error))?;
    tracing::info!(
        bytes = start.file_bytes,
        held_bytes = start.offset,
        "receiving a snapshot"
    );
    let staged = match save_chunks(raft, &path, start, chunks).await? {
        Ok(()) => staging_of(raft, &path, sources)?.await,
        Err(error) => Err(Status::unavailable(format!("{}: {error}", path.display()))),
    };
    if let Ok(staged) = &staged {
        *raft.received.lock() = Arc::downgrade(staged);
    }
    // Of two connections for the same file, only one may install it.
    let finished = raft.partial.lock().take_if(|one| one.path == path);
    finished.ok_or_else(superseded_status).and(staged)
}

fn staging_of(raft: &Raft, path: &Path, sources: BlobSources) -> Result<SharedStaging, Status> {
    let mut partial = raft.partial.lock();
    let partial = partial
        .as_mut()
        .filter(|one| one.path == path)
        .ok_or_else(superseded_status)?;
    let index = partial.index;
    let begin = || sources.stage(path.to_owned(), index).boxed().shared();
    Ok(partial.staging.get_or_insert_with(begin).clone())
}

fn superseded_status() -> Status {
    Status::aborted("superseded by another snapshot transfer")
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
            index: start.last_log_id.as_ref().map_or(0, |last| last.index),
            staging: None,
        });
        background::spawn(expire_partial(raft.clone(), path.clone()));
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

/// Removes a partial snapshot once no transfer has advanced it for a while, or the node has caught up without it. Until
/// then, it prevents the reclamation of blobs.
async fn expire_partial(raft: Raft, path: PathBuf) {
    let (mut held_bytes, mut idle) = (0, Duration::ZERO);
    loop {
        tokio::time::sleep(EXPIRY_INTERVAL).await;
        let applied = raft.status().applied_index;
        let mut partial = raft.partial.lock();
        let Some(one) = partial.as_ref().filter(|one| one.path == path) else {
            return;
        };
        let is_awaited = one.staging.as_ref().and_then(SharedStaging::strong_count) > Some(1);
        if std::mem::replace(&mut held_bytes, one.held_bytes) != one.held_bytes || is_awaited {
            idle = Duration::ZERO;
            continue;
        }
        idle += EXPIRY_INTERVAL;
        if idle >= PARTIAL_SNAPSHOT_TTL || one.index <= applied {
            *partial = None;
        }
    }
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
            _ => return Err(superseded_status()),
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
