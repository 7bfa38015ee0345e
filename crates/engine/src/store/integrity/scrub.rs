//! Background scrubbing: slowly reads the whole checkpoint, and compares its rows with the state hash.
//!
//! The state hash is updated only by changes, so it does not detect bit rot on disk. Reading the rows triggers sled's
//! checksum verification, and summing their hashes finds missing and altered rows. As for a snapshot, all rows are read
//! as of one point in time.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::damage::read_blobs;
use crate::clock;
use crate::store::error::{Result, StoreError};
use crate::store::handle::{Store, StoreInner};
use crate::store::snapshot::check::RowChecksum;

/// A scrub pauses this many times as long as it works.
const THROTTLE_FACTOR: u32 = 19;
/// The longest pause, which bounds how long closing the store has to wait.
const MAX_SLEEP: Duration = Duration::from_millis(500);

/// The result of a pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScrubOutcome {
    /// All rows are as they were written.
    Sound {
        /// The number of rows.
        rows: u64,
        /// The log index of the state that was read.
        index: u64,
    },
    /// The pass was aborted, either for a snapshot, which reads and compares the same rows, or because the store is
    /// closing.
    GaveWay,
}

/// Scrubs a store in the background. The store may be closed meanwhile.
#[derive(Clone, Debug)]
pub struct Scrubber(Arc<StoreInner>);

impl Store {
    /// A scrubber for this store.
    pub fn scrubber(&self) -> Scrubber {
        Scrubber(self.inner.clone())
    }
}

impl Scrubber {
    /// Reads and verifies all rows, working a twentieth of the time. Blocks until it is done.
    ///
    /// # Errors
    /// If rows are unreadable or corrupt. Corruption is recorded for the next startup.
    pub fn run(&self) -> Result<ScrubOutcome> {
        self.scan_blobs()?;
        self.verify_rows()
    }

    /// Slowly reads all blobs, so that damaged ones are repaired. Snapshots don't read blobs, so this runs beside them.
    ///
    /// # Errors
    /// If their rows can't be read.
    pub fn scan_blobs(&self) -> Result<()> {
        let mut began = clock::monotonic();
        read_blobs(&self.0, &mut || {
            if clock::monotonic().saturating_sub(began) >= MAX_SLEEP / THROTTLE_FACTOR {
                pause_after(began);
                began = clock::monotonic();
            }
            true
        })
    }

    /// Like [`Self::scan_blobs`], at full speed and for a limited time.
    ///
    /// # Errors
    /// If their rows can't be read.
    pub fn scan_blobs_within(&self, limit: Duration) -> Result<()> {
        let began = clock::monotonic();
        read_blobs(&self.0, &mut || {
            clock::monotonic().saturating_sub(began) < limit
        })
    }

    fn verify_rows(&self) -> Result<ScrubOutcome> {
        let Some(_one) = self.0.snapshots.try_lock() else {
            return Ok(ScrubOutcome::GaveWay);
        };
        let (disk, header, _) = self.0.begin_scan()?;
        let mut sum = RowChecksum::default();
        let read = (|| {
            loop {
                let began = clock::monotonic();
                let Some((table, rows)) = disk.next_rows()? else {
                    let whole = sum.check(header.state_hash);
                    whole.map_err(|why| StoreError::corrupt("checkpoint", why))?;
                    return Ok(ScrubOutcome::Sound {
                        rows: sum.rows,
                        index: header.position.index,
                    });
                };
                for (key, stored) in &rows {
                    sum.add_stored(table, key, stored)?;
                }
                if self.should_yield() {
                    return Ok(ScrubOutcome::GaveWay);
                }
                if !disk.is_scan_buffer_full() {
                    pause_after(began);
                }
            }
        })();
        disk.end_scan();
        disk.track_corruption(read)
    }

    fn should_yield(&self) -> bool {
        self.0.snapshots_wanted.load(Ordering::Relaxed) > 0 || self.0.signal.borrow().stop
    }
}

fn pause_after(began: Duration) {
    let took = clock::monotonic().saturating_sub(began);
    std::thread::sleep((took * THROTTLE_FACTOR).min(MAX_SLEEP));
}
