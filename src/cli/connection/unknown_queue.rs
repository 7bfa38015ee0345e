//! Detects queues that have never been used, most of which are typos. A command that inspects such a queue fails, and
//! suggests similar names.

use std::collections::BTreeSet;

use corndogs_console::CommandError;
use corndogs_console::escape::escape_name;
use corndogs_console::notice::print_note;

use super::client::{ClientFlags, TaskService};
use crate::cli::flags::filter::DEAD;
use crate::cli::output::command_result::{CommandOutput, OutputFormat};
use crate::cli::output::name_hints;
use crate::clock;
use crate::proto::v1alpha1::{
    GetPipelineRequest, GetQueueFiguresRequest, GetQueueFiguresResponse, GetQueueRequest,
    GetQueuesRequest, ListQueueSettingsRequest, QueueSettings,
};

/// How long a queue counts as known after its last task. Servers keep statistics slightly longer.
const LOOKBACK_NS: i64 = 99 * 86_400 * 1_000_000_000;

/// Turns the output of a command that found nothing in a queue into a failure if the queue doesn't exist.
pub async fn fail_if_unknown(
    client: &ClientFlags,
    queue: &str,
    answer: CommandOutput,
) -> CommandOutput {
    let Some(why) = unknown_queue_message(client, queue).await else {
        return answer;
    };
    let text = match client.format {
        OutputFormat::Human => String::new(),
        OutputFormat::Json => answer.text,
    };
    CommandOutput::from_text(text).with_failure(&why)
}

/// Builds the message for an unknown queue, with a suggestion of similar names. Returns `None` if the queue has had
/// tasks or has settings, or if the caller is not authorized to check.
pub async fn unknown_queue_message(client: &ClientFlags, queue: &str) -> Option<String> {
    if queue.is_empty() || has_had_tasks(client, queue).await.unwrap_or(true) {
        return None;
    }
    let request = GetQueueRequest {
        queue: queue.to_owned(),
        ..GetQueueRequest::default()
    };
    let found = client.read(request, TaskService::get_queue).await.ok()?;
    let none = QueueSettings {
        queue: queue.to_owned(),
        ..QueueSettings::default()
    };
    let is_unset = found.settings.is_none_or(|settings| settings == none);
    let queue = format!(
        "queue {} not found{}",
        escape_name(queue),
        suggest_queues(client, queue).await
    );
    is_unset.then_some(queue)
}

/// Returns a warning for configuring a queue that has never had a task, and `None` for any other queue.
pub async fn unused_queue_warning(client: &ClientFlags, queue: &str) -> Option<String> {
    if has_had_tasks(client, queue).await.unwrap_or(true) {
        return None;
    }
    let meant = suggest_queues(client, queue).await;
    Some(format!(
        "saved; queue {} has no tasks yet{meant}",
        escape_name(queue)
    ))
}

/// Warns if tasks are about to move to a queue that has never had one.
pub async fn warn_if_unused(client: &ClientFlags, queue: &str) {
    if !queue.is_empty() && !has_had_tasks(client, queue).await.unwrap_or(true) {
        let meant = suggest_queues(client, queue).await;
        print_note(&format!(
            "warning: queue {} has had no tasks yet{meant}",
            escape_name(queue)
        ));
    }
}

/// Whether tasks of the queue, or of any queue if it is empty, have recently had this state.
pub async fn has_had_state(
    client: &ClientFlags,
    queue: &str,
    state: &str,
) -> Result<bool, CommandError> {
    let seen = fetch_queue_stats(client, queue, 1000).await?;
    Ok(seen.lines.iter().any(|line| line.state == state))
}

/// Warns about a state in which no task has waited, such as a typo or a working state.
pub async fn warn_if_no_stage(client: &ClientFlags, queue: &str, state: &str) {
    let stages = fetch_used_stages(client, queue).await;
    if let Some(warning) = unused_stage_warning(&stages, state) {
        print_note(&format!("warning: {warning}"));
    }
}

/// The states in which a queue's tasks have waited; none if the caller is not authorized to check.
pub async fn fetch_used_stages(client: &ClientFlags, queue: &str) -> BTreeSet<String> {
    let seen = fetch_queue_stats(client, queue, 1000).await;
    let lines = seen.unwrap_or_default().lines.into_iter();
    let stages = lines.filter(|line| {
        line.waiting + line.delayed > 0 || line.events.as_ref().is_some_and(|it| it.claimed > 0)
    });
    let mut stages: BTreeSet<String> = stages.map(|line| line.state).collect();
    // The pipeline lists few stages, but includes those that tasks have left without a claim.
    let request = GetPipelineRequest {
        queue: queue.to_owned(),
        since: clock::wall_ns().saturating_sub(LOOKBACK_NS),
        until: 0,
    };
    let pipeline = client.read(request, TaskService::get_pipeline).await;
    let all = pipeline.unwrap_or_default().stages.into_iter();
    stages.extend(all.filter(|it| it.queue == queue).map(|it| it.state));
    stages
}

/// Returns a warning if a queue's tasks have waited in some states, but not in this one.
pub fn unused_stage_warning(used: &BTreeSet<String>, state: &str) -> Option<String> {
    if used.is_empty() || used.contains(state) || state == DEAD {
        return None;
    }
    let meant = name_hints::did_you_mean(state, used.iter().cloned());
    let state = escape_name(state);
    Some(format!("no task has waited in the state {state}{meant}"))
}

/// Returns a warning about a deadline's target only if a used state is similar, because a new target is normally unused.
pub fn mistyped_target_warning(used: &BTreeSet<String>, target: &str) -> Option<String> {
    let is_similar = !name_hints::did_you_mean(target, used.iter().cloned()).is_empty();
    unused_stage_warning(used, target).filter(|_| is_similar && !target.is_empty())
}

/// Whether the queue has tasks, or has recently had some.
pub async fn has_had_tasks(client: &ClientFlags, queue: &str) -> Result<bool, CommandError> {
    let seen = fetch_queue_stats(client, queue, 1).await?;
    Ok(!seen.lines.is_empty())
}

async fn fetch_queue_stats(
    client: &ClientFlags,
    queue: &str,
    max_lines: i32,
) -> Result<GetQueueFiguresResponse, CommandError> {
    let request = GetQueueFiguresRequest {
        queue: queue.to_owned(),
        since: clock::wall_ns().saturating_sub(LOOKBACK_NS),
        max_lines,
        ..GetQueueFiguresRequest::default()
    };
    client.read(request, TaskService::get_queue_figures).await
}

/// The queues that are visible to the caller, and that have had tasks. With very many, some are missing.
pub async fn fetch_used_queues(client: &ClientFlags) -> BTreeSet<String> {
    let mut known = BTreeSet::new();
    if let Ok(live) = client
        .read(GetQueuesRequest {}, TaskService::get_queues)
        .await
    {
        known.extend(live.queues);
    }
    if let Ok(earlier) = fetch_queue_stats(client, "", 1000).await {
        known.extend(earlier.lines.into_iter().map(|line| line.queue));
    }
    known
}

/// Suggests similar names from the queues that are visible to the caller.
async fn suggest_queues(client: &ClientFlags, queue: &str) -> String {
    let mut known = fetch_used_queues(client).await;
    let settings = ListQueueSettingsRequest::default();
    if let Ok(set) = client
        .read(settings, TaskService::list_queue_settings)
        .await
    {
        known.extend(set.queues.into_iter().map(|settings| settings.queue));
    }
    known.remove(queue);
    name_hints::did_you_mean(queue, known)
}
