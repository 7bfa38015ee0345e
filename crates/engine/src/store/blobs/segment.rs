//! The format of a segment file.
//!
//! A segment is a `block_file` with one block, followed by the blobs. The block has the file offset (u32) of each blob,
//! and of the end. A deleted blob is empty. A blob's checksum is in its reference, which also detects a wrong file.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::Path;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use crate::disk_activity;
use crate::store::block_file::{BlockWriter, FIRST_BLOCK_OFFSET, Format, first_block};
use crate::store::durable_fs::io_error;
use crate::store::error::{Result, StoreError};

const FORMAT: Format = Format {
    magic: *b"cdogblob",
    version: 1,
};
const OFFSETS: u8 = 1;
const OFFSET_BYTES: usize = size_of::<u32>();

/// A segment ends once it has this many bytes. Compaction needs as much free space and memory.
pub const TARGET_BYTES: usize = 4 << 20;
/// The limit on a segment's blobs, whose offsets remain as long as any of them does.
pub const MAX_BLOBS: usize = 1024;
/// The largest size of a segment without its blobs.
pub const MAX_OVERHEAD_BYTES: u64 = offset_position(MAX_BLOBS + 1) as u64;

/// The location and checksum of a blob. The field order is part of the format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlobRef {
    pub segment: u64,
    /// The position among the segment's blobs.
    pub number: u16,
    pub bytes: u32,
    pub checksum: u128,
}

pub fn checksum(blob: &[u8]) -> u128 {
    xxh3_128(blob)
}

const fn offset_position(number: usize) -> usize {
    FIRST_BLOCK_OFFSET + number * OFFSET_BYTES
}

/// Writes a segment and syncs it, but not its directory entry. Returns its size.
pub fn write(path: &Path, blobs: &[impl AsRef<[u8]>]) -> Result<u64> {
    let (mut offsets, mut at) = (Vec::new(), offset_position(blobs.len() + 1));
    for length in blobs.iter().map(|blob| blob.as_ref().len()).chain([0]) {
        let too_large = |_| StoreError::Checkpoint("segment exceeds 4 GiB".to_owned());
        offsets.extend(u32::try_from(at).map_err(too_large)?.to_le_bytes());
        at += length;
    }
    let mut file = BlockWriter::create(path, FORMAT)?;
    file.write(OFFSETS, &offsets)?;
    for blob in blobs {
        file.write_raw(blob.as_ref())?;
    }
    file.finish()
}

/// Appends a blob to `row`, and verifies it.
pub fn read(path: &Path, blob: &BlobRef, row: &mut Vec<u8>) -> Result<()> {
    let _disk = disk_activity::begin();
    let start = row.len();
    let mut read = || -> io::Result<()> {
        let file = File::open(path)?;
        let mut offset = [0; OFFSET_BYTES];
        file.read_exact_at(&mut offset, offset_position(blob.number.into()) as u64)?;
        row.resize(start + blob.bytes as usize, 0);
        file.read_exact_at(&mut row[start..], u32::from_le_bytes(offset).into())
    };
    let detail = match read() {
        Ok(()) if checksum(&row[start..]) == blob.checksum => return Ok(()),
        Ok(()) => "checksum mismatch",
        Err(error) if error.kind() == ErrorKind::NotFound => "the file is missing",
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => "the file is truncated",
        Err(error) => return Err(io_error("read", path)(error)),
    };
    Err(StoreError::corrupt(path.display().to_string(), detail))
}

/// Reads the blobs that `is_live` selects by number, and returns empty ones in place of the others.
pub fn read_live(path: &Path, is_live: impl Fn(usize) -> bool) -> Result<Vec<Vec<u8>>> {
    let _disk = disk_activity::begin();
    let file = fs::read(path).map_err(io_error("read", path))?;
    let corrupt = || StoreError::corrupt(path.display().to_string(), "invalid offsets");
    let Ok(Some((OFFSETS, offsets))) = first_block(&file, FORMAT) else {
        return Err(corrupt());
    };
    let offsets = offsets.as_chunks().0.iter();
    let offsets = offsets.map(|offset| u32::from_le_bytes(*offset) as usize);
    let ranges = offsets.clone().zip(offsets.skip(1)).enumerate();
    let blobs = ranges.map(|(number, (start, end))| match is_live(number) {
        true => file.get(start..end).map(<[u8]>::to_vec).ok_or_else(corrupt),
        false => Ok(Vec::new()),
    });
    blobs.collect()
}
