//! Files next to the log that reserve a little disk space for the next start.
//!
//! Without a free byte or inode, a node couldn't even write its vote, and would never start again. A node that starts
//! on a full disk therefore removes these files first, and recreates them as soon as space is available.
//!
//! The files contain random bytes, because file systems that compress or deduplicate, such as btrfs and ZFS, allocate
//! no space for zeros.
//!
//! They also detect quotas, which file system statistics omit: if such a file can't be written, log writes will soon
//! fail too.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_128_with_seed;

use crate::{clock, simulation};

/// The number of reserve files. A start may need to create this many new files.
const FILE_COUNT: u8 = 4;
/// The maximum size of a reserve file.
const FILE_BYTES: u64 = 4 << 20;
/// On a small disk, a reserve file's size is the disk size divided by this.
const DISK_DIVISOR: u64 = 512;
/// Free space is probed again after the log has written this many bytes.
const PROBE_INTERVAL_BYTES: u64 = 64 << 20;

/// The reserve files, and the state of the last probe.
#[derive(Debug)]
pub struct SpaceReserve {
    /// The path of the files, without their numbers.
    path: PathBuf,
    tried: Mutex<ProbeState>,
}

#[derive(Debug, Default)]
struct ProbeState {
    /// Whether all reserve files exist.
    is_kept: bool,
    /// The number of bytes that the log had written at the last probe.
    written_bytes: u64,
}

impl SpaceReserve {
    /// Creates the reserve for the log in `dir`.
    pub fn for_log(dir: &Path) -> Self {
        Self {
            path: dir.with_file_name("spare"),
            tried: Mutex::default(),
        }
    }

    fn file(&self, number: u8) -> PathBuf {
        self.path.with_extension(number.to_string())
    }

    fn files(&self) -> impl Iterator<Item = PathBuf> {
        (1..=FILE_COUNT).map(|number| self.file(number))
    }

    /// Removes the reserve files if the disk has no space for another file of their size.
    ///
    /// # Errors
    /// If they can't be removed.
    pub fn release_if_full(&self) -> io::Result<()> {
        let is_there = self.files().any(|file| file.exists());
        if !is_there || self.probe_space(FILE_BYTES).is_ok() {
            return Ok(());
        }
        tracing::warn!(
            "the disk is full or a quota is exceeded; using the space reserved for startup"
        );
        self.files().try_for_each(|file| remove_if_exists(&file))
    }

    /// Creates missing reserve files, and periodically probes whether there is space for another one. `written_bytes`
    /// is the number of bytes that the log has written so far, and `disk_bytes` is the size of the disk.
    ///
    /// # Errors
    /// If the disk or the quota is full.
    pub fn maintain(&self, written_bytes: u64, disk_bytes: u64) -> io::Result<()> {
        if simulation::is_enabled() {
            return Ok(());
        }
        let mut tried = self.tried.lock();
        let since = written_bytes.saturating_sub(tried.written_bytes);
        if tried.is_kept && since < PROBE_INTERVAL_BYTES {
            return Ok(());
        }
        tried.is_kept = false;
        let bytes = match disk_bytes {
            0 => FILE_BYTES,
            _ => FILE_BYTES.min(disk_bytes / DISK_DIVISOR),
        };
        self.probe_space(bytes)?;
        for file in self.files().filter(|file| !occupies_space(file)) {
            let whole = self.temp_path();
            fill_with_noise(&whole, bytes)?;
            // If the rename fails, the next probe creates the missing file again.
            drop(fs::rename(whole, file));
        }
        *tried = ProbeState {
            is_kept: true,
            written_bytes,
        };
        Ok(())
    }

    /// Whether another file can be created.
    pub fn can_create(&self) -> bool {
        self.probe_space(0).is_ok()
    }

    fn temp_path(&self) -> PathBuf {
        self.path.with_extension("tmp")
    }

