//! Finds payloads in the log's files by their length and checksum, whichever command brought them.

use std::collections::BTreeSet;
use std::path::Path;

use bytes::Bytes;
use corndogs_log::{LogRecord, RecordReader, list_segments};
use prost::encoding::{self, DecodeContext, WireType};

use crate::raft::types::Commands;
use crate::store::damage::{BlobId, Copies};
use crate::store::rows::{HashedBytes, MIN_BLOB_BYTES};

/// No payload is nested deeper in a log entry.
const MAX_DEPTH: u32 = 8;

/// Files that can't be read, or that are purged meanwhile, are skipped.
pub(super) fn search(dir: &Path, wanted: &[BlobId]) -> Copies {
    let payloads = wanted.iter().filter(|id| id.task.is_some());
    let mut wanted: BTreeSet<_> = payloads.map(|id| id.blob.fingerprint()).collect();
    let files = list_segments(dir).into_iter().flatten();
    let files = files.filter_map(|(_, path)| RecordReader::open(&path).ok());
    let mut records = files.flat_map(|records| records.map_while(Result::ok));

    let mut copies = Copies::new();
    while !wanted.is_empty()
        && let Some(record) = records.next()
    {
        if let LogRecord::Entry(_, entry) = record
            && let [Commands::TAG, message @ ..] = &entry[..]
        {
            visit_large_fields(message, MAX_DEPTH, &mut |field| {
                if wanted
                    .range((field.len(), 0)..(field.len() + 1, 0))
                    .next()
                    .is_some()
                {
                    let field = Bytes::copy_from_slice(field);
                    let found = wanted.take(&HashedBytes::from(field.clone()).fingerprint());
                    copies.extend(found.map(|fingerprint| (fingerprint, field)));
                }
            });
        }
    }
    copies
}

/// Treats every large field as a message too, and stops where one turns out not to be.
fn visit_large_fields(mut message: &[u8], depth: u32, visit: &mut dyn FnMut(&[u8])) -> Option<()> {
    while message.len() >= MIN_BLOB_BYTES {
        let (number, kind) = encoding::decode_key(&mut message).ok()?;
        if kind != WireType::LengthDelimited {
            encoding::skip_field(kind, number, &mut message, DecodeContext::default()).ok()?;
            continue;
        }
        let length = encoding::decode_varint(&mut message).ok()?;
        let field = message.split_off(..usize::try_from(length).ok()?)?;
        if field.len() >= MIN_BLOB_BYTES {
            visit(field);
            visit_large_fields(field, depth.checked_sub(1)?, visit);
        }
    }
    Some(())
}
