//! The encoding of an outcome in an idempotency record.
//!
//! Large payloads are not copied into it. One that came with the request is omitted, because a
//! retry sends it again. Any other is shared with its task, and outlives the task if the record does.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use crate::proto::durable::{Complete, command::Kind};
use crate::queue::{Outcome, Rejection, TaskRow};
use crate::store::rows::encoding::{self, EXTENSION_MARKER};
use crate::store::rows::{ExpiringRow, HashedBytes, Task};
use crate::store::{StoreError, View};
use crate::version;

/// Smaller payloads are copied. This affects the state hash, so a change needs a new cluster version.
const MIN_SHARED_BYTES: usize = 1024;
const WHAT: &str = "an idempotency record";

/// For each task of an outcome, the position of its payload among those of the request followed by those of the record;
/// `None` if the task contains it.
type PayloadPositions = Vec<Option<usize>>;
type SharedPayloads = Vec<(Uuid, HashedBytes)>;

/// The large payloads of a command. Their order is part of the format.
pub(crate) fn request_payloads(kind: &Kind) -> Vec<Bytes> {
    fn large<'a>(payloads: impl IntoIterator<Item = &'a Bytes>) -> Vec<Bytes> {
        let is_large = |payload: &&Bytes| payload.len() >= MIN_SHARED_BYTES;
        payloads.into_iter().filter(is_large).cloned().collect()
    }
    fn of_next(complete: &Complete) -> impl Iterator<Item = &Bytes> {
        let tasks = complete.next_task.iter().chain(&complete.further_tasks);
        tasks.map(|task| &task.payload)
    }
    match kind {
        Kind::Submit(submit) => large([&submit.payload]),
        Kind::SubmitTasks(batch) => large(batch.tasks.iter().map(|task| &task.payload)),
        Kind::Update(update) => large([&update.payload]),
        Kind::Complete(complete) => large(of_next(complete)),
        Kind::CompleteTasks(batch) => large(batch.tasks.iter().flat_map(of_next)),
        _ => Vec::new(),
    }
}

/// Returns the value and the payloads of a record.
pub(super) fn encode(
    view: &impl View,
    outcome: &Outcome,
    request: &[Bytes],
) -> Result<(Bytes, SharedPayloads), StoreError> {
    let (mut outcome, mut shared) = (outcome.clone(), Vec::new());
    let shares_payloads = view.has(match outcome {
        Outcome::Suspension { .. } => version::VALUE_REPAIR,
        _ => version::SHARED_PAYLOADS,
    });
    if !shares_payloads {
        outcome.load_payloads()?;
    }
    let tasks = live_tasks(&mut outcome);
    let is_large = |task: &Task| task.payload.len() >= MIN_SHARED_BYTES;
    if !shares_payloads || !tasks.iter().any(|task| is_large(task)) {
        return Ok((encoding::encode(&outcome)?.into(), shared));
    }
    let fingerprint = |payload: &Bytes| HashedBytes::from(payload.clone()).fingerprint();
    let in_request: BTreeMap<_, usize> = request.iter().map(fingerprint).zip(0..).collect();
    let (mut in_record, is_distinct) = (
        BTreeMap::<_, usize>::new(),
        view.has(version::DISTINCT_PAYLOADS),
    );
    let mut take_payload = |task: &mut Task| {
        let payload = std::mem::take(&mut task.payload);
        let contents = payload.fingerprint();
        let known = in_request.get(&contents);
        if let Some(&position) = known.or(in_record.get(&(task.uuid, contents))) {
            return position;
        }
        let position = request.len() + shared.len();
        shared.push((task.uuid, payload));
        if is_distinct {
            in_record.insert((task.uuid, contents), position);
        }
        position
    };
    let positions: PayloadPositions = tasks
        .into_iter()
        .map(|task| is_large(task).then(|| take_payload(Arc::make_mut(task))))
        .collect();
    let value = encoding::encode(&(EXTENSION_MARKER, outcome, positions))?;
    Ok((value.into(), shared))
}

