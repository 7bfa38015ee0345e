//! Batch calls: translates requests into commands, and outcomes into responses.

use tonic::Status;
use uuid::Uuid;

use super::capabilities::MAX_CAPABILITY_BYTES;
use crate::api::convert::page_token::CLIENT_MAX_MESSAGE_BYTES;
use crate::api::convert::response_budget::Detail;
use crate::api::convert::translator::Translator;
use crate::api::convert::validate::{self, CheckResult};
use crate::api::request::command_context;
use crate::api::wire::reason::reason_of;
use crate::api::wire::status::{short_message, to_status, unexpected_outcome};
use crate::proto::{durable, v1alpha1 as api};
use crate::queue::rules::transition;
use crate::queue::{Completion, Outcome, Rejection, TaskRow};

impl Translator {
    /// Translates a batch of submits, which is applied atomically.
    ///
    /// # Errors
    /// If the batch is empty or too large, or a field is invalid; the error names the field, as in `tasks[3].queue`.
    pub fn submit_tasks(
        &self,
        request: api::SubmitTasksRequest,
        new_uuid: impl Fn() -> Uuid,
    ) -> CheckResult<durable::SubmitTasks> {
        let tasks = translate_items(request.tasks, |task| self.submit(task, &new_uuid))?;
        validate::dependency_count(&tasks)?;
        Ok(durable::SubmitTasks { tasks })
    }

    /// Translates a batch claim.
    ///
    /// # Errors
    /// If a field is invalid; the error names the field, as in `next.queue`.
    pub fn claim_tasks(
        &self,
        request: api::GetNextTasksRequest,
    ) -> CheckResult<durable::ClaimTasks> {
        validate::batch("max_tasks", request.max_tasks)?;
        let next = self.claim(request.next.unwrap_or_default());
        Ok(durable::ClaimTasks {
            next: Some(next.map_err(|invalid| invalid.nested_in("next"))?),
            max_tasks: request.max_tasks.unsigned_abs(),
            max_bytes: CLIENT_MAX_MESSAGE_BYTES as u64 - MAX_CAPABILITY_BYTES,
            ..Default::default()
        })
    }

    /// Translates a batch of completions, each of which succeeds or fails independently.
    ///
    /// # Errors
    /// If the batch is empty or too large, or a field is invalid; the error names the field, as in `tasks[3].uuid`.
    pub fn complete_tasks(
        &self,
        request: api::CompleteTasksRequest,
        new_uuid: impl Fn() -> Uuid,
    ) -> CheckResult<durable::CompleteTasks> {
        let tasks = translate_items(request.tasks, |task| match task.further_tasks.is_empty() {
            true => self.complete(task, &new_uuid),
            false => validate::invalid("further_tasks", "is supported only by CompleteTask"),
        })?;
        Ok(durable::CompleteTasks { tasks })
    }
}

/// Translates a batch; an error names the item.
fn translate_items<R, C>(
    requests: Vec<R>,
    translate: impl Fn(R) -> CheckResult<C>,
) -> CheckResult<Vec<C>> {
    validate::batch("tasks", requests.len())?;
    let items = requests.into_iter().enumerate().map(|(number, request)| {
        translate(request).map_err(|invalid| invalid.nested_in(&format!("tasks[{number}]")))
    });
    items.collect()
}

/// Extracts the tasks from an outcome, and converts each with `shown`.
///
/// # Errors
/// If the command was rejected.
pub fn tasks_from_outcome(
    outcome: Outcome,
    shown: impl Fn(&TaskRow) -> Result<api::Task, Status>,
) -> Result<Vec<api::Task>, Status> {
    match outcome {
        Outcome::Tasks(rows) => rows.iter().map(shown).collect(),
        Outcome::Refused(refusal) => Err(to_status(refusal)),
        _ => Err(unexpected_outcome()),
    }
}

/// Extracts the result of each completion.
///
/// # Errors
/// If the whole batch was rejected.
pub fn completions_from_outcome(
    outcome: Outcome,
    detail: Detail,
) -> Result<Vec<api::CompleteTaskResponse>, Status> {
    match outcome {
        Outcome::Completions(completions) => {
            let respond = |result| completion_response(result, detail);
            completions.iter().map(respond).collect()
        }
        Outcome::Refused(refusal) => Err(to_status(refusal)),
        _ => Err(unexpected_outcome()),
    }
}

/// The number of completions that returned no task, and may therefore have an error.
pub fn unmatched_count(outcome: &Outcome) -> usize {
    let Outcome::Completions(completions) = outcome else {
        return 0;
    };
    let matched = completions.iter().flatten();
    completions.len() - matched.filter(|one| one.task.is_some()).count()
}

