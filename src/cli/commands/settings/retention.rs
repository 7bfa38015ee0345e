//! Keeps the retentions that a file omits.
//!
//! Only a retention that the file states may delete anything, because a missing one may be a mistake, or a rollback.

use corndogs_console::CommandError;

use crate::cli::commands::queue::affected_tasks::get_queue;
use crate::cli::commands::queue::retention::deletions;
use crate::cli::connection::client::ClientFlags;
use crate::proto::v1alpha1::QueueSettings;

/// A retention that the queue keeps, although the file has none.
#[derive(serde::Serialize)]
pub struct KeptRetention {
    pub queue: String,
    pub key: &'static str,
    /// What the default would do.
    pub reason: String,
}

/// Restores the retentions that `new` omits, if their defaults would delete something now.
pub async fn keep_if_deleting(
    client: &ClientFlags,
    own: &QueueSettings,
    new: &mut QueueSettings,
) -> Result<Vec<KeptRetention>, CommandError> {
    type Field = fn(&mut QueueSettings) -> &mut i64;
    let fields: [(_, Field); 3] = [
        ("retention", |queue| &mut queue.retention),
        ("payload-retention", |queue| &mut queue.payload_retention),
        ("dead-retention", |queue| &mut queue.dead_retention),
    ];
    let mut kept = Vec::new();
    for (key, field) in fields {
        let mut reset = own.clone();
        let seconds = std::mem::replace(field(&mut reset), *field(new));
        if seconds == 0 || *field(new) != 0 {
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
            kept.push(KeptRetention { queue, key, reason });
        }
    }
    Ok(kept)
}
