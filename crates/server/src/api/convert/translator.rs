//! Translates requests into commands, with defaults and limits.

use std::collections::BTreeMap;

use bytes::Bytes;
use uuid::Uuid;

use super::limit_fields;
use super::results::ResultLimits;
use super::validate::{self, CheckResult};
use crate::api::wire::entry_counts::MAX_FURTHER_TASKS;
use crate::proto::{durable, v1alpha1 as api};
use crate::store::rows::{DEAD, Statuses};

const MAX_QUEUE_WEIGHT: i64 = 1000;

/// The defaults for empty fields of a submit or claim.
#[derive(Debug, Clone)]
pub struct RequestDefaults {
    /// The queue.
    pub queue: String,
    /// The state.
    pub current_state: String,
    /// The timeout of a submit, in seconds; 0 means none.
    pub timeout_s: i64,
    /// The lease duration in seconds if the claim, the task and the queue specify none; 0 means unlimited.
    pub claim_timeout_s: i64,
}

/// Translates requests, using the server's configuration.
#[derive(Clone)]
pub struct Translator {
    /// The defaults for empty fields.
    pub defaults: RequestDefaults,
    /// The maximum size of a payload.
    pub max_payload_bytes: usize,
    /// The retention of results.
    pub results: ResultLimits,
    /// The option `as-original`: timeouts and claims behave as in the original Corndogs, and tasks are found by uuid alone.
    pub as_original: bool,
}

/// Parses the task that a request targets. All requests use the same fields for it.
macro_rules! target {
    ($request:ident) => {
        parse_target(
            $request.uuid,
            $request.queue,
            $request.current_state,
            $request.attempt,
        )
    };
}

/// Returns the text, or the default if it is empty.
pub fn or_default(text: String, default: &str) -> String {
    if text.is_empty() {
        default.to_owned()
    } else {
        text
    }
}

/// Converts a uuid to its command form.
pub fn uuid_to_bytes(uuid: Uuid) -> Bytes {
    Bytes::copy_from_slice(uuid.as_bytes())
}

impl Translator {
    /// Translates a claim.
    ///
    /// # Errors
    /// If a field is invalid.
    pub fn claim(&self, request: api::GetNextTaskRequest) -> CheckResult<durable::Claim> {
        let api::GetNextTaskRequest {
            queue,
            current_state,
            override_timeout,
            override_current_state,
            override_auto_target_state,
            worker,
            wait_ms,
            queues,
            queue_weights,
            reports_lost_attempts,
            strict_order,
        } = request;
        validate::name("queue", &queue)?;
        validate::name("current_state", &current_state)?;
        validate::name("override_current_state", &override_current_state)?;
        validate::name("override_auto_target_state", &override_auto_target_state)?;
        validate::name("worker", &worker)?;
        validate::wait_ms("wait_ms", wait_ms)?;
        validate::queues("queues", &queues)?;
        let queue = match queues.is_empty() {
            true => or_default(queue, &self.defaults.queue),
            false => queue,
        };
        let is_requested = |name: &String| *name == queue || queues.contains(name);
        let queue_weights = parse_queue_weights(queue_weights, is_requested)?;
        Ok(durable::Claim {
            queue,
            current_state: or_default(current_state, &self.defaults.current_state),
            override_timeout_s: override_timeout,
            override_current_state,
            override_auto_target_state,
            worker,
            queues,
            default_timeout_s: match self.as_original {
                true => 0,
                false => self.defaults.claim_timeout_s,
            },
            queue_weights,
            session: String::new(),
            worker_id: 0,
            reporting_slots: 0,
            confirms_late_tasks: false,
            needs_previous: false,
            only_replays: false,
            rivals: Vec::new(),
            reports_lost_attempts,
            strict_order,
        })
    }

