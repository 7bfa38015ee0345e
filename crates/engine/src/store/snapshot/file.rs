//! Snapshot files: the whole state at one position, without indexes and counts, which are derived from it.
//!
//! The file uses the `block_file` format. The first block is the header, and the last is the number of rows (u64). The
//! blocks in between hold rows in the `row_block` format: the tables of [`Table::IN_SNAPSHOT`] one after the other,
//! each in key order. Keys and values are encoded as in the checkpoint.

use std::collections::VecDeque;
use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::repeated::RepeatedPayloads;
use crate::disk_activity;
use crate::store::blobs::directory::Marks;
use crate::store::blobs::stub::{self, RowOutline, Stub};
use crate::store::block_file::{BlockReader, BlockWriter, Format, first_block};
use crate::store::durable_fs::{self, io_error};
use crate::store::error::{Result, StoreError};
use crate::store::row_block;
use crate::store::rows::encoding::{decode, encode};
use crate::store::rows::{Header, Position, Table};

pub(super) const FORMAT: Format = Format {
    magic: *b"cdogsnap",
    version: 1,
};
const HEADER: u8 = 1;
pub(super) const ROWS: u8 = 2;
pub(super) const TRAILER: u8 = 3;
/// Rows of which some are stubs.
pub(super) const STUB_ROWS: u8 = 4;

const BLOCK_BYTES: usize = 64 * 1024;
const SUFFIX: &str = "snap";
/// The extension of an unfinished snapshot.
pub const TEMP_EXTENSION: &str = "tmp";
const INDEX_DIGITS: usize = 20;
const NOT_A_BACKUP: &str = "this is a node's own snapshot, whose payloads are in other files; create a backup with `corndogs backup --data-dir`";

/// A snapshot on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotFile {
    /// The file's path.
    pub path: PathBuf,
    /// The last log entry in it.
    pub index: u64,
    /// Its size in bytes.
    pub bytes: u64,
}

/// Writes a snapshot.
#[derive(Debug)]
pub struct SnapshotWriter {
    blocks: BlockWriter,
    table: Option<Table>,
    block: Vec<u8>,
    /// How much larger the block is with its blobs.
    blob_bytes: usize,
    rows: u64,
}

impl SnapshotWriter {
    /// Creates the file.
    pub fn create(path: &Path, header: &Header) -> Result<Self> {
        let mut blocks = BlockWriter::create(path, FORMAT)?;
        blocks.write(HEADER, &encode(header)?)?;
        Ok(Self {
            blocks,
            table: None,
            block: Vec::with_capacity(BLOCK_BYTES),
            blob_bytes: 0,
            rows: 0,
        })
    }

