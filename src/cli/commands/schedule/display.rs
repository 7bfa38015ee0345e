//! Formats schedules in human-readable form.

use corndogs_clock::durations;
use corndogs_console::escape::{escape_control, escape_name};
use corndogs_console::timestamp::{format_relative, format_timestamp};

use crate::cli::flags::request_fields::FUNCTION_KEY;
use crate::cli::output::table::{format_table, header_row, remove_empty_columns};
use crate::cli::output::terminal::is_terminal;
use crate::cli::output::text_format::{
    format_backoff, format_costs, format_pairs, format_payload, format_section,
};
use crate::proto::v1alpha1::{
    ListSchedulesResponse, MissedTicks, Schedule, ScheduleOutcome, SubmitTaskRequest,
};

pub fn format_schedule_list(response: &ListSchedulesResponse) -> String {
    if response.schedules.is_empty() {
        return String::new();
    }
    let titles = [
        "name",
        "cron",
        "time_zone",
        "queue",
        "next_tick",
        "last_tick",
        "last_outcome",
        "last_success",
        "failures",
        "function",
    ];
    let mut rows = vec![header_row(&titles)];
    rows.extend(response.schedules.iter().map(|schedule| {
        let at = |ns: i64, none: &str| match ns {
            0 => none.to_owned(),
            ns => format_relative(ns),
        };
        let none = if schedule.paused { "paused" } else { "none" };
        let queue = schedule.task.as_ref().map(|task| escape_name(&task.queue));
        let newest = schedule.recent.first();
        vec![
            escape_name(&schedule.name),
            escape_control(&schedule.cron),
            format_time_zone(schedule),
            queue.unwrap_or_default(),
            at(schedule.next_tick, none)
                + if schedule.is_author_denied {
                    " (skipped: author denied)"
                } else {
                    ""
                },
            at(schedule.last_tick, "none") + manual_suffix(schedule),
            newest
                .map(|task| escape_control(&task.status))
                .unwrap_or_default(),
            newest
                .map(|_| at(schedule.last_success, "none"))
                .unwrap_or_default(),
            format_failures(schedule).unwrap_or_default(),
            function_of(schedule).unwrap_or_default(),
        ]
    }));
    let optional = ["last_outcome", "last_success", "failures", "function"];
    remove_empty_columns(&mut rows, &optional);
    format_table(&rows)
}

fn manual_suffix(schedule: &Schedule) -> &'static str {
    match schedule.recent.first() {
        Some(newest) if newest.is_manual => " (manual)",
        _ => "",
    }
}

/// The failures since the last success.
fn format_failures(schedule: &Schedule) -> Option<String> {
    let (count, noun) = match schedule.consecutive_failures {
        0 => (schedule.failed_attempts, "attempt"),
        tasks => (tasks, "task"),
    };
    let plural = if count == 1 { "" } else { "s" };
    (count > 0).then(|| format!("{count} {noun}{plural}"))
}

fn format_recent(recent: &[ScheduleOutcome]) -> String {
    let titles = ["time", "trigger", "status", "run_time", "uuid", "error"];
    let mut rows = vec![header_row(&titles)];
    rows.extend(recent.iter().map(|task| {
        let run_time = (task.run_time_us > 0).then(|| durations::latency(task.run_time_us));
        vec![
            format_timestamp(task.time),
            if task.is_manual { "manual" } else { "tick" }.to_owned(),
            escape_control(&task.status),
            run_time.unwrap_or_default(),
            escape_control(&task.task_uuid),
            escape_control(task.last_error.lines().next().unwrap_or_default()),
        ]
    }));
    remove_empty_columns(&mut rows, &["run_time", "uuid", "error"]);
    format_table(&rows)
}

fn function_of(schedule: &Schedule) -> Option<String> {
    Some(escape_control(
        schedule.task.as_ref()?.metadata.get(FUNCTION_KEY)?,
    ))
}

fn format_time_zone(schedule: &Schedule) -> String {
    match schedule.time_zone.as_str() {
        "" => "UTC".to_owned(),
        zone => escape_control(zone),
    }
}

