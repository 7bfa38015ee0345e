//! Explains why a call had no effect, and where the tasks are. This takes additional calls to the server.

use std::collections::BTreeMap;

use corndogs_console::CommandError;
use corndogs_console::escape::{escape_control, escape_name, shell_quote};
use corndogs_console::timestamp::format_relative;

use super::list_and_history::{fetch_matching, fetch_task_page};
use super::state_names::{RETRYING, SCHEDULED};
use crate::cli::commands::limit;
use crate::cli::connection::client::{ClientFlags, TaskService};
use crate::cli::connection::unknown_function;
use crate::cli::flags::filter::{DEAD, ExtraFilter};
use crate::cli::flags::request_fields::claim_queues;
use crate::cli::flags::task_ref::TaskRef;
use crate::cli::output::command_result::{CommandOutput, OutputFormat};
use crate::cli::output::text_format::format_pause_details;
use crate::proto::v1alpha1::*;

/// The maximum number of queues that are examined or listed.
const MAX_QUEUES: usize = 5;

/// Returns the output of a command that changes one task, and adds the reason if nothing changed.
pub async fn explain_if_unchanged(
    client: &ClientFlags,
    answer: CommandOutput,
    is_done: bool,
    named: &TaskRef,
) -> CommandOutput {
    match is_done {
        true => answer,
        false => {
            let why = explain_mismatch(client, named).await;
            answer.with_failure(&why.unwrap_or_else(|_| "no live task matches".to_owned()))
        }
    }
}

async fn explain_mismatch(client: &ClientFlags, named: &TaskRef) -> Result<String, CommandError> {
    let request = GetTaskRequest {
        uuid: named.uuid.clone(),
        explain: false,
        ..Default::default()
    };
    let found = client.read(request, TaskService::get_task).await?;
    let Some(task) = &found.task else {
        return Ok("task not found".to_owned());
    };
    let state = escape_name(&task.current_state);
    // Scripts match "nothing was done".
    if found.is_archived {
        let ended = format_relative(task.update_time);
        return Ok(format!(
            "nothing was done: the task is archived, {state} {ended}"
        ));
    }
    let not = |wanted: &str, is: &str| match wanted.is_empty() || wanted == is {
        true => String::new(),
        false => format!(", not {}", escape_control(wanted)),
    };
    let in_queue = escape_name(&task.queue) + &not(&named.queue, &task.queue);
    let in_state = state + &not(&named.current_state, &task.current_state);
    let holder = match (found.is_in_flight, task.worker.as_str()) {
        (true, "") => format!("claimed by a worker in attempt {}", task.attempt),
        (true, worker) => format!(
            "claimed by {} in attempt {}",
            escape_name(worker),
            task.attempt
        ),
        (false, _) => "not claimed by any worker".to_owned(),
    };
    Ok(format!(
        "nothing was done: the task is in queue {in_queue}; in state {in_state}; {holder}"
    ))
}

/// Explains why a claim found no task. JSON output gets only a short message, because scripts may poll repeatedly.
pub async fn explain_empty_claim(client: &ClientFlags, claim: &GetNextTaskRequest) -> String {
    const NO_TASK_MESSAGE: &str = "no task is available";
    if client.format == OutputFormat::Json {
        return NO_TASK_MESSAGE.to_owned();
    }
    let (mut reasons, mut are_empty) = (Vec::new(), true);
    for queue in claim_queues(claim).take(MAX_QUEUES) {
        if let Ok(reason) = explain_unclaimable_queue(client, queue).await {
            are_empty &= reason.is_none();
            reasons.push(reason.unwrap_or_else(|| empty_queue_message(queue)));
        }
    }
    if are_empty {
        reasons.extend(describe_nonempty_queues(client).await.ok().flatten());
    }
    match reasons.is_empty() {
        true => NO_TASK_MESSAGE.to_owned(),
        false => format!("{NO_TASK_MESSAGE}: {}", reasons.join("; ")),
    }
}

fn empty_queue_message(queue: &str) -> String {
    format!("{} is empty", escape_name(queue))
}

/// Explains why a queue has no claimable task. Returns `None` if it is empty.
async fn explain_unclaimable_queue(
    client: &ClientFlags,
    queue: &str,
) -> Result<Option<String>, CommandError> {
    let request = GetQueueRequest {
        queue: queue.to_owned(),
        ..GetQueueRequest::default()
    };
    let found = client.read(request, TaskService::get_queue).await?;
    let (settings, figures) = (
        found.settings.unwrap_or_default(),
        found.figures.unwrap_or_default(),
    );
    let is_reached = |limit: i64, used: i64| limit != 0 && used >= limit;
    let shown = escape_name(queue);
    Ok(Some(if settings.paused {
        format!(
            "{shown} is paused{} (resume it with `corndogs queue resume {}`)",
            format_pause_details(settings.paused_until, &settings.pause_reason),
            shell_quote(queue)
        )
    } else if is_reached(settings.max_in_flight, figures.in_flight) {
        let most = settings.max_in_flight;
        format!("{shown} has reached its concurrency limit of {most} running tasks")
    } else if is_reached(settings.max_claims_per_s, figures.claims_used) {
        let most = settings.max_claims_per_s;
        format!("{shown} has reached its rate limit of {most} claims per second (max_claims_per_s)")
    } else {
        let Some(mut held) = describe_state_counts(client, queue).await? else {
            return Ok(None);
        };
        if figures.delayed > 0 {
            held += &format!(", {} of them delayed", figures.delayed);
        }
        for paused in &settings.paused_functions {
            held += &format!("; the function {} is paused", escape_name(&paused.function));
        }
        for paused in &settings.paused_states {
            held += &format!("; the state {} is paused", escape_name(&paused.state));
        }
        if settings.max_in_flight_per_group != 0 {
            let most = settings.max_in_flight_per_group;
            held +=
                &format!("; each group is limited to {most} in flight (max_in_flight_per_group)");
        }
        held += &describe_exhausted_limits(client, queue)
            .await
            .unwrap_or_default();
        held
    }))
}

