//! Translates the requests of durable steps into commands, and steps into public messages.

use std::collections::BTreeSet;

use uuid::Uuid;

use super::limit_fields::{parse_costs, validate_required_name};
use super::submit::backoff_or_default;
use super::translator::{
    Translator, or_default, parse_target, translate_progress, uuid_to_bytes, with_report,
};
use super::validate::{self, CheckResult, MAX_MESSAGE_BYTES, MAX_NAME_BYTES, invalid};
use crate::proto::{durable, v1alpha1 as api};
use crate::queue::steps::MAX_VALUE_BYTES;
use crate::queue::steps::published::ValueQuery;
use crate::store::rows::{ChildTask, OpenWait, StepFailure, StepSource, StepValue, Task};

/// The longest timeout of a wait: 100 years.
const MAX_TIMEOUT_S: i64 = 100 * validate::MAX_RETRY_S;
/// The maximum size of the value from which a client restores a caught error.
const MAX_ERROR_VALUE_BYTES: usize = 8 << 10;

impl Translator {
    /// Translates a worker's step.
    ///
    /// # Errors
    /// If a field is invalid.
    pub fn save_step(&self, request: api::SaveStepRequest) -> CheckResult<durable::SaveStep> {
        validate_name(&request.name)?;
        validate::payload("value", &request.value, MAX_VALUE_BYTES)?;
        if request.failure.is_some() != request.retry.is_some() {
            return invalid("retry", "must be set together with failure");
        }
        let max_attempts = request.retry.map_or(0, |retry| retry.max_attempts);
        validate::not_negative("retry.max_attempts", max_attempts)?;
        let backoff = request
            .retry
            .map(|retry| backoff_or_default("retry.backoff", retry.backoff.unwrap_or_default()));
        let reply_to = optional_uuid("reply_to", &request.reply_to)?;
        Ok(durable::SaveStep {
            target: Some(attempt_target(request.uuid, request.attempt)?),
            name: request.name,
            value: request.value,
            failure: request.failure.map(translate_failure).transpose()?,
            max_attempts,
            backoff: backoff.transpose()?,
            is_marker: request.is_marker,
            has_diverged: request.has_diverged,
            is_published: request.is_published,
            order: same_number::<api::StepOrder>("order", request.order)?,
            reply_to: reply_to.map(uuid_to_bytes).unwrap_or_default(),
            retention: (request.is_published || reply_to.is_some())
                .then(|| self.results.retention()),
        })
    }

    /// Translates the beginning of a step.
    ///
    /// # Errors
    /// If a field is invalid.
    pub fn begin_step(&self, request: api::BeginStepRequest) -> CheckResult<durable::BeginStep> {
        validate_name(&request.name)?;
        Ok(durable::BeginStep {
            target: Some(attempt_target(request.uuid, request.attempt)?),
            name: request.name,
            on_cancel: same_number::<api::OnCancel>("on_cancel", request.on_cancel)?,
            caught: translate_caught(request.caught)?,
        })
    }

    /// Translates a signal.
    ///
    /// # Errors
    /// If a field is invalid.
    pub fn signal(&self, request: api::SignalTaskRequest) -> CheckResult<durable::Signal> {
        validate_name(&request.name)?;
        validate::payload("value", &request.value, MAX_VALUE_BYTES)?;
        let (target, queue) = self.recipient(request.uuid, request.queue, &request.unique_key)?;
        Ok(durable::Signal {
            target,
            queue,
            unique_key: request.unique_key,
            name: request.name,
            value: request.value,
            ends_wait: request.ends_wait,
            caller: String::new(),
        })
    }

    /// Returns the target, or else the queue of the unique key.
    fn recipient(
        &self,
        uuid: String,
        queue: String,
        unique_key: &str,
    ) -> CheckResult<(Option<durable::Target>, String)> {
        validate::name("queue", &queue)?;
        validate::name("unique_key", unique_key)?;
        match (uuid.is_empty(), unique_key.is_empty()) {
            (false, true) => Ok((
                Some(parse_target(uuid, queue, String::new(), 0)?),
                String::new(),
            )),
            (true, false) => Ok((None, or_default(queue, &self.defaults.queue))),
            _ => invalid("uuid", "specify either uuid, or queue and unique_key"),
        }
    }

    /// Translates a message.
    ///
    /// # Errors
    /// If a field is invalid.
    pub fn send_message(
        &self,
        mut request: api::SendMessageRequest,
        new_uuid: impl Fn() -> Uuid,
    ) -> CheckResult<durable::SendMessage> {
        validate_required_name("topic", &request.topic)?;
        validate::payload("value", &request.value, MAX_VALUE_BYTES)?;
        let submit = request.submit.map(|submit| self.submit(submit, &new_uuid));
        let submit = submit
            .transpose()
            .map_err(|invalid| invalid.nested_in("submit"))?;
        if let Some(submit) = &submit {
            validate_required_name("submit.unique_key", &submit.unique_key)?;
            if !submit.after.is_empty() || !submit.before.is_empty() {
                return invalid("submit", "cannot have after or before");
            }
            let differs = |given: &str, own: &str| !given.is_empty() && given != own;
            if !request.uuid.is_empty()
                || differs(&request.queue, &submit.queue)
                || differs(&request.unique_key, &submit.unique_key)
            {
                return invalid(
                    "submit",
                    "cannot be combined with uuid, or with another queue or unique_key",
                );
            }
            (request.queue, request.unique_key) = (submit.queue.clone(), submit.unique_key.clone());
        }

        let (target, queue) = self.recipient(request.uuid, request.queue, &request.unique_key)?;
        Ok(durable::SendMessage {
            target,
            queue,
            unique_key: request.unique_key,
            submit,
            topic: request.topic,
            value: request.value,
            caller: String::new(),
            id: uuid_to_bytes(new_uuid()),
        })
    }

