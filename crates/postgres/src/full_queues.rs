//! The queues, and the groups of fair queues, that currently accept no more tasks.

use std::collections::BTreeMap;
use std::time::Duration;

use corndogs_protocol::proto::v1alpha1::SubmitTaskRequest;
use serde::Serialize;

/// Each row is compared with every full group. Beyond this many, their whole queue waits.
const MAX_GROUPS: usize = 100;

/// The tasks of a queue that have this metadata.
#[derive(Serialize, PartialEq, Eq, PartialOrd, Ord)]
struct Group {
    queue: String,
    metadata: BTreeMap<String, String>,
}

/// Each entry has the time of its next retry, by the monotonic clock.
#[derive(Default)]
pub struct FullQueues {
    queues: BTreeMap<String, Duration>,
    groups: BTreeMap<Group, Duration>,
}

impl FullQueues {
    /// Records a task's rejection. Its message names the value of a full group, but not the metadata key.
    pub fn insert(&mut self, task: &SubmitTaskRequest, message: &str, until: Duration) {
        let named = task
            .metadata
            .iter()
            .filter(|(_, value)| message.contains(&format!("group {value:?} of queue")));
        let metadata: BTreeMap<_, _> = named
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect();
        let queue = task.queue.clone();
        match metadata.is_empty() || self.groups.len() >= MAX_GROUPS {
            true => self.queues.insert(queue, until),
            false => self.groups.insert(Group { queue, metadata }, until),
        };
    }

    pub fn blocks(&self, task: &SubmitTaskRequest) -> bool {
        let is_member = |group: &Group| {
            group.queue == task.queue
                && group
                    .metadata
                    .iter()
                    .all(|(key, value)| task.metadata.get(key) == Some(value))
        };
        self.queues.contains_key(&task.queue) || self.groups.keys().any(is_member)
    }

    pub fn queues(&self) -> Vec<&str> {
        self.queues.keys().map(String::as_str).collect()
    }

    /// For each full group, the JSON that its rows contain.
    pub fn group_patterns(&self) -> Vec<String> {
        self.groups.keys().flat_map(serde_json::to_string).collect()
    }

    pub fn next_retry_at(&self) -> Option<Duration> {
        self.queues
            .values()
            .chain(self.groups.values())
            .min()
            .copied()
    }

    /// Allows the retries that are due. Call it only when the oldest rows are read next; otherwise newer rows would
    /// overtake them.
    pub fn expire(&mut self, now: Duration) {
        self.queues.retain(|_, until| *until > now);
        self.groups.retain(|_, until| *until > now);
    }
}
