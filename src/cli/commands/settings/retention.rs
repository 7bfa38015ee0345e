//! Finds out what a queue's new retentions would delete.
//!
//! Only a retention that the file states may delete anything, because a missing one may be a mistake, or a rollback.

use corndogs_console::CommandError;

use super::tasks::{ago, count, get_queue, list_tasks};
use crate::cli::connection::client::ClientFlags;
use crate::cli::flags::filter::DEAD;
use crate::clock;
use crate::proto::v1alpha1::{DefaultRetention, GetQueueResponse, QueueSettings, TaskFilter};

/// A retention that the queue keeps, although the file has another one or none.
#[derive(serde::Serialize)]
pub struct KeptRetention {
    pub queue: String,
    pub key: &'static str,
    /// Whether the file states the retention that was not applied.
    pub is_stated: bool,
    /// What that retention would do.
    pub reason: String,
}

/// Restores the retentions whose change would delete something now: those that `new` omits, and optionally the others.
pub async fn keep_if_deleting(
    client: &ClientFlags,
    own: &QueueSettings,
    new: &mut QueueSettings,
    keeps_stated: bool,
) -> Result<Vec<KeptRetention>, CommandError> {
    type Field = fn(&mut QueueSettings) -> &mut i64;
    let fields: [(_, Field); 3] = [
        ("retention", |queue| &mut queue.retention),
        ("payload-retention", |queue| &mut queue.payload_retention),
        ("dead-retention", |queue| &mut queue.dead_retention),
    ];
    let mut kept = Vec::new();
    for (key, field) in fields {
        let (mut reset, is_stated) = (own.clone(), *field(new) != 0);
        let seconds = std::mem::replace(field(&mut reset), *field(new));
        if seconds == *field(new) || is_stated && !keeps_stated {
            continue;
        }
        let mut old = get_queue(client, &own.queue, 0).await?;
        // The payloads of tasks that leave the archive anyway are no reason to keep a retention.
        for archived_s in [old.retention, new.retention]
            .into_iter()
            .filter(|s| *s > 0)
        {
            old.payload_retention = old.payload_retention.min(archived_s);
        }
        if let Some(reason) = deletions(client, &old, &reset).await?.into_iter().next() {
            *field(new) = seconds;
            let queue = own.queue.clone();
            kept.push(KeptRetention {
                queue,
                key,
                is_stated,
                reason,
            });
        }
    }
    Ok(kept)
}

/// Describes what a change from `old` to `new` would delete now.
pub async fn deletions(
    client: &ClientFlags,
    old: &GetQueueResponse,
    new: &QueueSettings,
) -> Result<Vec<String>, CommandError> {
    let own = old.settings.clone().unwrap_or_default();
    let default = fetch_default(client, old, new).await;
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

/// Servers before 0.7.0 show their defaults only in a queue without settings. Unknown ones are assumed to be the shortest.
async fn fetch_default(
    client: &ClientFlags,
    old: &GetQueueResponse,
    new: &QueueSettings,
) -> DefaultRetention {
    if let Some(default) = old.default_retention {
        return default;
    }
    let plain = get_queue(client, &clock::random_uuid().to_string(), 0).await;
    let plain = plain.map_or((1, 0), |plain| (plain.retention, plain.payload_retention));
    let own = old.settings.as_ref().unwrap_or(new);
    DefaultRetention {
        retention: if own.retention == 0 {
            old.retention
        } else {
            plain.0
        },
        payload_retention: if own.payload_retention == 0 {
            old.payload_retention
        } else {
            plain.1
        },
        is_archive_full: false,
    }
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
