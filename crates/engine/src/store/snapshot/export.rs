//! Streams a local snapshot for a backup or a peer, by default as a self-contained file. It needs no disk space.

use std::path::Path;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use super::file::{FORMAT, ROWS, STUB_ROWS, TRAILER, parse_block, read_snapshot};
use super::repeated::RepeatedPayloads;
use crate::store::blobs::directory::{BlobDirectory, SegmentPin};
use crate::store::blobs::stub::{self, Stub};
use crate::store::block_file::{BlockReader, HEADER_BYTES, block_header};
use crate::store::error::Result;
use crate::store::row_block;
use crate::store::rows::Table;
use crate::version;

const CHUNK_BYTES: usize = 256 << 10;

/// An open snapshot. It stays readable when a newer one replaces it.
#[derive(Clone, Debug)]
pub struct SnapshotExport {
    blocks: Arc<BlockReader>,
    blobs: Arc<BlobDirectory>,
    includes_blobs: bool,
    version: u32,
    _pin: SegmentPin,
}

impl SnapshotExport {
    pub(in crate::store) fn open(path: &Path, blobs: &Arc<BlobDirectory>) -> Result<Self> {
        // A snapshot is deleted before its blobs are, so the pin is in time if the file can still be opened.
        let pin = blobs.pin();
        Ok(Self {
            blocks: Arc::new(BlockReader::open(path, FORMAT)?),
            blobs: blobs.clone(),
            includes_blobs: true,
            version: read_snapshot(path)?.header().version,
            _pin: pin,
        })
    }

    /// Streams references in place of the blobs, for a peer that fetches the ones that it lacks.
    #[must_use]
    pub fn with_references(self) -> Self {
        Self {
            includes_blobs: false,
            ..self
        }
    }

    /// The size of the stream. Reads all rows, but not their blobs.
    ///
    /// # Errors
    /// If the snapshot is corrupt, or can't be read.
    pub fn bytes(&self) -> Result<u64> {
        let mut chunks = self.chunks(u64::MAX);
        chunks.fill()?;
        Ok(u64::MAX - chunks.skip)
    }

    /// The stream from an offset on.
    pub fn chunks(&self, offset: u64) -> ExportChunks {
        let mut chunks = ExportChunks {
            export: self.clone(),
            blocks: self.blocks.rewound(),
            buffer: BytesMut::new(),
            skip: offset,
            is_done: false,
            repeated: RepeatedPayloads::default(),
        };
        chunks.push(&FORMAT.file_header());
        chunks
    }
}

/// The chunks of a stream. Ends after an error.
#[derive(Debug)]
pub struct ExportChunks {
    export: SnapshotExport,
    blocks: BlockReader,
    buffer: BytesMut,
    /// The bytes that are still to be omitted.
    skip: u64,
    is_done: bool,
    repeated: RepeatedPayloads,
}

impl ExportChunks {
    fn fill(&mut self) -> Result<()> {
        while !self.is_done && self.buffer.len() < CHUNK_BYTES {
            match self.blocks.next()? {
                Some((STUB_ROWS, block)) if self.export.includes_blobs => {
                    self.push_resolved(&block)?
                }
                Some((kind, block)) => self.push_block(kind, &block)?,
                None => return Err(self.blocks.corruption_error("the file is truncated")),
            }
        }
        Ok(())
    }

    fn push_resolved(&mut self, block: &[u8]) -> Result<()> {
        let (table, rows) = parse_block(&self.blocks, block)?;
        let (mut bytes, mut references) = (block.len(), Vec::new());
        for (key, stored) in &rows {
            let reference = self.refer_to_earlier_rows(table, key, stored)?;
            bytes += reference
                .as_ref()
                .map_or_else(|| stub::row_bytes(table, key, stored), Vec::len);
            bytes -= stored.len();
            references.push(reference);
        }
        if let Some(skip) = self.skip.checked_sub((HEADER_BYTES + bytes) as u64) {
            self.skip = skip;
            return Ok(());
        }
        let mut resolved = vec![table.number()];
        for ((key, stored), reference) in rows.into_iter().zip(references) {
            let row = match reference {
                Some(stub) => stub.into(),
                None => self.export.blobs.resolve(table, key, stored)?,
            };
            row_block::append(&mut resolved, key, Some(&row));
        }
        self.push_block(ROWS, &resolved)
    }

    /// The stub to send in place of a row whose blobs have all been sent.
    fn refer_to_earlier_rows(
        &mut self,
        table: Table,
        key: &[u8],
        stored: &[u8],
    ) -> Result<Option<Vec<u8>>> {
        let stub = Stub::parse(table, key, stored)?;
        let Some(mut stub) = stub.filter(|_| version::VALUE_REPAIR.is_in(self.export.version))
        else {
            return Ok(None);
        };
        // A backup is the same on every node.
        for (_, blob) in &mut stub.parts {
            (blob.segment, blob.number) = (0, 0);
        }
        let repeated = self.repeated.resolve(table, &stub);
        self.repeated.add(table, &stub);
        repeated.map(|stub| stub.encode(key)).transpose()
    }

    fn push_block(&mut self, kind: u8, block: &[u8]) -> Result<()> {
        self.push(&block_header(kind, block)?);
        self.push(block);
        self.is_done = kind == TRAILER;
        Ok(())
    }

    fn push(&mut self, bytes: &[u8]) {
        let skipped = self.skip.min(bytes.len() as u64);
        self.skip -= skipped;
        self.buffer.extend_from_slice(&bytes[skipped as usize..]);
    }
}

impl Iterator for ExportChunks {
    type Item = Result<Bytes>;

    fn next(&mut self) -> Option<Self::Item> {
        if let Err(error) = self.fill() {
            self.is_done = true;
            self.buffer.clear();
            return Some(Err(error));
        }
        let chunk = self.buffer.split_to(self.buffer.len().min(CHUNK_BYTES));
        (!chunk.is_empty()).then(|| Ok(chunk.freeze()))
    }
}
