//! A file that is flushed to disk incrementally as it is written.
//!
//! The log on the same disk is synced for each batch of commands, and each sync waits for all writes submitted to the
//! disk before it. If a file of hundreds of megabytes were synced in one go, the log would stall until all of it was
//! written.

use std::fs::File;
use std::io::{self, Write};

use crate::disk_activity;

/// The maximum number of bytes submitted to the disk at a time.
pub const WRITEBACK_BYTES: usize = 64 << 10;
/// The number of bytes written between two syncs. Syncing every chunk would overload a slow disk.
pub const SYNC_INTERVAL_BYTES: usize = 512 << 10;

/// A file on a disk, or a simulated one.
pub trait Writeback: Write {
    /// Starts writeback of the chunk at this offset, without waiting for it.
    fn start_writeback(&mut self, at: u64);

    /// Waits until all written data is on disk.
    ///
    /// # Errors
    /// If the sync fails.
    fn sync(&mut self) -> io::Result<()>;
}

impl Writeback for File {
    #[cfg(target_os = "linux")]
    fn start_writeback(&mut self, at: u64) {
        let length = std::num::NonZeroU64::new(WRITEBACK_BYTES as u64);
        // This makes Linux start writing back dirty pages. If it does not, the next sync writes them.
        _ = rustix::fs::fadvise(&*self, at, length, rustix::fs::Advice::DontNeed);
    }

    #[cfg(not(target_os = "linux"))]
    fn start_writeback(&mut self, _: u64) {}

    fn sync(&mut self) -> io::Result<()> {
        self.sync_data()
    }
}

/// Writes a new file in chunks.
#[derive(Debug)]
pub struct IncrementalSyncFile<F = File> {
    file: F,
    /// The offset of the next byte.
    at: u64,
}

impl<F> IncrementalSyncFile<F> {
    /// Continues writing a file that already has this many bytes.
    pub fn with_offset(file: F, bytes: u64) -> Self {
        Self { file, at: bytes }
    }

    /// Writes to an empty file.
    pub fn new(file: F) -> Self {
        Self::with_offset(file, 0)
    }
}

impl IncrementalSyncFile {
    /// Syncs the whole file, but not its directory entry.
    ///
    /// # Errors
    /// If it can't be synced.
    pub fn finish(&self) -> io::Result<()> {
        let _disk = disk_activity::begin();
        self.file.sync_all()
    }
}

impl<F: Writeback> Write for IncrementalSyncFile<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let _disk = disk_activity::begin();
        let room = WRITEBACK_BYTES - (self.at % WRITEBACK_BYTES as u64) as usize;
        let written = self.file.write(&bytes[..bytes.len().min(room)])?;
        self.at += written as u64;
        if written == room {
            self.file.start_writeback(self.at - WRITEBACK_BYTES as u64);
            if self.at.is_multiple_of(SYNC_INTERVAL_BYTES as u64) {
                self.file.sync()?;
            }
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A disk that processes writes in order, one byte per unit of time. A log sync may arrive at any moment.
    #[derive(Default)]
    struct SimulatedDisk {
        /// The units of time needed to produce one byte of the file.
        slowness: usize,
        contents: Vec<u8>,
        /// The bytes after this offset are still buffered in the kernel.
        given: usize,
        /// The bytes that the disk has yet to write.
        queued: usize,
        longest_delay: usize,
    }

    impl SimulatedDisk {
        fn give(&mut self, upto: usize) {
            self.queued += upto - std::mem::replace(&mut self.given, upto);
            self.longest_delay = self.longest_delay.max(self.queued);
        }
    }

    impl Write for SimulatedDisk {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.queued = self.queued.saturating_sub(bytes.len() * self.slowness);
            self.contents.write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    impl Writeback for SimulatedDisk {
        fn start_writeback(&mut self, at: u64) {
            assert_eq!(at, self.given as u64);
            self.give(self.given + WRITEBACK_BYTES);
        }

        fn sync(&mut self) -> io::Result<()> {
            self.give(self.contents.len());
            self.queued = 0;
            Ok(())
        }
    }

    #[test]
    fn one_large_write_delays_no_sync_by_more_than_a_portion() {
        let large: Vec<u8> = (0..(8 << 20) + 7).map(|at: u32| at as u8).collect();
        // Even if the disk cannot keep up at all, the writer gets at most one sync interval ahead.
        for (slowness, most) in [(1, WRITEBACK_BYTES), (0, SYNC_INTERVAL_BYTES)] {
            let mut file = IncrementalSyncFile::new(SimulatedDisk {
                slowness,
                ..SimulatedDisk::default()
            });
            file.write_all(&large[..5]).unwrap();
            file.write_all(&large[5..]).unwrap();
            file.file.sync().unwrap();
            assert_eq!(file.file.longest_delay, most);
            assert!(file.file.contents == large);
        }
    }
}