    /// Translates an update.
    ///
    /// # Errors
    /// If a field is invalid.
    pub fn update(&self, request: api::UpdateTaskRequest) -> CheckResult<durable::Update> {
        reject_claim_next(request.claim_next.as_deref())?;
        let target = with_report(
            self.apply_legacy_matching(target!(request)?),
            request.handler,
        )?;
        validate::name("new_state", &request.new_state)?;
        validate::payload("payload", &request.payload, self.max_payload_bytes)?;
        self.reject_finished_state(&request.new_state)?;
        let keeps_state = target.attempt > 0 && request.new_state.is_empty();
        let keeps_priority = target.attempt > 0 && request.priority.is_none();
        let new_state = or_default(request.new_state, "updated");
        let times_out_waiting = self.times_out_waiting(&request.auto_target_state);
        let auto_target_state = match request.auto_target_state.as_str() {
            "" => format!("{new_state}-working"),
            _ => request.auto_target_state,
        };
        validate::name("auto_target_state", &auto_target_state)?;
        Ok(durable::Update {
            target: Some(target),
            new_state,
            auto_target_state,
            timeout_s: request.timeout.max(-1),
            priority: request.priority.unwrap_or(0),
            keeps_state,
            keeps_priority,
            payload: request.payload,
            times_out_waiting,
            as_original: self.as_original,
            clear_steps: request.clear_steps,
            read_signals: request
                .read_signals
                .map(translate_read_signals)
                .transpose()?,
            used: limit_fields::parse_costs("used", request.used)?,
        })
    }

    /// Whether a task's timeout runs while it waits. In any state but `dead`, no worker might look for the task.
    pub(super) fn times_out_waiting(&self, auto_target_state: &str) -> bool {
        self.as_original || auto_target_state == DEAD
    }

    /// Rejects a move to a state that has the name of a finished status, because the task would stay live.
    ///
    /// # Errors
    /// If the state has such a name.
    pub fn reject_finished_state(&self, new_state: &str) -> CheckResult {
        let mut finished = Statuses::FINISHED.iter();
        if self.as_original || !finished.any(|status| status.name() == new_state) {
            return Ok(());
        }
        let why = format!(
            "{new_state:?} is reserved for finished tasks; complete or cancel the task instead (CompleteTask, CancelTask), or choose another name"
        );
        validate::invalid("new_state", why)
    }

    /// Translates a completion and the tasks that are submitted with it.
    ///
    /// # Errors
    /// If a field is invalid.
    pub fn complete(
        &self,
        request: api::CompleteTaskRequest,
        new_uuid: impl Fn() -> Uuid,
    ) -> CheckResult<durable::Complete> {
        reject_claim_next(request.claim_next.as_deref())?;
        let target = with_report(
            self.apply_legacy_matching(target!(request)?),
            request.handler,
        )?;
        let further_tasks = self.further_tasks(request.further_tasks, &new_uuid)?;
        let next_task = request
            .next_task
            .map(|next| self.submit(next, new_uuid))
            .transpose()
            .map_err(|invalid| invalid.nested_in("next_task"))?;
        validate::dependency_count(further_tasks.iter().chain(&next_task))?;
        let complete = durable::Complete {
            target: Some(target),
            next_task,
            further_tasks,
            used: limit_fields::parse_costs("used", request.used)?,
            read_signals: request
                .read_signals
                .map(translate_read_signals)
                .transpose()?,
            ..durable::Complete::default()
        };
        self.results
            .attach_result(complete, request.result, request.result_missing)
    }

    fn further_tasks(
        &self,
        requests: Vec<api::SubmitTaskRequest>,
        new_uuid: impl Fn() -> Uuid,
    ) -> CheckResult<Vec<durable::Submit>> {
        if requests.len() > MAX_FURTHER_TASKS {
            let got = requests.len();
            let limit = format!("at most {MAX_FURTHER_TASKS} entries, got {got}");
            return validate::invalid("further_tasks", limit);
        }
        let submits = requests.into_iter().enumerate().map(|(number, request)| {
            let submit = self.submit(request, &new_uuid);
            submit.map_err(|invalid| invalid.nested_in(&format!("further_tasks[{number}]")))
        });
        submits.collect()
    }

    /// Translates a cancellation.
    ///
    /// # Errors
    /// If a field is invalid.
    pub fn cancel(&self, request: api::CancelTaskRequest) -> CheckResult<durable::Cancel> {
        let target = self.apply_legacy_matching(target!(request)?);
        Ok(durable::Cancel {
            target: Some(target),
            force: request.force,
            ..durable::Cancel::default()
        })
    }

    /// With `as-original`, matches the target of an update, completion or cancellation without its queue and state,
    /// because the original Corndogs compared only the uuid.
    fn apply_legacy_matching(&self, target: durable::Target) -> durable::Target {
        match self.as_original {
            true => durable::Target {
                queue: String::new(),
                current_state: String::new(),
                has_ignored_state: !target.current_state.is_empty(),
                ..target
            },
            false => target,
        }
    }
}

