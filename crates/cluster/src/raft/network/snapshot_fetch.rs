//! Fetches a snapshot that Raft would not send: the node has the log, but can't apply it without a damaged value that
//! its peers have already deleted.

use std::fs::File;
use std::io::Write;
use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, stream};
use tonic::Status;

use super::blobs::{BlobSources, staging_status};
use super::peers::ChannelPurpose;
use crate::blocking;
use crate::proto::peer::{FetchSnapshotRequest, SnapshotChunk, snapshot_chunk::Part};
use crate::raft::Raft;
use crate::raft::member_id::MemberId;
use crate::raft::partial_snapshot::PartialSnapshot;
use crate::store::{StagedSnapshot, StoreError, View, check_space, read_snapshot};

/// Responds to a peer's request.
pub(super) async fn serve(
    raft: &Raft,
    min_index: u64,
) -> Result<impl Stream<Item = Result<SnapshotChunk, Status>> + use<>, Status> {
    let unavailable = |error: StoreError| Status::unavailable(error.to_string());
    let store = raft.store.clone();
    if let Some(why) = store.divergence_reason().map_err(unavailable)? {
        return Err(Status::failed_precondition(why));
    }
    if store.lock().header().position.index < min_index {
        return Err(Status::unavailable(format!(
            "it has not applied log entry {min_index}"
        )));
    }
    store.wait_until_durable().await.map_err(unavailable)?;
    let export = blocking::run(move || store.export_state())
        .await?
        .map_err(unavailable)?;
    let start = (export.with_references().chunks(0), false);
    Ok(stream::try_unfold(
        start,
        move |(mut chunks, has_ended)| async move {
            if has_ended {
                // The chunks keep the blobs until the peer has fetched them.
                std::future::pending::<()>().await;
            }
            let (next, chunks) = blocking::run(move || (chunks.next(), chunks)).await?;
            let data = next
                .transpose()
                .map_err(unavailable)?
                .unwrap_or_else(Bytes::new);
            let state = (chunks, data.is_empty());
            Ok(Some((
                SnapshotChunk {
                    part: Some(Part::Data(data)),
                },
                state,
            )))
        },
    ))
}

impl Raft {
    /// Fetches a state that is newer than this node's from a member. Its blobs may also come from the others.
    pub(crate) async fn fetch_snapshot(
        &self,
        from: MemberId,
        others: &[MemberId],
    ) -> Result<Arc<StagedSnapshot>, Status> {
        let min_index = self.store.lock().header().position.index + 1;
        let mut client = self.peers.client(from, ChannelPurpose::Snapshot)?;
        let mut chunks = client
            .fetch_snapshot(FetchSnapshotRequest { min_index })
            .await?
            .into_inner();

        let mut received = PartialSnapshot::default();
        received.path = self.incoming_snapshot_path();
        let path = received.path.clone();
        let mut file = blocking::run(move || File::create(path)).await??;
        while let Some(Part::Data(data)) = chunks.message().await?.and_then(|chunk| chunk.part)
            && !data.is_empty()
        {
            check_space(self.store.directory(), data.len() as u64)
                .map_err(|error| staging_status(&error))?;
            file = blocking::run(move || file.write_all(&data).map(|()| file)).await??;
        }
        drop(file);

        let reader = read_snapshot(&received.path).map_err(|error| staging_status(&error))?;
        let index = reader.header().position.index;
        drop(reader);
        BlobSources::new(self, from, others.to_vec())
            .stage(received.path.clone(), index)
            .await
    }
}
