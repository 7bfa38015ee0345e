//! The format of a segment file.
//!
//! A segment is a `block_file` with one block, followed by the blobs. The block has the file offset (u32) of each blob,
//! and of the end. A deleted blob is empty. A blob's checksum is in its reference, which also detects a wrong file.
//!
//! The file ends with the offsets in reverse order, so that one bad sector at its start doesn't cost all blobs. Only
//! repairs read them. Release 0.3.0 doesn't write them, and ignores them.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::Path;

use bytes::Bytes;

use crate::disk_activity;
use crate::store::block_file::{BlockWriter, FIRST_BLOCK_OFFSET, Format, first_block};
use crate::store::durable_fs::io_error;
use crate::store::error::{Result, StoreError};
use crate::store::rows::BlobRef;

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
pub const MAX_OVERHEAD_BYTES: u64 = offset_position(2 * (MAX_BLOBS + 1)) as u64;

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
    offsets.as_chunks_mut::<OFFSET_BYTES>().0.reverse();
    file.write_raw(&offsets)?;
    file.finish()
}

fn read_offset(file: &File, number: usize) -> io::Result<u64> {
    read_offset_at(file, offset_position(number) as u64)
}

fn read_second_offset(file: &File, number: usize) -> io::Result<u64> {
    let from_end = ((number + 1) * OFFSET_BYTES) as u64;
    let position = file.metadata()?.len().checked_sub(from_end);
    read_offset_at(file, position.ok_or(ErrorKind::UnexpectedEof)?)
}

/// Whether the first offsets are damaged, and the file ends with plausible ones.
fn needs_second_offsets(file: &File, length: u64) -> bool {
    let start = read_at(file, 0, length.min(MAX_OVERHEAD_BYTES) as usize).unwrap_or_default();
    let is_plausible = |first: u64| {
        let bytes = first.checked_sub(FIRST_BLOCK_OFFSET as u64)?;
        let last = (bytes as usize / OFFSET_BYTES).checked_sub(1)?;
        Some(read_second_offset(file, last).ok()? + bytes == length)
    };
    !matches!(first_block(&start, FORMAT), Ok(Some(_)))
        && read_second_offset(file, 0).ok().and_then(is_plausible) == Some(true)
}

fn read_offset_at(file: &File, position: u64) -> io::Result<u64> {
    let mut offset = [0; OFFSET_BYTES];
    file.read_exact_at(&mut offset, position)?;
    Ok(u32::from_le_bytes(offset).into())
}

fn read_at(file: &File, offset: u64, length: usize) -> io::Result<Bytes> {
    let mut bytes = vec![0; length];
    file.read_exact_at(&mut bytes, offset)?;
    Ok(bytes.into())
}

/// Reads a blob, and verifies it.
pub fn read(path: &Path, blob: &BlobRef) -> Result<Bytes> {
    let _disk = disk_activity::begin();
    let read = || {
        let file = File::open(path)?;
        read_at(
            &file,
            read_offset(&file, blob.number.into())?,
            blob.bytes as usize,
        )
    };
    let source = match read() {
        Ok(bytes) if blob.matches(&bytes) => return Ok(bytes),
        Ok(_) => io::Error::new(ErrorKind::InvalidData, "checksum mismatch"),
        Err(error) => match error.kind() {
            ErrorKind::NotFound => io::Error::new(ErrorKind::NotFound, "the file is missing"),
            ErrorKind::UnexpectedEof => {
                io::Error::new(ErrorKind::InvalidData, "the file is truncated")
            }
            _ => error,
        },
    };
    let path = path.to_owned();
    Err(StoreError::Unreadable { path, source })
}

/// Reads a blob by the second copy of its offset; `None` unless it is intact.
pub fn recover(path: &Path, blob: &BlobRef) -> Option<Bytes> {
    let _disk = disk_activity::begin();
    let file = File::open(path).ok()?;
    let offset = read_second_offset(&file, blob.number.into()).ok()?;
    let bytes = read_at(&file, offset, blob.bytes as usize).ok()?;
    blob.matches(&bytes).then_some(bytes)
}

/// Whether the segment still has the blob, judging only by its length.
pub fn contains(path: &Path, blob: &BlobRef) -> bool {
    let _disk = disk_activity::begin();
    let check = || -> io::Result<bool> {
        let (file, number) = (File::open(path)?, usize::from(blob.number));
        Ok(read_offset(&file, number)? + u64::from(blob.bytes) == read_offset(&file, number + 1)?)
    };
    check().unwrap_or(false)
}

/// Reads whatever a damaged segment seems to have under each number. Only a blob's reference can verify that.
pub fn salvage(path: &Path) -> Vec<Bytes> {
    let _disk = disk_activity::begin();
    let mut blobs = vec![Bytes::new(); MAX_BLOBS];
    let Ok(file) = File::open(path) else {
        return blobs;
    };
    let (mut used, length) = (0, file.metadata().map_or(0, |file| file.len()));
    let offset = match needs_second_offsets(&file, length) {
        true => read_second_offset,
        false => read_offset,
    };
    for (number, blob) in blobs.iter_mut().enumerate() {
        let (Ok(start), Ok(end)) = (offset(&file, number), offset(&file, number + 1)) else {
            break;
        };
        if [used, start, end, length].is_sorted() {
            *blob = read_at(&file, start, (end - start) as usize).unwrap_or_default();
            used = end;
        }
    }
    blobs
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