    /// Adds a row.
    pub fn push(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<()> {
        if self.table != Some(table) || self.block.len() + self.blob_bytes >= BLOCK_BYTES {
            self.write_block()?;
            self.table = Some(table);
            self.block.push(table.number());
        }
        row_block::append(&mut self.block, key, Some(value));
        self.blob_bytes += stub::row_bytes(table, key, value).saturating_sub(value.len());
        self.rows += 1;
        Ok(())
    }

    /// Ends the file and syncs it, but not its directory entry. Returns its size.
    pub fn finish(mut self) -> Result<u64> {
        self.write_block()?;
        self.blocks.write(TRAILER, &self.rows.to_le_bytes())?;
        self.blocks.finish()
    }

    fn write_block(&mut self) -> Result<()> {
        if !self.block.is_empty() {
            let has_stubs = std::mem::take(&mut self.blob_bytes) > 0;
            let kind = if has_stubs { STUB_ROWS } else { ROWS };
            self.blocks.write(kind, &self.block)?;
            self.block.clear();
        }
        Ok(())
    }
}

/// A row of a snapshot.
#[derive(Debug)]
pub struct SnapshotRow {
    /// The decoded row.
    pub outline: RowOutline,
    /// Its table.
    pub table: Table,
    /// The key, encoded as in the checkpoint.
    pub key: Bytes,
    /// The value, encoded as in the checkpoint.
    pub value: Bytes,
}

/// Reads a snapshot row by row, with at most one block in memory.
///
/// Iteration ends after an error. If it ends without one, the file was complete.
#[derive(Debug)]
pub struct SnapshotReader {
    blocks: BlockReader,
    /// All that stubs may refer to, if the file must be self-contained.
    contained: Option<RepeatedPayloads>,
    header: Header,
    block: VecDeque<SnapshotRow>,
    rows: u64,
    done: bool,
}

/// Opens a snapshot file.
///
/// # Errors
/// If it can't be read, or is corrupt at the beginning.
pub fn read_snapshot(path: &Path) -> Result<SnapshotReader> {
    let mut blocks = BlockReader::open(path, FORMAT)?;
    let header = match blocks.next()? {
        Some((HEADER, bytes)) => decode("the header", &bytes),
        _ => return Err(blocks.corruption_error("the header is missing")),
    };
    let header = header.map_err(|error| blocks.corruption_error(&error.to_string()))?;
    Ok(SnapshotReader {
        blocks,
        contained: Some(RepeatedPayloads::default()),
        header,
        block: VecDeque::new(),
        rows: 0,
        done: false,
    })
}

/// Opens a snapshot that may refer to a node's blobs, which are not read.
pub fn read_local_snapshot(path: &Path) -> Result<SnapshotReader> {
    Ok(SnapshotReader {
        contained: None,
        ..read_snapshot(path)?
    })
}

/// Marks the blobs of a snapshot without reading them, and verifies the file's checksums.
pub fn mark_blobs(path: &Path, marks: &mut Marks) -> Result<()> {
    for_each_stub(path, |_, stub| marks.add(stub.blobs()))
}

/// Visits the stubs of a snapshot, and verifies the file's checksums.
pub fn for_each_stub(path: &Path, mut visit: impl FnMut(Table, Stub)) -> Result<()> {
    let mut blocks = BlockReader::open(path, FORMAT)?;
    loop {
        match blocks.next()? {
            Some((STUB_ROWS, block)) => {
                let (table, rows) = parse_block(&blocks, &block)?;
                for (key, stored) in rows {
                    if let Some(stub) = Stub::parse(table, key, stored)? {
                        visit(table, stub);
                    }
                }
            }
            Some((TRAILER, _)) if blocks.remaining_bytes() == 0 => return Ok(()),
            Some(_) => {}
            None => return Err(blocks.corruption_error("the file is truncated")),
        }
    }
}

/// A key and its stored value.
type StoredRow<'a> = (&'a [u8], &'a [u8]);

pub(super) fn parse_block<'a>(
    file: &BlockReader,
    block: &'a [u8],
) -> Result<(Table, Vec<StoredRow<'a>>)> {
    let parsed = row_block::parse(block).and_then(|(table, rows)| {
        let rows = rows.into_iter().map(|(key, value)| Some((key, value?)));
        Some((table, rows.collect::<Option<_>>()?))
    });
    parsed.ok_or_else(|| file.corruption_error("malformed block"))
}

/// Parses a snapshot's position from its first bytes. Returns `None` if more bytes are needed.
///
/// # Errors
/// If the bytes are not the start of a snapshot.
pub fn parse_position(start: &[u8]) -> Result<Option<Position>> {
    match first_block(start, FORMAT)? {
        None => Ok(None),
        Some((HEADER, bytes)) => {
            let header: Header = decode("the header", bytes)?;
            Ok(Some(header.position))
        }
        Some(_) => Err(StoreError::corrupt(
            "the start of the file",
            "the header is missing",
        )),
    }
}

impl SnapshotReader {
    /// The part of the state that is not rows.
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// How many bytes of the file are still to be read.
    pub fn remaining_bytes(&self) -> u64 {
        self.blocks.remaining_bytes()
    }

