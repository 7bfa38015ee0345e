//! Calls for queue settings: translates requests into commands, and settings into responses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use corndogs_protocol::queue_settings::{SCALARS, Scalar};
use prost::Message;
use tonic::Status;

use super::groups;
use super::limit_changes::parse_amount;
use super::stage_settings::{self, parse_rate, rate_to_proto};
use crate::access::{Caller, RoleScope};
use crate::api::convert::limit_fields;
use crate::api::convert::page_token::MAX_PAGE_BYTES;
use crate::api::convert::responses::{self, saturating_i64};
use crate::api::convert::retry_summary;
use crate::api::convert::statuses;
use crate::api::convert::stored_bytes;
use crate::api::convert::submit::translate_backoff;
use crate::api::convert::validate::{self, CheckResult, invalid};
use crate::api::request::authorization::{INSPECT, MONITOR};
use crate::api::request::backend::Backend;
use crate::api::request::command_context::CommandContext;
use crate::api::wire::status::{after_change, to_status, unexpected_outcome};
use crate::now::Now;
use crate::proto::durable::{self, command::Kind};
use crate::proto::v1alpha1 as api;
use crate::queue::Outcome;
use crate::queue::limits::queue_limits as engine_limits;
use crate::queue::limits::setting_limits::{self, SettingLimits};
use crate::queue::rules::kept_payloads;
use crate::read::attention::StatusCounts;
use crate::store::View;
use crate::store::controls::MAX_WEIGHTS;

/// The maximum weight of a group.
const MAX_WEIGHT: i64 = 1000;
/// The maximum number of queues in one response.
const MAX_LISTED: i64 = 1000;
const PAUSE_REMEDY: &str = "to stop work, pause the queue";

pub async fn set(
    backend: &Backend,
    request: api::SetQueueRequest,
    terms: CommandContext,
) -> Result<(api::SetQueueResponse, i64), Status> {
    let change = translate_set(request)?;
    let outcome = backend
        .execute(Kind::SetQueue(change.clone()), terms)
        .await?;
    let now = backend.node.clock().now();
    // The outcome has only the stored settings.
    let limits = |view: &dyn View| Ok(SettingLimits::after(view, &change));
    let limits = backend.node.read_local(limits).map_err(after_change)?;
    let settings = settings_from_outcome(&change.queue, outcome, &limits, now)?;
    let response = api::SetQueueResponse {
        retries: retry_summary::of_queue(&settings),
        settings: Some(settings),
    };
    Ok((response, 1))
}

pub async fn get(
    backend: &Backend,
    mut request: api::GetQueueRequest,
    caller: Arc<Caller>,
) -> Result<api::GetQueueResponse, Status> {
    validate_get(&request)?;
    // The names of groups are metadata values.
    if !caller.has_role(INSPECT, RoleScope::Queue(&request.queue)) {
        request.max_groups = 0;
    }
    let now = backend.node.clock().now();
    let look = |view: &dyn View| {
        let seconds = |ns: i64| saturating_i64(ns.unsigned_abs().div_ceil(1_000_000_000));
        let mut described = describe_queue(view, &request, now);
        if let Some(figures) = &mut described.figures {
            let used = setting_limits::claims_used(view, &request.queue, now)?;
            figures.claims_used += saturating_i64(used);
        }
        Ok(api::GetQueueResponse {
            payload_retention: seconds(kept_payloads::retention_ns(view, &request.queue)?),
            default_retention: Some(api::DefaultRetention {
                payload_retention: seconds(kept_payloads::default_retention_ns(view)?),
                ..api::DefaultRetention::default()
            }),
            max_payload: saturating_i64(backend.translator.max_payload_bytes as u64),
            ..described
        })
    };
    let mut found = backend.node.read(look).await.map_err(to_status)?;
    let archive = backend.node.archive_stats().map_err(to_status)?;
    let default = found.default_retention.get_or_insert_default();
    default.retention =
        (backend.archive_retention).map_or(0, |all| saturating_i64(all.as_secs().max(1)));
    default.is_archive_full = archive.is_full();
    if found.retention == 0 {
        found.retention = default.retention;
    }
    let trimmed = archive.trimmed_retention(&request.queue);
    found.trimmed_retention = trimmed.map_or(0, |trimmed| saturating_i64(trimmed.as_secs().max(1)));
    Ok(found)
}

