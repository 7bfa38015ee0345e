//! Finds out what a queue's new retentions would delete.

use corndogs_console::CommandError;
use corndogs_console::escape::escape_name;

use super::affected_tasks::{ago, count, get_queue, list_tasks};
use crate::cli::connection::client::ClientFlags;
use crate::cli::flags::confirmation::{ConfirmationFlag, confirm};
use crate::cli::flags::filter::DEAD;
use crate::proto::v1alpha1::{GetQueueResponse, QueueSettings, SetQueueRequest, TaskFilter};

/// Fails if the request would delete something now, unless a person at a terminal agrees.
pub(super) async fn confirm_deletions(
    client: &ClientFlags,
    request: &SetQueueRequest,
    confirmation: &ConfirmationFlag,
) -> Result<(), CommandError> {
    if [
        request.retention,
        request.payload_retention,
        request.dead_retention,
    ] == [None; 3]
    {
        return Ok(());
    }
    let old = get_queue(client, &request.queue, 0).await?;
    let own = old.settings.clone().unwrap_or_default();
    let new = QueueSettings {
        retention: request.retention.unwrap_or(own.retention),
        payload_retention: request.payload_retention.unwrap_or(own.payload_retention),
        dead_retention: request.dead_retention.unwrap_or(own.dead_retention).max(0),
        ..own
    };
    let effects = deletions(client, &old, &new).await?.join(", and ");
    if effects.is_empty() {
        return Ok(());
    }
    let effects = format!("{effects} in the queue {}", escape_name(&request.queue));
    match confirmation.should_ask() {
        true => confirm(&format!("This {effects}. Continue?")),
        false => Err(CommandError::Usage(format!(
            "this {effects}; nothing was done\nhint: confirm with --yes"
        ))),
    }
}

/// Describes what a change from `old` to `new` would delete now.
pub async fn deletions(
    client: &ClientFlags,
    old: &GetQueueResponse,
    new: &QueueSettings,
) -> Result<Vec<String>, CommandError> {
    let own = old.settings.clone().unwrap_or_default();
    let default = old.default_retention.unwrap_or_default();
    let resolve = |new: i64, default: i64| if new == 0 { default } else { new.max(0) };
    let forever_if_zero = |seconds| if seconds == 0 { i64::MAX } else { seconds };
    let archive = [old.retention, resolve(new.retention, default.retention)].map(forever_if_zero);
    let payloads = [
        old.payload_retention,
        resolve(new.payload_retention, default.payload_retention),
    ];
    let dead = [own.dead_retention, new.dead_retention].map(forever_if_zero);
    let mut effects = Vec::new();
    for (what, is_dead, periods) in [
        ("", false, archive),
        ("the kept payloads of ", false, payloads),
        ("", true, dead),
    ] {
        let tasks = count_between(client, old, is_dead, periods).await?;
        effects.extend(tasks.map(|tasks| format!("would delete {what}{tasks}")));
    }
    // Only an explicit retention exempts a queue from the size limit.
    if default.is_archive_full && own.retention > 0 && new.retention == 0 {
        let tasks = count_between(client, old, false, [i64::MAX, 0]).await?;
        effects.extend(tasks.map(|tasks| {
            format!("would delete the oldest of {tasks}, because the archive is full")
        }));
    }
    Ok(effects)
}

/// Counts the dead or finished tasks that a retention of `before` seconds keeps, and one of `after` does not.
async fn count_between(
    client: &ClientFlags,
    queue: &GetQueueResponse,
    is_dead: bool,
    [before, after]: [i64; 2],
) -> Result<Option<String>, CommandError> {
    if after >= before {
        return Ok(None);
    }
    let filter = TaskFilter {
        queue: queue.settings.clone().unwrap_or_default().queue,
        current_state: if is_dead { DEAD } else { "" }.to_owned(),
        is_archived: Some(!is_dead),
        updated_from: ago(queue, before),
        updated_before: ago(queue, after),
        ..TaskFilter::default()
    };
    let (tasks, has_more) = list_tasks(client, filter).await?;
    Ok(count(
        tasks.len(),
        has_more,
        if is_dead { "dead" } else { "finished" },
    ))
}
