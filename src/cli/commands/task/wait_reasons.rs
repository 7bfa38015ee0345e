//! Explains why a task is waiting. Details that the response lacks are fetched with additional calls.

use corndogs_console::CommandError;
use corndogs_console::escape::{escape_control, escape_name};
use corndogs_console::timestamp::format_timestamp;

use super::list_and_history::fetch_task_page;
use super::steps::{describe_awaited, fetch_steps};
use crate::cli::commands::limit::{self, describe_blocking_limit};
use crate::cli::connection::client::{ClientFlags, TaskService};
use crate::cli::output::command_result::OutputFormat;
use crate::proto::v1alpha1::{
    GetQueueRequest, GetTaskResponse, LimitUse, ListTasksRequest, ListedTask, QueueSettings, Task,
    TaskFilter, Waiting,
};

/// The maximum number of tasks listed.
const MAX_LISTED_TASKS: usize = 3;
/// The server stops counting the tasks ahead at this number.
const MAX_COUNTED_AHEAD: i64 = 1000;

/// Explains why the task in `response` has not been claimed. Returns `None` if it isn't waiting, and for JSON output,
/// which omits the explanation.
pub async fn explain_wait(client: &ClientFlags, response: &GetTaskResponse) -> Option<String> {
    let (task, waiting) = (response.task.as_ref()?, response.waiting.as_ref()?);
    if client.format == OutputFormat::Json {
        return None;
    }
    if !waiting.awaited.is_empty() {
        return Some(suspension_reason(client, task, waiting).await);
    }
    let mut reasons = dependency_and_delay_reasons(waiting);
    for taken in &waiting.blocked_by {
        reasons.push(limit_reason(client, task, taken).await);
    }
    for name in &waiting.limits {
        reasons.push(match &**name {
            "paused" => pause_reason(client, task).await,
            "order_by" => ordering_reason(client, task).await,
            "regrouping" => "its queue is being regrouped".to_owned(),
            name => format!("its queue has reached {}", escape_control(name)),
        });
    }
    if waiting.ahead > 0 {
        let [ahead, higher] = [waiting.ahead, waiting.ahead_by_priority].map(|count| match count {
            MAX_COUNTED_AHEAD.. => format!("at least {count}"),
            _ => count.to_string(),
        });
        reasons.push(match waiting.ahead {
            1 => format!("1 task is ahead of it ({higher} with a higher priority)"),
            _ => format!("{ahead} tasks are ahead of it ({higher} with a higher priority)"),
        });
    }
    if waiting.claims_in_last_hour == 0 {
        reasons.push(
            "no worker has claimed a task in this queue and state in the last hour".to_owned(),
        );
    }
    if !reasons.is_empty() {
        return Some(reasons.join("; "));
    }
    let settings = fetch_queue_settings(client, task).await.unwrap_or_default();
    Some(match settings.fair {
        true => "it is next in its group, and the groups are served in rotation".to_owned(),
        false => "it is next in line to be claimed".to_owned(),
    })
}

async fn suspension_reason(client: &ClientFlags, task: &Task, waiting: &Waiting) -> String {
    // A caller that may not read steps still learns the names.
    let steps = fetch_steps(client, &task.uuid).await.unwrap_or_default();
    let awaited =
        describe_awaited(&steps).unwrap_or_else(|| escape_control(&waiting.awaited.join(", ")));
    let deadline = match task.not_before {
        0 => String::new(),
        _ => format!(
            "; its next deadline is {}",
            format_timestamp(waiting.delayed_until)
        ),
    };
    format!("suspended, waiting for {awaited}{deadline}")
}

/// The reasons that concern dependencies on other tasks, or a delay.
fn dependency_and_delay_reasons(waiting: &Waiting) -> Vec<String> {
    let mut reasons = Vec::new();
    if !waiting.behind_uuid.is_empty() {
        reasons.push(format!(
            "task {} with the same unique key must finish first",
            waiting.behind_uuid
        ));
    }
    if waiting.parts_left > 0 {
        let (left, some) = (waiting.parts_left, &waiting.unfinished_parts);
        let more = if some.len() as i64 == left {
            ""
        } else {
            ", …"
        };
        reasons.push(format!(
            "blocked by unfinished dependencies: {left} ({}{more})",
            some.join(", ")
        ));
    }
    if waiting.delayed_until > 0 {
        reasons.push(format!(
            "delayed until {}",
            format_timestamp(waiting.delayed_until)
        ));
    }
    reasons
}

