//! A short value that replaces the caller's own payloads in the response to a submit.

use std::sync::Arc;

use bytes::Bytes;
use tonic::metadata::MetadataMap;

use crate::proto::v1alpha1::SubmitTaskRequest;
use crate::queue::{Outcome, TaskRow};
use crate::store::rows::HashedBytes;

const PLACEHOLDER_HEADER: &str = "corndogs-payload-placeholder";
const MIN_REPLACED_BYTES: usize = 1 << 10;

/// The value that the caller wants in place of its own payloads. No fixed value would do, not even an empty one,
/// because an existing task may have any payload.
#[derive(Default)]
pub(super) struct Placeholder {
    value: Bytes,
    /// Empty unless the caller sent a value.
    submitted: Vec<Bytes>,
}

impl Placeholder {
    pub(super) fn new(metadata: &MetadataMap, submits: &[SubmitTaskRequest]) -> Self {
        match metadata.get(PLACEHOLDER_HEADER) {
            // A longer value could enlarge the response.
            Some(value) if value.as_bytes().len() < MIN_REPLACED_BYTES => Self {
                value: Bytes::copy_from_slice(value.as_bytes()),
                submitted: submits.iter().map(|one| one.payload.clone()).collect(),
            },
            _ => Self::default(),
        }
    }

    /// Compares checksums, so that no stored payload is loaded.
    pub(super) fn replace_payloads(self, outcome: &mut Outcome) {
        let rows: &mut [TaskRow] = match outcome {
            Outcome::Task(row) => row.as_mut_slice(),
            Outcome::Held(row) => std::slice::from_mut(row),
            Outcome::Tasks(rows) => rows.as_mut_slice(),
            _ => return,
        };
        for (row, submitted) in rows.iter_mut().zip(self.submitted) {
            if let TaskRow::Live(task) = row
                && submitted.len() >= MIN_REPLACED_BYTES
                && task.payload == HashedBytes::from(submitted)
            {
                Arc::make_mut(task).payload = self.value.clone().into();
            }
        }
    }
}