/// The calls that support this field remove it before the request is translated.
fn reject_claim_next(claim: Option<&api::GetNextTaskRequest>) -> CheckResult<()> {
    match claim {
        Some(_) => validate::invalid(
            "claim_next",
            "is supported only by CompleteTask and UpdateTask",
        ),
        None => Ok(()),
    }
}

/// Translates a lease extension, which restarts the task's timeout.
///
/// # Errors
/// If a field is invalid.
pub fn translate_extend(request: api::ExtendTaskRequest) -> CheckResult<durable::Extend> {
    let target = with_report(target!(request)?, request.handler)?;
    if request.only_handler && (request.handler.is_none() || request.attempt == 0) {
        return validate::invalid("only_handler", "requires handler and attempt");
    }
    if request.only_progress {
        if request.timeout != 0 {
            return validate::invalid(
                "timeout",
                "must be 0 with only_progress, which leaves the timeout unchanged",
            );
        }
        if request.progress.is_none() {
            return validate::invalid("progress", "is required with only_progress");
        }
    }
    let progress = request.progress.map(translate_progress).transpose()?;
    Ok(durable::Extend {
        target: Some(target),
        timeout_s: request.timeout,
        progress,
        only_handler: request.only_handler,
    })
}

/// Adds a worker's report about its handler to a target.
pub(super) fn with_report(
    mut target: durable::Target,
    report: Option<api::HandlerReport>,
) -> CheckResult<durable::Target> {
    const MAX_RUN_TIME_US: i64 = 3650 * 86_400 * 1_000_000;
    let Some(report) = report else {
        return Ok(target);
    };
    if report.state != i32::from(report.state()) {
        return validate::invalid("handler.state", "unknown enum value");
    }
    validate::range(
        "handler.run_time_us",
        0..=MAX_RUN_TIME_US,
        report.run_time_us,
    )?;
    validate::not_negative(
        "handler.fallback_max_attempts",
        report.fallback_max_attempts,
    )?;
    validate::not_negative("handler.running_attempt", report.running_attempt)?;
    target.handler = Some(durable::HandlerReport {
        // Both enums use the same numbers.
        state: report.state,
        run_time_ns: report.run_time_us * 1000,
        fallback_max_attempts: report.fallback_max_attempts,
        at_most_once: report.at_most_once,
        running_attempt: report.running_attempt,
        is_stopping: report.is_stopping,
    });
    Ok(target)
}

pub(super) fn translate_progress(said: api::Progress) -> CheckResult<durable::Progress> {
    validate::not_negative("progress.done", said.done)?;
    validate::not_negative("progress.total", said.total)?;
    validate::name("progress.text", &said.text)?;
    Ok(durable::Progress {
        done: said.done,
        total: said.total,
        text: said.text,
    })
}

fn translate_read_signals(read: api::ReadSignals) -> CheckResult<durable::ReadSignals> {
    let names = read.names;
    names
        .iter()
        .try_for_each(|name| validate::name("read_signals.names", name))?;
    Ok(durable::ReadSignals { names })
}

/// Parses the weights of a claim's queues.
fn parse_queue_weights(
    weights: BTreeMap<String, i64>,
    is_requested: impl Fn(&String) -> bool,
) -> CheckResult<BTreeMap<String, u64>> {
    let parsed = weights.into_iter().map(|(queue, weight)| {
        let field = limit_fields::map_entry_path("queue_weights", &queue);
        if queue.is_empty() || !is_requested(&queue) {
            return validate::invalid(&field, "is not one of the claim's queues");
        }
        validate::range(&field, 1..=MAX_QUEUE_WEIGHT, weight)?;
        Ok((queue, weight.unsigned_abs()))
    });
    parsed.collect()
}

pub(super) fn parse_target(
    uuid: String,
    queue: String,
    current_state: String,
    attempt: i64,
) -> CheckResult<durable::Target> {
    let uuid = validate::uuid("uuid", &uuid)?;
    validate::name("queue", &queue)?;
    validate::name("current_state", &current_state)?;
    validate::not_negative("attempt", attempt)?;
    Ok(durable::Target {
        uuid: uuid_to_bytes(uuid),
        queue,
        current_state,
        attempt,
        ..durable::Target::default()
    })
}