/// The uuids of the completed tasks for which the caller was recorded as the operator.
pub fn attributed_uuids(outcome: &Outcome) -> Vec<Uuid> {
    let Outcome::Completions(completions) = outcome else {
        return Vec::new();
    };
    let tasks = completions
        .iter()
        .flatten()
        .filter_map(|one| one.task.as_ref());
    let signed = tasks.filter(|task| transition::has_operator(task));
    signed.map(|task| task.uuid).collect()
}

/// The rejected completions of a batch, with their indexes.
#[derive(Default)]
pub struct RejectedCompletions(Vec<(usize, Status)>);

impl RejectedCompletions {
    /// Adds a rejected completion.
    pub fn add(&mut self, number: usize, refusal: Status) {
        self.0.push((number, refusal));
    }

    /// Makes the rejected completions match no task. They stay in the batch, so that the response to a retry has every
    /// result at the same index.
    pub fn make_unmatchable(&self, batch: &mut durable::CompleteTasks) {
        for (number, _) in &self.0 {
            if let Some(task) = batch.tasks.get_mut(*number) {
                task.target
                    .iter_mut()
                    .for_each(command_context::make_unmatchable);
            }
        }
    }

    /// Replaces the results at the rejected indexes with their errors.
    pub fn merge_into(
        self,
        mut results: Vec<api::CompleteTaskResponse>,
    ) -> Vec<api::CompleteTaskResponse> {
        for (number, refusal) in self.0 {
            if let Some(result) = results.get_mut(number) {
                *result = rejection_response(&refusal);
            }
        }
        results
    }
}

fn rejection_response(status: &Status) -> api::CompleteTaskResponse {
    api::CompleteTaskResponse {
        code: status.code().into(),
        message: short_message(status),
        reason: reason_of(status).to_owned(),
        ..Default::default()
    }
}

