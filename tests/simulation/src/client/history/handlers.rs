//! The handlers of tasks with one attempt: each starts at most once, dies only after a start, and runs alone under its key.

use std::collections::{BTreeMap, BTreeSet};

use corndogs_protocol::proto::v1alpha1::{ListedTask, Task};

use super::{now_ms, report_violation};

pub const QUEUE: &str = "handled";
/// Longer than a stream waits for a receipt.
pub const LEASE_S: i64 = 5;

#[derive(Default)]
pub struct HandlerHistory {
    /// The attempts whose start may have been committed.
    pub requested: BTreeSet<(String, i64)>,
    started: BTreeSet<String>,
    /// By task: its key, and the earliest time at which its lease or hold expires.
    running: BTreeMap<String, (String, u64)>,
}

impl HandlerHistory {
    pub fn record_start(&mut self, task: &Task, asked_ms: u64) {
        if !self.started.insert(task.uuid.clone()) {
            report_violation(format!("{} has one attempt, but started twice", task.uuid));
        }
        let own_until_ms = asked_ms + LEASE_S as u64 * 1000;
        for (other, (key, until_ms)) in &self.running {
            if *key == task.unique_key && now_ms() + 2 < own_until_ms.min(*until_ms) {
                report_violation(format!(
                    "{} started while {other} ran under its unique key",
                    task.uuid
                ));
            }
        }
        self.running
            .insert(task.uuid.clone(), (task.unique_key.clone(), own_until_ms));
    }

    pub fn record_end(&mut self, task: &Task) {
        self.running.remove(&task.uuid);
    }

    pub fn check(&self, tasks: &[ListedTask]) {
        for task in tasks.iter().filter_map(|listed| listed.task.as_ref()) {
            let has_failed = task.queue == QUEUE && task.failed_attempts > 0;
            if has_failed && !self.requested.contains(&(task.uuid.clone(), task.attempt)) {
                report_violation(format!("{} used its attempt without a start", task.uuid));
            }
        }
    }
}
