//! Stores one number in its own file. A new number overwrites the old one in a single write, and a checksum detects
//! corruption.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::disk_activity;

/// The file size: the magic, the number, and the checksum of both.
const FILE_BYTES: usize = 16;

/// The first bytes of the file, which identify what its number means.
pub type Magic = [u8; 4];

/// The contents of a number file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoredNumber {
    /// The file doesn't exist, or its contents never reached the disk.
    None,
    /// A valid number.
    Is(u64),
    /// The file is corrupt.
    Damaged,
}

/// Reads the file, and distinguishes a missing one from a corrupt one.
///
/// # Errors
/// If the file exists but can't be read.
pub fn inspect(path: &Path, magic: Magic) -> io::Result<StoredNumber> {
    let bytes = match fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(StoredNumber::None),
        Err(error) => return Err(error),
    };
    Ok(match decode(&bytes, magic) {
        Some(number) => StoredNumber::Is(number),
        // After a power cut, a file that was not synced may hold only zeros, or nothing.
        None if bytes.iter().all(|byte| *byte == 0) => StoredNumber::None,
        None => StoredNumber::Damaged,
    })
}

/// The stored number; 0 if the file is missing or corrupt.
///
/// # Errors
/// If the file exists but can't be read.
pub fn read(path: &Path, magic: Magic) -> io::Result<u64> {
    match inspect(path, magic)? {
        StoredNumber::Is(number) => Ok(number),
        StoredNumber::None => Ok(0),
        StoredNumber::Damaged => {
            tracing::warn!("{} is corrupt; ignoring and rewriting it", path.display());
            Ok(0)
        }
    }
}

/// Writes a number, without syncing it.
///
/// # Errors
/// If the file can't be written.
pub fn write(path: &Path, magic: Magic, number: u64) -> io::Result<File> {
    let _disk = disk_activity::begin();
    let mut options = File::options();
    // Overwrite in a single write without truncating, so that the file always holds a number.
    let options = options.create(true).truncate(false).write(true);
    let file = options.open(path)?;
    file.write_all_at(&encode(number, magic), 0)?;
    Ok(file)
}

fn encode(number: u64, magic: Magic) -> [u8; FILE_BYTES] {
    let mut bytes = [0; FILE_BYTES];
    bytes[..4].copy_from_slice(&magic);
    bytes[4..12].copy_from_slice(&number.to_be_bytes());
    let checksum = crc32fast::hash(&bytes[..12]);
    bytes[12..].copy_from_slice(&checksum.to_be_bytes());
    bytes
}

fn decode(bytes: &[u8], magic: Magic) -> Option<u64> {
    let number = u64::from_be_bytes(bytes.get(4..12)?.try_into().ok()?);
    (bytes == encode(number, magic)).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_comes_back_and_a_damaged_one_says_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("note");
        let read = || read(&path, *b"test").unwrap();
        assert_eq!(read(), 0);
        for number in [7, 1 << 40] {
            write(&path, *b"test", number).unwrap();
            assert_eq!(read(), number);
        }
        assert_eq!(inspect(&path, *b"else").unwrap(), StoredNumber::Damaged);
        let whole = fs::read(&path).unwrap();
        for bit in 0..whole.len() * 8 {
            let mut flipped = whole.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            fs::write(&path, flipped).unwrap();
            assert_eq!(read(), 0, "bit {bit}");
        }
        fs::write(&path, &whole[..9]).unwrap();
        assert_eq!(read(), 0);
    }
}
