//! Formats the settings of a queue.

use corndogs_clock::durations;
use corndogs_console::escape::{escape_control, escape_name};
use corndogs_console::timestamp::format_timestamp;
use corndogs_protocol::queue_settings::{SCALARS, Scalar, Unit};
use corndogs_server::api::monitoring::archive_status::format_bytes;

use super::stage::deadline_state;
use crate::cli::commands::limit::queue_limits;
use crate::cli::output::text_format::{self, format_pairs, format_pause_details};
use crate::proto::v1alpha1::{QueueSettings, RateLimit, StageSettings};

/// `retries` is the server's summary of the retry policy.
pub fn format_settings(settings: &QueueSettings, retries: &str) -> String {
    let mut pairs = vec![("queue", escape_name(&settings.queue))];
    pairs.extend(non_default_settings(settings));
    if settings.default_retry_backoff.is_some() && !retries.is_empty() {
        pairs.push(("retries", escape_control(retries)));
    }
    format_pairs(&pairs)
}

/// The settings that `queue delete` has removed; empty if there were none.
pub fn format_removed_settings(settings: &QueueSettings) -> String {
    let mut pairs = non_default_settings(settings);
    if let Some(rate) = settings.rate_limit {
        pairs.push(("rate_limit", format_rate(rate)));
    }
    let removed = format_pairs(&pairs) + &format_stages(settings);
    match removed.is_empty() {
        true => String::new(),
        false => {
            text_format::format_section("removed settings", &removed)
                + "hint: `corndogs queue purge` keeps a queue's settings"
        }
    }
}

/// A section for each stage that has settings.
pub fn format_stages(settings: &QueueSettings) -> String {
    settings.stages.iter().map(format_stage).collect()
}

pub fn format_stage(stage: &StageSettings) -> String {
    let count = |count: i64| (count != 0).then(|| count.to_string());
    let duration = |seconds: i64| (seconds != 0).then(|| format_payload_retention(seconds));
    let backoff = stage.retry_backoff.as_ref();
    let target = (stage.max_wait != 0).then(|| escape_name(deadline_state(stage)));
    let pairs = [
        ("max_attempts", count(stage.max_attempts)),
        ("retry_backoff", backoff.map(text_format::format_backoff)),
        ("default_claim_timeout", duration(stage.claim_timeout)),
        ("time_limit", duration(stage.time_limit)),
        ("concurrency", count(stage.max_in_flight)),
        ("rate_limit", stage.rate_limit.map(format_rate)),
        ("acceptable_wait", duration(stage.acceptable_wait)),
        ("max_wait", duration(stage.max_wait)),
        ("after_max_wait", target),
        (
            "releases_key",
            stage.releases_key.then(|| "true".to_owned()),
        ),
    ];
    let pairs = pairs.into_iter();
    let pairs: Vec<_> = pairs
        .filter_map(|(key, value)| Some((key, value?)))
        .collect();
    let heading = format!("stage {}", escape_name(&stage.stage));
    text_format::format_section(&heading, &format_pairs(&pairs))
}

fn format_rate(rate: RateLimit) -> String {
    format!("{}/{}", rate.amount, durations::compact(rate.per))
}

fn true_or_empty(is_set: bool) -> String {
    match is_set {
        true => "true".to_owned(),
        false => String::new(),
    }
}

/// The settings that differ from the defaults.
pub fn non_default_settings(settings: &QueueSettings) -> Vec<(&'static str, String)> {
    let mut pairs = Vec::new();
    if settings.paused {
        pairs.push(("paused", "true".to_owned()));
    }
    if settings.paused_until != 0 {
        pairs.push(("paused_until", format_timestamp(settings.paused_until)));
    }
    for paused in &settings.paused_functions {
        let details = format_pause_details(paused.paused_until, &paused.reason);
        pairs.push(("paused_function", escape_name(&paused.function) + &details));
    }
    for paused in &settings.paused_states {
        let details = format_pause_details(paused.paused_until, &paused.reason);
        pairs.push(("paused_state", escape_name(&paused.state) + &details));
    }
    let weights = settings.weights.iter();
    let weights = weights.map(|(group, weight)| format!("{}={weight}", escape_name(group)));
    let order_by = settings.order_by.iter().map(|key| escape_name(key));
    let texts = [
        ("pause_reason", escape_control(&settings.pause_reason)),
        ("group_by", escape_control(&settings.group_by)),
        ("fair", true_or_empty(settings.fair)),
        ("weights", weights.collect::<Vec<_>>().join(", ")),
        ("order_by", order_by.collect::<Vec<_>>().join("/")),
    ];
    pairs.extend(texts.into_iter().filter(|(_, text)| !text.is_empty()));
    for setting in SCALARS {
        match (setting.name, setting.response.get(settings)) {
            ("max_in_flight", _) => pairs
                .extend(queue_limits(settings).map(|(name, amount)| (name, amount.to_string()))),
            ("fair" | "max_in_flight_per_group" | "max_claims_per_s", _) | (_, 0) => {}
            (_, value) => pairs.push((setting_key(setting), format_value(setting.unit, value))),
        }
    }
    let backoff = settings.default_retry_backoff.as_ref();
    pairs.extend(backoff.map(|backoff| ("retry_backoff", text_format::format_backoff(backoff))));
    pairs
}

/// A setting's name in the output. With hyphens, it is its flag.
pub fn setting_key(setting: &Scalar) -> &'static str {
    match setting.name {
        "default_max_attempts" => "max_attempts",
        name => name,
    }
}

fn format_value(unit: Unit, value: i64) -> String {
    match unit {
        Unit::Switch => (value != 0).to_string(),
        Unit::Count => value.to_string(),
        Unit::Bytes => format_bytes(value.unsigned_abs()),
        Unit::Seconds | Unit::SecondsOrOff | Unit::Lifetime => format_payload_retention(value),
    }
}

pub fn format_payload_retention(seconds: i64) -> String {
    match seconds {
        ..=0 => "off".to_owned(),
        seconds => durations::compact(seconds),
    }
}