pub fn format_schedule(schedule: Option<&Schedule>) -> String {
    let Some(schedule) = schedule else {
        return String::new();
    };
    let at = |ns: i64| match ns {
        0 => "none".to_owned(),
        ns => format_timestamp(ns),
    };
    let mut pairs = vec![
        ("name", escape_name(&schedule.name)),
        ("cron", escape_control(&schedule.cron)),
        ("time_zone", format_time_zone(schedule)),
        ("paused", schedule.paused.to_string()),
        ("missed", missed_ticks_name(schedule.missed()).to_owned()),
        ("next_tick", at(schedule.next_tick)),
        (
            "last_tick",
            at(schedule.last_tick) + manual_suffix(schedule),
        ),
        ("last_task_uuid", format_last_uuid(schedule)),
        ("submitted", schedule.submitted.to_string()),
        (
            "skipped",
            match schedule.skipped {
                count @ 1.. if is_terminal() => {
                    format!("{count} (ticks missed together count as one)")
                }
                count => count.to_string(),
            },
        ),
    ];
    if !schedule.declared_by.is_empty() {
        pairs.push(("declared_by", escape_control(&schedule.declared_by)));
    }
    if !schedule.author.is_empty() {
        let denial = match schedule.is_author_denied {
            true => {
                " (may no longer submit to the queue, so ticks are skipped; declare the schedule again)"
            }
            false => "",
        };
        pairs.push(("author", escape_name(&schedule.author) + denial));
    }
    if schedule.last_skipped != 0 {
        let why = match schedule.skip_reason.as_str() {
            "" => String::new(),
            why => format!(": {}", escape_control(why)),
        };
        let skipped = format_timestamp(schedule.last_skipped) + &why;
        pairs.push(("last_skipped", skipped));
    }
    let has_outcomes = !schedule.recent.is_empty();
    pairs.extend(has_outcomes.then(|| ("last_success", at(schedule.last_success))));
    pairs.extend(format_failures(schedule).map(|failures| ("failures", failures)));
    let mut text = format_pairs(&pairs);
    if has_outcomes {
        text.push_str(&format_section("recent", &format_recent(&schedule.recent)));
    }
    if !schedule.next_ticks.is_empty() {
        let ticks = schedule.next_ticks.iter();
        let ticks: Vec<String> = ticks.map(|tick| format_timestamp(*tick)).collect();
        text.push_str(&format_section("next_ticks", &ticks.join("\n")));
    }
    if let Some(task) = &schedule.task {
        text.push_str(&format_section("task", &format_template(task)));
    }
    text
}

fn format_last_uuid(schedule: &Schedule) -> String {
    match (schedule.last_task_uuid.as_str(), schedule.submitted) {
        ("", 0) => "none".to_owned(),
        ("", _) => "omitted".to_owned(),
        (uuid, _) => escape_control(uuid),
    }
}

/// Formats a schedule of whose task the caller may see only the names.
pub fn format_monitored_schedule(schedule: &Schedule) -> String {
    let queue = schedule.task.as_ref().map_or("", |task| &task.queue);
    let mut pairs = vec![("queue", escape_name(queue))];
    pairs.extend(function_of(schedule).map(|function| ("function", function)));
    let timing = Schedule {
        task: None,
        ..schedule.clone()
    };
    format_schedule(Some(&timing)) + &format_section("task", &format_pairs(&pairs))
}

fn format_template(task: &SubmitTaskRequest) -> String {
    let states = match task.auto_target_state.as_str() {
        "" if task.current_state == "submitted" && is_terminal() => String::new(),
        "" => task.current_state.clone(),
        target => format!("{} > {target}", task.current_state),
    };
    let attempts = match (task.max_attempts, task.queue_max_attempts) {
        (0, Some(false)) => "unlimited".to_owned(),
        (0, _) => "default".to_owned(),
        (attempts, Some(true)) => format!("{attempts}, unless the queue has a default"),
        (attempts, _) => attempts.to_string(),
    };
    let duration = |seconds: i64| match seconds {
        ..0 => "none".to_owned(),
        _ => durations::compact(seconds),
    };
    let mut labels = task.metadata.clone();
    let function = labels.remove(FUNCTION_KEY).unwrap_or_default();
    labels.remove("corndogs.owner");
    let labels = labels
        .iter()
        .map(|(key, value)| escape_control(&format!("{key}={value}")));
    let backoff = task.retry_backoff.as_ref().map(format_backoff);
    let mut pairs = vec![
        ("queue", escape_name(&task.queue)),
        ("function", escape_control(&function)),
        ("states", escape_control(&states)),
        ("priority", task.priority.to_string()),
        ("unique_key", escape_control(&task.unique_key)),
        ("max_attempts", attempts),
        ("retry_backoff", backoff.unwrap_or_default()),
        ("timeout", duration(task.timeout)),
        ("claim_timeout", duration(task.claim_timeout)),
        ("expires_in", duration(task.expires_in)),
        ("costs", format_costs(&task.costs)),
        ("metadata", labels.collect::<Vec<_>>().join("\n")),
        format_payload(&task.payload),
    ];
    pairs.retain(|(_, value)| !value.is_empty());
    format_pairs(&pairs)
}

fn missed_ticks_name(missed: MissedTicks) -> &'static str {
    match missed {
        MissedTicks::Last => "last",
        MissedTicks::All => "all",
        MissedTicks::None => "none",
    }
}

/// Describes a schedule that was replaced, so that a mistake can be undone.
pub fn describe_replaced(old: &Schedule) -> String {
    let task = old.task.clone().unwrap_or_default();
    let (encoding, payload) = format_payload(&task.payload);
    format!(
        "replaced the schedule, which had cron '{}', time zone {}, queue {}{} and {encoding} '{:.200}'; to change only some options, use `corndogs schedule update`",
        escape_control(&old.cron),
        format_time_zone(old),
        escape_name(&task.queue),
        function_of(old)
            .map(|name| format!(", function {name}"))
            .unwrap_or_default(),
        escape_control(&payload),
    )
}
