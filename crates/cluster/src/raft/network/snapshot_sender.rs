//! Sends a snapshot to a peer, and resumes the transfer if the connection breaks.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::errors::{NetworkError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{NetSnapshot, RPCOption};
use openraft::raft::SnapshotResponse;
use openraft::type_config::alias::SnapshotOf;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use super::blobs::BYTES_PER_S;
use super::peers::{Peers, format_status};
use super::raft_client::{RaftPeer, restart_status};
use super::wire;
use crate::background;
use crate::blocking;
use crate::clock;
use crate::proto::peer::{self, SnapshotStart, snapshot_chunk::Part};
use crate::raft::codec::{log_id_to_proto, membership_to_proto};
use crate::raft::member_id::MemberId;
use crate::raft::state_machine::{self, SnapshotData};
use crate::raft::types::{TypeConfig, Vote};
use crate::store::{ExportChunks, SnapshotExport, Store, StoreError};

/// The number of snapshot messages buffered for a slow peer.
const CHUNK_BUFFER: usize = 4;
/// How often the first call after a broken connection is retried. It can still be sent on that connection, and fail
/// although the peer is reachable.
const RESUME_RETRIES: u32 = 5;
const RESUME_RETRY_DELAY: Duration = Duration::from_millis(200);
/// The pause after a peer had no space for the snapshot.
const FULL_PEER_DELAY: Duration = Duration::from_secs(5);

type SendFailure = StreamingError<TypeConfig>;

/// Makes [`Peers::snapshot_progress`] report a snapshot transfer for as long as this guard exists.
struct TransferGuard<'a> {
    peers: &'a Peers,
    to: MemberId,
    sent_bytes: Arc<AtomicU64>,
}

impl<'a> TransferGuard<'a> {
    fn new(way: &'a RaftPeer, file_bytes: u64) -> Self {
        let sent_bytes = Arc::<AtomicU64>::default();
        way.peers
            .set_snapshot_progress(way.target, Some((sent_bytes.clone(), file_bytes)));
        Self {
            peers: &way.peers,
            to: way.target,
            sent_bytes,
        }
    }
}

impl Drop for TransferGuard<'_> {
    fn drop(&mut self) {
        self.peers.set_snapshot_progress(self.to, None);
    }
}

impl NetSnapshot<TypeConfig> for RaftPeer {
    type SnapshotData = SnapshotData;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let restarted = self.peers.begin_replication(self.target);
        tokio::select! {
            () = restarted => Err(unreachable_error(&restart_status())),
            sent = self.send_snapshot(&vote, snapshot) => sent,
            closed = cancel => Err(closed.into()),
        }
    }
}

impl RaftPeer {
    /// Streams the file as fast as the peer accepts it, then waits until the peer has installed it. After a broken
    /// connection the transfer resumes on a new one, as long as each attempt makes progress.
    async fn send_snapshot(
        &self,
        vote: &Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotData>,
    ) -> Result<SnapshotResponse<TypeConfig>, SendFailure> {
        let failed = |error: io::Error| SendFailure::Network(NetworkError::new(&error));
        let mut start = SnapshotStart {
            vote: Some(wire::encode_vote(vote)),
            last_log_id: wire::encode_log_id(snapshot.meta.last_log_id),
            membership: Some({
                let stored = &snapshot.meta.last_membership;
                let mut membership = membership_to_proto(stored.membership());
                membership.log_id = stored.log_id().as_ref().map(log_id_to_proto);
                membership
            }),
            log_outline: wire::encode_log_ids(&self.log.outline()),
            ..SnapshotStart::default()
        };
        // An export delays the reclamation of space, so none is opened for a peer that is down.
        let reached = self.query_receiver(&start).await;
        let receiver = reached.map_err(|status| unreachable_error(&status))?;
        let (export, file_bytes) = self
            .open_export(snapshot.snapshot.path, receiver.accepts_references)
            .await
            .map_err(failed)?;
        start.file_bytes = file_bytes;
        start.file_id = self.file_id(&start);
        let sending = TransferGuard::new(self, start.file_bytes);
        let mut known = None;
        let answer = loop {
            let retries = known.map_or(0, |_| RESUME_RETRIES);
            start.offset = retry(retries, || self.query_receiver(&start))
                .await
                .map_err(|status| unreachable_error(&status))?
                .held_bytes
                .min(file_bytes);
            let rest = export.chunks(start.offset);
            let sent_bytes = sending.sent_bytes.clone();
            let status = match self.send_from_offset(&start, rest, sent_bytes).await {
                Ok(answer) => break answer,
                Err(status) => status,
            };
            if status.code() == Code::ResourceExhausted {
                drop((export, sending));
                tokio::time::sleep(FULL_PEER_DELAY).await;
                return Err(unreachable_error(&status));
            }
            if status.code() == Code::DataLoss {
                rewrite_snapshot(&self.store, status.message()).await;
                return Err(unreachable_error(&status));
            }
            // Retry here while attempts make progress: Raft would back off, and might then start over with a newer
            // snapshot.
            let has_fetched = sending.sent_bytes.load(Ordering::Relaxed) > file_bytes;
            let is_stuck = known.replace(start.offset) >= Some(start.offset);
            if is_stuck && !(has_fetched && start.offset == file_bytes) {
                return Err(unreachable_error(&status));
            }
        };
        let vote = wire::decode_vote(answer.vote)
            .map_err(|error| SendFailure::Network(NetworkError::from_string(error)))?;
        tracing::info!(peer = %self.target, "snapshot installed on peer");
        Ok(SnapshotResponse::new(vote))
    }

