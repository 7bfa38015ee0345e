//! `corndogs overview`: current incidents and a summary of all queues.

pub mod incidents;

use clap::Args;
use corndogs_clock::durations;
use corndogs_console::CommandError;
use corndogs_console::escape::{escape_control, escape_name};
use corndogs_server::api::monitoring::archive_status::format_bytes;

use crate::cli::connection::client::{ClientFlags, ClusterService, TaskService};
use crate::cli::connection::unknown_queue;
use crate::cli::connection::watch::WatchFlag;
use crate::cli::output::command_result::{CommandOutput, OutputFormat};
use crate::cli::output::status_counts::StatusCounts;
use crate::cli::output::stored_bytes;
use crate::cli::output::table::{format_paragraph, format_table, header_row, remove_empty_columns};
use crate::cli::output::text_format::{format_pairs, group_digits};
use crate::cli::output::time_format::format_short_time;
use crate::proto::cluster::StatusRequest;
use crate::proto::v1alpha1::{
    ArchiveStatus, GetOverviewRequest, GetOverviewResponse, QueueOverview,
};

/// Show current incidents and a summary of all queues
///
/// Each incident is shown with its start time and cause. Queues that need attention are listed first, then the largest.
#[derive(Debug, Args)]
pub struct ShowOverview {
    /// Show only queues whose names contain this text.
    #[arg(default_value_t, hide_default_value = true)]
    search: String,
    /// Maximum number of queues to show, up to 200.
    #[arg(long = "max", value_name = "N", default_value_t = 50)]
    max_queues: i32,
    /// Show all incidents of the last week.
    #[arg(long)]
    history: bool,
    /// Exit with status 1 if a task is dead, or an active incident is serious enough for a notification. To check
    /// only availability, use `corndogs queue names`.
    #[arg(long, conflicts_with = "watch")]
    check: bool,
    #[command(flatten)]
    watch: WatchFlag,
    #[command(flatten)]
    client: ClientFlags,
}

impl ShowOverview {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        self.watch
            .run(&self.client, async || self.query().await)
            .await
    }

    async fn query(&self) -> Result<CommandOutput, CommandError> {
        let request = GetOverviewRequest {
            search: self.search.clone(),
            max_queues: self.max_queues,
            with_incidents: true,
            with_history: self.history,
            ..GetOverviewRequest::default()
        };
        let mut response = self.client.read(request, TaskService::get_overview).await?;
        let is_found = |queue: &String| queue.contains(&self.search);
        let is_asked = self.search.is_empty();
        response
            .incidents
            .retain(|incident| is_asked || incident.queues.iter().any(is_found));
        let warning = self.cluster_warning().await;
        let answer = self.client.render(&response, |response| {
            format_overview(response, warning.as_deref(), self.history)
        })?;
        let active = response
            .incidents
            .iter()
            .filter(|one| one.until == 0 && !one.is_minor)
            .count();
        // A resolved incident can leave dead tasks behind.
        if self.check && (active > 0 || response.dead > 0) {
            return Ok(answer.with_failure(&format!(
                "active incidents: {active}; dead tasks: {}",
                response.dead
            )));
        }
        Ok(match response.queues.is_empty() && !is_asked {
            true => unknown_queue::fail_if_unknown(&self.client, &self.search, answer).await,
            false => answer,
        })
    }

    /// The cluster's outlook, if a voter is unreachable, not ready or not caught up. None if the caller may not see it.
    async fn cluster_warning(&self) -> Option<String> {
        if self.client.format != OutputFormat::Human {
            return None;
        }
        let status = self
            .client
            .read(StatusRequest {}, ClusterService::status)
            .await
            .ok()?;
        let has_absent = status.nodes.iter().any(|node| node.role == "unreachable");
        let voters = status.nodes.iter().filter(|node| node.role != "learner");
        let is_impaired = voters.count() > 2 && !status.is_restart_safe
            || status.nodes.iter().any(|node| node.cannot_commit);
        let since = status
            .nodes
            .iter()
            .map(|node| node.unreachable_since)
            .filter(|since| *since != 0)
            .min();
        let since = since.map(|since| format!("since {}: ", format_short_time(since)));
        (has_absent || is_impaired).then(|| since.unwrap_or_default() + &status.outlook)
    }
}

