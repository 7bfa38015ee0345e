//! Asks the server not to send large payloads back in its response to a submit.

use bytes::Bytes;
use tonic::metadata::{Ascii, MetadataValue};
use uuid::Uuid;

use crate::proto::{SubmitTaskRequest, Task};

/// The server returns smaller payloads in any case.
const MIN_REPLACED_BYTES: usize = 1 << 10;

/// A unique value that stands for the submitted payloads in the response.
#[derive(Default)]
pub struct Placeholder {
    value: Option<MetadataValue<Ascii>>,
    submitted: Vec<Bytes>,
}

impl Placeholder {
    pub fn new(submits: &[SubmitTaskRequest]) -> Self {
        let payloads = || submits.iter().map(|submit| &submit.payload);
        if payloads().all(|payload| payload.len() < MIN_REPLACED_BYTES) {
            return Self::default();
        }
        Self {
            value: Uuid::now_v7().to_string().parse().ok(),
            submitted: payloads().cloned().collect(),
        }
    }

    pub fn header(&self) -> Option<(&'static str, MetadataValue<Ascii>)> {
        Some(("corndogs-payload-placeholder", self.value.clone()?))
    }

    pub fn restore_payloads(self, tasks: &mut [Task]) {
        let Some(value) = self.value else { return };
        for (task, submitted) in tasks.iter_mut().zip(self.submitted) {
            if task.payload == value.as_bytes() {
                task.payload = submitted;
            }
        }
    }
}
