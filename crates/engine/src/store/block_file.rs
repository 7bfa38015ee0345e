//! Checksummed files, written once from beginning to end.
//!
//! ```text
//! file  = magic (8 bytes), version (u32), block…
//! block = length of bytes (u32), CRC-32 of kind and bytes (u32), kind (u8), bytes
//! ```
//!
//! Numbers are little-endian. Each file format defines its kinds of blocks, and which one ends the file.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::disk_activity;
use crate::store::durable_fs::io_error;
use crate::store::error::{Result, StoreError};
use crate::store::incremental_sync::{IncrementalSyncFile, WRITEBACK_BYTES};

const MAGIC_BYTES: usize = 8;
const FILE_HEADER_BYTES: usize = MAGIC_BYTES + size_of::<u32>();
/// The size of a block without its bytes.
pub const HEADER_BYTES: usize = 9;
/// The offset of the first block's bytes.
pub const FIRST_BLOCK_OFFSET: usize = FILE_HEADER_BYTES + HEADER_BYTES;
const BUFFER_BYTES: usize = 256 * 1024;

/// A file format and its version.
#[derive(Clone, Copy, Debug)]
pub struct Format {
    /// The first bytes of the file.
    pub magic: [u8; MAGIC_BYTES],
    /// The version that is written, and the only one that is read.
    pub version: u32,
}

impl Format {
    /// The bytes before the first block.
    pub fn file_header(self) -> Vec<u8> {
        [&self.magic[..], &self.version.to_le_bytes()].concat()
    }
}

/// The part of a block that precedes its bytes.
pub fn block_header(kind: u8, bytes: &[u8]) -> Result<[u8; HEADER_BYTES]> {
    let too_large = |_| StoreError::Checkpoint("block exceeds 4 GiB".to_owned());
    let [l0, l1, l2, l3] = u32::try_from(bytes.len()).map_err(too_large)?.to_le_bytes();
    let [c0, c1, c2, c3] = checksum(kind, bytes).to_le_bytes();
    Ok([l0, l1, l2, l3, c0, c1, c2, c3, kind])
}

/// Writes blocks.
#[derive(Debug)]
pub struct BlockWriter {
    path: PathBuf,
    file: BufWriter<IncrementalSyncFile>,
    written: u64,
}

impl BlockWriter {
    /// Creates a file, or replaces an existing one.
    pub fn create(path: &Path, format: Format) -> Result<Self> {
        let _disk = disk_activity::begin();
        let file = File::create(path).map_err(io_error("create", path))?;
        let mut writer = Self {
            path: path.to_owned(),
            file: BufWriter::with_capacity(WRITEBACK_BYTES, IncrementalSyncFile::new(file)),
            written: 0,
        };
        writer.write_raw(&format.file_header())?;
        Ok(writer)
    }

    /// Writes one block.
    pub fn write(&mut self, kind: u8, bytes: &[u8]) -> Result<()> {
        self.write_raw(&block_header(kind, bytes)?)?;
        self.write_raw(bytes)
    }

    /// Syncs the file, but not its directory entry. Returns its size.
    pub fn finish(self) -> Result<u64> {
        let file = self.file.into_inner();
        let file = file.map_err(|error| io_error("write", &self.path)(error.into_error()))?;
        file.finish().map_err(io_error("sync", &self.path))?;
        Ok(self.written)
    }

    /// Writes bytes outside a block.
    pub fn write_raw(&mut self, bytes: &[u8]) -> Result<()> {
        self.written += bytes.len() as u64;
        let put = self.file.write_all(bytes);
        put.map_err(io_error("write", &self.path))
    }
}

/// Reads a shared file at its own offset.
#[derive(Debug)]
struct OffsetReader {
    file: Arc<File>,
    at: u64,
}

impl Read for OffsetReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let length = self.file.read_at(buf, self.at)?;
        self.at += length as u64;
        Ok(length)
    }
}

/// Reads blocks.
#[derive(Debug)]
pub struct BlockReader {
    path: PathBuf,
    file: BufReader<OffsetReader>,
    file_bytes: u64,
    /// The number of unread bytes. A larger block length is treated as corruption, so no memory is allocated for it.
    left: u64,
}

