//! `corndogs queue get`: one queue's settings, limits and task counts.

use clap::Args;
use corndogs_clock::durations;
use corndogs_console::CommandError;
use corndogs_console::escape::escape_control;
use corndogs_console::timestamp::format_timestamp;
use corndogs_engine::store::rows::group_key::for_display;
use corndogs_server::api::monitoring::archive_status::format_bytes;
use serde::Serialize;

use super::display::{format_payload_retention, format_settings, format_stages};
use super::rate_limit::{describe_limit, fetch_queue_limits};
use crate::cli::connection::client::{ClientFlags, TaskService};
use crate::cli::connection::unknown_queue;
use crate::cli::connection::watch::WatchFlag;
use crate::cli::flags::filter::DEAD;
use crate::cli::output::command_result::CommandOutput;
use crate::cli::output::status_counts::StatusCounts;
use crate::cli::output::stored_bytes;
use crate::cli::output::table::{format_table, header_row};
use crate::cli::output::text_format::{format_pairs, format_section};
use crate::proto::v1alpha1::{
    GetOverviewRequest, GetQueueRequest, GetQueueResponse, GetTaskStateCountsRequest, GroupFigures,
    Lengths, Limit, QueueOverview,
};

/// Show a queue's settings, limits, task counts, size and latency
#[derive(Debug, Args)]
pub struct GetQueue {
    /// The queue's name.
    queue: String,
    /// Also show this many groups, up to 1000.
    #[arg(
        long,
        value_name = "N",
        default_value_t,
        hide_default_value = true,
        allow_negative_numbers = true
    )]
    max_groups: i32,
    /// Show only groups whose names sort after this one.
    #[arg(long, value_name = "GROUP", default_value_t, hide_default_value = true)]
    after_group: String,
    /// Order the groups by their number of live tasks instead of by name.
    #[arg(long)]
    largest_first: bool,
    #[command(flatten)]
    watch: WatchFlag,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Serialize)]
struct QueueDetails {
    #[serde(flatten)]
    response: GetQueueResponse,
    dead: i64,
    /// The named limits that apply to the queue.
    limits: Vec<Limit>,
    /// The latency, and the events of the last hour.
    overview: Option<QueueOverview>,
}

impl GetQueue {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        self.watch
            .run(&self.client, async || self.query().await)
            .await
    }

    async fn query(&self) -> Result<CommandOutput, CommandError> {
        let request = GetQueueRequest {
            queue: self.queue.clone(),
            max_groups: self.max_groups,
            after_group: self.after_group.clone(),
            largest_first: self.largest_first,
        };
        let response = self.client.read(request, TaskService::get_queue).await?;
        let queue = self.queue.clone();
        let request = GetTaskStateCountsRequest { queue };
        let counts = self
            .client
            .read(request, TaskService::get_task_state_counts);
        let dead = counts.await?.state_counts.remove(DEAD).unwrap_or(0);
        let mut limits = fetch_queue_limits(&self.client).await;
        limits.retain(|limit| limit.queues.is_empty() || limit.queues.contains(&self.queue));
        let request = GetOverviewRequest {
            queue: self.queue.clone(),
            ..GetOverviewRequest::default()
        };
        // The caller may lack the role for this call.
        let overview = self.client.read(request, TaskService::get_overview).await;
        let mut queues = overview.unwrap_or_default().queues.into_iter();
        let details = QueueDetails {
            response,
            dead,
            limits,
            overview: queues.find(|one| one.queue == self.queue),
        };
        let answer = self.client.render(&details, format_details)?;
        let has_tasks = dead > 0
            || details
                .response
                .figures
                .is_some_and(|figures| figures.waiting + figures.in_flight > 0);
        Ok(match has_tasks {
            true => answer,
            false => unknown_queue::fail_if_unknown(&self.client, &self.queue, answer).await,
        })
    }
}