    fn probe_space(&self, bytes: u64) -> io::Result<()> {
        let file = self.temp_path();
        let filled = fill_with_noise(&file, bytes);
        // If the file can't be removed, the next probe overwrites it.
        drop(remove_if_exists(&file));
        filled
    }
}

/// Whether the file exists and occupies space on every kind of file system. A file that begins with zeros doesn't.
fn occupies_space(path: &Path) -> bool {
    let mut start = [0; 16];
    let read = File::open(path).and_then(|mut file| file.read_exact(&mut start));
    read.is_ok() && start != [0; 16]
}

/// Writes a file of random bytes, and removes it on error. Fails only if the disk or the quota is full, since other
/// errors don't indicate a lack of space.
fn fill_with_noise(path: &Path, bytes: u64) -> io::Result<()> {
    // Longer than the records that file systems compress, so a repeated chunk stays incompressible.
    const CHUNK_BYTES: u64 = 2 << 20;
    let seed = clock::random_u64();
    let noise = |number: u64| xxh3_128_with_seed(&number.to_le_bytes(), seed).to_le_bytes();
    let mut chunk = (0..bytes.min(CHUNK_BYTES).div_ceil(16))
        .map(noise)
        .collect::<Vec<_>>()
        .into_flattened();
    let written = File::create(path).and_then(|mut file| {
        for start in (0..bytes).step_by(CHUNK_BYTES as usize) {
            // Makes every block unique, so that deduplication saves nothing.
            for (block, number) in chunk.chunks_mut(4096).zip(start..) {
                block[..16].copy_from_slice(&noise(!number));
            }
            file.write_all(&chunk[..(bytes - start).min(CHUNK_BYTES) as usize])?;
        }
        Ok(())
    });
    let Err(error) = written else {
        return Ok(());
    };
    drop(remove_if_exists(path));
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Err(error),
        _ => {
            tracing::debug!(%error, "cannot write {}", path.display());
            Ok(())
        }
    }
}

fn remove_if_exists(file: &Path) -> io::Result<()> {
    match fs::remove_file(file) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_stay_while_there_is_room() {
        let dir = tempfile::tempdir().unwrap();
        let spare = SpaceReserve::for_log(&dir.path().join("log"));
        let count = || fs::read_dir(dir.path()).unwrap().count();
        spare.release_if_full().unwrap();
        assert_eq!(count(), 0);
        spare.maintain(0, 1 << 20).unwrap();
        assert_eq!(count(), usize::from(FILE_COUNT));
        spare.release_if_full().unwrap();
        assert_eq!(count(), usize::from(FILE_COUNT));
    }

    /// No block occurs twice, and all byte values are about equally frequent.
    #[test]
    fn no_file_system_can_make_them_smaller() {
        let dir = tempfile::tempdir().unwrap();
        let spare = SpaceReserve::for_log(&dir.path().join("log"));
        let zeros = || vec![0; 4096];
        spare
            .files()
            .for_each(|file| fs::write(file, zeros()).unwrap());
        spare.maintain(0, 64 << 20).unwrap();
        let files: Vec<Vec<u8>> = spare.files().map(|file| fs::read(file).unwrap()).collect();
        let blocks: Vec<&[u8]> = files.iter().flat_map(|file| file.chunks(512)).collect();
        assert_eq!(
            blocks.len(),
            usize::from(FILE_COUNT) * (64 << 20) / 512 / 512
        );
        let mut once = blocks.clone();
        once.sort_unstable();
        once.dedup();
        assert_eq!(once.len(), blocks.len());
        let mut counts = [0_usize; 256];
        files
            .iter()
            .flatten()
            .for_each(|byte| counts[usize::from(*byte)] += 1);
        let mean = counts.iter().sum::<usize>() / 256;
        assert!(
            counts.iter().all(|count| count.abs_diff(mean) < mean / 4),
            "{counts:?}"
        );
    }
}
