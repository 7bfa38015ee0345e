//! A cache of the rows that limits and fair scheduling keep for each key. Every evaluation of a group reads them, and a change of a limit
//! evaluates all groups: reading them from sled would take most of that time.

use std::cell::RefCell;
use std::collections::HashMap;

use foldhash::fast::RandomState;

use crate::store::error::Result;
use crate::store::rows::{ExpiringKey, ExpiringRow, Name};

/// The cache is cleared when its rows use this much memory.
const MAX_BYTES: usize = 64 << 20;
/// The memory that a cached row takes besides its key and value.
const ROW_BYTES: usize = 150;

/// Rows by key; none for keys that are known to have no row.
#[derive(Debug, Default)]
pub struct LimitRowCache(RefCell<Cached>);

#[derive(Debug, Default)]
struct Cached {
    /// Boxed, because most keys of a large backlog have no row.
    rows: HashMap<Name, Option<Box<ExpiringRow>>, RandomState>,
    bytes: usize,
}

impl LimitRowCache {
    /// The row of a key. `read` reads it from the table.
    pub fn get(
        &self,
        key: &str,
        read: impl FnOnce() -> Result<Option<ExpiringRow>>,
    ) -> Result<Option<ExpiringRow>> {
        if !ExpiringKey::is_limit_state(key) {
            return read();
        }
        let mut cached = self.0.borrow_mut();
        if let Some(row) = cached.rows.get(key) {
            return Ok(row.as_deref().cloned());
        }
        let row = read()?;
        if cached.bytes > MAX_BYTES {
            *cached = Cached::default();
        }
        cached.bytes += bytes_of(key, row.as_ref());
        cached.rows.insert(key.into(), row.clone().map(Box::new));
        Ok(row)
    }

    /// Removes a key whose row changes.
    pub fn invalidate(&mut self, key: &str) {
        let cached = self.0.get_mut();
        if ExpiringKey::is_limit_state(key)
            && let Some(row) = cached.rows.remove(key)
        {
            cached.bytes -= bytes_of(key, row.as_deref());
        }
    }
}

fn bytes_of(key: &str, row: Option<&ExpiringRow>) -> usize {
    ROW_BYTES + key.len() + row.map_or(0, |row| row.value.len())
}