/// The size of the archive, and how far back it reaches.
fn format_archive(status: &ArchiveStatus) -> String {
    let limit = match status.max_bytes {
        0 => String::new(),
        max_bytes => format!(" of {}", format_bytes(max_bytes.unsigned_abs())),
    };
    let is_over_limit = status.max_bytes > 0 && status.bytes > status.max_bytes;
    let cause = match (status.is_trimmed, is_over_limit) {
        (true, _) => " (limited by --max-archive, except in queues with their own retention)",
        (false, true) => " (explicit retention settings override --max-archive)",
        (false, false) => "",
    };
    format!(
        "{}, {}{limit}, covering the last {}{cause}",
        group_digits(status.tasks.unsigned_abs()),
        format_bytes(status.bytes.unsigned_abs()),
        durations::compact(status.reach_s.max(1))
    )
}

fn storage_pairs(response: &GetOverviewResponse) -> Vec<(&'static str, String)> {
    let stored = stored_bytes::summarize(&response.stored_bytes);
    let mut pairs = Vec::from_iter(stored.map(|stored| ("stored", stored)));
    let largest = response.largest_queues.iter();
    let largest: Vec<_> = largest
        .filter_map(|one| stored_bytes::describe_if_large(&one.queue, &one.stored_bytes))
        .collect();
    if !largest.is_empty() {
        pairs.push(("largest", largest.join("\n")));
    }
    pairs
}

fn format_overview(
    response: &GetOverviewResponse,
    cluster_warning: Option<&str>,
    history: bool,
) -> String {
    let total = StatusCounts::of(&QueueOverview {
        statuses: response.statuses.clone(),
        waiting: response.waiting,
        in_flight: response.in_flight,
        delayed: response.delayed,
        dead: response.dead,
        blocked: response.blocked,
        suspended: response.suspended,
        ..QueueOverview::default()
    });
    let mut sums = vec![("queues", response.queue_count.to_string())];
    sums.extend(total.pairs());
    let archived = response.archive.as_ref().filter(|status| status.tasks > 0);
    sums.extend(archived.map(|status| ("archived", format_archive(status))));
    sums.extend(storage_pairs(response));
    let incidents = match cluster_warning {
        None => incidents::format_incidents(response),
        Some(warning) if !history && response.incidents.iter().all(|one| one.until != 0) => {
            format_paragraph("", &escape_control(warning)) + "\n"
        }
        Some(warning) => {
            format_paragraph("", &escape_control(warning)) + &incidents::format_incidents(response)
        }
    };
    let begin = incidents + &format_pairs(&sums);
    if response.queues.is_empty() {
        return begin;
    }
    let statuses = StatusCounts::titles(std::iter::once(&total));
    let titles =
        header_row(&[&["queue"], &statuses[..], &["size", "workers", "attention"]].concat());
    let rows = response
        .queues
        .iter()
        .map(|queue| queue_row(queue, &statuses));
    let mut rows: Vec<_> = [titles].into_iter().chain(rows).collect();
    remove_empty_columns(&mut rows, &["size", "workers"]);
    let late = response.queues.iter().map(|queue| &queue.late);
    let is_told = |why: &str| response.incidents.iter().any(|one| one.text.contains(why));
    let late: String = late
        .filter(|why| !why.is_empty() && !is_told(why))
        .map(|why| format_paragraph("", &escape_control(why)))
        .collect();
    let gap = if late.is_empty() { "" } else { "\n" };
    format!("{begin}{gap}{late}\n{}", format_table(&rows))
}

fn queue_row(queue: &QueueOverview, statuses: &[&str]) -> Vec<String> {
    let needs = queue.needs.join(", ");
    [escape_name(&queue.queue)]
        .into_iter()
        .chain(StatusCounts::of(queue).cells(statuses))
        .chain([stored_bytes::cell(&queue.stored_bytes)])
        .chain([queue
            .workers
            .map(|count| count.to_string())
            .unwrap_or_default()])
        .chain([escape_control(&needs)])
        .collect()
}
