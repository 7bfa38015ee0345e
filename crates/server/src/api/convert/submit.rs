//! Translates submit requests into commands, and schedule templates back into requests.

mod schedule_templates;

use bytes::Bytes;
use uuid::Uuid;

use super::limit_fields;
use super::translator::{Translator, or_default, uuid_to_bytes};
use super::validate::{self, CheckResult};
use crate::proto::{durable, v1alpha1 as api};
pub use schedule_templates::template_to_request;

/// The default backoff factor: each delay is twice the previous one.
const DEFAULT_BACKOFF_FACTOR_PERCENT: i64 = 200;
/// The retry delays of all workers, unless the task, its queue or the worker specifies a backoff.
const DEFAULT_BACKOFF_INITIAL_S: i64 = 1;
const DEFAULT_BACKOFF_CAP_S: i64 = 300;

impl Translator {
    /// Translates a submit. `new_uuid` generates the task's uuid if the client specifies none.
    ///
    /// # Errors
    /// If a field is invalid.
    pub fn submit(
        &self,
        request: api::SubmitTaskRequest,
        new_uuid: impl FnOnce() -> Uuid,
    ) -> CheckResult<durable::Submit> {
        self.validate_submit(&request)?;
        // No `..`, so that the compiler reports any new field here.
        let api::SubmitTaskRequest {
            queue,
            current_state,
            auto_target_state,
            timeout,
            payload,
            priority,
            uuid,
            not_before,
            unique_key,
            metadata,
            claim_timeout,
            max_attempts,
            retry_backoff,
            queue_max_attempts,
            queue_retry_backoff,
            keep_result,
            expires_in,
            unique_mode,
            after,
            before,
            if_part_fails,
            run,
            costs,
        } = request;
        let client_uuid = (!uuid.is_empty()).then(|| validate::uuid("uuid", &uuid));
        let client_uuid = client_uuid.transpose()?;
        let current_state = or_default(current_state, &self.defaults.current_state);
        let times_out_waiting = self.times_out_waiting(&auto_target_state);
        let auto_target_state = match auto_target_state.as_str() {
            "" => [&*current_state, "-working"].concat(),
            _ => auto_target_state,
        };
        // The length limit also applies to a derived name.
        validate::name("auto_target_state", &auto_target_state)?;
        Ok(durable::Submit {
            uuid: uuid_to_bytes(client_uuid.unwrap_or_else(new_uuid)),
            client_uuid: client_uuid.is_some(),
            queue: or_default(queue, &self.defaults.queue),
            current_state,
            auto_target_state,
            timeout_s: match timeout {
                0 => self.defaults.timeout_s,
                timeout_s => timeout_s.max(-1),
            },
            priority,
            payload,
            claim_timeout_s: claim_timeout,
            not_before_ns: not_before,
            unique_key,
            metadata,
            max_attempts,
            backoff: retry_backoff.map(translate_backoff),
            is_default_timeout: timeout == 0,
            times_out_waiting,
            queue_max_attempts,
            queue_backoff: queue_retry_backoff,
            keeps_result: keep_result,
            expires_s: expires_in,
            // Both enums use the same numbers.
            unique_mode,
            after: parse_uuids("after", &after)?,
            before: parse_uuids("before", &before)?,
            if_part_fails,
            run,
            costs: limit_fields::parse_costs("costs", costs)?,
            // `CommandContext` binds these.
            unseen: Vec::new(),
            after_queues: Vec::new(),
            before_queues: Vec::new(),
        })
    }

    fn validate_submit(&self, request: &api::SubmitTaskRequest) -> CheckResult {
        validate::name("queue", &request.queue)?;
        validate::name("current_state", &request.current_state)?;
        validate::name("auto_target_state", &request.auto_target_state)?;
        validate::name("unique_key", &request.unique_key)?;
        validate::name("run", &request.run)?;
        validate::payload("payload", &request.payload, self.max_payload_bytes)?;
        validate::not_before("not_before", request.not_before)?;
        validate::not_negative("claim_timeout", request.claim_timeout)?;
        validate::not_negative("max_attempts", request.max_attempts)?;
        validate::not_negative("expires_in", request.expires_in)?;
        if request.unique_mode != i32::from(request.unique_mode()) {
            return validate::invalid("unique_mode", "unknown enum value");
        }
        if request.unique_mode != 0 && request.unique_key.is_empty() {
            let why = "requires unique_key, because it specifies what happens to an existing task with that key";
            return validate::invalid("unique_mode", why);
        }
        if request.if_part_fails != i32::from(request.if_part_fails()) {
            return validate::invalid("if_part_fails", "unknown enum value");
        }
        if request.unique_mode != 0 && !request.after.is_empty() {
            let why = "cannot be combined with after, because a task with dependencies is never replaced by a newer one";
            return validate::invalid("unique_mode", why);
        }
        if let Some(backoff) = &request.retry_backoff {
            validate::backoff("retry_backoff", backoff)?;
        }
        validate::metadata("metadata", request.metadata.iter())
    }
}

/// Converts a backoff to its command form, applying the defaults.
pub fn translate_backoff(request: api::RetryBackoff) -> durable::Backoff {
    durable::Backoff {
        initial_s: request.initial,
        cap_s: match request.cap {
            0 => validate::MAX_RETRY_S,
            cap_s => cap_s,
        },
        factor_percent: match request.factor_percent {
            0 => DEFAULT_BACKOFF_FACTOR_PERCENT,
            factor_percent => factor_percent,
        },
        jitter_percent: request.jitter_percent,
    }
}

/// The default is part of the command, so changing it needs no new cluster version.
pub(super) fn backoff_or_default(
    field: &str,
    mut backoff: api::RetryBackoff,
) -> CheckResult<durable::Backoff> {
    if backoff.initial == 0 {
        backoff.initial = DEFAULT_BACKOFF_INITIAL_S;
        if backoff.cap == 0 {
            backoff.cap = DEFAULT_BACKOFF_CAP_S;
        }
    }
    validate::backoff(field, &backoff)?;
    Ok(translate_backoff(backoff))
}

/// Parses a field's uuids into their stored form.
///
/// # Errors
/// If a uuid is malformed.
fn parse_uuids(field: &str, uuids: &[String]) -> CheckResult<Vec<Bytes>> {
    let of = |text: &String| Ok(uuid_to_bytes(validate::uuid(field, text)?));
    uuids.iter().map(of).collect()
}