    /// Distinguishes the file from this node's other snapshots. If ids collide, the receiver's check detects data from
    /// the wrong file.
    fn file_id(&self, start: &SnapshotStart) -> u64 {
        let mut id = DefaultHasher::new();
        let last = start.last_log_id.as_ref();
        let last = last.map(|last| (last.term, last.index));
        (self.peers.me().as_u64(), last, start.file_bytes).hash(&mut id);
        id.finish()
    }

    /// Asks the peer how many bytes of the file it has, and whether it can fetch blobs.
    async fn query_receiver(
        &self,
        start: &SnapshotStart,
    ) -> Result<peer::SnapshotResponse, Status> {
        let question = SnapshotStart {
            asks: true,
            ..start.clone()
        };
        let part = Some(Part::Start(question));
        let question = futures::stream::iter([peer::SnapshotChunk { part }]);
        let answer = match self.client() {
            Ok(mut client) => client.install_snapshot(question).await,
            Err(status) => Err(status),
        };
        match answer {
            Ok(answer) => Ok(answer.into_inner()),
            Err(status) => {
                self.peers
                    .record_response(self.target, &Err::<(), _>(status.clone()));
                Err(status)
            }
        }
    }

    /// Sends the file from the offset in `start`.
    async fn send_from_offset(
        &self,
        start: &SnapshotStart,
        rest: ExportChunks,
        sent_bytes: Arc<AtomicU64>,
    ) -> Result<peer::SnapshotResponse, Status> {
        tracing::info!(
            peer = %self.target,
            bytes = start.file_bytes,
            held_bytes = start.offset,
            "sending a snapshot"
        );
        let (chunks, stream) = mpsc::channel(CHUNK_BUFFER);
        let mut client = self.client()?;
        background::spawn(send_chunks(
            start.clone(),
            self.store.clone(),
            rest,
            chunks,
            sent_bytes,
        ));
        let answer = client.install_snapshot(ReceiverStream::new(stream)).await;
        self.peers.record_response(self.target, &answer);
        answer.map(tonic::Response::into_inner)
    }

    /// Opens a snapshot, and determines the size of its stream.
    async fn open_export(
        &self,
        path: PathBuf,
        has_references: bool,
    ) -> io::Result<(SnapshotExport, u64)> {
        let store = self.store.clone();
        let opened = blocking::run(move || {
            let export = store.export_snapshot(&path)?;
            let export = if has_references {
                export.with_references()
            } else {
                export
            };
            export.bytes().map(|bytes| (export, bytes))
        });
        let opened = opened.await?;
        if let Err(error @ StoreError::Damaged { .. }) = &opened {
            rewrite_snapshot(&self.store, &error.to_string()).await;
        }
        Ok(opened?)
    }
}

/// Replaces a snapshot that this node or the peer has found corrupt. The next attempt sends the new one.
async fn rewrite_snapshot(store: &Store, reason: &str) {
    match state_machine::write_snapshot(store).await {
        Ok(_) => tracing::warn!(
            reason,
            "this node's snapshot was corrupt; wrote a new snapshot"
        ),
        Err(error) => tracing::error!(%error, "cannot write a new snapshot; will retry"),
    }
}

async fn retry<T, F>(retries: u32, call: impl Fn() -> F) -> Result<T, Status>
where
    F: Future<Output = Result<T, Status>>,
{
    for _ in 0..retries {
        if let Ok(response) = call().await {
            return Ok(response);
        }
        tokio::time::sleep(RESUME_RETRY_DELAY).await;
    }
    call().await
}

fn unreachable_error(status: &Status) -> SendFailure {
    SendFailure::Unreachable(Unreachable::from_string(format_status(status)))
}

/// Sends a file as fast as the peer and [`BYTES_PER_S`] allow, and stops if the peer disconnects. A read error ends the
/// stream early, which the receiver detects from the length.
async fn send_chunks(
    start: SnapshotStart,
    store: Store,
    mut pieces: ExportChunks,
    chunks: mpsc::Sender<peer::SnapshotChunk>,
    all_sent_bytes: Arc<AtomicU64>,
) {
    let started = clock::monotonic();
    let offset = start.offset;
    let mut sent_bytes = 0;
    let mut part = Part::Start(start);
    loop {
        if let Part::Data(data) = &part {
            sent_bytes += data.len() as u64;
        }
        let chunk = peer::SnapshotChunk { part: Some(part) };
        if chunks.send(chunk).await.is_err() {
            return;
        }
        all_sent_bytes.store(offset + sent_bytes, Ordering::Relaxed);
        let due = started + Duration::from_secs_f64(sent_bytes as f64 / BYTES_PER_S);
        tokio::time::sleep(due.saturating_sub(clock::monotonic())).await;
        let read = blocking::run(move || (pieces.next(), pieces)).await;
        part = match read {
            Ok((Some(Ok(data)), rest)) => {
                pieces = rest;
                Part::Data(data)
            }
            Ok((None, _)) => break,
            Ok((Some(Err(error)), _)) => return rewrite_snapshot(&store, &error.to_string()).await,
            Err(error) => {
                tracing::warn!(%error, "cannot read the snapshot");
                return;
            }
        };
    }
}
