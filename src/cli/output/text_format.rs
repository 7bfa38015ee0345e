//! Formats messages as human-readable, aligned `key: value` lines.

use std::collections::BTreeMap;
use std::fmt::Write;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use corndogs_clock::durations;
use corndogs_console::escape::{escape_control, escape_name};
use corndogs_console::timestamp::format_timestamp;

use super::terminal::{is_printable, is_terminal};
use crate::proto::durable;
use crate::proto::v1alpha1::{Progress, RetryBackoff, Task};
use crate::queue::rules::backoff::with_default_cap;
use crate::store::rows::is_custom_state;

/// The metadata key of a task's id in Celery.
pub const CELERY_ID: &str = "celery_id";
/// The same for Sidekiq.
pub const SIDEKIQ_JID: &str = "sidekiq_jid";
/// Indents the lines under a heading, and separates columns.
pub const INDENT: &str = "  ";

/// Lines of `key: value` with the values in one column.
pub fn format_pairs<K: AsRef<str>>(pairs: &[(K, String)]) -> String {
    let width = pairs
        .iter()
        .map(|(key, _)| key.as_ref().chars().count())
        .max()
        .unwrap_or(0);
    let mut text = String::new();
    for (key, value) in pairs {
        let key = format!("{}:", key.as_ref());
        // Align a value's continuation lines with its first line.
        let value = value.replace('\n', &format!("\n{:width$}", "", width = width + 2));
        let line = format!("{key:<width$} {value}", width = width + 1);
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

/// Formats a heading with an indented body.
pub fn format_section(heading: &str, body: &str) -> String {
    let mut text = format!("{heading}:\n");
    for line in body.lines() {
        _ = writeln!(text, "{INDENT}{line}");
    }
    text
}

/// Names with their counts.
pub fn format_counts(counts: &BTreeMap<String, i64>) -> String {
    let pairs: Vec<_> = counts
        .iter()
        .map(|(name, count)| (escape_name(name), count.to_string()))
        .collect();
    format_pairs(&pairs)
}

/// A number with its digits in groups of three, as in `1,234,567`.
pub fn group_digits(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Joins blocks of text with an empty line between them.
pub fn join_blocks(blocks: impl IntoIterator<Item = String>) -> String {
    blocks.into_iter().collect::<Vec<_>>().join("\n")
}

/// Formats a task. Optional fields that are not set are left out.
pub fn format_task(task: &Task) -> String {
    format_task_for(task, is_terminal())
}

/// A terminal omits the worker protocol's states, unless they are custom.
fn format_task_for(task: &Task, is_terminal: bool) -> String {
    let mut fields = task_fields(task);
    let state = task.current_state.as_str();
    let is_status = matches!(state, "dead" | "completed" | "canceled" | "expired");
    let is_custom = is_custom_state(state) || is_custom_state(&task.auto_target_state);
    if is_terminal && (is_status || !is_custom) {
        fields.retain(|(name, _)| !name.ends_with("_state"));
        if is_status {
            fields.insert(2, ("status", state.to_owned()));
        }
    }
    format_pairs(&fields) + &format_metadata(task)
}

pub fn task_fields(task: &Task) -> Vec<(&'static str, String)> {
    let mut pairs = vec![
        ("uuid", escape_control(&task.uuid)),
        ("queue", escape_name(&task.queue)),
        ("current_state", escape_name(&task.current_state)),
        ("auto_target_state", escape_name(&task.auto_target_state)),
        ("submit_time", format_timestamp(task.submit_time)),
        ("update_time", format_timestamp(task.update_time)),
        (
            "timeout",
            if task.timeout == 0 {
                "none".to_owned()
            } else {
                durations::compact(task.timeout)
            },
        ),
        ("priority", task.priority.to_string()),
        ("attempt", task.attempt.to_string()),
    ];
    let backoff = task.retry_backoff.as_ref().map(format_backoff);
    let progress = task.progress.as_ref().map(format_progress);
    let text = |text: &str| (!text.is_empty()).then(|| escape_name(text));
    let time = |at_ns: i64| (at_ns != 0).then(|| format_timestamp(at_ns));
    let units = |units: &BTreeMap<_, _>| (!units.is_empty()).then(|| format_costs(units));
    let length = (task.claim_timeout != 0).then(|| durations::compact(task.claim_timeout));
    // Each Celery retry raises the maximum, so it is not the retry limit.
    let hides_maximum = is_terminal() && task.metadata.contains_key(CELERY_ID);
    let attempts =
        (task.max_attempts != 0 && !hides_maximum).then(|| task.max_attempts.to_string());
    let error = (!task.last_error.is_empty()).then(|| escape_control(&task.last_error));
    let (how, payload) = format_payload(&task.payload);
    let join = task.join.as_ref().filter(|join| join.is_held_back);
    let blocked_by = join.map(|join| format!("{} of {} dependencies", join.left, join.parts));
    let has_hidden_stage = is_custom_state(&task.stage) && task.stage != task.current_state;
    let given = [
        ("stage", text(&task.stage).filter(|_| has_hidden_stage)),
        ("is_canceling", task.is_canceling.then(|| "true".to_owned())),
        ("worker", text(&task.worker)),
        ("expires_at", time(task.expires_at)),
        ("not_before", time(task.not_before)),
        ("blocked_by", blocked_by),
        ("unique_key", text(&task.unique_key)),
        ("claim_timeout", length),
        ("max_attempts", attempts),
        (
            "steps",
            (task.step_count > 0).then(|| task.step_count.to_string()),
        ),
        ("run", text(&task.run)),
        ("costs", units(&task.costs)),
        ("used", units(&task.used)),
        ("retry_backoff", backoff),
        ("last_error", error),
        ("progress", progress),
        (how, (!task.payload.is_empty()).then_some(payload)),
        (
            "payload_omitted",
            task.payload_omitted.then(|| "true".to_owned()),
        ),
    ];
    let given = given.into_iter();
    pairs.extend(given.filter_map(|(name, value)| Some((name, value?))));
    pairs
}

pub fn format_metadata(task: &Task) -> String {
    let entries = task.metadata.iter();
    let entries = entries.map(|(key, value)| (escape_control(key), escape_control(value)));
    match task.metadata.is_empty() {
        true => String::new(),
        false => format_section("metadata", &format_pairs(&entries.collect::<Vec<_>>())),
    }
}

/// The end time and the reason of a pause. Empty if neither was specified.
pub fn format_pause_details(until: i64, reason: &str) -> String {
    let until = match until {
        0 => String::new(),
        until => format!(" until {}", format_timestamp(until)),
    };
    match reason {
        "" => until,
        why => format!("{until}: {}", escape_control(why)),
    }
}

/// A duration in microseconds; empty if there is none.
pub fn format_run_time(us: i64) -> String {
    match us {
        ..=0 => String::new(),
        1..60_000_000 => durations::latency(us),
        _ => durations::compact(us / 1_000_000),
    }
}

/// As in `3 of 10, pages`.
pub fn format_progress(said: &Progress) -> String {
    let figures = match (said.done, said.total) {
        (0, 0) => String::new(),
        (done, 0) => done.to_string(),
        (done, total) => format!("{done} of {total}"),
    };
    let parts = [figures, escape_control(&said.text)];
    let parts: Vec<_> = parts.into_iter().filter(|part| !part.is_empty()).collect();
    parts.join(", ")
}

/// As in `10s, times 2 up to 1h, jitter 20 %`.
pub fn format_backoff(backoff: &RetryBackoff) -> String {
    let mut text = durations::compact(backoff.initial);
    if backoff.factor_percent != 100 {
        let (whole, rest) = (backoff.factor_percent / 100, backoff.factor_percent % 100);
        _ = write!(text, ", times {whole}");
        if rest != 0 {
            _ = write!(text, ".{rest:02}");
        }
        let stored = durable::Backoff {
            initial_s: backoff.initial,
            cap_s: backoff.cap,
            ..durable::Backoff::default()
        };
        let cap_s = with_default_cap(stored.into()).cap_s;
        _ = write!(text, " up to {}", durations::compact(cap_s));
    }
    if backoff.jitter_percent != 0 {
        _ = write!(text, ", jitter {} %", backoff.jitter_percent);
    }
    text
}

/// The key and the value that show a payload: as text if it is printable, else in base64.
pub fn format_payload(payload: &[u8]) -> (&'static str, String) {
    match std::str::from_utf8(payload) {
        Ok(text) if text.chars().all(is_printable) => ("payload", text.to_owned()),
        _ => ("payload_base64", STANDARD.encode(payload)),
    }
}

/// A number of units, as in `5,000`.
pub fn format_units(units: i64) -> String {
    group_digits(units.max(0).unsigned_abs())
}

/// As in `5,000 tokens, 2 pages`.
pub fn format_costs(costs: &BTreeMap<String, i64>) -> String {
    let costs = costs
        .iter()
        .map(|(unit, cost)| format!("{} {}", format_units(*cost), escape_name(unit)));
    costs.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::{format_section, format_task_for};
    use crate::proto::v1alpha1::{RetryBackoff, Task};

    #[test]
    fn a_task_is_shown_with_what_it_uses() {
        let format_task = |task: &Task| format_task_for(task, false);
        let mut shown = Task {
            uuid: "u".into(),
            queue: "q\x1b".into(),
            current_state: "submitted".into(),
            auto_target_state: "submitted-working".into(),
            submit_time: 1_500_000_000,
            priority: -1,
            ..Task::default()
        };
        let plain = "\
uuid:              u
queue:             q\\u{1b}
current_state:     submitted
auto_target_state: submitted-working
submit_time:       1970-01-01T00:00:01.500Z
update_time:       1970-01-01T00:00:00Z
timeout:           none
priority:          -1
attempt:           0
";
        assert_eq!(format_task(&shown), plain);
        shown.worker = "w".into();
        shown.claim_timeout = 90;
        shown.payload = "{\n}".into();
        shown.metadata = BTreeMap::from([("k".into(), "v".into())]);
        let more = "\
worker:            w
claim_timeout:     1m30s
payload:           {
                   }
metadata:
  k: v
";
        assert_eq!(format_task(&shown), format!("{plain}{more}"));
        shown.retry_backoff = Some(RetryBackoff {
            initial: 10,
            cap: 3600,
            factor_percent: 250,
            jitter_percent: 20,
        });
        let backoff = "retry_backoff:     10s, times 2.50 up to 1h, jitter 20 %\n";
        assert!(format_task(&shown).contains(backoff));
        shown.payload = vec![0xff].into();
        assert!(format_task(&shown).contains("payload_base64:    /w==\n"));
    }

    #[test]
    fn a_section_is_indented() {
        assert_eq!(format_section("a", "b\nc\n"), "a:\n  b\n  c\n");
    }
}
