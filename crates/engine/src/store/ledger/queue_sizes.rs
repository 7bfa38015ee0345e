//! The bytes that each queue stores, by kind of data.
//!
//! These sums are not stored: opening a checkpoint reads all rows anyway, and each change updates them. A queue's
//! `max_bytes` depends on them, so a change to [`StoredBytes::of_task`] requires a new cluster version.

use super::cow_map::CowMap;
use crate::store::change::Change;
use crate::store::rows::{ExpiringKey, Footprint, Name, Record, Task, is_reply_queue};

/// The overhead of a task's row and index entries.
const TASK_BYTES: u64 = 300;
/// The overhead of a step or message.
const ROW_BYTES: u64 = 200;

/// Approximate sizes by kind of data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoredBytes {
    /// Live tasks that are not dead, with their payloads.
    pub tasks: u64,
    /// Dead tasks, with their payloads.
    pub dead_tasks: u64,
    /// The steps and signals of both.
    pub steps: u64,
    /// Their unread messages.
    pub messages: u64,
    /// Archived tasks.
    pub archive: u64,
    /// The payloads and steps of archived tasks.
    pub kept_payloads: u64,
}

impl StoredBytes {
    /// The size of a live task. The keys of steps and messages name no queue, so they count through their task's totals.
    pub fn of_task(task: &Task) -> Self {
        let own = TASK_BYTES + task.variable_bytes() as u64;
        let (tasks, dead_tasks) = if task.is_dead() { (0, own) } else { (own, 0) };
        let steps = task.extras.steps.as_ref();
        let inbox = task.extras.step_state.as_ref().map(|state| &state.inbox);
        Self {
            tasks,
            dead_tasks,
            steps: steps.map_or(0, |steps| steps.bytes + ROW_BYTES * u64::from(steps.names)),
            messages: inbox.map_or(0, |inbox| {
                inbox.bytes + ROW_BYTES * u64::from(inbox.count())
            }),
            ..Self::default()
        }
    }

    /// The part that `max_bytes` limits.
    pub fn live(self) -> u64 {
        self.tasks + self.dead_tasks + self.steps + self.messages
    }

    /// The sum of all kinds.
    pub fn total(self) -> u64 {
        self.live() + self.archive + self.kept_payloads
    }

    /// The sizes under the names that clients see.
    pub fn by_kind(self) -> [(&'static str, u64); 6] {
        [
            ("tasks", self.tasks),
            ("dead_tasks", self.dead_tasks),
            ("steps", self.steps),
            ("messages", self.messages),
            ("archive", self.archive),
            ("kept_payloads", self.kept_payloads),
        ]
    }

    /// Adds other sizes.
    pub fn increase(&mut self, more: Self) {
        *self = self.combine(more, u64::saturating_add);
    }

    fn combine(self, other: Self, operation: impl Fn(u64, u64) -> u64) -> Self {
        Self {
            tasks: operation(self.tasks, other.tasks),
            dead_tasks: operation(self.dead_tasks, other.dead_tasks),
            steps: operation(self.steps, other.steps),
            messages: operation(self.messages, other.messages),
            archive: operation(self.archive, other.archive),
            kept_payloads: operation(self.kept_payloads, other.kept_payloads),
        }
    }
}

/// The sizes of all queues that store data. Copies are cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueSizes(CowMap<StoredBytes>);

/// The sum over some queues, and the largest of them.
#[derive(Debug, Default)]
pub struct SizeSummary {
    /// The sum.
    pub total: StoredBytes,
    /// Largest first.
    pub largest: Vec<(Name, StoredBytes)>,
}

impl QueueSizes {
    /// The sizes of one queue.
    pub fn get(&self, queue: &str) -> StoredBytes {
        self.0
            .get(queue)
            .map(|(_, bytes)| *bytes)
            .unwrap_or_default()
    }

    /// A copy with only one queue.
    #[must_use]
    pub fn only(&self, queue: &Name) -> Self {
        let mut only = Self::default();
        only.add(queue, self.get(queue));
        only
    }

