//! Fetches large values from peers: those that a received snapshot lacks, and those whose local copies are damaged.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use metrics::counter;
use tonic::Status;
use uuid::Uuid;

use super::peers::{ChannelPurpose, Peers, format_status, with_timeout};
use crate::proto::peer::{self, FetchBlobsRequest, FetchBlobsResponse};
use crate::raft::Raft;
use crate::raft::log::LogStore;
use crate::raft::member_id::MemberId;
use crate::raft::state_machine::SNAPSHOT_THREAD;
use crate::store::damage::{BlobId, Copies};
use crate::store::rows::{BlobRef, Table};
use crate::store::{StagedSnapshot, Store, StoreError, View};
use crate::{blocking, clock};

/// The rate limit for a snapshot and its blobs, so that the transfer doesn't delay the leader's commands.
pub(super) const BYTES_PER_S: f64 = (32 << 20) as f64;
/// A request asks for no further blob once it has reached this size.
const REQUEST_BYTES: u64 = 1 << 20;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// How often a snapshot's blobs are requested while its sender is unreachable.
const ATTEMPTS: u32 = 20;
const RETRY_DELAY: Duration = Duration::from_millis(500);

fn encode(id: &BlobId) -> peer::BlobId {
    peer::BlobId {
        bytes: id.blob.bytes,
        checksum: Bytes::copy_from_slice(&id.blob.checksum.to_be_bytes()),
        table: id.table.number().into(),
        key: id.key.clone(),
        task: id
            .task
            .map_or_else(Bytes::new, |task| Bytes::copy_from_slice(task.as_bytes())),
        segment: id.blob.segment,
        number: id.blob.number.into(),
    }
}

fn decode(id: peer::BlobId) -> Option<BlobId> {
    Some(BlobId {
        table: Table::from_number(id.table.try_into().ok()?).filter(|table| table.has_blobs())?,
        key: id.key,
        task: Uuid::from_slice(&id.task).ok(),
        blob: BlobRef {
            segment: id.segment,
            number: id.number.try_into().ok()?,
            bytes: id.bytes,
            checksum: u128::from_be_bytes(id.checksum[..].try_into().ok()?),
        },
    })
}

/// The number of leading blobs that fit in one request.
fn request_length(ids: &[BlobId]) -> usize {
    let mut bytes = 0;
    let fits = |id: &&BlobId| {
        let has_space = bytes < REQUEST_BYTES;
        bytes += u64::from(id.blob.bytes);
        has_space
    };
    ids.iter().take_while(fits).count()
}

fn in_order(ids: &[BlobId], copies: &Copies) -> Vec<Bytes> {
    ids.iter()
        .map(|id| {
            copies
                .get(&id.blob.fingerprint())
                .cloned()
                .unwrap_or_default()
        })
        .collect()
}

fn lacking(ids: &[BlobId], copies: &Copies) -> Vec<BlobId> {
    ids.iter()
        .filter(|id| !copies.contains_key(&id.blob.fingerprint()))
        .cloned()
        .collect()
}

/// Responds to a peer's request.
pub(super) async fn serve(
    raft: &Raft,
    from: Option<MemberId>,
    request: FetchBlobsRequest,
) -> Result<FetchBlobsResponse, Status> {
    let ids: Option<Vec<BlobId>> = request.blobs.into_iter().map(decode).collect();
    let ids = ids.filter(|ids| request_length(ids) == ids.len());
    let ids = ids.ok_or_else(|| Status::invalid_argument("blobs: malformed or too large"))?;
    let is_behind = raft.store.lock().header().position.index < request.min_index;
    let (store, wanted) = (raft.store.clone(), ids.clone());
    let read = blocking::run(move || -> Result<Copies, StoreError> {
        let mut copies = BTreeMap::new();
        for id in wanted {
            copies.extend(
                store
                    .find_copy(&id)?
                    .map(|copy| (id.blob.fingerprint(), copy)),
            );
        }
        Ok(copies)
    });
    let mut copies = read
        .await?
        .map_err(|error| Status::unavailable(error.to_string()))?;
    if request.searches_log {
        copies.extend(raft.log.search(lacking(&ids, &copies)).await);
        if is_behind && lacking(&ids, &copies).iter().any(|id| id.task.is_none()) {
            return Err(Status::unavailable("it has not caught up"));
        }
    }

    let blobs = in_order(&ids, &copies);
    if let (Some(from), Some(remaining)) = (from, request.remaining_bytes)
        && let Some(progress) = raft.peers.snapshot_progress(from)
    {
        let sent = progress.sent_bytes + blobs.iter().map(|blob| blob.len() as u64).sum::<u64>();
        raft.peers
            .update_snapshot_progress(from, sent, sent.saturating_add(remaining));
    }
    Ok(FetchBlobsResponse { blobs })
}