/// Returns the outcome that was encoded for the same request.
pub(crate) fn decode(row: &ExpiringRow, request: &[Bytes]) -> Result<Outcome, StoreError> {
    let [EXTENSION_MARKER, value @ ..] = &row.value[..] else {
        return encoding::decode(WHAT, &row.value);
    };
    let (mut outcome, positions): (Outcome, PayloadPositions) = encoding::decode(WHAT, value)?;
    let request = request.iter().cloned().map(HashedBytes::from);
    let shared = row.payloads.iter().map(|(_, payload)| payload.clone());
    let payloads: Vec<_> = request.chain(shared).collect();
    for (task, position) in live_tasks(&mut outcome).into_iter().zip(positions) {
        match position.map(|position| payloads.get(position)) {
            Some(Some(payload)) => Arc::make_mut(task).payload = payload.clone(),
            Some(None) => return Ok(Outcome::Refused(Rejection::KeyReused)),
            None => {}
        }
    }
    Ok(outcome)
}

impl Outcome {
    /// Loads the payloads of its tasks into memory, as far as they are readable.
    ///
    /// # Errors
    /// If any is not.
    pub fn load_payloads(&mut self) -> Result<(), StoreError> {
        self.load_payloads_up_to(usize::MAX)
    }

    /// Like [`Self::load_payloads`], but skips payloads of more than `max_bytes`.
    ///
    /// # Errors
    /// If any other payload is unreadable.
    pub fn load_payloads_up_to(&mut self, max_bytes: usize) -> Result<(), StoreError> {
        let mut result = Ok(());
        for task in live_tasks(self)
            .into_iter()
            .filter(|task| task.payload.blob().is_some() && task.payload.len() <= max_bytes)
        {
            result = result.and(Arc::make_mut(task).payload.keep_loaded());
        }
        result
    }
}

/// The tasks of an outcome that can have payloads.
fn live_tasks(outcome: &mut Outcome) -> Vec<&mut Arc<Task>> {
    fn live<'a>(rows: impl IntoIterator<Item = &'a mut TaskRow>) -> Vec<&'a mut Arc<Task>> {
        let tasks = rows.into_iter().filter_map(|row| match row {
            TaskRow::Live(task) => Some(task),
            TaskRow::Archived(_) => None,
        });
        tasks.collect()
    }
    match outcome {
        Outcome::Task(task)
        | Outcome::Completed {
            next_task: task, ..
        } => live(task),
        Outcome::Tasks(tasks) => live(tasks),
        Outcome::Held(task) | Outcome::Suspension { task, .. } => live([task]),
        Outcome::Completions(all) => {
            live(all.iter_mut().flatten().flat_map(|one| &mut one.next_task))
        }
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::{Change, MemoryStore, ViewMut};
    use crate::testing::task;

    #[test]
    fn record_has_the_payload_of_a_repeated_task_once() {
        let row = |seq, byte: u8| {
            let mut task = task(seq);
            task.payload = Bytes::from(vec![byte; MIN_SHARED_BYTES]).into();
            TaskRow::Live(Arc::new(task))
        };
        let rows = vec![row(1, 1), row(2, 1), row(1, 1), row(1, 2), row(2, 1)];
        let outcome = Outcome::Tasks(rows);
        for (version, shared) in [(10, 5), (version::NEWEST, 3)] {
            let mut store = MemoryStore::new();
            store.record(Change::RaiseVersion(version)).unwrap();
            let (value, payloads) = encode(&store, &outcome, &[]).unwrap();
            assert_eq!(payloads.len(), shared);
            let record = ExpiringRow {
                request_digest: 0,
                expires_ns: 0,
                value,
                payloads,
            };
            let mut decoded = decode(&record, &[]).unwrap();
            let tasks = live_tasks(&mut decoded).into_iter();
            let first_bytes = tasks.map(|task| task.payload.load().unwrap()[0]);
            assert_eq!(Vec::from_iter(first_bytes), [1, 1, 1, 2, 1]);
        }
    }
}