pub async fn list(
    backend: &Backend,
    request: api::ListQueueSettingsRequest,
    caller: Arc<Caller>,
) -> Result<api::ListQueueSettingsResponse, Status> {
    let limit = validate_list(&request)?;
    let look = |view: &dyn View| Ok(list_page(view, &request.after_queue, limit, &caller));
    backend.node.read(look).await.map_err(to_status)
}

/// Builds the command that changes a queue's settings.
///
/// # Errors
/// If a field is invalid.
pub fn translate_set(request: api::SetQueueRequest) -> CheckResult<durable::SetQueue> {
    validate_queue_name(&request.queue)?;
    if let Some(group_by) = &request.group_by {
        validate::name("group_by", group_by)?;
    }
    if let Some(backoff) = &request.default_retry_backoff
        && backoff.initial != 0
    {
        validate::backoff("default_retry_backoff", backoff)?;
    }
    validate_pause_for("pause_for", request.pause_for, request.paused())?;
    if let Some(reason) = &request.pause_reason {
        validate::name("pause_reason", reason)?;
    }
    let mut scalars = durable::SetQueue::default();
    for setting in SCALARS {
        let value = parse_scalar(setting, &request)?;
        setting.command.set(&mut scalars, value);
    }
    let rate = |rate| parse_rate("rate_limit", rate, PAUSE_REMEDY);
    Ok(durable::SetQueue {
        default_backoff: request.default_retry_backoff.map(translate_backoff),
        queue: request.queue,
        is_paused: request.paused,
        group_by: request.group_by,
        pause_s: request.pause_for,
        pause_reason: request.pause_reason,
        weights: parse_weights(request.weights)?,
        order_by: parse_order_by(request.order_by)?,
        rate_limit: request.rate_limit.map(rate).transpose()?,
        pause_function: request.pause_function.map(parse_pause).transpose()?,
        pause_state: request.pause_state.map(parse_state_pause).transpose()?,
        stage: request.stage.map(stage_settings::translate).transpose()?,
        ..scalars
    })
}

/// Returns the value to store, if the request has one.
fn parse_scalar(setting: &Scalar, request: &api::SetQueueRequest) -> CheckResult<Option<i64>> {
    let Some(value) = setting.request.get(request) else {
        return Ok(None);
    };
    if !setting.is_limit() {
        return validate::range(setting.name, setting.range(), value).map(|()| Some(value));
    }
    let remedy = match setting.name {
        // A rate limit resets this setting anyway.
        "max_claims_per_s" if value == 0 && request.rate_limit.is_some() => return Ok(Some(0)),
        "default_max_attempts" => "for no retries, use 1",
        "dead_retention" => "to purge dead tasks as soon as possible, use 1",
        _ => PAUSE_REMEDY,
    };
    parse_amount(setting.name, value, *setting.range().end(), remedy).map(Some)
}

fn validate_pause_for(field: &str, seconds: i64, is_paused: bool) -> CheckResult {
    if seconds != 0 && !is_paused {
        return invalid(
            field,
            "requires `paused` to be true, because it sets the duration of the pause",
        );
    }
    validate::range(field, 0..=validate::MAX_RETRY_S, seconds)
}

fn parse_pause(pause: api::PauseFunction) -> CheckResult<durable::PauseFunction> {
    validate_required_name("pause_function.function", &pause.function)?;
    validate::name("pause_function.reason", &pause.reason)?;
    validate_pause_for("pause_function.pause_for", pause.pause_for, pause.paused)?;
    Ok(durable::PauseFunction {
        function: pause.function,
        is_paused: pause.paused,
        pause_s: pause.pause_for,
        reason: pause.reason,
    })
}