    /// Translates the read of one value.
    ///
    /// # Errors
    /// If a field is invalid.
    pub fn value_query(&self, request: api::GetStepRequest) -> CheckResult<ValueQuery> {
        validate::wait_ms("wait_ms", request.wait_ms)?;
        validate::name("queue", &request.queue)?;
        validate::name("unique_key", &request.unique_key)?;
        validate::name("name", &request.name)?;
        let message = optional_uuid("message_id", &request.message_id)?;
        if message.is_none() && request.uuid.is_empty() == request.unique_key.is_empty() {
            return invalid("uuid", "specify either uuid, or queue and unique_key");
        }
        if message.is_none() && !request.is_prefix {
            validate_name(&request.name)?;
        }
        Ok(ValueQuery {
            uuid: optional_uuid("uuid", &request.uuid)?,
            queue: or_default(request.queue, &self.defaults.queue),
            unique_key: request.unique_key,
            name: request.name,
            is_prefix: request.is_prefix,
            message,
        })
    }

    /// Translates a suspension and its child tasks.
    ///
    /// # Errors
    /// If a field is invalid.
    pub fn suspend(
        &self,
        request: api::SuspendTaskRequest,
        new_uuid: impl Fn() -> Uuid,
    ) -> CheckResult<durable::Suspend> {
        validate_race_and_poll(&request)?;
        let target = Some(with_report(
            attempt_target(request.uuid, request.attempt)?,
            request.handler,
        )?);
        if request.poll.is_none() || !request.waits.is_empty() {
            validate::batch("waits", request.waits.len())?;
        }
        let mut names = BTreeSet::new();
        let waits = request.waits.into_iter().enumerate().map(|(number, wait)| {
            let wait = match names.insert(wait.name.clone()) {
                true => self.wait(wait, &new_uuid),
                false => invalid("name", "is also the name of an earlier wait"),
            };
            wait.map_err(|invalid| invalid.nested_in(&format!("waits[{number}]")))
        });
        Ok(durable::Suspend {
            target,
            waits: waits.collect::<CheckResult<_>>()?,
            wait_for_all: request.wait_for_all,
            used: parse_costs("used", request.used)?,
            caught: translate_caught(request.caught)?,
            keeps_lease: request.keeps_lease,
            order: same_number::<api::StepOrder>("order", request.order)?,
            race: request.race,
            poll_from: request.poll.map(|poll| poll.from_number),
            progress: request.progress.map(translate_progress).transpose()?,
        })
    }

    fn wait(&self, wait: api::Wait, new_uuid: impl Fn() -> Uuid) -> CheckResult<durable::Wait> {
        validate_name(&wait.name)?;
        validate::range("timeout", -1..=MAX_TIMEOUT_S, wait.timeout)?;
        if wait.is_sleep && (wait.timeout == 0 || wait.child.is_some()) {
            return invalid(
                "is_sleep",
                "requires timeout, and cannot be combined with child",
            );
        }
        validate::name("topic", &wait.topic)?;
        validate::name("cancel_child", &wait.cancel_child)?;
        let is_other = wait.is_sleep || wait.child.is_some();
        if !wait.topic.is_empty() && is_other {
            return invalid("topic", "cannot be combined with is_sleep or child");
        }
        if !wait.cancel_child.is_empty()
            && (is_other
                || !wait.topic.is_empty()
                || wait.timeout < 0
                || wait.cancel_child == wait.name)
        {
            return invalid(
                "cancel_child",
                "must name another wait, and cannot be combined with is_sleep, child, topic or a negative timeout",
            );
        }
        let child = wait.child.map(|child| self.submit(child, new_uuid));
        Ok(durable::Wait {
            name: wait.name,
            timeout_s: wait.timeout,
            child: child
                .transpose()
                .map_err(|invalid| invalid.nested_in("child"))?,
            is_sleep: wait.is_sleep,
            topic: wait.topic,
            cancel_child: wait.cancel_child,
            on_cancel: same_number::<api::OnCancel>("on_cancel", wait.on_cancel)?,
            has_own_priority: wait.has_own_priority,
        })
    }
}

/// The public enum and the log's use the same numbers.
fn same_number<Enum: TryFrom<i32>>(field: &str, number: i32) -> CheckResult<i32> {
    match Enum::try_from(number) {
        Ok(_) => Ok(number),
        Err(_) => invalid(field, "unknown enum value"),
    }
}