fn format_details(details: &QueueDetails) -> String {
    let response = &details.response;
    let mut text = response
        .settings
        .as_ref()
        .map(|settings| format_settings(settings, &response.retries))
        .unwrap_or_default();
    let is_inherited = response
        .settings
        .iter()
        .all(|own| own.payload_retention == 0);
    if is_inherited && response.payload_retention > 0 {
        let length = format_payload_retention(response.payload_retention);
        text += &format_pairs(&[(
            "payload_retention",
            format!("{length} (the server's default)"),
        )]);
    }
    text.extend(response.settings.as_ref().map(format_stages));
    if !details.limits.is_empty() {
        let limits: Vec<String> = details.limits.iter().map(describe_limit).collect();
        text += &format_section("limits", &limits.join("\n"));
    }
    text += &format_section("statistics", &format_stats(details));
    text += &format_storage(response);
    if let Some(overview) = &details.overview {
        text += &format_section("last_hour", &format_last_hour(overview));
    }
    text + &format_groups(&response.groups)
}

fn format_storage(response: &GetQueueResponse) -> String {
    let figures = response.figures.clone().unwrap_or_default();
    let mut pairs = stored_bytes::pairs(&figures.stored_bytes);
    if pairs.is_empty() {
        return String::new();
    }
    let total = stored_bytes::total(&figures.stored_bytes);
    pairs.push(("total".to_owned(), format_bytes(total)));
    if let Some(max_bytes @ 1..) = response.settings.as_ref().map(|own| own.max_bytes) {
        let [used, limit] =
            [figures.live_bytes, max_bytes].map(|bytes| format_bytes(bytes.unsigned_abs()));
        pairs.push(("limit_usage".to_owned(), format!("{used} of {limit}")));
    }
    format_section("storage", &format_pairs(&pairs))
}

fn format_last_hour(overview: &QueueOverview) -> String {
    let events = overview.events.unwrap_or_default();
    let quantiles = |lengths: Option<Lengths>| match lengths.filter(|one| one.count > 0) {
        Some(one) => {
            let [p50, p99] = [one.p50_us, one.p99_us].map(durations::latency);
            format!("p50 {p50}, p99 {p99}")
        }
        None => "-".to_owned(),
    };
    let mut pairs = vec![("completed", events.completed.to_string())];
    pairs.extend((events.moved > 0).then(|| ("moved", events.moved.to_string())));
    pairs.extend([
        ("failed", events.failed.to_string()),
        ("wait_time", quantiles(overview.waited)),
        ("run_time", quantiles(overview.worked)),
    ]);
    format_pairs(&pairs)
}

fn format_groups(groups: &[GroupFigures]) -> String {
    if groups.is_empty() {
        return String::new();
    }
    let titles = header_row(&["group", "waiting", "running", "delayed"]);
    let rows = groups.iter().map(|group| {
        let counts = [
            (group.waiting - group.delayed).max(0),
            group.in_flight,
            group.delayed,
        ];
        let counts = counts.iter().map(i64::to_string);
        [escape_control(&for_display(&group.group))]
            .into_iter()
            .chain(counts)
            .collect()
    });
    format_table(&[titles].into_iter().chain(rows).collect::<Vec<_>>())
}

fn format_stats(details: &QueueDetails) -> String {
    let figures = details.response.figures.clone().unwrap_or_default();
    let counts = details.overview.clone().unwrap_or_else(|| QueueOverview {
        statuses: figures.statuses.clone(),
        // `figures.waiting` is the count that max_waiting limits, which includes delayed tasks.
        waiting: figures.waiting - figures.delayed,
        in_flight: figures.in_flight,
        delayed: figures.delayed,
        dead: details.dead,
        ..QueueOverview::default()
    });
    let mut pairs = StatusCounts::of(&counts).pairs();
    if let Some(overview) = &details.overview {
        let wait_ms = overview.longest_wait_ms.unwrap_or(overview.oldest_age_ms);
        let wait = durations::latency(wait_ms.saturating_mul(1000));
        pairs.push(("latency", format!("{wait} (longest current wait)")));
    }
    // This counts only toward a rate limit per second.
    if figures.claims_used != 0 {
        pairs.push(("claims_used", figures.claims_used.to_string()));
    }
    if figures.paused_since != 0 {
        pairs.push(("paused_since", format_timestamp(figures.paused_since)));
    }
    if figures.regrouping {
        pairs.push(("regrouping", "true".to_owned()));
    }
    format_pairs(&pairs)
}
