//! Commands that change the settings of a queue.

use clap::Args;
use corndogs_console::CommandError;
use corndogs_console::notice::print_note;
use corndogs_protocol::queue_settings::SCALARS;
use serde::Serialize;

use super::display::format_settings;
use super::flags::SettingFlags;
use super::pause_target::PauseTarget;
use super::{rate_limit, retention};
use crate::cli::commands::limit::add_key_hint;
use crate::cli::connection::client::{MutationFlags, TaskService};
use crate::cli::connection::unknown_queue;
use crate::cli::flags::confirmation::ConfirmationFlag;
use crate::cli::output::command_result::CommandOutput;
use crate::cli::output::name_hints;
use crate::cli::output::text_format::format_section;
use crate::proto::v1alpha1::{
    GetQueueRequest, GetQueueResponse, Limit, QueueSettings, RateLimit, RetryBackoff,
    SetQueueRequest,
};

/// Set a queue's rate limit, concurrency limit, retries and more
///
/// Only the given settings change, and `off` removes a limit. Limits apply across all workers. For limits per customer, across several queues or in
/// other units, use `corndogs limit`.
///
/// A retention that would delete something now requires confirmation, or --yes.
#[derive(Debug, Args)]
pub struct SetQueue {
    /// The queue's name.
    queue: String,
    #[command(flatten)]
    settings: SettingFlags,
    #[command(flatten)]
    confirmation: ConfirmationFlag,
    #[command(flatten)]
    client: MutationFlags,
}

impl SetQueue {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        name_hints::warn_if_invisible([&self.queue]);
        // The server replaces a backoff as a whole, so this reads the parts that are not given.
        let old = match self.settings.retry_backoff.is_given() {
            true => get_queue(&self.client, &self.queue).await?.settings,
            false => None,
        };
        let rate = self.settings.rate_limit;
        let mut request = self
            .settings
            .into_request(self.queue, old.and_then(|old| old.default_retry_backoff))?;
        if !self.confirmation.yes {
            retention::confirm_deletions(&self.client.client, &request, &self.confirmation).await?;
        }
        request.rate_limit = rate;
        let limit = rate.filter(|rate| rate.amount > 0);
        let limit = limit.map(|rate| rate_limit::named_limit(&request.queue, rate));
        update_settings(request, limit.as_slice(), &self.client).await
    }
}

/// Restores the defaults, and returns the previous settings. Only settings in use are sent, because a cluster rejects
/// those of later versions.
pub async fn reset_settings(
    client: &MutationFlags,
    queue: String,
) -> Result<QueueSettings, CommandError> {
    let current = get_queue(client, &queue).await?;
    let old = current.settings.unwrap_or_default();
    let mut request = SetQueueRequest {
        queue: queue.clone(),
        paused: Some(false),
        group_by: (!old.group_by.is_empty()).then(String::new),
        default_retry_backoff: old.default_retry_backoff.map(|_| RetryBackoff::default()),
        weights: old.weights.keys().map(|group| (group.clone(), 0)).collect(),
        order_by: vec![String::new(); old.order_by.len().min(1)],
        rate_limit: Some(RateLimit::default()),
        ..SetQueueRequest::default()
    };
    for setting in SCALARS
        .iter()
        .filter(|setting| setting.response.get(&old) != 0)
    {
        setting
            .request
            .set(&mut request, Some(setting.to_requested(0)));
    }
    client.mutate(request, TaskService::set_queue).await?;
    for part in PauseTarget::paused_parts(&old) {
        let request = part.resume_request(queue.clone());
        client.mutate(request, TaskService::set_queue).await?;
    }
    Ok(old)
}

#[derive(Serialize)]
struct SavedSettings<'a> {
    settings: Option<&'a QueueSettings>,
    /// The named limit that `--rate-limit` has set.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    limits: &'a [Limit],
}

pub async fn get_queue(
    client: &MutationFlags,
    queue: &str,
) -> Result<GetQueueResponse, CommandError> {
    let request = GetQueueRequest {
        queue: queue.to_owned(),
        ..GetQueueRequest::default()
    };
    client.client.read(request, TaskService::get_queue).await
}

pub async fn update_settings(
    request: SetQueueRequest,
    limits: &[Limit],
    client: &MutationFlags,
) -> Result<CommandOutput, CommandError> {
    let changed = client.mutate(request.clone(), TaskService::set_queue).await;
    let response = changed.map_err(add_key_hint)?;
    let settings = response.settings.as_ref();
    let answer = client.render(&SavedSettings { settings, limits }, |_| {
        let limits = limits.iter().map(rate_limit::describe_limit);
        let limits = limits.map(|limit| format_section("limits", &limit));
        settings
            .map(|settings| format_settings(settings, &response.retries))
            .into_iter()
            .chain(limits)
            .collect()
    })?;
    if let Some(warning) = unknown_queue::unused_queue_warning(&client.client, &request.queue).await
    {
        print_note(&warning);
    }
    Ok(match settings.and_then(idle_setting_note) {
        Some(note) => answer.with_note(note),
        None => answer,
    })
}

fn idle_setting_note(settings: &QueueSettings) -> Option<&'static str> {
    if settings.max_in_flight_per_group > 0 && settings.group_by.is_empty() {
        Some("the limit per group has no effect until --group-by defines the groups")
    } else if !settings.weights.is_empty() && !settings.fair {
        Some("weights have no effect until --fair enables fair scheduling")
    } else {
        None
    }
}
