//! Bounds work on many tasks by the size of their payloads and values.

use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use crate::store::View;
use crate::store::rows::{HashedBytes, Task};
use crate::version;

/// Changing this, or what a step charges, requires a new cluster version.
const STEP_BYTES: usize = 8 << 20;
/// A read drops each payload immediately, so this bounds only how long it holds the state's lock.
const READ_BYTES: usize = 32 << 20;

/// The payload bytes that a step or a read may still handle. Work stops once they are spent, so it handles at least one
/// task. A payload counts even if it is in memory already, because that differs between nodes.
#[derive(Debug)]
pub struct PayloadBudget {
    left: usize,
    last_task: Option<Uuid>,
}

impl PayloadBudget {
    pub(crate) const UNLIMITED: Self = Self::new(usize::MAX);

    const fn new(left: usize) -> Self {
        Self {
            left,
            last_task: None,
        }
    }

    pub(crate) fn for_step(view: &impl View) -> Self {
        if !view.has(version::PAYLOAD_BUDGETS) {
            return Self::UNLIMITED;
        }
        Self::new(STEP_BYTES)
    }

    /// The budget of a read for one acquisition of the state's lock.
    pub fn for_read() -> Self {
        Self::new(READ_BYTES)
    }

    /// Counts a task's payload. Consecutive reads of one task, such as a join for each of its parts, count once.
    pub fn charge(&mut self, task: &Task) {
        if !task.payload.is_empty() && self.last_task.replace(task.uuid) != Some(task.uuid) {
            self.charge_bytes(task.payload.len());
        }
    }

    /// Counts a scan of a task's steps.
    pub(crate) fn charge_steps(&mut self, task: &Task) {
        const ROW_BYTES: u64 = 1024;
        if let Some(steps) = &task.extras.steps {
            let bytes = steps.bytes + ROW_BYTES * u64::from(steps.names);
            self.charge_bytes(usize::try_from(bytes).unwrap_or(usize::MAX));
        }
    }

    pub(crate) fn charge_bytes(&mut self, bytes: usize) {
        self.left = self.left.saturating_sub(bytes);
    }

    /// Whether the work must stop.
    pub fn is_spent(&self) -> bool {
        self.left == 0
    }
}

/// Copies a command's payload for a row. The original is a slice that would keep its whole log entry in memory.
pub(crate) fn detach(payload: &[u8]) -> HashedBytes {
    Bytes::copy_from_slice(payload).into()
}

/// Returns a task without its payload.
pub fn strip(task: &Task) -> Arc<Task> {
    Arc::new(Task {
        payload: HashedBytes::default(),
        ..task.clone()
    })
}
