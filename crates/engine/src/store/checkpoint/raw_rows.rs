//! Rows as raw bytes, in the form that the checkpoint modules exchange.

use std::ops::Bound;

use crate::store::error::{Result, StoreError};
use crate::store::rows::{RowParts, Table};

/// A bound of keys.
pub type ByteBound<'a> = Bound<&'a [u8]>;
/// A row that was read.
pub type ByteRow = (sled::IVec, sled::IVec);
/// A key and its new value; `None` removes the key.
pub type ByteChange = (Vec<u8>, Option<Vec<u8>>);

/// Receives the changes of a checkpoint.
pub trait Sink {
    /// Accepts a change.
    fn push(&mut self, table: Table, key: &[u8], value: Option<&[u8]>) -> Result<()>;

    /// Accepts a row that has blobs.
    fn push_parts(&mut self, table: Table, _key: &[u8], _row: RowParts) -> Result<()> {
        Err(StoreError::Checkpoint(format!(
            "cannot store the blobs of {table:?} here"
        )))
    }

    /// Accepts changes that must be written together.
    fn push_batch(&mut self, table: Table, changes: &[ByteChange]) -> Result<()>;

    /// Call this regularly during long work between two changes. It may pause to throttle the work.
    fn throttle(&self) -> Result<()> {
        Ok(())
    }
}

/// The end of the keys with a lane's prefix. The prefix ends with a 0, which becomes a 1.
pub fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    if let Some(last) = end.last_mut() {
        *last = 1;
    }
    end
}
