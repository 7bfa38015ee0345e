//! The redo file: all changes of one checkpoint, durable before the first one goes to sled.
//!
//! sled handles large batches badly, and several small ones are not atomic. This file
//! makes them atomic: an interrupted checkpoint is repeated from it.
//! Each block holds the changes of one piece in the format of `row_block`. The last block is the number of all changes (u64).

use std::path::Path;

use super::bytes::{ByteChange, Sink};
use crate::store::blocks::{BlockReader, BlockWriter, Format};
use crate::store::error::Result;
use crate::store::row_block::{self, RowRef};
use crate::store::rows::Table;

const FORMAT: Format = Format {
    magic: *b"cdogredo",
    version: 1,
};
const PIECE: u8 = 1;
const END: u8 = 2;

/// Keys in a piece, unless they are added at the end of a bundled table, which is quick. A snapshot's scan waits while a piece is written.
pub const PIECE_KEYS: usize = 128;
/// Chunks of an index in a piece, unless more must be written together. Claims wait while such a piece is written.
const PACKED_PIECE_KEYS: usize = 16;
/// A piece ends once it has this many bytes, since payloads can be large.
pub const PIECE_BYTES: usize = 256 * 1024;

/// Tables, each with its last key, or an empty one.
pub type LastKeys = Vec<(Table, Vec<u8>)>;

/// Writes a redo file.
#[derive(Debug)]
pub struct RedoWriter {
    blocks: BlockWriter,
    table: Option<Table>,
    piece: Vec<u8>,
    keys: usize,
    total: u64,
    /// The last keys that bundled tables have so far.
    last_keys: LastKeys,
}

impl RedoWriter {
    /// Begins a file.
    pub fn create(path: &Path, last_keys: LastKeys) -> Result<Self> {
        Ok(Self {
            blocks: BlockWriter::create(path, FORMAT)?,
            table: None,
            piece: Vec::new(),
            keys: 0,
            total: 0,
            last_keys,
        })
    }

    fn begin_piece(&mut self, table: Table) -> Result<()> {
        self.write_piece()?;
        self.table = Some(table);
        self.piece.push(table.number());
        Ok(())
    }

    fn add(&mut self, key: &[u8], value: Option<&[u8]>) {
        row_block::append(&mut self.piece, key, value);
        self.keys += 1;
        self.total += 1;
    }

    /// Ends the file and syncs it, but not its directory entry. Returns its size.
    pub fn finish(mut self) -> Result<u64> {
        self.write_piece()?;
        self.blocks.write(END, &self.total.to_le_bytes())?;
        self.blocks.finish()
    }

    fn write_piece(&mut self) -> Result<()> {
        if self.keys > 0 {
            self.blocks.write(PIECE, &self.piece)?;
        }
        self.piece.clear();
        self.keys = 0;
        Ok(())
    }
}

impl Sink for RedoWriter {
    fn push(&mut self, table: Table, key: &[u8], value: Option<&[u8]>) -> Result<()> {
        let is_added = |(of, last): &(Table, Vec<u8>)| *of == table && key > &last[..];
        let has_many = self.keys >= PIECE_KEYS && !self.last_keys.iter().any(is_added);
        let full = has_many || self.piece.len() >= PIECE_BYTES;
        if full || self.table != Some(table) {
            self.begin_piece(table)?;
        }
        self.add(key, value);
        Ok(())
    }

    fn push_together(&mut self, table: Table, changes: &[ByteChange]) -> Result<()> {
        let length = |value: &Option<Vec<u8>>| value.as_ref().map_or(0, Vec::len);
        let bytes = changes.iter().map(|(key, value)| key.len() + length(value));
        let bytes = self.piece.len() + bytes.sum::<usize>();
        let full = self.keys + changes.len() > PACKED_PIECE_KEYS || bytes > PIECE_BYTES;
        if full || self.table != Some(table) {
            self.begin_piece(table)?;
        }
        for (key, value) in changes {
            self.add(key, value.as_deref());
        }
        Ok(())
    }
}

