//! Formats a list of tasks as a table.

use corndogs_console::escape::{escape_control, escape_name};
use corndogs_console::timestamp::format_relative;

use crate::cli::flags::request_fields::FUNCTION_KEY;
use crate::cli::output::table::{format_table, header_row, remove_empty_columns};
use crate::cli::output::terminal::is_terminal;
use crate::cli::output::text_format::{format_payload, format_run_time};
use crate::clock;
use crate::proto::v1alpha1::{ListedTask, Task};
use crate::store::rows::is_custom_state;

/// Metadata that has its own column, or is not meant for people.
const HIDDEN_KEYS: [&str; 4] = [FUNCTION_KEY, "traceparent", "tracestate", "corndogs.tick"];

/// A header and a row for each task; empty if there are no tasks.
pub fn format_tasks(tasks: &[ListedTask], with_payload: bool) -> String {
    if tasks.is_empty() {
        return String::new();
    }
    let columns = [
        "uuid",
        "queue",
        "status",
        "state",
        "function",
        "unique_key",
        "changed",
        "attempt",
        "run_time",
        "worker",
        "metadata",
        "next_run",
        "last_error",
    ];
    let mut titles = header_row(&columns);
    titles.extend(with_payload.then(|| "payload".to_owned()));
    let mut rows = vec![titles];
    rows.extend(tasks.iter().filter_map(|one| task_row(one, with_payload)));
    // Scripts rely on the positions of the released columns, and on the payload being the rest of the line.
    if is_terminal() {
        insert_stages(&mut rows, 4, tasks);
    } else if !with_payload {
        insert_stages(&mut rows, columns.len(), tasks);
    }
    remove_empty_columns(&mut rows, &columns[2..]);
    format_table(&rows)
}

/// Adds the column `stage`, if a task's state doesn't show its custom stage.
fn insert_stages(rows: &mut [Vec<String>], at: usize, tasks: &[ListedTask]) {
    let tasks = tasks.iter().filter_map(|listed| listed.task.as_ref());
    let is_hidden = |task: &Task| {
        !task.stage.is_empty() && is_custom_state(&task.stage) && task.stage != task.current_state
    };
    if tasks.clone().any(is_hidden) {
        let stages = tasks.map(|task| escape_name(&task.stage));
        let cells = header_row(&["stage"]).into_iter().chain(stages);
        for (row, cell) in rows.iter_mut().zip(cells) {
            row.insert(at, cell);
        }
    }
}

fn task_row(listed: &ListedTask, with_payload: bool) -> Option<Vec<String>> {
    let task = listed.task.as_ref()?;
    let is_blocked = listed.status == "blocked";
    let mut row = vec![
        escape_control(&task.uuid),
        escape_name(&task.queue),
        escape_control(&listed.status),
        escape_name(if listed.has_custom_state {
            &task.current_state
        } else {
            ""
        }),
        escape_control(task.metadata.get(FUNCTION_KEY).map_or("", String::as_str)),
        escape_name(&task.unique_key),
        format_relative(task.update_time),
        task.attempt.to_string(),
        format_run_time(match listed.claim_time {
            since @ 1.. if listed.is_in_flight => clock::wall_ns().saturating_sub(since) / 1000,
            _ => listed.run_time_us,
        }),
        escape_name(if listed.is_in_flight {
            &task.worker
        } else {
            ""
        }),
        format_labels(task),
        match listed.is_delayed && task.not_before != 0 && !is_blocked {
            true => format_relative(task.not_before),
            false => String::new(),
        },
        escape_control(&task.last_error),
    ];
    let payload = match &listed.framework {
        Some(details) if is_terminal() && !details.arguments.is_empty() => {
            details.arguments.as_bytes()
        }
        _ => &task.payload,
    };
    row.extend(with_payload.then(|| escape_control(&format_payload(payload).1)));
    Some(row)
}

fn format_labels(task: &Task) -> String {
    let labels = task
        .metadata
        .iter()
        .filter(|(key, _)| !HIDDEN_KEYS.contains(&key.as_str()));
    let labels: Vec<_> = labels
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    escape_control(&labels.join(","))
}