fn parse_state_pause(pause: api::PauseState) -> CheckResult<durable::PauseState> {
    validate_required_name("pause_state.state", &pause.state)?;
    validate::name("pause_state.reason", &pause.reason)?;
    validate_pause_for("pause_state.pause_for", pause.pause_for, pause.paused)?;
    Ok(durable::PauseState {
        state: pause.state,
        is_paused: pause.paused,
        pause_s: pause.pause_for,
        reason: pause.reason,
    })
}

fn validate_required_name(field: &str, name: &str) -> CheckResult {
    match name.is_empty() {
        true => invalid(field, "must not be empty"),
        false => validate::name(field, name),
    }
}

fn parse_weights(weights: BTreeMap<String, i64>) -> CheckResult<BTreeMap<String, u64>> {
    if weights.len() > MAX_WEIGHTS {
        let got = weights.len();
        return invalid(
            "weights",
            format!("at most {MAX_WEIGHTS} entries, got {got}"),
        );
    }
    let checked = weights.into_iter().map(|(group, weight)| {
        validate::range(
            &limit_fields::map_entry_path("weights", &group),
            0..=MAX_WEIGHT,
            weight,
        )?;
        Ok((group, weight.unsigned_abs()))
    });
    checked.collect()
}

/// An empty list keeps the current ordering, and a single empty key removes it.
fn parse_order_by(keys: Vec<String>) -> CheckResult<Option<durable::OrderBy>> {
    match keys.as_slice() {
        [] => Ok(None),
        [key] if key.is_empty() => Ok(Some(durable::OrderBy::default())),
        _ => {
            limit_fields::validate_keys("order_by", &keys)?;
            Ok(Some(durable::OrderBy { keys }))
        }
    }
}

/// Validates a queue name. There is no default here, so that the default queue cannot be changed by mistake.
///
/// # Errors
/// If the name is empty or invalid.
fn validate_queue_name(queue: &str) -> CheckResult {
    match queue {
        "" => invalid("queue", "must not be empty"),
        queue => validate::name("queue", queue),
    }
}

fn validate_range(field: &str, number: i64, highest: i64) -> CheckResult {
    match (0..=highest).contains(&number) {
        true => Ok(()),
        false => invalid(field, format!("must be from 0 to {highest}, got {number}")),
    }
}

/// Extracts the settings from an outcome.
///
/// # Errors
/// If the command was rejected.
pub fn settings_from_outcome(
    queue: &str,
    outcome: Outcome,
    limits: &SettingLimits,
    now: Now,
) -> Result<api::QueueSettings, Status> {
    match outcome {
        Outcome::Queue(kept) => Ok(settings_to_proto(queue, &kept, limits, now)),
        Outcome::Refused(refusal) => Err(to_status(refusal)),
        _ => Err(unexpected_outcome()),
    }
}

/// A queue's current settings, including those that are stored as limits.
pub fn current_settings(view: &dyn View, queue: &str) -> api::QueueSettings {
    let defaults = durable::QueueSettings::default();
    let control = view.controls().get(queue);
    let kept = control.map_or(&defaults, |control| &control.settings);
    let limits = SettingLimits::of(view, queue);
    settings_to_proto(queue, kept, &limits, view.header().now)
}