fn validate_race_and_poll(request: &api::SuspendTaskRequest) -> CheckResult {
    validate::name("race", &request.race)?;
    let (is_race, is_poll) = (!request.race.is_empty(), request.poll.is_some());
    if (is_race || is_poll) && !request.keeps_lease {
        return invalid("keeps_lease", "is required with race or poll");
    }
    if is_race && (is_poll || request.waits.iter().any(|wait| wait.name == request.race)) {
        return invalid(
            "race",
            "cannot be combined with poll, or be the name of a wait",
        );
    }
    Ok(())
}

fn translate_failure(failure: api::StepFailure) -> CheckResult<durable::StepFailure> {
    validate::not_negative("failure.count", failure.count)?;
    let truncated = |text: &str, bytes| text[..text.floor_char_boundary(bytes)].to_owned();
    Ok(durable::StepFailure {
        error_type: truncated(&failure.error_type, MAX_NAME_BYTES),
        message: truncated(&failure.message, MAX_MESSAGE_BYTES),
        count: failure.count,
    })
}

fn translate_caught(caught: Vec<api::CaughtError>) -> CheckResult<Vec<durable::CaughtError>> {
    let translate = |error: api::CaughtError| -> CheckResult<_> {
        validate_name(&error.name)?;
        validate::not_negative("fallback_max_attempts", error.fallback_max_attempts)?;
        validate::payload("value", &error.value, MAX_ERROR_VALUE_BYTES)?;
        Ok(durable::CaughtError {
            name: error.name,
            failure: error.failure.map(translate_failure).transpose()?,
            fallback_max_attempts: error.fallback_max_attempts,
            value: error.value,
            is_protected: error.is_protected,
        })
    };
    let errors = caught.into_iter().map(translate).enumerate();
    errors
        .map(|(number, error)| {
            error.map_err(|invalid| invalid.nested_in(&format!("caught[{number}]")))
        })
        .collect()
}

fn optional_uuid(field: &str, text: &str) -> CheckResult<Option<Uuid>> {
    (!text.is_empty())
        .then(|| validate::uuid(field, text))
        .transpose()
}

fn validate_name(name: &str) -> CheckResult {
    match name {
        "" => invalid("name", "is required"),
        name => validate::name("name", name),
    }
}

pub(super) fn attempt_target(uuid: String, attempt: i64) -> CheckResult<durable::Target> {
    let target = parse_target(uuid, String::new(), String::new(), attempt)?;
    match attempt {
        0 => invalid(
            "attempt",
            "is required: pass the attempt of the claimed task",
        ),
        _ => Ok(target),
    }
}

fn child_uuid(child: Option<ChildTask>) -> String {
    child.map_or_else(String::new, |child| child.uuid.to_string())
}

/// Converts a step to its public message.
pub fn step_to_proto(step: StepValue) -> api::Step {
    let mut message = api::Step {
        name: step.name.to_string(),
        value: step.value,
        source: step.source.name().to_owned(),
        time: step.at_ns,
        attempt: step.attempt,
        child_uuid: child_uuid(step.child),
        number: step.number.into(),
        is_handled: step.details.is_handled,
        order: step.details.placement.order as i32,
        was_awaited: step.details.was_awaited
            || matches!(
                step.source,
                StepSource::Child { .. }
                    | StepSource::Timeout
                    | StepSource::Message { .. }
                    | StepSource::Canceled
            ),
        ..api::Step::default()
    };
    match step.source {
        StepSource::Signal { caller } => message.caller = caller.to_string(),
        StepSource::Child { outcome, error } => {
            (message.child_outcome, message.child_error) = (outcome.to_string(), error.to_string());
        }
        StepSource::Message { caller, topic, id } => {
            (message.caller, message.topic) = (caller.to_string(), topic.to_string());
            message.message_id = id.to_string();
        }
        StepSource::Failure(failure) => message.failure = Some(failure_to_proto(&failure)),
        StepSource::Pending {
            failure,
            is_backing_off,
        } => {
            message.failure = failure.as_deref().map(failure_to_proto);
            message.is_backing_off = is_backing_off;
        }
        StepSource::Worker | StepSource::Timeout | StepSource::Canceled => {}
    }
    message
}

fn failure_to_proto(failure: &StepFailure) -> api::StepFailure {
    api::StepFailure {
        error_type: failure.error_type.to_string(),
        message: failure.message.to_string(),
        count: failure.count,
        has_policy: failure.has_policy,
    }
}

/// Converts one of a task's open waits to its public message.
pub fn wait_to_proto(task: &Task, wait: &OpenWait) -> api::OpenWait {
    api::OpenWait {
        name: wait.name.to_string(),
        deadline: wait.deadline.map_or(0, |deadline| deadline.wall_ns),
        child_uuid: child_uuid(wait.child),
        is_sleep: wait.is_sleep,
        since: wait.since_ns,
        is_awaited: task.awaits(wait),
        topic: wait.details.topic.to_string(),
    }
}
