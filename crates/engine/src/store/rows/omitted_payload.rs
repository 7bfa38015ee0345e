//! Rows that omit a large payload, because the row that they replace has the same one.
//!
//! A command that changes thousands of tasks, such as a join's submit, would otherwise keep all their payloads in
//! memory. Such a row has the same hash and disk size as the complete one. A view never returns it.

use std::sync::Arc;

use super::sizes::MIN_BLOB_BYTES;
use super::task::Task;
use crate::store::error::{Result, StoreError};

impl Task {
    /// Returns the row without its payload, if that is large.
    pub(crate) fn omit_payload(self: &Arc<Self>) -> Arc<Self> {
        if self.payload.len() < MIN_BLOB_BYTES {
            return self.clone();
        }
        Arc::new(Self {
            payload: self.payload.omitted(),
            ..Self::clone(self)
        })
    }

    /// Returns the complete row. If the payload is omitted, `replaced` must return an earlier row that has it.
    pub(crate) fn restore_payload(
        self: &Arc<Self>,
        replaced: impl FnOnce() -> Result<Option<Arc<Self>>>,
    ) -> Result<Arc<Self>> {
        if !self.payload.is_omitted() {
            return Ok(self.clone());
        }
        let missing = || {
            StoreError::corrupt(
                "tasks",
                format!("the payload of task {} is missing", self.uuid),
            )
        };
        let replaced = replaced()?.filter(|row| row.payload.omitted() == self.payload);
        Ok(Arc::new(Self {
            payload: replaced.ok_or_else(missing)?.payload.clone(),
            ..Self::clone(self)
        }))
    }
}