pub(crate) fn settings_to_proto(
    queue: &str,
    kept: &durable::QueueSettings,
    limits: &SettingLimits,
    now: Now,
) -> api::QueueSettings {
    let pause_end = |until_ns| match until_ns {
        0 => 0,
        until_ns => now.wall_at(until_ns),
    };
    let functions = kept.paused_functions.iter();
    let functions = functions.map(|(function, pause)| api::PausedFunction {
        function: function.clone(),
        since: pause.since_ns,
        paused_until: pause_end(pause.until_ns),
        reason: pause.reason.clone(),
    });
    let states = kept.paused_states.iter();
    let states = states.map(|(state, pause)| api::PausedState {
        state: state.clone(),
        since: pause.since_ns,
        paused_until: pause_end(pause.until_ns),
        reason: pause.reason.clone(),
    });
    let mut scalars = api::QueueSettings::default();
    for setting in SCALARS {
        setting.response.set(&mut scalars, setting.stored.get(kept));
    }
    if scalars.max_claims_per_s == 0 {
        scalars.max_claims_per_s = limits.claims_per_s().map_or(0, saturating_i64);
    }
    api::QueueSettings {
        queue: queue.to_owned(),
        paused: kept.is_paused,
        group_by: kept.group_by.clone(),
        default_retry_backoff: kept
            .default_backoff
            .map(|backoff| responses::backoff_to_proto(backoff.into())),
        weights: responses::units_to_proto(&kept.weights),
        order_by: kept.order_by.clone(),
        paused_until: pause_end(kept.paused_until_ns),
        paused_functions: functions.collect(),
        paused_states: states.collect(),
        pause_reason: kept.pause_reason.clone(),
        rate_limit: limits.rate.map(rate_to_proto),
        stages: stage_settings::to_proto(kept, limits),
        ..scalars
    }
}

/// Returns a queue's settings and current statistics.
pub fn describe_queue(
    view: &dyn View,
    request: &api::GetQueueRequest,
    now: Now,
) -> api::GetQueueResponse {
    let queue = &*request.queue;
    let kept = view.controls().get(queue);
    let kept = kept.map_or_else(Default::default, |control| control.settings.clone());
    let counts = view.counts().queue(queue);
    let bytes = view.ledger().queue_sizes().get(queue);
    let figures =
        api::QueueFigures {
            waiting: saturating_i64(view.waiting(queue)),
            in_flight: saturating_i64(counts.map_or(0, |counts| counts.in_flight)),
            delayed: saturating_i64(counts.map_or(0, |counts| counts.delayed).saturating_sub(
                view.counts().suspended(queue) + view.counts().lost_payloads(queue),
            )),
            claims_used: saturating_i64(engine_limits::claims_used(view, queue, now)),
            paused_since: kept.paused_since_ns,
            statuses: statuses::counts_to_proto(counts.map(StatusCounts::of).unwrap_or_default()),
            regrouping: kept.regrouping.is_some(),
            stored_bytes: stored_bytes::to_proto(bytes),
            live_bytes: saturating_i64(bytes.live()),
        };
    let (groups, has_more_groups) = match kept.group_by.is_empty() {
        true => (Vec::new(), false),
        false => groups::list_groups(view, request),
    };
    let settings = current_settings(view, queue);
    api::GetQueueResponse {
        retries: retry_summary::of_queue(&settings),
        settings: Some(settings),
        figures: Some(figures),
        groups,
        has_more_groups,
        retention: kept.retention_s,
        trimmed_retention: 0,
        payload_retention: 0,
        max_payload: 0,
        accepts_rate_limit: setting_limits::can_set_rate(view, queue),
        default_retention: None,
        read_at: now.wall_ns,
    }
}

/// Validates a `GetQueue` request.
///
/// # Errors
/// If a field is invalid.
pub fn validate_get(request: &api::GetQueueRequest) -> CheckResult {
    validate_queue_name(&request.queue)?;
    validate::name("after_group", &request.after_group)?;
    validate_range("max_groups", request.max_groups.into(), MAX_LISTED)
}

/// Validates a list request, and returns the page size.
///
/// # Errors
/// If a field is invalid.
pub fn validate_list(request: &api::ListQueueSettingsRequest) -> CheckResult<usize> {
    validate::name("after_queue", &request.after_queue)?;
    validate_range("limit", request.limit, MAX_LISTED)?;
    let limit = match request.limit {
        0 => MAX_LISTED,
        limit => limit,
    };
    Ok(usize::try_from(limit).unwrap_or(usize::MAX))
}

