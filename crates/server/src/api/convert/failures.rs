//! Translates failures and releases. A worker must be able to end its attempt, so invalid values that come from its
//! handler are truncated, or dropped with a warning.

use std::collections::BTreeMap;

use super::limit_fields::{MAX_UNITS, validate_required_name};
use super::steps::attempt_target;
use super::submit::backoff_or_default;
use super::translator::{parse_target, with_report};
use super::validate::{self, CheckResult, MAX_MESSAGE_BYTES};
use crate::api::wire::entry_counts::{MAX_COSTS, MAX_QUEUES};
use crate::proto::{durable, v1alpha1 as api};

/// The size to which a stack trace is truncated.
const MAX_STACK_TRACE_BYTES: usize = 8 << 10;

/// Translates a failure.
///
/// # Errors
/// If a field is invalid.
pub fn translate_fail(
    request: api::FailTaskRequest,
    max_payload_bytes: usize,
    warnings: &mut Vec<String>,
) -> CheckResult<durable::Fail> {
    let target = parse_target(
        request.uuid,
        request.queue,
        request.current_state,
        request.attempt,
    )?;
    let uses_backoff = request.retry_after == 0 && request.fallback_backoff.is_some();
    // A provider's Retry-After may be 0, or a date that has passed.
    let retry_after_s = match request.pause_limits.is_empty() || uses_backoff {
        true => request.retry_after,
        false => request.retry_after.max(1),
    };
    validate::retry_after("retry_after", retry_after_s)?;
    validate::not_negative("fallback_max_attempts", request.fallback_max_attempts)?;
    validate::payload("payload", &request.payload, max_payload_bytes)?;
    validate::not_before("retry_at", request.retry_at)?;
    if request.retry_at != 0
        && (request.retry_after != 0 || request.not_tried || !request.pause_limits.is_empty())
    {
        return validate::invalid(
            "retry_at",
            "cannot be combined with retry_after, not_tried or pause_limits",
        );
    }
    let declared = request.fallback_backoff.unwrap_or_default();
    let backoff = backoff_or_default("fallback_backoff", declared)?;
    Ok(durable::Fail {
        target: Some(with_report(target, request.handler)?),
        retry_after_s,
        message: truncate_message(request.message),
        not_tried: request.not_tried,
        used: valid_usage(request.used, warnings),
        pause_limits: valid_limit_names(request.pause_limits, warnings),
        error_details: request.error_details.map(translate_error_details),
        fallback_backoff: request.fallback_backoff.is_some().then_some(backoff),
        default_backoff: (declared == api::RetryBackoff::default()).then_some(backoff),
        fallback_max_attempts: request.fallback_max_attempts,
        // No step has an invalid name.
        failed_step: Some(request.failed_step)
            .filter(|name| validate::name("failed_step", name).is_ok())
            .unwrap_or_default(),
        operator: String::new(),
        payload: request.payload,
        retry_at_ns: request.retry_at,
        effects: None,
    })
}

/// Translates a release.
///
/// # Errors
/// If a field is invalid.
pub fn translate_release(
    request: api::ReleaseTaskRequest,
    worker_id: u64,
    warnings: &mut Vec<String>,
) -> CheckResult<durable::Release> {
    if request.cause != i32::from(request.cause()) {
        return validate::invalid("cause", "unknown enum value");
    }
    Ok(durable::Release {
        target: Some(with_report(
            attempt_target(request.uuid, request.attempt)?,
            request.handler,
        )?),
        only_if_reserved: false,
        is_undelivered: false,
        has_begun: request.has_begun,
        used: valid_usage(request.used, warnings),
        // Both enums use the same numbers.
        cause: request.cause,
        message: truncate_message(request.message),
        worker_id,
    })
}

fn truncate_message(mut message: String) -> String {
    message.truncate(message.floor_char_boundary(MAX_MESSAGE_BYTES));
    message
}

fn valid_usage(used: BTreeMap<String, i64>, warnings: &mut Vec<String>) -> BTreeMap<String, u64> {
    let reported = used.len();
    let is_valid = |(unit, cost): &(String, i64)| {
        validate_required_name("used", unit).is_ok() && (0..=MAX_UNITS).contains(cost)
    };
    let valid = used.into_iter().filter(is_valid).take(MAX_COSTS);
    let valid: BTreeMap<_, _> = valid
        .map(|(unit, cost)| (unit, cost.unsigned_abs()))
        .collect();
    if valid.len() < reported {
        warnings.push(format!(
            "used: invalid entries were ignored; report at most {MAX_COSTS} units, each with a valid name and a cost from 0 to {MAX_UNITS}"
        ));
    }
    valid
}

fn valid_limit_names(mut names: Vec<String>, warnings: &mut Vec<String>) -> Vec<String> {
    let reported = names.len();
    names.retain(|name| validate::name("pause_limits", name).is_ok());
    names.truncate(MAX_QUEUES);
    if names.len() < reported {
        warnings.push(format!(
            "pause_limits: invalid entries were ignored; specify at most {MAX_QUEUES} valid names"
        ));
    }
    names
}

/// Languages differ in which end of a stack trace is the innermost, so both ends are kept.
fn translate_error_details(details: api::ErrorDetails) -> durable::ErrorDetails {
    const OMISSION: &str = "\n…\n";
    let name = |text: &str| text[..text.floor_char_boundary(255)].to_owned();
    let mut stack_trace = details.stack_trace;
    if stack_trace.len() > MAX_STACK_TRACE_BYTES {
        let half = (MAX_STACK_TRACE_BYTES - OMISSION.len()) / 2;
        let middle = stack_trace.floor_char_boundary(half)
            ..stack_trace.ceil_char_boundary(stack_trace.len() - half);
        stack_trace.replace_range(middle, OMISSION);
    }
    durable::ErrorDetails {
        error_type: name(&details.error_type),
        location: name(&details.location),
        stack_trace,
    }
}
