//! `corndogs queue list`: every queue with its task counts and settings.

use std::collections::BTreeMap;

use clap::Args;
use corndogs_console::CommandError;
use corndogs_console::escape::escape_name;
use corndogs_console::notice::print_note;
use serde::Serialize;

use super::display::non_default_settings;
use super::rate_limit::{describe_limit, fetch_queue_limits};
use crate::cli::connection::client::{ClientFlags, TaskService};
use crate::cli::output::command_result::{CommandOutput, OutputFormat};
use crate::cli::output::status_counts::StatusCounts;
use crate::cli::output::stored_bytes::{self, BytesByKind};
use crate::cli::output::table::{format_table, header_row, remove_empty_columns};
use crate::proto::v1alpha1::{
    GetOverviewRequest, Limit, ListQueueSettingsRequest, QueueOverview, QueueSettings,
};

/// The number of queues that are listed by default, which is also the server's maximum.
const DEFAULT_LIMIT: usize = 1000;
/// The most queues that one `GetOverview` call returns.
const OVERVIEW_PAGE_SIZE: i32 = 200;

/// List all queues with their task counts and settings
///
/// A queue is listed if it has live tasks, recent activity or settings.
#[derive(Debug, Args)]
pub struct ListQueues {
    /// List only queues whose names sort after this one.
    #[arg(long, value_name = "QUEUE", default_value_t, hide_default_value = true)]
    after: String,
    /// The maximum number of queues to list [default: 1000].
    #[arg(long, value_name = "N", default_value_t, hide_default_value = true)]
    limit: i64,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Serialize)]
struct QueueList {
    queues: Vec<ListedQueue>,
    more: bool,
}

#[derive(Default, Serialize)]
struct ListedQueue {
    #[serde(flatten)]
    settings: QueueSettings,
    waiting: i64,
    in_flight: i64,
    delayed: i64,
    dead: i64,
    suspended: i64,
    statuses: StatusCounts,
    stored_bytes: BytesByKind,
}

impl ListQueues {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let list = self.fetch().await?;
        let limits = match self.client.format {
            OutputFormat::Human => fetch_queue_limits(&self.client).await,
            OutputFormat::Json => Vec::new(),
        };
        if let (OutputFormat::Human, Some(largest)) = (self.client.format, describe_largest(&list))
        {
            print_note(&format!("largest queue: {largest}"));
        }
        let output = self
            .client
            .render(&list, |list| format_list(list, &limits))?;
        Ok(match list.queues.last().filter(|_| list.more) {
            Some(last) => output.with_note(&format!(
                "there are more queues; continue with --after {:?}",
                last.settings.queue
            )),
            None => output,
        })
    }

    /// Merges the first queues that have settings with the first that have tasks.
    async fn fetch(&self) -> Result<QueueList, CommandError> {
        let request = ListQueueSettingsRequest {
            after_queue: self.after.clone(),
            limit: self.limit,
        };
        let configured = self
            .client
            .read(request, TaskService::list_queue_settings)
            .await?;
        let limit = usize::try_from(self.limit).ok().filter(|limit| *limit > 0);
        let limit = limit.unwrap_or(DEFAULT_LIMIT).min(DEFAULT_LIMIT);
        // The settings of later queues are unknown if the page has ended at its size limit.
        let limit = match configured.more {
            true => limit.min(configured.queues.len()),
            false => limit,
        };
        let mut queues: BTreeMap<String, ListedQueue> = BTreeMap::new();
        for settings in configured.queues {
            let name = settings.queue.clone();
            queues.entry(name).or_default().settings = settings;
        }
        for counts in self.fetch_counts(limit + 1).await? {
            let queue = queues.entry(counts.queue.clone()).or_default();
            queue.statuses = StatusCounts::of(&counts);
            queue.settings.queue = counts.queue;
            (queue.waiting, queue.in_flight) = (counts.waiting, counts.in_flight);
            (queue.delayed, queue.dead) = (counts.delayed, counts.dead);
            queue.suspended = counts.suspended;
            queue.stored_bytes = counts.stored_bytes;
        }
        Ok(QueueList {
            more: configured.more || queues.len() > limit,
            queues: queues.into_values().take(limit).collect(),
        })
    }

    /// Returns the counts of at least `wanted` queues, if there are so many.
    async fn fetch_counts(&self, wanted: usize) -> Result<Vec<QueueOverview>, CommandError> {
        let mut queues: Vec<QueueOverview> = Vec::new();
        loop {
            let request = GetOverviewRequest {
                by_name: true,
                after_queue: queues
                    .last()
                    .map_or(&self.after, |last| &last.queue)
                    .clone(),
                max_queues: OVERVIEW_PAGE_SIZE,
                ..GetOverviewRequest::default()
            };
            let page = self.client.read(request, TaskService::get_overview).await?;
            let is_last = !page.has_more || page.queues.is_empty();
            queues.extend(page.queues);
            if is_last || queues.len() >= wanted {
                return Ok(queues);
            }
        }
    }
}

fn describe_largest(list: &QueueList) -> Option<String> {
    let queues = list.queues.iter();
    let largest = queues.max_by_key(|queue| stored_bytes::total(&queue.stored_bytes))?;
    stored_bytes::describe_if_large(&largest.settings.queue, &largest.stored_bytes)
}

fn format_list(list: &QueueList, limits: &[Limit]) -> String {
    let statuses = StatusCounts::titles(list.queues.iter().map(|queue| &queue.statuses));
    let header = header_row(&[&["queue"], &statuses[..], &["size", "settings"]].concat());
    let rows = list.queues.iter().map(|queue| {
        let name = &queue.settings.queue;
        let settings = non_default_settings(&queue.settings).into_iter();
        let settings = settings.map(|(name, value)| format!("{name} {value}"));
        let stages = queue.settings.stages.iter();
        let settings = settings.chain(stages.map(|it| format!("stage {}", escape_name(&it.stage))));
        let limits = limits.iter().filter(|limit| limit.queues.contains(name));
        let settings: Vec<String> = settings.chain(limits.map(describe_limit)).collect();
        let cells = [escape_name(name)]
            .into_iter()
            .chain(queue.statuses.cells(&statuses));
        let size = stored_bytes::cell(&queue.stored_bytes);
        cells.chain([size, settings.join(", ")]).collect()
    });
    let mut rows: Vec<_> = [header].into_iter().chain(rows).collect();
    remove_empty_columns(&mut rows, &["size"]);
    format_table(&rows)
}
