//! Slowly reads the whole checkpoint, and compares its rows with the state hash.
//!
//! The state hash is updated only with changes, so it doesn't notice a row that rots on disk. Reading the rows finds errors in
//! sled's checksums; adding up their hashes finds missing and altered rows. As for a snapshot, all rows are of one moment.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::clock;
use crate::store::checkpoint::scan::parse;
use crate::store::error::{Result, StoreError};
use crate::store::handle::{OpenStore, Store};
use crate::store::snapshot::check::Sum;

/// How many times as long a pause is as the work before it.
const REST_TIMES: u32 = 19;
/// The longest pause: closing the store waits no longer.
const LONGEST_REST: Duration = Duration::from_millis(500);

/// The result of a pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scrubbed {
    /// All rows are as they were written.
    Sound {
        /// The number of rows.
        rows: u64,
        /// The log index of the state that was read.
        index: u64,
    },
    /// The pass was ended by a snapshot, which reads and compares the same rows, or because the store closes.
    GaveWay,
}

/// Reads through a store in the background. The store may be closed meanwhile.
#[derive(Clone, Debug)]
pub struct Scrubber(Arc<OpenStore>);

impl Store {
    /// A scrubber for this store.
    pub fn scrubber(&self) -> Scrubber {
        Scrubber(self.inner.clone())
    }
}

impl Scrubber {
    /// Reads and compares everything, working a twentieth of the time. Blocks for as long as that takes.
    ///
    /// # Errors
    /// If something can't be read or is damaged. Damage is noted for the next start.
    pub fn run(&self) -> Result<Scrubbed> {
        let Some(_one) = self.0.snapshots.try_lock() else {
            return Ok(Scrubbed::GaveWay);
        };
        let (disk, header) = self.0.begin_scan()?;
        let mut sum = Sum::default();
        let read = (|| {
            loop {
                let began = clock::monotonic();
                let Some(scanned) = disk.next_rows()? else {
                    let whole = sum.check(header.state_hash);
                    whole.map_err(|why| StoreError::damaged("checkpoint", why))?;
                    return Ok(Scrubbed::Sound {
                        rows: sum.rows,
                        index: header.position.index,
                    });
                };
                parse(&scanned)?.iter().for_each(|record| sum.add(record));
                if self.gives_way() {
                    return Ok(Scrubbed::GaveWay);
                }
                if !disk.scan_keeps_much() {
                    let took = clock::monotonic().saturating_sub(began);
                    std::thread::sleep((took * REST_TIMES).min(LONGEST_REST));
                }
            }
        })();
        disk.end_scan();
        disk.noting_damage(read)
    }

    fn gives_way(&self) -> bool {
        self.0.snapshots_wanted.load(Ordering::Relaxed) > 0 || self.0.signal.borrow().stop
    }
}