impl Peers {
    /// Asks one member after the other for the blobs that `copies` lacks: first in their states, then in their logs.
    /// `options` has the requests' other fields. Fails if blobs are left, and a member has not responded.
    pub(crate) async fn fetch_blobs(
        &self,
        members: &[MemberId],
        wanted: &[BlobId],
        copies: &mut Copies,
        options: &FetchBlobsRequest,
    ) -> Result<(), String> {
        let mut failures = BTreeMap::new();
        for searches_log in [false, true] {
            for &member in members {
                let mut left = lacking(wanted, copies);
                while !left.is_empty() && !failures.contains_key(&member) {
                    let ids: Vec<BlobId> = left.drain(..request_length(&left)).collect();
                    let request = FetchBlobsRequest {
                        blobs: ids.iter().map(encode).collect(),
                        searches_log,
                        ..*options
                    };
                    match self.request_blobs(member, request).await {
                        Ok(blobs) => {
                            let intact = ids
                                .iter()
                                .zip(blobs)
                                .filter(|(id, blob)| id.blob.matches(blob));
                            copies.extend(intact.map(|(id, blob)| (id.blob.fingerprint(), blob)));
                        }
                        Err(status) => drop(failures.insert(member, status)),
                    }
                }
            }
        }
        match failures
            .pop_first()
            .filter(|_| !lacking(wanted, copies).is_empty())
        {
            None => Ok(()),
            Some((member, status)) => Err(format!(
                "cannot fetch values from node {}: {}",
                member.id(),
                format_status(&status)
            )),
        }
    }

    async fn request_blobs(
        &self,
        member: MemberId,
        request: FetchBlobsRequest,
    ) -> Result<Vec<Bytes>, Status> {
        let mut client = self.client(member, ChannelPurpose::Snapshot)?;
        let response = with_timeout(REQUEST_TIMEOUT, client.fetch_blobs(request)).await?;
        let blobs = response.into_inner().blobs;
        counter!("corndogs_fetched_value_bytes_total")
            .increment(blobs.iter().map(|blob| blob.len() as u64).sum());
        Ok(blobs)
    }
}

/// `DATA_LOSS` makes the sender write a new snapshot, and `RESOURCE_EXHAUSTED` makes it pause.
pub(super) fn staging_status(error: &StoreError) -> Status {
    match error {
        _ if error.is_disk_full() => {
            let why = format!(
                "cannot receive a snapshot: {error}; enlarge the volume, drain the backlog, or replace this node with an empty one"
            );
            tracing::warn!("{why}");
            Status::resource_exhausted(why)
        }
        StoreError::Damaged { .. } => {
            Status::data_loss(format!("invalid snapshot received: {error}"))
        }
        _ => Status::unavailable(error.to_string()),
    }
}

async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, Status> {
    blocking::run_low_priority(SNAPSHOT_THREAD, work)
        .await?
        .map_err(|error| staging_status(&error))
}

/// Where the blobs of a received snapshot can be found. The partial snapshot owns this, so it must not own the [`Raft`].
pub(super) struct BlobSources {
    store: Store,
    log: LogStore,
    peers: Peers,
    sender: MemberId,
    others: Vec<MemberId>,
}

impl BlobSources {
    pub fn new(raft: &Raft, sender: MemberId, mut others: Vec<MemberId>) -> Self {
        others.retain(|member| *member != sender);
        Self {
            store: raft.store.clone(),
            log: raft.log.clone(),
            peers: raft.peers.clone(),
            sender,
            others,
        }
    }

    /// Verifies a received snapshot of a log index, and fetches the blobs that this node lacks.
    pub async fn stage(self, path: PathBuf, index: u64) -> Result<Arc<StagedSnapshot>, Status> {
        let store = self.store.clone();
        // Only the blobs of the checkpoint are reused. If none can be written, more are fetched.
        if store.checkpoint_error().is_none() && store.wait_until_durable().await.is_ok() {
            drop(store.checkpoint_now().await);
        }
        let mut staging = on_disk(move || store.begin_staging(&path, index)).await?;
        let (mut fetched, mut fetched_bytes, began) = (Vec::new(), 0, clock::monotonic());
        loop {
            let wanted;
            (wanted, staging) = on_disk(move || Ok((staging.advance(fetched)?, staging))).await?;
            let Some(wanted) = wanted else {
                break;
            };
            fetched = self.fetch(&wanted, staging.missing_bytes()).await?;
            fetched_bytes += fetched.iter().map(Bytes::len).sum::<usize>();
            let due = began + Duration::from_secs_f64(fetched_bytes as f64 / BYTES_PER_S);
            tokio::time::sleep(due.saturating_sub(clock::monotonic())).await;
        }
        tracing::info!(index, fetched_bytes, "snapshot received");
        on_disk(move || staging.finish().map(Arc::new)).await
    }

    /// A blob is empty if the sender's copy is damaged, and no other is available now.
    async fn fetch(&self, wanted: &[BlobId], remaining_bytes: u64) -> Result<Vec<Bytes>, Status> {
        let options = FetchBlobsRequest {
            remaining_bytes: Some(remaining_bytes),
            ..FetchBlobsRequest::default()
        };
        let (mut copies, mut attempts) = (Copies::new(), 1..ATTEMPTS);
        while let Err(why) = self
            .peers
            .fetch_blobs(&[self.sender], wanted, &mut copies, &options)
            .await
        {
            attempts.next().ok_or_else(|| Status::unavailable(why))?;
            tokio::time::sleep(RETRY_DELAY).await;
        }
        drop(
            self.peers
                .fetch_blobs(&self.others, wanted, &mut copies, &options)
                .await,
        );
        // The snapshot will replace this log.
        copies.extend(self.log.search(lacking(wanted, &copies)).await);
        Ok(in_order(wanted, &copies))
    }
}
