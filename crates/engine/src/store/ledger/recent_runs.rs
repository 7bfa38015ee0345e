//! The newest runs in the order of their start. Their records are stored by name, so a page would otherwise read all.
//!
//! Each node derives this index from the records, and no command depends on it.

use std::collections::BTreeMap;

use prost::Message;
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_128;

use crate::proto::durable::Run;
use crate::store::rows::{ExpiringKey, Name};

/// The maximum number of indexed runs, each of which takes about 100 bytes and its name.
const CAPACITY: usize = if cfg!(test) { 500 } else { 100_000 };

/// A run's start time, and the hash of its name.
pub type RunPosition = (u64, Uuid);

/// The position of the run whose record has this row key and value; `None` for the key of any other row.
pub fn run_position(key: &str, value: &[u8]) -> Option<RunPosition> {
    let run = run_of(key)?;
    // A corrupt record is reported when it is read.
    let first_ns = Run::decode(value).map_or(0, |record| record.first_ns);
    let id = Uuid::from_u128(xxh3_128(run.as_bytes()));
    Some((u64::try_from(first_ns).unwrap_or(0), id))
}

/// The run whose overall record has this row key.
pub fn run_of(key: &str) -> Option<&str> {
    match ExpiringKey::parse_run(key)? {
        ExpiringKey::Run(run) => Some(run),
        _ => None,
    }
}

/// The row keys of the newest runs.
#[derive(Debug, Default)]
pub struct RecentRuns {
    keys: BTreeMap<RunPosition, Name>,
    /// The number of runs that are left out.
    omitted: u64,
    /// While there are such runs: those after this position are all indexed, and no others.
    floor: RunPosition,
}

impl RecentRuns {
    /// Whether all runs are indexed.
    pub fn is_complete(&self) -> bool {
        self.omitted == 0
    }

    /// The newest indexed run before a position, or the newest of all, with its row key.
    pub fn last_before(&self, before: Option<RunPosition>) -> Option<(RunPosition, &Name)> {
        let last = match before {
            Some(before) => self.keys.range(..before).next_back(),
            None => self.keys.last_key_value(),
        };
        last.map(|(position, key)| (*position, key))
    }

    /// Adds an expiring row, if it is a run's record.
    pub fn insert(&mut self, key: &Name, value: &[u8]) {
        let Some(position) = run_position(key, value) else {
            return;
        };
        if !self.is_complete() && position <= self.floor {
            self.omitted += 1;
            return;
        }
        self.keys.insert(position, key.clone());
        if self.keys.len() > CAPACITY
            && let Some((oldest, _)) = self.keys.pop_first()
        {
            self.floor = oldest;
            self.omitted += 1;
        }
    }

    /// Removes a run's record. Its value is `None` if it has been lost.
    pub fn remove(&mut self, key: &Name, value: Option<&[u8]>) {
        let position = match value {
            Some(value) => run_position(key, value),
            None => self.keys.iter().find(|it| it.1 == key).map(|it| *it.0),
        };
        if position.and_then(|at| self.keys.remove(&at)).is_none() {
            self.omitted = self.omitted.saturating_sub(1);
        }
    }
}
