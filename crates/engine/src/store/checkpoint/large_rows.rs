//! Large rows, stored in separate files.
//!
//! sled rewrites all rows of a page after every few changes to it, so a large row would be written many times. A
//! separate file is written once. The row's key stays in sled with an empty value, which no other row has.
//!
//! Each file uses the `block_file` format, with one block. It gets its final name only once it is durable.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use crate::disk_activity;
use crate::store::block_file::{BlockReader, BlockWriter, Format};
use crate::store::durable_fs::{self, io_error};
use crate::store::error::{Result, StoreError};
use crate::store::rows::Table;

/// Rows of at least this size get their own file. Smaller ones are cheaper in sled, since each file needs a sync.
pub const LARGE_BYTES: usize = 64 << 10;

const FORMAT: Format = Format {
    magic: *b"cdogrow ",
    version: 1,
};
const ROW: u8 = 1;
/// The extension of an unfinished file.
const TEMP_EXTENSION: &str = "tmp";

/// The files of a checkpoint's large rows.
#[derive(Debug)]
pub struct LargeRows {
    dir: PathBuf,
    /// The size of each row's file, by table and key.
    files: Mutex<BTreeMap<Table, HashMap<Vec<u8>, u64>>>,
    /// Whether directory entries have changed since the directory was last synced.
    is_changed: AtomicBool,
}

impl LargeRows {
    /// Opens or creates the directory.
    pub fn open(dir: PathBuf) -> Result<Self> {
        durable_fs::create_dir(&dir)?;
        let mut found: BTreeMap<_, HashMap<_, _>> = BTreeMap::new();
        for entry in fs::read_dir(&dir).map_err(io_error("read", &dir))? {
            let entry = entry.map_err(io_error("read", &dir))?;
            let path = entry.path();
            if path
                .extension()
                .is_some_and(|extension| extension == TEMP_EXTENSION)
            {
                durable_fs::remove_file(&path)?;
                continue;
            }
            let bytes = entry.metadata().map_err(io_error("read", &path))?.len();
            if let Some((table, key)) = parse_file_name(&entry.file_name().to_string_lossy()) {
                found.entry(table).or_default().insert(key, bytes);
            }
        }
        Ok(Self {
            dir,
            files: Mutex::new(found),
            is_changed: AtomicBool::default(),
        })
    }

    /// Writes a row, replacing any earlier one with the same key.
    pub fn put(&self, table: Table, key: &[u8], value: &[u8]) -> Result<()> {
        let _disk = disk_activity::begin();
        let path = self.dir.join(file_name(table, key));
        let tmp = path.with_extension(TEMP_EXTENSION);
        let written = BlockWriter::create(&tmp, FORMAT).and_then(|mut file| {
            file.write(ROW, value)?;
            file.finish()
        });
        let bytes = match written {
            Ok(bytes) => bytes,
            Err(error) => {
                // Free the space, since the disk may be full. If the removal fails, the next startup removes the file.
                drop(fs::remove_file(&tmp));
                return Err(error);
            }
        };
        fs::rename(&tmp, &path).map_err(io_error("rename", &tmp))?;
        self.is_changed.store(true, Ordering::Relaxed);
        let mut files = self.files.lock();
        files.entry(table).or_default().insert(key.to_vec(), bytes);
        Ok(())
    }

    /// A row; none if there is no file for it.
    pub fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>> {
        let path = self.dir.join(file_name(table, key));
        let mut file = match BlockReader::open(&path, FORMAT) {
            Err(StoreError::Io { source, .. }) if source.kind() == ErrorKind::NotFound => {
                return Ok(None);
            }
            opened => opened?,
        };
        match file.next()? {
            Some((ROW, value)) if file.remaining_bytes() == 0 => Ok(Some(value)),
            _ => Err(file.corruption_error("the file contains no row")),
        }
    }

    /// Removes the file of a row, if it has one.
    pub fn remove(&self, table: Table, key: &[u8]) -> Result<()> {
        let _disk = disk_activity::begin();
        let mut files = self.files.lock();
        let of_table = files.get_mut(&table);
        if of_table.and_then(|rows| rows.remove(key)).is_none() {
            return Ok(());
        }
        drop(files);
        let path = self.dir.join(file_name(table, key));
        self.is_changed.store(true, Ordering::Relaxed);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(io_error("remove", &path)(error))
            }
            _ => Ok(()),
        }
    }

    /// Makes all changes durable.
    pub fn sync(&self) -> Result<()> {
        match self.is_changed.swap(false, Ordering::Relaxed) {
            true => durable_fs::sync_dir(&self.dir),
            false => Ok(()),
        }
    }

    /// The bytes of all files.
    pub fn bytes(&self) -> u64 {
        self.files.lock().values().flat_map(HashMap::values).sum()
    }
}

fn file_name(table: Table, key: &[u8]) -> String {
    let mut name = format!("{}-", table.name());
    for byte in key {
        name.push_str(&format!("{byte:02x}"));
    }
    name
}

/// The row whose file has that name.
fn parse_file_name(name: &str) -> Option<(Table, Vec<u8>)> {
    let (table, key) = name.split_once('-')?;
    let table = Table::ALL.iter().find(|known| known.name() == table)?;
    let bytes = (0..key.len()).step_by(2);
    let key = bytes.map(|at| u8::from_str_radix(key.get(at..at + 2)?, 16).ok());
    Some((*table, key.collect::<Option<_>>()?))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn open(dir: &Path) -> LargeRows {
        LargeRows::open(dir.join("large")).unwrap()
    }

    #[test]
    fn a_row_stays_until_it_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let rows = open(dir.path());
        let get = |rows: &LargeRows| rows.get(Table::Live, &[1, 255]).unwrap();
        assert_eq!(get(&rows), None);
        for value in [vec![1; 100_000], vec![2; 70_000]] {
            rows.put(Table::Live, &[1, 255], &value).unwrap();
            assert_eq!(get(&rows), Some(value));
        }
        assert_eq!(rows.get(Table::Archive, &[1, 255]).unwrap(), None);
        rows.sync().unwrap();
        let bytes = rows.bytes();
        let rows = open(dir.path());
        assert_eq!(rows.bytes(), bytes);
        assert_eq!(get(&rows), Some(vec![2; 70_000]));
        rows.remove(Table::Live, &[1, 255]).unwrap();
        assert_eq!((get(&rows), rows.bytes()), (None, 0));
        rows.remove(Table::Live, &[1, 255]).unwrap();
    }

    #[test]
    fn damage_is_noticed_and_unfinished_files_go() {
        let dir = tempfile::tempdir().unwrap();
        let rows = open(dir.path());
        rows.put(Table::Live, &[7], &[3; 100_000]).unwrap();
        let path = rows.dir.join("live-07");
        let mut bytes = fs::read(&path).unwrap();
        fs::write(rows.dir.join("live-08.tmp"), &bytes).unwrap();
        bytes[50_000] ^= 1;
        fs::write(&path, &bytes).unwrap();
        let error = rows.get(Table::Live, &[7]).unwrap_err();
        assert!(matches!(error, StoreError::Damaged { .. }), "{error}");
        fs::write(&path, &bytes[..50_000]).unwrap();
        rows.get(Table::Live, &[7]).unwrap_err();
        let rows = open(dir.path());
        assert_eq!(fs::read_dir(&rows.dir).unwrap().count(), 1);
    }
}
