//! The size limit of the response to a write, which is applied before any payload is loaded.
//!
//! The write has taken effect, so its response omits parts of the tasks instead of failing. Claims limit their size before
//! they commit, and reads return pages.

use prost::Message;
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::page_token::CLIENT_MAX_MESSAGE_BYTES;
use super::responses::{task_to_proto, task_without_payload};
use crate::api::wire::status::MAX_ERROR_BYTES;
use crate::proto::v1alpha1::Task;
use crate::queue::base::response_size::response_bytes;
use crate::queue::{Outcome, TaskRow};

/// Covers the tags, lengths and flags around a task, a warning or an error.
const ITEM_BYTES: usize = 24;

/// The bytes that a response has left for its tasks, in protobuf's encoding.
#[derive(Clone, Copy, Debug)]
pub struct ResponseBudget(usize);

impl Default for ResponseBudget {
    fn default() -> Self {
        Self(CLIENT_MAX_MESSAGE_BYTES)
    }
}

impl ResponseBudget {
    /// The budget of a call. A generated gRPC client rejects a response above its default limit. Every other caller has
    /// space for the tasks of the largest request, with the fields that the server adds.
    pub fn of_call(metadata: &MetadataMap, max_message: usize) -> Self {
        let begins = |name: &'static str, prefix: &[u8]| {
            let value = metadata.get(name);
            value.is_some_and(|value| value.as_bytes().starts_with(prefix))
        };
        match begins("content-type", b"application/grpc") && !begins("user-agent", b"corndogs") {
            true => Self::default(),
            false => Self(max_message + CLIENT_MAX_MESSAGE_BYTES),
        }
    }

    /// Sets space aside for a claimed task, which is always complete.
    pub fn less_task(self, task: Option<&Task>) -> Self {
        self.less(task.map_or(0, |task| task.encoded_len() + ITEM_BYTES))
    }

    /// Sets space aside for warnings.
    pub fn less_warnings<'a>(self, warnings: impl IntoIterator<Item = &'a String>) -> Self {
        let sizes = warnings.into_iter().map(|text| text.len() + ITEM_BYTES);
        self.less(sizes.sum())
    }

    /// Sets space aside for the errors of a batch's items.
    pub fn less_errors(self, count: usize) -> Self {
        self.less(count * (MAX_ERROR_BYTES + 2 * ITEM_BYTES))
    }

    fn less(self, bytes: usize) -> Self {
        Self(self.0.saturating_sub(bytes))
    }

    /// The most detail with which the tasks of these outcomes fit. The largest payloads are omitted first.
    pub fn detail(self, outcomes: &[Outcome]) -> Detail {
        let rows = || outcomes.iter().flat_map(returned_rows);
        let bounds = rows().map(|row| response_bytes(row) + ITEM_BYTES as u64);
        if bounds.sum::<u64>() <= self.0 as u64 {
            return Detail::COMPLETE;
        }
        let fields = rows().map(|row| task_without_payload(row).encoded_len() + ITEM_BYTES);
        let mut total: usize = fields.sum();
        if total > self.0 {
            return Detail::Identity;
        }
        let mut payloads: Vec<usize> = rows().map(|row| row.payload.len()).collect();
        payloads.sort_unstable();
        for bytes in payloads {
            total += bytes;
            if total > self.0 {
                return Detail::PayloadsUpTo(bytes - 1);
            }
        }
        Detail::COMPLETE
    }
}

fn returned_rows(outcome: &Outcome) -> impl Iterator<Item = &TaskRow> {
    let (first, second, completions): (&[TaskRow], &[TaskRow], &[_]) = match outcome {
        Outcome::Task(task) => (task.as_slice(), &[], &[]),
        Outcome::Held(task) => (std::slice::from_ref(task), &[], &[]),
        Outcome::Tasks(tasks) => (tasks.as_slice(), &[], &[]),
        Outcome::Completed { task, next_task } => (task.as_slice(), next_task.as_slice(), &[]),
        Outcome::Completions(all) => (&[], &[], all.as_slice()),
        _ => (&[], &[], &[]),
    };
    let completed = completions.iter().flatten();
    let completed = completed.flat_map(|one| one.task.iter().chain(&one.next_task));
    first.iter().chain(second).chain(completed)
}

/// How much of each task a response contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    /// All fields, except for payloads of more bytes than this.
    PayloadsUpTo(usize),
    /// Only the fields with which a caller refers to the task.
    Identity,
}

impl Detail {
    /// Nothing is omitted.
    pub const COMPLETE: Self = Self::PayloadsUpTo(usize::MAX);
    /// Only the payloads are omitted.
    pub const NO_PAYLOADS: Self = Self::PayloadsUpTo(0);

    /// The size of the largest payload that is returned.
    pub fn max_payload(self) -> usize {
        match self {
            Self::PayloadsUpTo(bytes) => bytes,
            Self::Identity => 0,
        }
    }

    /// Converts a task.
    ///
    /// # Errors
    /// If its payload is returned, and is damaged.
    pub fn task(self, row: &TaskRow) -> Result<Task, Status> {
        let payload_omitted = row.payload.len() > self.max_payload();
        match self {
            Self::Identity => Ok(Task {
                uuid: row.uuid.to_string(),
                queue: row.queue.to_string(),
                current_state: row.current_state.to_string(),
                attempt: row.attempt,
                payload_omitted,
                ..Task::default()
            }),
            Self::PayloadsUpTo(_) if payload_omitted => Ok(Task {
                payload_omitted,
                ..task_without_payload(row)
            }),
            Self::PayloadsUpTo(_) => task_to_proto(row),
        }
    }

    /// As [`Self::task`], for an optional task.
    ///
    /// # Errors
    /// As that method.
    pub fn optional_task(self, row: Option<&TaskRow>) -> Result<Option<Task>, Status> {
        row.map(|row| self.task(row)).transpose()
    }
}
