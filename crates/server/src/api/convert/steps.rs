//! Translates the requests of durable steps into commands, and steps into public messages.

use std::collections::BTreeSet;

use uuid::Uuid;

use super::limit_fields::parse_costs;
use super::translator::{Translator, or_default, parse_target};
use super::validate::{self, CheckResult, invalid};
use crate::proto::{durable, v1alpha1 as api};
use crate::queue::steps::MAX_VALUE_BYTES;
use crate::store::rows::{ChildTask, OpenWait, StepSource, StepValue, Task};

/// The longest timeout of a wait: 100 years.
const MAX_TIMEOUT_S: i64 = 100 * validate::MAX_RETRY_S;

impl Translator {
    /// Translates a worker's step.
    ///
    /// # Errors
    /// If a field is invalid.
    pub fn save_step(&self, request: api::SaveStepRequest) -> CheckResult<durable::SaveStep> {
        validate_name(&request.name)?;
        validate::payload("value", &request.value, MAX_VALUE_BYTES)?;
        Ok(durable::SaveStep {
            target: Some(attempt_target(request.uuid, request.attempt)?),
            name: request.name,
            value: request.value,
        })
    }

    /// Translates a signal.
    ///
    /// # Errors
    /// If a field is invalid.
    pub fn signal(&self, request: api::SignalTaskRequest) -> CheckResult<durable::Signal> {
        let api::SignalTaskRequest {
            uuid,
            queue,
            unique_key,
            name,
            value,
        } = request;
        validate_name(&name)?;
        validate::name("queue", &queue)?;
        validate::name("unique_key", &unique_key)?;
        validate::payload("value", &value, MAX_VALUE_BYTES)?;
        let (target, queue) = match (uuid.is_empty(), unique_key.is_empty()) {
            (false, true) => (
                Some(parse_target(uuid, queue, String::new(), 0)?),
                String::new(),
            ),
            (true, false) => (None, or_default(queue, &self.defaults.queue)),
            _ => return invalid("uuid", "specify either uuid, or queue and unique_key"),
        };
        Ok(durable::Signal {
            target,
            queue,
            unique_key,
            name,
            value,
            caller: String::new(),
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
        let target = Some(attempt_target(request.uuid, request.attempt)?);
        validate::batch("waits", request.waits.len())?;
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
        })
    }

    fn wait(&self, wait: api::Wait, new_uuid: impl Fn() -> Uuid) -> CheckResult<durable::Wait> {
        validate_name(&wait.name)?;
        validate::range("timeout", 0..=MAX_TIMEOUT_S, wait.timeout)?;
        if wait.is_sleep && (wait.timeout == 0 || wait.child.is_some()) {
            return invalid(
                "is_sleep",
                "requires timeout, and cannot be combined with child",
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
        })
    }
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
        ..api::Step::default()
    };
    match step.source {
        StepSource::Signal { caller } => message.caller = caller.to_string(),
        StepSource::Child { outcome, error } => {
            (message.child_outcome, message.child_error) = (outcome.to_string(), error.to_string());
        }
        StepSource::Worker | StepSource::Timeout => {}
    }
    message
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
    }
}
