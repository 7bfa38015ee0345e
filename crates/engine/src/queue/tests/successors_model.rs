//! A naive model of what completions submit, and of failures that end a task.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::bytes_of;
use super::model::{Entry, Model};
use super::model_types::{ModelResponse, Row};
use crate::proto::durable::{Complete, Submit};

impl Model {
    /// All tasks that a completion submits, in order.
    pub fn submits_of(&self, complete: &Complete) -> Vec<Submit> {
        let further = complete.further_tasks.iter();
        further.chain(&complete.next_task).cloned().collect()
    }

    /// Submits all tasks, and returns the last one and whether it is new. After a rejection, some may remain submitted.
    pub fn submit_all(
        &mut self,
        submits: &[Submit],
        run: &str,
    ) -> Result<Option<(Row, bool)>, ModelResponse> {
        let mut last = None;
        let mut answered: BTreeMap<Uuid, Uuid> = BTreeMap::new();
        for submit in submits {
            let mut submit = submit.clone();
            for part in &mut submit.after {
                if let Some(other) = answered.get(&Uuid::from_slice(part).unwrap()) {
                    *part = bytes_of(*other);
                }
            }
            let submitted = self.submitted;
            match self.submit_after(&submit, run) {
                ModelResponse::Task(Some(row)) => {
                    let given = Uuid::from_slice(&submit.uuid).unwrap();
                    if given != row.uuid {
                        answered.insert(given, row.uuid);
                    }
                    last = Some((row, self.submitted > submitted));
                }
                refused => return Err(refused),
            }
        }
        Ok(last)
    }

    /// Whether the submits would exceed a queue's limit even with no other waiting task. Modifies the model.
    pub fn never_fits(&mut self, submits: &[Submit], before: &[Entry]) -> Option<ModelResponse> {
        self.tasks = before.to_vec();
        let limits = self.limits.clone();
        self.limits
            .values_mut()
            .for_each(|limits| limits.waiting = 0);
        let all = self.submit_all(submits, "");
        self.limits = limits;
        all.ok()?;
        let new = &self.tasks[before.len()..];
        self.limits.iter().find_map(|(queue, limits)| {
            let waits = |entry: &&Entry| entry.row.queue == *queue && self.takes_room(&entry.row);
            let tasks = new.iter().filter(waits).count() as u64;
            let never = limits.waiting > 0 && tasks > limits.waiting;
            never.then(|| ModelResponse::NeverFits(queue.clone(), tasks, limits.waiting))
        })
    }

    /// Cancels a task that failed while a newer one is queued behind it.
    pub fn end_outdated(&mut self, at: usize, before: &Row, failed: &str) {
        let stands_behind =
            |entry: &&Entry| entry.archived.is_none() && entry.row.behind == Some(before.uuid);
        let newer = self.tasks.iter().find(stands_behind);
        let newer = newer.map(|entry| entry.row.uuid);
        let Some(newer) = newer.filter(|_| before.is_held()) else {
            return;
        };
        if self.version >= 4 {
            let why = format!("outdated: the newer task {newer} has its unique key; {failed}");
            self.tasks[at].row.error = why.trim_end_matches("; ").to_owned();
            self.archive(at, "canceled");
        }
    }
}
