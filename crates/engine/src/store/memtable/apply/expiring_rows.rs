//! Inserts and deletes expiring rows.

use crate::store::error::{Result, StoreError};
use crate::store::ledger::recent_runs::run_of;
use crate::store::memtable::state::StoreState;
use crate::store::rows::{ExpiringRow, Expiry, Footprint, Name, RowSizes};
use crate::store::view::View;

impl StoreState {
    pub(super) fn insert_expiring(
        &mut self,
        key: &Name,
        row: &ExpiringRow,
        footprint: Footprint,
    ) -> Result<()> {
        let is_there = match self.tables.expiring.get_in_overlays(key) {
            Some(row) => row.is_some(),
            // The caller has checked this already; only debug builds check it again.
            None => cfg!(debug_assertions) && self.expiring_row(key)?.is_some(),
        };
        if is_there {
            return Err(corrupt_row(key, "already exists"));
        }
        self.loose_bytes += row.memory_bytes();
        self.sizes.insert(RowSizes::of_expiring(footprint));
        self.limit_rows.invalidate(key);
        self.tables.expiring.insert(key.clone(), row.clone());
        self.tables.expiries.insert(row.expiry(key), footprint);
        self.recent_runs.insert(key, &row.value);
        self.awaited.notify(key);
        Ok(())
    }

    /// Completes the index of runs at startup. A lost value must not prevent that.
    pub(in crate::store) fn index_large_runs(&mut self, keys: &[Name]) {
        for key in keys {
            let row = self.expiring_row(key).ok().flatten();
            let value = row.map(|row| row.value).unwrap_or_default();
            self.recent_runs.insert(key, &value);
        }
    }

    pub(super) fn remove_expiring(&mut self, expiry: &Expiry, footprint: &Footprint) -> Result<()> {
        let there = self.tables.expiries.get(expiry, self.disk()?)?;
        if there.as_ref() != Some(footprint) {
            return Err(corrupt_row(
                &expiry.key,
                "does not match the record to be deleted",
            ));
        }
        if cfg!(debug_assertions) && matches!(self.expiring_row(&expiry.key), Ok(None)) {
            return Err(corrupt_row(&expiry.key, "is missing"));
        }
        if run_of(&expiry.key).is_some() {
            let row = self.expiring_row(&expiry.key).ok().flatten();
            let value = row.as_ref().map(|row| &*row.value);
            self.recent_runs.remove(&expiry.key, value);
        }
        self.limit_rows.invalidate(&expiry.key);
        self.tables.expiries.remove(expiry);
        let recent = self.tables.expiring.remove(&expiry.key);
        let in_memory = recent.map_or(0, |row| row.memory_bytes());
        self.loose_bytes = self.loose_bytes.saturating_sub(in_memory);
        self.release_disk_space(RowSizes::of_expiring(*footprint));
        Ok(())
    }
}

fn corrupt_row(key: &str, detail: &str) -> StoreError {
    StoreError::corrupt(
        "idempotency records",
        format!("the record with key {key:?} {detail}"),
    )
}