/// Reads a complete redo file piece by piece.
///
/// # Errors
/// If it is damaged, or if `apply` fails.
pub fn read(path: &Path, mut apply: impl FnMut(Table, &[RowRef<'_>]) -> Result<()>) -> Result<()> {
    let mut blocks = BlockReader::open(path, FORMAT)?;
    let mut total = 0u64;
    while let Some((kind, bytes)) = blocks.next()? {
        if kind == END {
            let is_end = bytes == total.to_le_bytes() && blocks.next()?.is_none();
            return if is_end {
                Ok(())
            } else {
                Err(blocks.damaged("its end does not match the rest"))
            };
        }
        let piece = if kind == PIECE {
            row_block::parse(&bytes)
        } else {
            None
        };
        let Some((table, changes)) = piece else {
            return Err(blocks.damaged("a piece that can't be read"));
        };
        total += changes.len() as u64;
        apply(table, &changes)?;
    }
    Err(blocks.damaged("it is truncated"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(path: &Path) {
        let mut redo = RedoWriter::create(path, Vec::new()).unwrap();
        for number in 0..300u32 {
            let value = format!("value {number}");
            let value = (number % 3 > 0).then_some(value.as_bytes());
            redo.push(Table::Live, &number.to_be_bytes(), value)
                .unwrap();
        }
        redo.push(Table::Header, b"h", Some(b"")).unwrap();
        redo.finish().unwrap();
    }

    fn piece_lengths(redo: RedoWriter, path: &Path) -> Vec<usize> {
        redo.finish().unwrap();
        let mut lengths = Vec::new();
        read(path, |_, changes| {
            lengths.push(changes.len());
            Ok(())
        })
        .unwrap();
        lengths
    }

    #[test]
    fn comes_back_in_pieces() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("redo");
        write(&path);
        let mut pieces = Vec::new();
        let mut last = None;
        read(&path, |table, changes| {
            pieces.push((table, changes.len()));
            last = changes
                .last()
                .map(|(key, value)| (key.to_vec(), value.map(<[u8]>::to_vec)));
            Ok(())
        })
        .unwrap();
        let live = |keys| (Table::Live, keys);
        assert_eq!(pieces, [live(128), live(128), live(44), (Table::Header, 1)]);
        assert_eq!(last, Some((b"h".to_vec(), Some(Vec::new()))));
    }

    #[test]
    fn rows_after_the_last_key_make_large_pieces() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("redo");
        let last_keys = vec![(Table::Live, 299_u32.to_be_bytes().to_vec())];
        let mut redo = RedoWriter::create(&path, last_keys).unwrap();
        let value = [0; PIECE_BYTES / 512 - 12];
        for number in 0..1000_u32 {
            redo.push(Table::Live, &number.to_be_bytes(), Some(&value))
                .unwrap();
        }
        assert_eq!(piece_lengths(redo, &path), [128, 128, 512, 232]);
    }

    #[test]
    fn what_belongs_together_stays_together() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("redo");
        let mut redo = RedoWriter::create(&path, Vec::new()).unwrap();
        let group = |keys: u8, bytes| {
            let row = |key| (vec![key], Some(vec![0; bytes]));
            (0..keys).map(row).collect::<Vec<_>>()
        };
        for (keys, bytes) in [(10, 1), (6, 1), (1, 1), (200, 1), (2, 260_000), (3, 2600)] {
            redo.push_together(Table::Ready, &group(keys, bytes))
                .unwrap();
        }
        assert_eq!(piece_lengths(redo, &path), [16, 1, 200, 2, 3]);
    }

    #[test]
    fn any_cut_or_flipped_byte_is_noticed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("redo");
        write(&path);
        let whole = std::fs::read(&path).unwrap();
        for at in (0..40).chain((40..whole.len()).step_by(101)) {
            let mut flipped = whole.clone();
            flipped[at] ^= 1;
            for bytes in [&whole[..at], &flipped] {
                std::fs::write(&path, bytes).unwrap();
                assert!(read(&path, |_, _| Ok(())).is_err(), "byte {at}");
            }
        }
    }
}