    /// Builds a corruption error that names the file.
    pub fn corruption_error(&self, detail: &str) -> StoreError {
        self.blocks.corruption_error(detail)
    }

    fn read(&mut self) -> Result<Option<SnapshotRow>> {
        loop {
            if let Some(row) = self.block.pop_front() {
                self.rows += 1;
                return Ok(Some(row));
            }
            match self.blocks.next()? {
                Some((ROWS | STUB_ROWS, bytes)) => self.parse(&bytes.into())?,
                Some((TRAILER, bytes)) => return self.check_trailer(&bytes).map(|()| None),
                Some(_) => return Err(self.corruption_error("unknown block kind")),
                None => return Err(self.corruption_error("the file is truncated")),
            }
        }
    }

    fn parse(&mut self, block: &Bytes) -> Result<()> {
        let (table, rows) = parse_block(&self.blocks, block)?;
        for (key, value) in rows {
            let outline = RowOutline::decode(table, key, value);
            let outline = outline.map_err(|error| self.corruption_error(&error.to_string()))?;
            if let Some(contained) = &mut self.contained
                && let Some((stub, contents)) = outline.to_stub()?
            {
                if !contents.is_empty() {
                    contained.add(table, &stub);
                } else if contained.resolve(table, &stub).is_none() {
                    return Err(self.corruption_error(NOT_A_BACKUP));
                }
            }
            self.block.push_back(SnapshotRow {
                outline,
                table,
                key: block.slice_ref(key),
                value: block.slice_ref(value),
            });
        }
        Ok(())
    }

    fn check_trailer(&mut self, rows: &[u8]) -> Result<()> {
        if rows != self.rows.to_le_bytes() || self.blocks.next()?.is_some() {
            return Err(self.corruption_error("the trailer does not match the file's contents"));
        }
        Ok(())
    }
}

impl Iterator for SnapshotReader {
    type Item = Result<SnapshotRow>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.done {
            return None;
        }
        let row = self.read();
        self.done = !matches!(row, Ok(Some(_)));
        row.transpose()
    }
}

/// The path of the snapshot of a log index.
pub fn snapshot_path(dir: &Path, index: u64) -> PathBuf {
    dir.join(format!("{index:0INDEX_DIGITS$}.{SUFFIX}"))
}

/// All snapshots of a directory, the newest first.
pub fn list_snapshots(dir: &Path) -> Result<Vec<SnapshotFile>> {
    let _disk = disk_activity::begin();
    let mut snapshots = Vec::new();
    for entry in fs::read_dir(dir).map_err(io_error("read", dir))? {
        let entry = entry.map_err(io_error("read", dir))?;
        let path = entry.path();
        let Some(index) = index_of(&path) else {
            continue;
        };
        let bytes = entry.metadata().map_err(io_error("read", &path))?.len();
        snapshots.push(SnapshotFile { path, index, bytes });
    }
    snapshots.sort_unstable_by_key(|snapshot| std::cmp::Reverse(snapshot.index));
    Ok(snapshots)
}

/// Removes unfinished snapshots.
pub fn remove_unfinished(dir: &Path) -> Result<()> {
    for entry in fs::read_dir(dir).map_err(io_error("read", dir))? {
        let path = entry.map_err(io_error("read", dir))?.path();
        if path
            .extension()
            .is_some_and(|extension| extension == TEMP_EXTENSION)
        {
            durable_fs::remove_file(&path)?;
        }
    }
    Ok(())
}

/// Removes all snapshots but one.
pub fn remove_all_except(dir: &Path, keep: u64) -> Result<()> {
    for snapshot in list_snapshots(dir)? {
        if snapshot.index != keep {
            durable_fs::remove_file(&snapshot.path)?;
        }
    }
    Ok(())
}

fn index_of(path: &Path) -> Option<u64> {
    let stem = path.file_stem()?.to_str()?;
    let is_snapshot = path.extension()? == SUFFIX && stem.len() == INDEX_DIGITS;
    if is_snapshot { stem.parse().ok() } else { None }
}
