//! Commands that change the settings of a queue.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use corndogs_console::CommandError;
use corndogs_console::notice::print_note;
use corndogs_protocol::queue_settings::SCALARS;
use serde::Serialize;

use super::display::{format_settings, format_stages};
use super::flags::{QueueFlags, SharedFlags, StageFlags};
use super::pause_target::PauseTarget;
use super::stage::{clear_stage_request, find_stage, stage_request};
use super::{rate_limit, retention};
use crate::cli::commands::limit::{add_key_hint, check_stage_settings};
use crate::cli::connection::client::{MutationFlags, TaskService};
use crate::cli::connection::{unknown_key, unknown_queue};
use crate::cli::flags::confirmation::ConfirmationFlag;
use crate::cli::flags::given::GivenFlags;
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
/// With --stage, the command sets the retries, lease, time limit, limits, acceptable wait and deadline of one stage of a
/// pipeline. A stage inherits what it doesn't set from the queue, and the queue's limits apply in addition to its own.
///
/// A retention that would delete something now requires confirmation, or --yes.
#[derive(Debug, Args)]
pub struct SetQueue {
    #[command(flatten)]
    given: GivenFlags,
    /// The queue's name.
    queue: String,
    /// Change only the settings of the stage whose tasks wait in this state.
    #[arg(long, value_name = "STATE", value_parser = NonEmptyStringValueParser::new())]
    stage: Option<String>,
    #[command(flatten)]
    shared: SharedFlags,
    #[command(flatten)]
    stage_flags: StageFlags,
    #[command(flatten)]
    queue_flags: QueueFlags,
    #[command(flatten)]
    confirmation: ConfirmationFlag,
    #[command(flatten)]
    client: MutationFlags,
}

impl SetQueue {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        self.reject_misplaced_flag()?;
        name_hints::warn_if_invisible([&self.queue].into_iter().chain(&self.stage));
        // The server replaces a backoff as a whole, so this reads the parts that are not given.
        let old = match self.shared.retry_backoff.is_given() {
            true => get_queue(&self.client, &self.queue).await?.settings,
            false => None,
        };
        let (old, client) = (old.unwrap_or_default(), &self.client.client);
        if let Some(stage) = self.stage {
            let backoff = find_stage(&old, &stage).and_then(|old| old.retry_backoff);
            let change = self.stage_flags.into_change(stage, &self.shared, backoff)?;
            check_stage_settings(client, &self.queue).await?;
            unknown_queue::warn_if_no_stage(client, &self.queue, &change.stage).await;
            return update_settings(stage_request(&self.queue, change), &self.client).await;
        }
        let backoff = old.default_retry_backoff;
        let request = self
            .queue_flags
            .into_request(self.queue, &self.shared, backoff)?;
        let keys = request.order_by.iter().chain(&request.group_by);
        let keys: Vec<String> = keys.cloned().collect();
        unknown_key::warn_if_mistyped(client, &request.queue, keys).await;
        if !self.confirmation.yes {
            retention::confirm_deletions(client, &request, &self.confirmation).await?;
        }
        update_settings(request, &self.client).await
    }

    fn reject_misplaced_flag(&self) -> Result<(), CommandError> {
        let (misplaced, owner, remedy) = match self.stage {
            Some(_) => (
                self.given.first_of::<QueueFlags>(),
                "the whole queue",
                "set it in a separate command, without --stage",
            ),
            None => (
                self.given.first_of::<StageFlags>(),
                "a stage",
                "add --stage STATE; tasks without a state of their own wait in submitted",
            ),
        };
        match misplaced {
            Some(flag) => Err(CommandError::Usage(format!(
                "--{flag} is a setting of {owner}; nothing was done\nhint: {remedy}"
            ))),
            None => Ok(()),
        }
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
    for stage in &old.stages {
        let request = clear_stage_request(&queue, &stage.stage);
        client.mutate(request, TaskService::set_queue).await?;
    }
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
    client: &MutationFlags,
) -> Result<CommandOutput, CommandError> {
    let changed = client.mutate(request.clone(), TaskService::set_queue).await;
    let response = changed.map_err(add_key_hint)?;
    let settings = response.settings.as_ref();
    let sets_rate = request.rate_limit.is_some() || request.max_claims_per_s.is_some();
    let rate = settings.and_then(|saved| saved.rate_limit.filter(|_| sets_rate));
    let limit = match rate {
        Some(rate) => Some(rate_limit::named_limit(&client.client, &request.queue, rate).await),
        None => None,
    };
    let limits = limit.as_slice();
    let answer = client.render(&SavedSettings { settings, limits }, |_| {
        let limits = limits.iter().map(rate_limit::describe_limit);
        let limits = limits.map(|limit| format_section("limits", &limit));
        settings
            .map(|settings| format_settings(settings, &response.retries) + &format_stages(settings))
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
    } else if settings.order_by.is_empty() && settings.stages.iter().any(|it| it.releases_key) {
        Some("--releases-key has no effect until --order-by defines the ordering key")
    } else {
        None
    }
}
