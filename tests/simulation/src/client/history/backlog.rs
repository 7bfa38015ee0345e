//! The tasks of the workers with automatic prefetch. A `FinishAttempt` has its effects once if it ended its attempt, and otherwise none.

use std::collections::BTreeMap;

use corndogs_protocol::proto::v1alpha1::{ListedTask, SubmitTaskRequest, Task};

use super::{ClientHistory, NAME_KEY, now_ms, report_violation, with_history};
use crate::payload;
use crate::world::with_world;

pub const QUEUE: &str = "backlog";
const SUBMITTED_KEY: &str = "submitted_ms";
const BURST_INTERVAL_MS: u64 = 4000;

#[derive(Default)]
pub struct BacklogHistory {
    /// By the name of their task and their record entry.
    pub effects: BTreeMap<String, Effect>,
    next_burst_ms: u64,
}

#[derive(Debug)]
pub struct Effect {
    pub uuid: String,
    pub attempt: i64,
    pub ending: Ending,
    /// `None` if the outcome is unknown.
    pub is_finished: Option<bool>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Ending {
    Complete,
    Retry,
    Cancel,
}

impl BacklogHistory {
    /// Returns whether a burst is due, which the caller must then submit.
    pub fn begin_burst(&mut self) -> bool {
        let is_due = now_ms() >= self.next_burst_ms;
        if is_due {
            self.next_burst_ms = now_ms() + BURST_INTERVAL_MS;
        }
        is_due
    }
}

/// Records that a task may be submitted, and returns its request.
pub fn new_task(name: String) -> SubmitTaskRequest {
    with_history(|told| told.names.insert(name.clone(), false));
    let submitted = (SUBMITTED_KEY.to_owned(), now_ms().to_string());
    SubmitTaskRequest {
        queue: QUEUE.into(),
        payload: payload::expand(&name).into(),
        metadata: [(NAME_KEY.to_owned(), name), submitted].into(),
        ..Default::default()
    }
}

/// The earliest time at which a task can have been claimed.
pub fn submitted_ms(task: &Task) -> u64 {
    let text = task.metadata.get(SUBMITTED_KEY);
    text.and_then(|text| text.parse().ok()).unwrap_or(0)
}

impl ClientHistory {
    /// Compares the responses with the final tasks and the record's entries.
    pub fn check_effects(&self, tasks: &[ListedTask], entries: &[String]) {
        let effects = &self.backlog.effects;
        let tasks = tasks.iter().filter_map(|listed| listed.task.as_ref());
        let tasks: Vec<_> = tasks.filter(|task| task.queue == QUEUE).collect();
        for name in entries {
            with_world(|world| world.record_event("effect applied", name));
            if !effects.contains_key(name) {
                report_violation(format!("the effect {name} was never requested"));
            }
        }
        for (name, effect) in effects {
            let written = entries.iter().filter(|entry| *entry == name).count();
            let submitted = tasks
                .iter()
                .filter(|task| task.metadata.get(NAME_KEY) == Some(name))
                .count();
            let expected = usize::from(effect.is_finished.unwrap_or(written > 0));
            if (written, submitted) != (expected, expected) {
                report_violation(format!(
                    "{name} has {written} entries and {submitted} tasks after {effect:?}"
                ));
            }
        }
        for task in tasks {
            self.check_endings(task, entries);
        }
    }

    /// An attempt sends one outcome, and only the last one that was allowed to start can archive the task.
    fn check_endings(&self, task: &Task, entries: &[String]) {
        let uuid = &task.uuid;
        let mut leases = self
            .leases
            .range((uuid.clone(), 0)..(uuid.clone(), i64::MAX));
        let last_started = leases.next_back().map(|((_, attempt), _)| *attempt);
        let mut retries = 0;
        for (name, effect) in self
            .backlog
            .effects
            .iter()
            .filter(|(_, one)| one.uuid == *uuid)
        {
            let is_applied = entries.contains(name);
            let state = match effect.ending {
                Ending::Complete => "completed",
                Ending::Cancel => "canceled",
                Ending::Retry => {
                    retries += i64::from(is_applied);
                    continue;
                }
            };
            if is_applied != (task.current_state == state && last_started == Some(effect.attempt)) {
                report_violation(format!(
                    "{effect:?} (applied: {is_applied}) does not match the state {} after attempt {last_started:?}",
                    task.current_state
                ));
            }
        }
        if retries != task.requested_retries {
            report_violation(format!(
                "{uuid} was retried {} times, with {retries} effects",
                task.requested_retries
            ));
        }
    }
}