/// The settings of up to `limit` queues that the caller may read and whose names sort after `after`.
pub fn list_page(
    view: &dyn View,
    after: &str,
    limit: usize,
    caller: &Caller,
) -> api::ListQueueSettingsResponse {
    let may_read = |queue: &&str| caller.has_role(MONITOR, RoleScope::Queue(queue));
    let stored = view.controls().iter_after(after).map(|(queue, _)| &**queue);
    let mut names: BTreeSet<&str> = stored
        .filter(may_read)
        .take(limit.saturating_add(1))
        .collect();
    // A queue whose only settings are limits has no stored settings.
    let limits = view.controls().limits().queues().map(|queue| &**queue);
    let later = limits.filter(|queue| *queue > after).filter(may_read);
    names.extend(later.filter(|queue| !SettingLimits::of(view, queue).is_empty()));

    // The weights of one queue can have a quarter of a megabyte.
    let (mut queues, mut bytes) = (Vec::new(), 0);
    for queue in names.iter().take(limit) {
        let settings = current_settings(view, queue);
        bytes += settings.encoded_len() + 5;
        if bytes > MAX_PAGE_BYTES && !queues.is_empty() {
            break;
        }
        queues.push(settings);
    }
    api::ListQueueSettingsResponse {
        more: names.len() > queues.len(),
        queues,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zero_limit_is_rejected_and_minus_one_is_stored_as_zero() {
        let limits = Vec::from_iter(SCALARS.iter().filter(|setting| setting.is_limit()));
        assert_eq!(limits.len(), 8);
        for setting in limits {
            let set = |value| {
                let mut request = api::SetQueueRequest {
                    queue: "q".into(),
                    ..Default::default()
                };
                setting.request.set(&mut request, Some(value));
                translate_set(request).map(|command| setting.command.get(&command))
            };
            let why = set(0).unwrap_err().to_string();
            assert!(why.starts_with(setting.name) && why.contains("-1"), "{why}");
            assert_eq!((set(-1), set(1)), (Ok(Some(0)), Ok(Some(1))));
        }
    }

    #[test]
    fn settings_keep_to_their_ranges() {
        let named = |request: api::SetQueueRequest| {
            translate_set(api::SetQueueRequest {
                queue: "q".into(),
                ..request
            })
        };
        assert!(translate_set(api::SetQueueRequest::default()).is_err());
        assert!(named(api::SetQueueRequest::default()).is_ok());
        let with_rate = |amount, per| api::SetQueueRequest {
            rate_limit: Some(api::RateLimit { amount, per }),
            ..Default::default()
        };
        assert!(named(with_rate(0, 0)).is_ok());
        let with_pause = |function: &str, paused, pause_for| api::SetQueueRequest {
            pause_function: Some(api::PauseFunction {
                function: function.into(),
                paused,
                pause_for,
                ..Default::default()
            }),
            ..Default::default()
        };
        assert!(named(with_pause("f", true, 1)).is_ok());
        let refused = [
            with_pause("", true, 0),
            with_pause(&"f".repeat(256), true, 0),
            with_pause("f", false, 1),
            with_pause("f", true, -1),
            with_rate(-2, 1),
            with_rate(1, 0),
            with_rate(0, 60),
            api::SetQueueRequest {
                max_in_flight: Some(-2),
                ..Default::default()
            },
            api::SetQueueRequest {
                max_claims_per_s: Some(1_000_001),
                ..Default::default()
            },
            api::SetQueueRequest {
                retention: Some(corndogs_protocol::queue_settings::MAX + 1),
                ..Default::default()
            },
            api::SetQueueRequest {
                group_by: Some("a\nb".into()),
                ..Default::default()
            },
        ];
        for request in refused {
            assert!(named(request.clone()).is_err(), "{request:?}");
        }
        let listed_of = |limit| {
            validate_list(&api::ListQueueSettingsRequest {
                after_queue: String::new(),
                limit,
            })
        };
        assert_eq!(listed_of(0), Ok(1000));
        assert_eq!(listed_of(1000), Ok(1000));
        assert!(listed_of(1001).is_err() && listed_of(-1).is_err());
    }
}
