//! Formats schedules in human-readable form.

use corndogs_console::escape::{escape_control, escape_name};
use corndogs_console::timestamp::{format_relative, format_timestamp};

use crate::cli::flags::request_fields::FUNCTION_KEY;
use crate::cli::output::table::{format_table, header_row, remove_empty_columns};
use crate::cli::output::text_format::{format_pairs, format_payload, format_section};
use crate::proto::v1alpha1::{ListSchedulesResponse, MissedTicks, Schedule};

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
        vec![
            escape_name(&schedule.name),
            escape_control(&schedule.cron),
            format_time_zone(schedule),
            queue.unwrap_or_default(),
            at(schedule.next_tick, none),
            at(schedule.last_tick, "none"),
            function_of(schedule).unwrap_or_default(),
        ]
    }));
    remove_empty_columns(&mut rows, &["function"]);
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
    let or = |text: &str, empty: &str| match text {
        "" => empty.to_owned(),
        text => escape_control(text),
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
        ("last_tick", at(schedule.last_tick)),
        ("last_task_uuid", or(&schedule.last_task_uuid, "none")),
        ("submitted", schedule.submitted.to_string()),
        ("skipped", schedule.skipped.to_string()),
    ];
    if schedule.last_skipped != 0 {
        let why = match schedule.skip_reason.as_str() {
            "" => String::new(),
            why => format!(": {}", escape_control(why)),
        };
        let skipped = format_timestamp(schedule.last_skipped) + &why;
        pairs.push(("last_skipped", skipped));
    }
    let mut text = format_pairs(&pairs);
    if !schedule.next_ticks.is_empty() {
        let ticks = schedule.next_ticks.iter();
        let ticks: Vec<String> = ticks.map(|tick| format_timestamp(*tick)).collect();
        text.push_str(&format_section("next_ticks", &ticks.join("\n")));
    }
    if let Some(task) = &schedule.task {
        let states = match task.auto_target_state.as_str() {
            "" => task.current_state.clone(),
            target => format!("{} > {target}", task.current_state),
        };
        let mut pairs = vec![
            ("queue", escape_name(&task.queue)),
            ("states", escape_control(&states)),
            ("payload", format!("{} bytes", task.payload.len())),
        ];
        pairs.extend(function_of(schedule).map(|name| ("function", name)));
        text.push_str(&format_section("task", &format_pairs(&pairs)));
    }
    text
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