impl BlockReader {
    /// Opens a file.
    pub fn open(path: &Path, format: Format) -> Result<Self> {
        let _disk = disk_activity::begin();
        let file = File::open(path).map_err(io_error("open", path))?;
        let left = file.metadata().map_err(io_error("open", path))?.len();
        let mut reader = Self {
            path: path.to_owned(),
            file: BufReader::with_capacity(
                BUFFER_BYTES,
                OffsetReader {
                    file: file.into(),
                    at: 0,
                },
            ),
            file_bytes: left,
            left,
        };
        if reader.read_array::<MAGIC_BYTES>()? != format.magic {
            return Err(reader.corruption_error("unexpected file type"));
        }
        let version = u32::from_le_bytes(reader.read_array()?);
        if version != format.version {
            return Err(reader.corruption_error(&format!("unknown version {version}")));
        }
        Ok(reader)
    }

    /// Another reader that begins at the first block, even if the file has been deleted.
    pub fn rewound(&self) -> Self {
        let (file, at) = (self.file.get_ref().file.clone(), FILE_HEADER_BYTES as u64);
        Self {
            path: self.path.clone(),
            file: BufReader::with_capacity(BUFFER_BYTES, OffsetReader { file, at }),
            file_bytes: self.file_bytes,
            left: self.file_bytes - at,
        }
    }

    /// The next block; `None` at the end of the file.
    pub fn next(&mut self) -> Result<Option<(u8, Vec<u8>)>> {
        if self.left == 0 {
            return Ok(None);
        }
        let head = self.read_array::<HEADER_BYTES>()?;
        let [l0, l1, l2, l3, c0, c1, c2, c3, kind] = head;
        let length = u32::from_le_bytes([l0, l1, l2, l3]);
        if u64::from(length) > self.left {
            return Err(self.corruption_error("the file is truncated"));
        }
        let mut bytes = vec![0; length as usize];
        self.read_into(&mut bytes)?;
        if checksum(kind, &bytes) != u32::from_le_bytes([c0, c1, c2, c3]) {
            return Err(self.corruption_error("checksum mismatch"));
        }
        Ok(Some((kind, bytes)))
    }

    /// How many bytes are still to be read.
    pub fn remaining_bytes(&self) -> u64 {
        self.left
    }

    /// Builds a corruption error that names the file.
    pub fn corruption_error(&self, detail: &str) -> StoreError {
        StoreError::corrupt(self.path.display().to_string(), detail)
    }

    fn read_array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let mut bytes = [0; N];
        self.read_into(&mut bytes)?;
        Ok(bytes)
    }

    fn read_into(&mut self, bytes: &mut [u8]) -> Result<()> {
        let _disk = disk_activity::begin();
        let length = bytes.len() as u64;
        match self.left.checked_sub(length) {
            Some(left) => self.left = left,
            None => return Err(self.corruption_error("the file is truncated")),
        }
        let filled = self.file.read_exact(bytes);
        filled.map_err(io_error("read", &self.path))
    }
}

/// Parses the kind and content of the first block from the start of a file. Returns `None` if more bytes are needed.
pub fn first_block(start: &[u8], format: Format) -> Result<Option<(u8, &[u8])>> {
    let damaged = |detail: &str| Err(StoreError::corrupt("the start of the file", detail));
    let Some((magic, rest)) = start.split_first_chunk::<MAGIC_BYTES>() else {
        return Ok(None);
    };
    let Some((version, rest)) = rest.split_first_chunk() else {
        return Ok(None);
    };
    if *magic != format.magic || u32::from_le_bytes(*version) != format.version {
        return damaged("unexpected file type or unknown version");
    }
    let Some((head, rest)) = rest.split_first_chunk::<HEADER_BYTES>() else {
        return Ok(None);
    };
    let [l0, l1, l2, l3, c0, c1, c2, c3, kind] = *head;
    match rest.get(..u32::from_le_bytes([l0, l1, l2, l3]) as usize) {
        None => Ok(None),
        Some(bytes) if checksum(kind, bytes) == u32::from_le_bytes([c0, c1, c2, c3]) => {
            Ok(Some((kind, bytes)))
        }
        Some(_) => damaged("checksum mismatch"),
    }
}

fn checksum(kind: u8, bytes: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&[kind]);
    hasher.update(bytes);
    hasher.finalize()
}
