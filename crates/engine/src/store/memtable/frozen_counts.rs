//! The counts of one checkpoint.

use crate::store::checkpoint::database::Checkpoint;
use crate::store::checkpoint::frozen::FrozenTable;
use crate::store::checkpoint::raw_rows::Sink;
use crate::store::error::Result;
use crate::store::ledger::counts::Counts;
use crate::store::rows::key::RowKey;
use crate::store::rows::{CountKey, Table, TableSchema, schema};

/// The counts at the last freeze and at this one.
#[derive(Debug)]
pub struct FrozenCounts {
    /// The counts in the checkpoint.
    pub before: Counts,
    /// The counts that the checkpoint will have.
    pub now: Counts,
}

impl FrozenTable for FrozenCounts {
    fn write(&self, sink: &mut dyn Sink, _: &Checkpoint) -> Result<()> {
        for lane in self.now.changed_since(&self.before) {
            let count = self.now.row(CountKey::parse(&lane));
            let value = (count.live > 0).then(|| schema::Counts::encode(&count));
            let value = value.transpose()?;
            sink.push(Table::Counts, &lane.to_bytes(), value.as_deref())?;
        }
        Ok(())
    }
}
