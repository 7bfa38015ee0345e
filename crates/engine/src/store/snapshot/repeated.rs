//! Many stored responses can return the same payload. From cluster version 7, a backup has it only in the first of them,
//! and the others are stubs. Writers and readers track those payloads alike, so this is part of the format.

use std::collections::BTreeMap;

use uuid::Uuid;

use crate::store::blobs::stub::Stub;
use crate::store::rows::{BlobRef, Table};

/// Further payloads are repeated in full.
const MAX_PAYLOADS: usize = 100_000;

/// The payloads that a file's expiring rows have contained so far.
#[derive(Debug, Default)]
pub struct RepeatedPayloads(BTreeMap<(Uuid, u128), BlobRef>);

impl RepeatedPayloads {
    /// Records the payloads of a row that contains them.
    pub fn add(&mut self, table: Table, stub: &Stub) {
        for id in stub.ids(table, &[]).filter(|_| table == Table::Expiring) {
            if let Some(task) = id.task.filter(|_| self.0.len() < MAX_PAYLOADS) {
                self.0.insert((task, id.blob.checksum), id.blob);
            }
        }
    }

    /// The stub with the recorded locations, if earlier rows have contained all of its blobs.
    pub fn resolve(&self, table: Table, stub: &Stub) -> Option<Stub> {
        let mut resolved = (table == Table::Expiring).then(|| stub.clone())?;
        for (id, (_, blob)) in stub.ids(table, &[]).zip(&mut resolved.parts) {
            *blob = *self.0.get(&(id.task?, id.blob.checksum))?;
        }
        Some(resolved)
    }
}
