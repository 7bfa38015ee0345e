//! A short value that replaces the caller's own payloads in the response to a submit.

use bytes::Bytes;
use tonic::metadata::MetadataMap;

use crate::proto::v1alpha1::*;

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

    pub(super) fn replace_payloads(self, tasks: &mut [Task]) {
        for (task, submitted) in tasks.iter_mut().zip(self.submitted) {
            if submitted.len() >= MIN_REPLACED_BYTES && task.payload == submitted {
                task.payload = self.value.clone();
            }
        }
    }
}
