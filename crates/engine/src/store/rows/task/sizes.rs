//! A task's size in memory and on disk.

use super::Task;

/// The approximate size of a step in a task's row, apart from its name.
const STEP_BYTES: usize = 64;

impl Task {
    /// The bytes of fields that may be large: payload, metadata, unique key, group, last error and steps.
    pub fn variable_bytes(&self) -> usize {
        let extras = &self.extras;
        let metadata = extras.metadata.iter();
        let metadata: usize = metadata.map(|(key, value)| key.len() + value.len()).sum();
        let names = extras.unique_key.len() + extras.group.len() + extras.last_error.len();
        let trace = extras.error_details.as_ref();
        let trace = trace.map_or(0, |details| details.stack_trace.len());
        let timeline = extras.steps.iter().flat_map(|steps| &steps.timeline);
        let parents = extras.parents.iter().map(|parent| &parent.name);
        let others = extras.step_state.iter().flat_map(|state| {
            let topics = state.inbox.topics.keys().chain(state.receivers.keys());
            topics.chain(state.unread_signals.iter().flatten())
        });
        let steps = timeline.map(|step| &step.name).chain(parents).chain(others);
        let steps: usize = steps.map(|name| STEP_BYTES + name.len()).sum();
        self.payload.len() + names + metadata + trace + steps
    }

    /// The memory used in addition to the fixed fields, in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.variable_bytes() - self.payload.unloaded_len() + self.history.memory_bytes()
    }

    /// The approximate size on disk while the task is live, including its index entries.
    pub fn disk_bytes(&self) -> u64 {
        300 + self.variable_bytes() as u64
    }

    /// The approximate size of an archived task on disk.
    pub const ARCHIVED_DISK_BYTES: u64 = 250;

    /// The bytes by which this archived task exceeds that size, because of metadata, long names or a long history.
    pub fn extra_archived_bytes(&self) -> u64 {
        const FIXED_BYTES: usize = 150;
        const TRANSITION_BYTES: usize = 16;
        let names = self.queue.len() + self.worker.len() + self.extras.run.len();
        let history = TRANSITION_BYTES * self.history.retained() as usize;
        let bytes = FIXED_BYTES + names + history + self.variable_bytes();
        (bytes as u64).saturating_sub(Self::ARCHIVED_DISK_BYTES)
    }
}