async fn limit_reason(client: &ClientFlags, task: &Task, taken: &LimitUse) -> String {
    // A caller that may not read the limit still learns that it blocks the task.
    let known = limit::fetch_limits(client, taken.limit.clone(), 0).await;
    let known = known.ok().and_then(|known| known.limits.into_iter().next());
    let needs = match &known {
        Some(limit) if limit.unit.is_empty() => 1,
        Some(limit) => task.costs.get(&limit.unit).copied().unwrap_or(0),
        None => taken.first_needs,
    };
    let unit = known.map(|limit| limit.unit).unwrap_or_default();
    describe_blocking_limit(taken, &task.uuid, needs, &unit)
}

async fn fetch_queue_settings(
    client: &ClientFlags,
    task: &Task,
) -> Result<QueueSettings, CommandError> {
    let request = GetQueueRequest {
        queue: task.queue.clone(),
        ..GetQueueRequest::default()
    };
    let found = client.read(request, TaskService::get_queue).await?;
    Ok(found.settings.unwrap_or_default())
}

async fn pause_reason(client: &ClientFlags, task: &Task) -> String {
    let settings = fetch_queue_settings(client, task).await.unwrap_or_default();
    format!("its queue is paused{}", format_pause_details(&settings))
}

/// Formats the end time and the reason of a queue's pause. Empty if neither was specified.
pub fn format_pause_details(settings: &QueueSettings) -> String {
    let until = match settings.paused_until {
        0 => String::new(),
        until => format!(" until {}", format_timestamp(until)),
    };
    match settings.pause_reason.as_str() {
        "" => until,
        why => format!("{until}: {}", escape_control(why)),
    }
}

/// Describes the tasks that must finish before this one, because its queue is ordered.
async fn ordering_reason(client: &ClientFlags, task: &Task) -> String {
    let keys = fetch_queue_settings(client, task)
        .await
        .unwrap_or_default()
        .order_by;
    let metadata = keys
        .iter()
        .filter_map(|key| Some((key.clone(), task.metadata.get(key)?.clone())));
    let filter = TaskFilter {
        queue: task.queue.clone(),
        metadata: metadata.collect(),
        ..TaskFilter::default()
    };
    let same = filter.metadata.iter();
    let same = same.map(|(key, value)| format!("{}={}", escape_name(key), escape_control(value)));
    let same = same.collect::<Vec<_>>().join(", ");
    let in_the_way = match keys.is_empty() {
        true => Vec::new(),
        false => fetch_started_tasks(client, filter)
            .await
            .unwrap_or_default(),
    };
    let named = in_the_way.iter().take(MAX_LISTED_TASKS).map(describe_task);
    match named.collect::<Vec<_>>().join(", ") {
        none if none.is_empty() => {
            format!(
                "tasks with {same} are processed sequentially, and an earlier one must finish first"
            )
        }
        named => {
            format!("tasks with {same} are processed sequentially: {named} must finish first")
        }
    }
}

/// Fetches the matching tasks that have started but not finished.
async fn fetch_started_tasks(
    client: &ClientFlags,
    filter: TaskFilter,
) -> Result<Vec<ListedTask>, CommandError> {
    let list = |is_in_flight: bool| ListTasksRequest {
        filter: Some(TaskFilter {
            is_in_flight: Some(is_in_flight),
            ..filter.clone()
        }),
        page_size: 100,
        ..ListTasksRequest::default()
    };
    let mut found = fetch_task_page(client, list(true)).await?.tasks;
    if found.is_empty() {
        found = fetch_task_page(client, list(false)).await?.tasks;
        found.retain(|one| one.task.as_ref().is_some_and(|task| task.attempt > 0));
    }
    Ok(found)
}

fn describe_task(one: &ListedTask) -> String {
    let Some(task) = &one.task else {
        return String::new();
    };
    let stands = match (one.is_in_flight, task.worker.as_str()) {
        (true, worker) if !worker.is_empty() => format!("claimed by {}", escape_name(worker)),
        _ if one.status.is_empty() => escape_name(&task.current_state),
        _ => escape_control(&one.status),
    };
    format!("{} ({stands})", escape_control(&task.uuid))
}