fn completion_response(
    result: &Result<Completion, Rejection>,
    detail: Detail,
) -> Result<api::CompleteTaskResponse, Status> {
    Ok(match result {
        Ok(completion) => api::CompleteTaskResponse {
            task: detail.optional_task(completion.task.as_ref())?,
            next_task: detail.optional_task(completion.next_task.as_ref())?,
            ..Default::default()
        },
        Err(refusal) => rejection_response(&to_status(refusal.clone())),
    })
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::sync::Arc;

    use bytes::Bytes;
    use prost::Message;
    use prost_reflect::{DynamicMessage, MessageDescriptor, Value};
    use uuid::Uuid;

    use super::*;
    use crate::api::convert::response_budget::ResponseBudget;
    use crate::api::convert::responses;
    use crate::api::wire::json::DESCRIPTOR_POOL;
    use crate::now::Now;
    use crate::queue::base::response_size::response_bytes;
    use crate::store::rows::{
        Backoff, Cancellation, Costs, Extras, IfPartFails, Join, Predecessor, Progress, StepTotals,
        Task,
    };

    /// The longest name that requests may have, with the suffix of a default working state.
    const MAX_STATE_BYTES: usize = 255 + "-working".len();

    /// Checks the computed bound, and collects the fields that are set in the response.
    fn assert_size(task: Task, set: &mut BTreeSet<String>) {
        let answered = responses::task_to_proto(&TaskRow::Live(Arc::new(task.clone()))).unwrap();
        let mut shown = DynamicMessage::new(task_descriptor());
        shown.merge(&answered.encode_to_vec()[..]).unwrap();
        collect_set_fields(&shown, set);
        let answer = api::GetNextTasksResponse {
            tasks: vec![answered],
            ..Default::default()
        };
        assert!(
            response_bytes(&task) >= answer.encoded_len() as u64,
            "{task:?}"
        );
    }

    fn task_descriptor() -> MessageDescriptor {
        DESCRIPTOR_POOL
            .get_message_by_name("corndogs.v1alpha1.Task")
            .unwrap()
    }

    fn collect_set_fields(message: &DynamicMessage, set: &mut BTreeSet<String>) {
        for (field, value) in message.fields() {
            set.insert(field.full_name().to_owned());
            if let Value::Message(inner) = value {
                collect_set_fields(inner, set);
            }
        }
    }

    /// The texts and maps of a message, including those of nested messages.
    fn variable_field_names(message: &MessageDescriptor) -> BTreeSet<String> {
        let fields = message.fields().flat_map(|field| {
            let kind = field.kind();
            let inner = kind.as_message().filter(|_| !field.is_map());
            let inner = inner.map(variable_field_names).unwrap_or_default();
            let is_text = matches!(
                kind,
                prost_reflect::Kind::String | prost_reflect::Kind::Bytes
            );
            let is_variable = is_text || field.is_map() || field.is_list();
            inner
                .into_iter()
                .chain(is_variable.then(|| field.full_name().to_owned()))
        });
        fields.collect()
    }

    /// Includes entries with an empty key or value, which also take space.
    fn metadata(name: &str) -> BTreeMap<String, String> {
        let entry = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        [entry("", name), entry(name, ""), entry("key", name)].into()
    }

    fn minimal_task() -> Task {
        Task {
            uuid: Uuid::nil(),
            seq: 0,
            queue: "".into(),
            current_state: "".into(),
            auto_target_state: "".into(),
            submit_time_ns: 0,
            update_time_ns: 0,
            timeout_s: 0,
            timed_from: Now::default(),
            given_timeout_s: 0,
            priority: 0,
            payload: Default::default(),
            attempt: 0,
            worker: "".into(),
            claim_timeout_s: 0,
            request_digest: 0,
            not_before_ns: 0,
            max_attempts: 0,
            is_delayed: false,
            claimed_ns: 0,
            history: Default::default(),
            extras: Default::default(),
            known_hash: Default::default(),
        }
    }

    /// A task whose names have this length, and whose numbers have this value.
    fn populated_task(len: usize) -> Task {
        let name = "n".repeat(len);
        let number = len as i64;
        let extras = Extras {
            unique_key: name.as_str().into(),
            metadata: metadata(&name),
            backoff: Some(Backoff::from([number, number, 200, number])),
            last_error: name.as_str().into(),
            failures: number,
            cancellation: Cancellation {
                is_handled: true,
                is_requested: true,
                ..Cancellation::default()
            },
            steps: Some(Box::new(StepTotals {
                values: len as u32,
                ..StepTotals::default()
            })),
            keeps_result: true,
            start_by: Some(Now::from_ns(number)),
            progress: Some(Progress {
                done: number,
                total: number,
                text: name.as_str().into(),
            }),
            join: Some(Join {
                parts: number as u64,
                left: number as u64,
                if_part_fails: IfPartFails::Wait,
                ..Join::default()
            }),
            run: name.as_str().into(),
            costs: Some(Box::new(Costs {
                most: BTreeMap::from([(name.clone(), number as u64)]),
                used: BTreeMap::from([("".into(), 1), (name.clone(), number as u64)]),
            })),
            ..Extras::default()
        };
        Task {
            uuid: Uuid::max(),
            seq: u64::MAX,
            queue: name.as_str().into(),
            current_state: name[..len.min(MAX_STATE_BYTES)].into(),
            auto_target_state: name[..len.min(MAX_STATE_BYTES)].into(),
            submit_time_ns: number,
            update_time_ns: 1 << 60,
            timeout_s: number,
            timed_from: Now::from_ns(1 << 60),
            given_timeout_s: number,
            priority: -number,
            payload: Bytes::from(vec![7; len]).into(),
            attempt: number,
            worker: name.as_str().into(),
            claim_timeout_s: number,
            request_digest: 1,
            not_before_ns: number,
            max_attempts: number,
            extras: extras.into(),
            ..minimal_task()
        }
    }

    /// Sets every field to its longest encoding, except for texts and maps, whose contents `response_bytes` counts.
    fn with_longest_numbers(descriptor: MessageDescriptor) -> DynamicMessage {
        let mut message = DynamicMessage::new(descriptor.clone());
        for field in descriptor.fields().filter(|field| !field.is_map()) {
            let value = match field.kind() {
                prost_reflect::Kind::Message(inner) => Value::Message(with_longest_numbers(inner)),
                prost_reflect::Kind::Int64 => Value::I64(-1),
                prost_reflect::Kind::Int32 => Value::I32(-1),
                prost_reflect::Kind::Enum(_) => Value::EnumNumber(-1),
                prost_reflect::Kind::Bool => Value::Bool(true),
                // As long as the field's tag and its longest length, less those of this short text.
                prost_reflect::Kind::String => Value::String("    ".into()),
                _ => Value::Bytes("    ".into()),
            };
            message.set_field(&field, value);
        }
        message
    }

    fn row_with(payload_bytes: usize, note_bytes: usize) -> TaskRow {
        let extras = Extras {
            metadata: [("note".to_owned(), "n".repeat(note_bytes))].into(),
            ..Extras::default()
        };
        TaskRow::Live(Arc::new(Task {
            queue: "q".into(),
            payload: Bytes::from(vec![7; payload_bytes]).into(),
            extras: extras.into(),
            ..minimal_task()
        }))
    }

    /// The response to a batch of submits, for a generated gRPC client.
    fn submit_response(rows: Vec<TaskRow>) -> Vec<api::Task> {
        let outcome = Outcome::Tasks(rows);
        let detail = ResponseBudget::default().detail(std::slice::from_ref(&outcome));
        let response = api::SubmitTasksResponse {
            tasks: tasks_from_outcome(outcome, |row| detail.task(row)).unwrap(),
            ..Default::default()
        };
        assert!(response.encoded_len() <= 4 << 20);
        response.tasks
    }

    #[test]
    fn oversized_response_omits_and_flags_the_largest_payloads() {
        let mut rows = vec![row_with(0, 1), row_with(100_000, 1)];
        rows.extend(vec![row_with(1 << 20, 1); 998]);
        let tasks = submit_response(rows);
        let payloads = tasks
            .iter()
            .map(|it| (it.payload.len(), it.payload_omitted));
        let mut expected = vec![(0, false), (100_000, false)];
        expected.resize(1000, (0, true));
        assert_eq!(Vec::from_iter(payloads), expected);
        assert!(tasks.iter().all(|task| task.metadata["note"] == "n"));
    }

    #[test]
    fn response_that_barely_fits_is_complete() {
        let tasks = submit_response(vec![row_with(4000, 1); 1000]);
        assert!(tasks.iter().all(|task| task.payload.len() == 4000));
    }

    #[test]
    fn completions_with_large_metadata_keep_their_identity() {
        let completion = Completion {
            task: Some(row_with(0, 16_000)),
            next_task: Some(row_with(10, 16_000)),
        };
        let outcome = Outcome::Completions(vec![Ok(completion); 200]);
        let detail = ResponseBudget::default().detail(std::slice::from_ref(&outcome));
        let response = api::CompleteTasksResponse {
            results: completions_from_outcome(outcome, detail).unwrap(),
        };
        assert!(response.encoded_len() <= 4 << 20);
        let next = response.results[199].next_task.as_ref().unwrap();
        assert_eq!(next.uuid, Uuid::nil().to_string());
        assert!(next.queue == "q" && next.payload_omitted);
    }

    /// A number needs no other change. A text of users must be counted, or be so short that it fits into the reserve.
    #[test]
    fn every_field_of_a_task_fits_into_the_reserve() {
        let list_item_and_uuid = 6 + 36;
        let longest =
            (with_longest_numbers(task_descriptor()).encoded_len() + list_item_and_uuid) as u64;
        // The bound counts all texts except the stage.
        let longest = longest + MAX_STATE_BYTES as u64;
        assert!(longest <= response_bytes(&minimal_task()), "{longest}");
    }

    /// The size limit of a batch claim relies on `response_bytes`: it must count every text and map of a task.
    #[test]
    fn the_size_of_a_task_in_an_answer_is_known_beforehand() {
        let mut set = BTreeSet::new();
        assert_size(minimal_task(), &mut set);
        for len in [1, 127, 128, 255, 20_000] {
            let task = populated_task(len);
            let with = |change: &dyn Fn(&mut Extras)| Task {
                extras: task.extras.with(change),
                ..task.clone()
            };
            // A blocked join has no expiry time, and reports when it can be claimed once it is unblocked.
            let held_back = with(&|extras| {
                let join = extras.join.as_mut().unwrap();
                (join.is_held, join.not_before_ns) = (true, 1 << 50);
            });
            let behind = with(&|extras| {
                let (uuid, not_before_ns) = (Uuid::nil(), 0);
                extras.behind = Some(Predecessor {
                    uuid,
                    not_before_ns,
                });
                extras.lost_key = "lost".into();
            });
            let reserved = Task {
                claimed_ns: 1,
                ..with(&|extras| {
                    extras.handler.stage = crate::store::rows::HandlerStage::Unstarted;
                    (extras.requested_retries, extras.requeued_ns) = (3, 4);
                })
            };
            for task in [task, held_back, behind, reserved] {
                assert_size(task, &mut set);
            }
        }
        // A task whose expiry time would overflow has none, and empty messages also take space.
        let empty = Extras {
            progress: Some(Progress::default()),
            join: Some(Join::default()),
            backoff: Some(Backoff::from([0; 4])),
            ..Extras::default()
        };
        let overflows = Task {
            update_time_ns: i64::MAX,
            timeout_s: i64::MAX,
            extras: empty.into(),
            ..minimal_task()
        };
        assert_size(overflows, &mut set);
        let all = variable_field_names(&task_descriptor());
        let forgotten: Vec<_> = all.difference(&set).collect();
        assert!(
            forgotten.is_empty(),
            "set {forgotten:?} in `populated_task`, and count them in `queue::base::response_size`"
        );
    }
}
