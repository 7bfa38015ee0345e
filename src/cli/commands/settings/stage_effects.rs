//! Describes what a change of a stage's settings would do to the current tasks.

use std::collections::BTreeSet;

use corndogs_console::CommandError;
use corndogs_console::escape::escape_name;

use crate::cli::commands::queue::affected_tasks::{ago, count, list_tasks};
use crate::cli::commands::queue::{deadline_state, find_stage};
use crate::cli::connection::client::ClientFlags;
use crate::cli::connection::unknown_queue::{
    fetch_used_stages, mistyped_target_warning, unused_stage_warning,
};
use crate::proto::v1alpha1::{GetQueueResponse, QueueSettings, StageSettings, TaskFilter};

/// The effects of deadlines and released keys, and warnings about likely mistakes.
pub async fn describe(
    client: &ClientFlags,
    old: &GetQueueResponse,
    new: &QueueSettings,
) -> Result<Vec<String>, CommandError> {
    let (own, mut effects) = (old.settings.clone().unwrap_or_default(), Vec::new());
    let defaults = StageSettings::default();
    for stage in &new.stages {
        let before = find_stage(&own, &stage.stage).unwrap_or(&defaults);
        let name = escape_name(&stage.stage);
        let filter = TaskFilter {
            queue: new.queue.clone(),
            current_state: stage.stage.clone(),
            is_in_flight: Some(false),
            ..TaskFilter::default()
        };
        if stage.releases_key && !before.releases_key && !own.order_by.is_empty() {
            let tasks = count_tasks(client, filter.clone()).await?;
            effects.extend(tasks.map(|tasks| {
                format!("would let later tasks overtake {tasks} in the stage {name}")
            }));
        }
        if stage.max_wait > 0 && !(1..=stage.max_wait).contains(&before.max_wait) {
            let overdue = TaskFilter {
                updated_before: ago(old, stage.max_wait),
                is_delayed: Some(false),
                ..filter
            };
            let target = escape_name(deadline_state(stage));
            let tasks = count_tasks(client, overdue).await?;
            effects
                .extend(tasks.map(|tasks| format!("would move {tasks} from {name} to {target}")));
        }
    }
    let is_changed = |stage: &&StageSettings| find_stage(&own, &stage.stage) != Some(*stage);
    let changed: Vec<&StageSettings> = new.stages.iter().filter(is_changed).collect();
    if !changed.is_empty() {
        let used = fetch_used_stages(client, &new.queue).await;
        for stage in changed {
            effects.extend(mistakes(find_stage(&own, &stage.stage), stage, &used));
        }
    }
    Ok(effects)
}

/// Warnings about a changed stage. `used` has the states in which the queue's tasks have waited.
fn mistakes(
    old: Option<&StageSettings>,
    new: &StageSettings,
    used: &BTreeSet<String>,
) -> Vec<String> {
    let mut warnings = Vec::new();
    if old.is_none() {
        warnings.extend(unused_stage_warning(used, &new.stage));
    }
    if old.is_none_or(|old| old.after_max_wait != new.after_max_wait) {
        warnings.extend(mistyped_target_warning(used, &new.after_max_wait));
    }
    if (1..new.acceptable_wait).contains(&new.max_wait) {
        warnings.push(format!(
            "the stage {} would never be reported as late, because its max-wait is shorter than its acceptable-wait",
            escape_name(&new.stage)
        ));
    }
    warnings
}

/// The time limit of the attempts in a stage.
pub fn time_limit(queue: &QueueSettings, stage: &str) -> i64 {
    match find_stage(queue, stage) {
        Some(own) if own.time_limit > 0 => own.time_limit,
        _ => queue.time_limit,
    }
}

async fn count_tasks(
    client: &ClientFlags,
    filter: TaskFilter,
) -> Result<Option<String>, CommandError> {
    let (tasks, has_more) = list_tasks(client, filter).await?;
    Ok(count(tasks.len(), has_more, "waiting"))
}