    /// Sums the selected queues, and finds the `limit` largest that are not reply queues.
    pub fn summarize(&self, limit: usize, is_selected: impl Fn(&Name) -> bool) -> SizeSummary {
        let SizeSummary {
            mut total,
            mut largest,
        } = SizeSummary::default();
        for (queue, bytes) in self.0.iter().filter(|(queue, _)| is_selected(queue)) {
            total.increase(*bytes);
            let rank = largest.partition_point(|(_, other)| other.total() >= bytes.total());
            if rank < limit && !is_reply_queue(queue) {
                largest.insert(rank, (queue.clone(), *bytes));
                largest.truncate(limit);
            }
        }
        SizeSummary { total, largest }
    }

    /// Counts a row of a checkpoint or snapshot.
    pub fn add_row(&mut self, record: &Record) {
        match record {
            Record::Live(task) => self.add(&task.queue, StoredBytes::of_task(task)),
            Record::Bucket(key, bucket) => self.add_archived(&key.queue, bucket.disk_bytes()),
            Record::Expiring(key, row) if ExpiringKey::is_kept(key) => {
                self.add_expiring(key, row.footprint(key))
            }
            _ => {}
        }
    }

    /// Counts a change. Archived tasks count only once their log entry has ended, with their bucket.
    pub(super) fn apply(&mut self, change: &Change) {
        match change {
            Change::Remember { key, footprint, .. } => self.add_expiring(key, *footprint),
            Change::Forget { expiry, footprint } => {
                if let Some((queue, bytes)) = kept_row(&expiry.key, *footprint) {
                    self.subtract(queue, bytes);
                }
            }
            Change::PurgeArchive { key, bucket } => {
                self.subtract(&key.queue, archived(bucket.disk_bytes()))
            }
            _ => {
                let (before, after) = change.live_rows();
                let [before, after] = [before, after]
                    .map(|task| task.map(|task| (&task.queue, StoredBytes::of_task(task))));
                if before == after {
                    return;
                }
                if let Some((queue, bytes)) = after {
                    self.add(queue, bytes);
                }
                if let Some((queue, bytes)) = before {
                    self.subtract(queue, bytes);
                }
            }
        }
    }

    pub(super) fn add_archived(&mut self, queue: &Name, bytes: u64) {
        self.add(queue, archived(bytes));
    }

    fn add_expiring(&mut self, key: &str, footprint: Footprint) {
        if let Some((queue, bytes)) = kept_row(key, footprint) {
            self.add(&queue.into(), bytes);
        }
    }

    fn add(&mut self, queue: &Name, more: StoredBytes) {
        if more.total() > 0 {
            self.0.get_or_default(queue).increase(more);
        }
    }

    fn subtract(&mut self, queue: &str, less: StoredBytes) {
        if let Some(bytes) = self.0.get_mut(queue) {
            *bytes = bytes.combine(less, u64::saturating_sub);
            if bytes.total() == 0 {
                self.0.remove(queue);
            }
        }
    }
}

fn archived(archive: u64) -> StoredBytes {
    StoredBytes {
        archive,
        ..StoredBytes::default()
    }
}

/// The queue and size of an expiring row, if it is a kept payload or step.
fn kept_row(key: &str, footprint: Footprint) -> Option<(&str, StoredBytes)> {
    let ExpiringKey::Kept(queue, _) =
        ExpiringKey::is_kept(key).then(|| ExpiringKey::parse(key))??
    else {
        return None;
    };
    let bytes = StoredBytes {
        kept_payloads: footprint.disk_bytes(),
        ..StoredBytes::default()
    };
    Some((queue, bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_ranks_and_sums_only_the_selected_queues() {
        let mut sizes = QueueSizes::default();
        for (queue, bytes) in [("a", 1), ("b", 30), ("hidden", 99), ("y", 2), ("z", 40)] {
            sizes.add_archived(&queue.into(), bytes);
        }
        let summary = sizes.summarize(2, |queue| **queue != *"hidden");
        assert_eq!(summary.total, archived(73));
        assert_eq!(
            summary.largest,
            [("z".into(), archived(40)), ("b".into(), archived(30))]
        );
    }
}