/// Describes the limits that are paused or have too little remaining capacity for a task of this queue.
async fn describe_exhausted_limits(
    client: &ClientFlags,
    queue: &str,
) -> Result<String, CommandError> {
    let known = limit::fetch_limits(client, String::new(), 1).await?;
    let concerns = |taken: &&LimitUse| {
        let mut limits = known.limits.iter();
        let limit = limits.find(|limit| limit.name == taken.limit);
        limit.is_some_and(|limit| {
            limit.queues.is_empty() || limit.queues.iter().any(|name| name == queue)
        })
    };
    let is_full = |taken: &&LimitUse| !taken.first_uuid.is_empty() || taken.paused_until > 0;
    let full = known.uses.iter().filter(is_full).filter(concerns);
    let full: Vec<String> = full.take(MAX_QUEUES).map(limit::format_limit_key).collect();
    Ok(match full.is_empty() {
        true => String::new(),
        false => format!(
            "; no remaining capacity in limit {} (see `corndogs limit list`)",
            full.join(", ")
        ),
    })
}

/// How many tasks a queue holds, by state; `None` if it is empty.
async fn describe_state_counts(
    client: &ClientFlags,
    queue: &str,
) -> Result<Option<String>, CommandError> {
    let request = GetTaskStateCountsRequest {
        queue: queue.to_owned(),
    };
    let counts = client
        .read(request, TaskService::get_task_state_counts)
        .await?
        .state_counts;
    let states = counts
        .iter()
        .map(|(state, count)| format!("{count} {}", escape_name(state)));
    let states: Vec<String> = states.collect();
    let held = format!("{} contains {}", escape_name(queue), states.join(", "));
    Ok((!states.is_empty()).then_some(held))
}

/// Lists the queues that hold tasks, largest first.
async fn describe_nonempty_queues(client: &ClientFlags) -> Result<Option<String>, CommandError> {
    let counts = client
        .read(
            GetQueueTaskCountsRequest {},
            TaskService::get_queue_task_counts,
        )
        .await?
        .queue_counts;
    let mut queues: Vec<(String, i64)> = counts.into_iter().collect();
    queues.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let queues = queues.iter().take(MAX_QUEUES);
    let queues: Vec<String> = queues
        .map(|(queue, count)| format!("{} ({count})", escape_name(queue)))
        .collect();
    Ok((!queues.is_empty()).then(|| format!("there are tasks in {}", queues.join(", "))))
}

/// Explains why a bulk command changed nothing. `spares_waiting` means that the command skips tasks that no worker
/// holds.
pub async fn explain_bulk_no_op(
    client: &ClientFlags,
    request: ListTasksRequest,
    extra: &ExtraFilter,
    spares_waiting: bool,
) -> String {
    let why = diagnose_bulk_no_op(client, request, extra, spares_waiting).await;
    why.unwrap_or_else(|_| "nothing was changed".to_owned())
}

async fn diagnose_bulk_no_op(
    client: &ClientFlags,
    request: ListTasksRequest,
    extra: &ExtraFilter,
    spares_waiting: bool,
) -> Result<String, CommandError> {
    let list = |filter: TaskFilter| ListTasksRequest {
        filter: Some(filter),
        page_size: 1000,
        ..ListTasksRequest::default()
    };
    let filter = request.filter.clone().unwrap_or_default();
    let found = fetch_matching(client, request, extra).await?;
    if found.tasks.is_empty() {
        let none = unknown_function::unknown_name_message(client, &filter).await;
        if !filter.statuses.is_empty() {
            return Ok(
                none.unwrap_or_else(|| format!("no {} task matches", filter.statuses.join(" or ")))
            );
        }
        let archived = TaskFilter {
            is_archived: Some(true),
            ..filter.clone()
        };
        return Ok(
            match fetch_task_page(client, list(archived))
                .await?
                .tasks
                .as_slice()
            {
                [] if none.is_some() => none.unwrap_or_default(),
                [] if filter.queue.is_empty() => "no task matches".to_owned(),
                [] => {
                    let held = describe_state_counts(client, &filter.queue).await?;
                    let held = held.unwrap_or_else(|| empty_queue_message(&filter.queue));
                    format!("no task matches: {held}")
                }
                _ => "nothing was changed: the matching tasks are archived, and archived tasks cannot be modified"
                    .to_owned(),
            },
        );
    }
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for listed in &found.tasks {
        let reason = match listed.status.as_str() {
            _ if listed.is_in_flight => "running (use --include-in-flight to include them)",
            _ if !spares_waiting => continue,
            DEAD => "dead that cannot be requeued (see their last_error or auto_target_state)",
            RETRYING => "retrying (use --status retrying to include them)",
            SCHEDULED => "scheduled (use `corndogs task run-now --all` to run them early)",
            "waiting" => "already waiting (use --new-state to include them)",
            "" => continue,
            status => status,
        };
        *counts.entry(reason).or_default() += 1;
    }
    let bound = if found.next_page_token.is_empty() {
        ""
    } else {
        "at least "
    };
    let reasons = counts
        .iter()
        .map(|(reason, count)| format!("{bound}{count} {}", escape_control(reason)));
    let reasons: Vec<String> = reasons.collect();
    Ok(match reasons.is_empty() {
        true => "nothing was changed".to_owned(),
        false => format!("nothing was changed: {}", reasons.join(", ")),
    })
}
