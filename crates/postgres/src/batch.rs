//! A batch of tasks: tracks the outcome of each, and selects the tasks for the next call.

use std::collections::BTreeSet;

use corndogs_protocol::proto::v1alpha1::SubmitTaskRequest;
use prost::Message;
use uuid::Uuid;

/// The outcome of submitting a row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RowOutcome {
    /// The row's task exists.
    Submitted,
    /// The row was rejected for this reason, and can't be submitted unchanged.
    Refused(String),
    /// The row's queue is full, or the row references a task that has not been submitted yet.
    Waits,
    /// The row was not attempted, because the time limit expired or an error occurred first.
    Untried,
}

pub struct Batch {
    pub tasks: Vec<SubmitTaskRequest>,
    /// The outcome of each task, in the same order.
    pub fates: Vec<RowOutcome>,
    /// The referenced uuids whose rows have not been submitted yet, in this batch or elsewhere.
    pub still_rows: BTreeSet<String>,
}

impl Batch {
    pub fn new(tasks: Vec<SubmitTaskRequest>) -> Self {
        Self {
            fates: vec![RowOutcome::Untried; tasks.len()],
            tasks,
            still_rows: BTreeSet::new(),
        }
    }

    /// The uuids of the parts and joins that the batch's tasks reference.
    pub fn referenced_uuids(&self) -> Vec<String> {
        self.tasks.iter().flat_map(task_references).collect()
    }

    /// Returns the indexes of up to `most` untried tasks for one call. Only a single task may exceed `max_bytes`. Tasks
    /// that it skips because they can't be submitted yet are marked as waiting.
    pub fn select_for_call(
        &mut self,
        most: usize,
        max_bytes: usize,
        is_full: impl Fn(&SubmitTaskRequest) -> bool,
    ) -> Vec<usize> {
        let (mut picked, mut uuids, mut bytes) = (Vec::new(), BTreeSet::new(), 0);
        for (at, (task, fate)) in self.tasks.iter().zip(&mut self.fates).enumerate() {
            if *fate != RowOutcome::Untried {
                continue;
            }
            let lacks = |uuid: String| self.still_rows.contains(&uuid) && !uuids.contains(&uuid);
            if is_full(task) || task_references(task).any(lacks) {
                *fate = RowOutcome::Waits;
                continue;
            }
            bytes += task.encoded_len();
            if (may_replace(task) || bytes > max_bytes) && !picked.is_empty() {
                break;
            }
            picked.push(at);
            uuids.insert(&task.uuid);
            if may_replace(task) || picked.len() >= most {
                break;
            }
        }
        picked
    }

    pub fn set_outcome(&mut self, picked: &[usize], fate: &RowOutcome) {
        for &at in picked {
            self.fates[at] = fate.clone();
            if *fate != RowOutcome::Waits {
                self.still_rows.remove(&self.tasks[at].uuid);
            }
        }
    }

    /// The uuids of the tasks with this outcome.
    pub fn uuids_with_outcome(&self, wanted: &RowOutcome) -> Vec<&str> {
        let found = self
            .tasks
            .iter()
            .zip(&self.fates)
            .filter(|(_, fate)| *fate == wanted);
        found.map(|(task, _)| &*task.uuid).collect()
    }

    /// The uuids of the rejected tasks, each with its reason.
    pub fn rejected(&self) -> Vec<(&str, &str)> {
        let all = self.tasks.iter().zip(&self.fates);
        all.filter_map(|(task, fate)| match fate {
            RowOutcome::Refused(why) => Some((&*task.uuid, &**why)),
            _ => None,
        })
        .collect()
    }
}

/// Whether submitting `task` may modify another task instead of creating one with its own uuid. Such a task is
/// submitted alone and with an idempotency key, because a retry could otherwise overwrite a newer payload.
pub fn may_replace(task: &SubmitTaskRequest) -> bool {
    task.unique_mode != 0
}

/// Normalizes a uuid to PostgreSQL's text format.
pub fn canonical_uuid(uuid: &str) -> Option<String> {
    Some(Uuid::try_parse(uuid).ok()?.to_string())
}

fn task_references(task: &SubmitTaskRequest) -> impl Iterator<Item = String> {
    let named = task.after.iter().chain(&task.before);
    named
        .filter_map(|uuid| canonical_uuid(uuid))
        .filter(|uuid| *uuid != task.uuid)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn task(number: u128, queue: &str, after: &[u128]) -> SubmitTaskRequest {
        let uuid = |number: &u128| Uuid::from_u128(*number).to_string();
        SubmitTaskRequest {
            uuid: uuid(&number),
            queue: queue.to_owned(),
            after: after.iter().map(uuid).collect(),
            ..SubmitTaskRequest::default()
        }
    }

    #[test]
    fn only_a_single_task_exceeds_the_size_limit() {
        let mut batch = Batch::new((0..4).map(|number| task(number, "a", &[])).collect());
        let bytes = batch.tasks[0].encoded_len();
        assert_eq!(batch.select_for_call(9, 3 * bytes - 1, |_| false), [0, 1]);
        assert_eq!(batch.select_for_call(9, 1, |_| false), [0]);
    }

    #[test]
    fn a_join_goes_with_its_part_or_waits_with_it() {
        let mut batch = Batch::new(vec![
            task(0, "a", &[]),
            task(1, "b", &[0]),
            task(2, "b", &[]),
        ]);
        batch.still_rows = batch.referenced_uuids().into_iter().collect();
        assert_eq!(batch.select_for_call(9, 1000, |_| false), [0, 1, 2]);
        assert_eq!(
            batch.select_for_call(9, 1000, |task| task.queue == "a"),
            [2]
        );
        assert_eq!(
            batch.fates,
            [RowOutcome::Waits, RowOutcome::Waits, RowOutcome::Untried]
        );
    }
}
