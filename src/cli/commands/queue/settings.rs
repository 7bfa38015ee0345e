//! Commands that change the settings of a queue.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use corndogs_console::CommandError;
use corndogs_console::escape::escape_name;
use corndogs_console::notice::print_note;
use serde::Serialize;

use super::display::format_settings;
use super::retention::{self, Retention};
use super::{legacy_rate_limit, rate_limit};
use crate::cli::commands::limit::add_key_hint;
use crate::cli::connection::client::{MutationFlags, TaskService, unsupported_flag};
use crate::cli::connection::unknown_function;
use crate::cli::connection::unknown_queue;
use crate::cli::flags::amounts::{collect_units, parse_pause_duration};
use crate::cli::flags::backoff::RetryBackoffFlags;
use crate::cli::flags::confirmation::ConfirmationFlag;
use crate::cli::flags::request_fields::{parse_list_item, parse_retries};
use crate::cli::output::command_result::CommandOutput;
use crate::cli::output::name_hints;
use crate::cli::output::text_format::format_section;
use crate::config::value::{parse_seconds, parse_size};
use crate::proto::v1alpha1::{
    GetQueueRequest, GetQueueResponse, Limit, PauseFunction, QueueSettings, RateLimit,
    RetryBackoff, SetQueueRequest,
};

/// The basis of a queue's first backoff. It spells out the server's defaults, so that a command that is repeated with its
/// idempotency key sends the same request.
const NEW_BACKOFF: RetryBackoff = RetryBackoff {
    initial: 0,
    cap: 365 * 86_400,
    factor_percent: 200,
    jitter_percent: 0,
};

/// Set a queue's rate limit, concurrency limit, retries and more
///
/// Only the given settings change, and 0 removes a limit. Limits apply across all workers. For limits per customer, across several queues or in
/// other units, use `corndogs limit`.
#[derive(Debug, Args)]
pub struct SetQueue {
    /// The queue's name.
    queue: String,
    /// The rate limit: how many tasks may start in any period, such as 10/s, 100/min or 5000/h; off removes it. It is stored
    /// as a limit named QUEUE-rate-limit.
    #[arg(long, value_name = "N/PERIOD", value_parser = rate_limit::parse, conflicts_with = "max_claims_per_s")]
    rate_limit: Option<RateLimit>,
    /// The concurrency limit: the maximum number of tasks that are processed concurrently.
    #[arg(long, value_name = "TASKS")]
    max_in_flight: Option<i64>,
    /// The metadata key that divides tasks into groups, such as tenant; empty removes the grouping.
    #[arg(long, value_name = "KEY")]
    group_by: Option<String>,
    /// The concurrency limit of each group.
    #[arg(long, value_name = "TASKS")]
    max_in_flight_per_group: Option<i64>,
    /// Enable fair scheduling between groups, so that one tenant's backlog does not delay the others; =false disables it.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    fair: Option<bool>,
    /// A group's weight in fair scheduling, from 1 to 1000; 0 restores the default of 1. May be repeated.
    #[arg(long = "weight", value_name = "GROUP=N", value_parser = parse_weight)]
    weights: Vec<(String, i64)>,
    /// The ordering key: tasks with the same value of this metadata key are processed one at a time, by priority and then in submission
    /// order (FIFO). Up to four keys, repeated or separated by commas; empty removes the ordering.
    #[arg(long, value_name = "KEY", value_delimiter = ',', value_parser = parse_list_item)]
    order_by: Vec<String>,
    /// Make a dead task block later tasks with its ordering key until it is requeued or purged; =false lets them proceed.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    dead_stops_order: Option<bool>,
    /// Queue scheduled tasks and retries by the time at which they become due, behind the waiting tasks; =false restores the
    /// order by submit time.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    due_order: Option<bool>,
    /// The average number of claims per second. Prefer --rate-limit; use this only to allow bursts, or in addition to a rate limit with a longer period.
    #[arg(long, value_name = "CLAIMS")]
    max_claims_per_s: Option<i64>,
    /// The maximum number of waiting and delayed tasks; further submits are rejected (backpressure). Dead tasks do not count.
    #[arg(long, value_name = "TASKS")]
    max_waiting: Option<i64>,
    /// Like --max-waiting, for each group, so that one tenant's import does not get the submits of others rejected.
    #[arg(long, value_name = "TASKS")]
    max_waiting_per_group: Option<i64>,
    /// The maximum size of the queue's unfinished and dead tasks with their steps and messages, such as 500MiB; further
    /// submits and messages are rejected. 0 or off removes the limit.
    #[arg(long, value_name = "BYTES", value_parser = parse_max_bytes)]
    max_bytes: Option<i64>,
    /// The timeout of tasks that are submitted without one: seconds, or a duration such as 10m.
    /// It is a lease, which workers override and extend, so it does not limit run time.
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    default_timeout: Option<i64>,
    /// The lease duration (visibility timeout) if neither the claim nor the task specifies one: seconds, or a duration.
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    default_claim_timeout: Option<i64>,
    /// How long completed and canceled tasks are kept: seconds, or a duration such as 7d.
    #[arg(long, value_name = "DURATION", value_parser = |text: &str| Retention::parse(text, parse_seconds))]
    retention: Option<Retention>,
    /// How long finished tasks keep their payloads and step values, for `task get` and `task rerun`: a duration such as 7d,
    /// off, or default for the server's --payload-retention.
    #[arg(long, value_name = "DURATION", value_parser = |text: &str| Retention::parse(text, parse_payload_retention))]
    payload_retention: Option<Retention>,
    /// How long dead tasks are kept before they are purged, including those that are dead already: a duration such as 30d.
    /// With 0 or forever, they stay until they are requeued or purged.
    #[arg(long, value_name = "DURATION", value_parser = |text: &str| Retention::parse(text, parse_dead_retention))]
    dead_retention: Option<Retention>,
    /// How long tasks may wait before a notification is sent, whatever the reason: a duration such as 5m, off, or default for
    /// the server's --acceptable-wait, which exempts intended waits.
    #[arg(long, value_name = "DURATION", value_parser = parse_payload_retention)]
    acceptable_wait: Option<i64>,
    /// The number of failed or timed-out attempts after which a task moves to the dead-letter queue, unless the task specifies its own.
    #[arg(long, value_name = "N")]
    max_attempts: Option<i64>,
    /// The number of retries after the first attempt; the same as --max-attempts N+1.
    #[arg(long = "max-retries", value_name = "N", value_parser = parse_retries, conflicts_with = "max_attempts")]
    attempts_from_retries: Option<i64>,
    #[command(flatten)]
    retry_backoff: RetryBackoffFlags,
    #[command(flatten)]
    confirmation: ConfirmationFlag,
    #[command(flatten)]
    client: MutationFlags,
}

impl SetQueue {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        name_hints::warn_if_invisible([&self.queue]);
        if self.confirmation.should_ask() {
            let given = [self.retention, self.payload_retention, self.dead_retention];
            retention::confirm_bare_numbers(&self.client.client, &self.queue, given).await?;
        }
        let default_retry_backoff = self.merge_backoff().await?;
        let request = SetQueueRequest {
            queue: self.queue,
            paused: None,
            max_in_flight: self.max_in_flight,
            group_by: self.group_by,
            max_in_flight_per_group: self.max_in_flight_per_group,
            max_claims_per_s: self
                .rate_limit
                .map(rate_limit::claims_per_second)
                .or(self.max_claims_per_s),
            max_waiting: self.max_waiting,
            max_waiting_per_group: self.max_waiting_per_group,
            default_timeout: self.default_timeout,
            default_claim_timeout: self.default_claim_timeout,
            retention: self.retention.map(|given| given.seconds),
            payload_retention: self.payload_retention.map(|given| given.seconds),
            max_bytes: self.max_bytes,
            dead_retention: self.dead_retention.map(|given| given.seconds),
            default_max_attempts: self.max_attempts.or(self.attempts_from_retries),
            default_retry_backoff,
            fair: self.fair,
            weights: collect_units("--weight", self.weights)?,
            order_by: self.order_by,
            dead_stops_order: self.dead_stops_order,
            due_order: self.due_order,
            acceptable_wait: self.acceptable_wait,
            ..SetQueueRequest::default()
        };
        match self.rate_limit {
            Some(rate) => update_with_rate_limit(request, rate, &self.client).await,
            None => update_settings(request, &[], &self.client).await,
        }
    }

    /// The server replaces a backoff as a whole, so this reads the parts that are not given.
    async fn merge_backoff(&self) -> Result<Option<RetryBackoff>, CommandError> {
        if !self.retry_backoff.is_given() {
            return Ok(None);
        }
        let queue = get_queue(&self.client, &self.queue);
        let old = queue
            .await?
            .settings
            .unwrap_or_default()
            .default_retry_backoff;
        let new = self.retry_backoff.apply_to(old.unwrap_or(NEW_BACKOFF))?;
        Ok(Some(new.filter(|new| new.initial != 0).unwrap_or_default()))
    }
}

fn parse_max_bytes(text: &str) -> Result<i64, String> {
    match text {
        "0" | "off" => Ok(0),
        _ => i64::try_from(parse_size(text)?).map_err(|_| "is too large".to_owned()),
    }
}

fn parse_dead_retention(text: &str) -> Result<i64, String> {
    match text {
        "forever" => Ok(0),
        _ => parse_seconds(text),
    }
}

/// A duration of 0 keeps nothing, although the protocol's 0 stands for the server's default.
fn parse_payload_retention(text: &str) -> Result<i64, String> {
    match (text, parse_seconds(text)) {
        ("default", _) => Ok(0),
        ("off", _) | (_, Ok(0)) => Ok(-1),
        (_, Ok(seconds @ 1..)) => Ok(seconds),
        _ => Err("must be a duration such as 7d, off or default".to_owned()),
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
    let zero = |value: i64| (value != 0).then_some(0);
    let request = SetQueueRequest {
        queue: queue.clone(),
        paused: Some(false),
        pause_for: 0,
        pause_reason: None,
        max_in_flight: zero(old.max_in_flight),
        group_by: (!old.group_by.is_empty()).then(String::new),
        max_in_flight_per_group: zero(old.max_in_flight_per_group),
        max_claims_per_s: zero(old.max_claims_per_s),
        max_waiting: zero(old.max_waiting),
        max_waiting_per_group: zero(old.max_waiting_per_group),
        default_timeout: zero(old.default_timeout),
        default_claim_timeout: zero(old.default_claim_timeout),
        retention: zero(old.retention),
        payload_retention: zero(old.payload_retention),
        max_bytes: zero(old.max_bytes),
        dead_retention: zero(old.dead_retention),
        default_max_attempts: zero(old.default_max_attempts),
        default_retry_backoff: old.default_retry_backoff.map(|_| RetryBackoff::default()),
        fair: old.fair.then_some(false),
        weights: old.weights.keys().map(|group| (group.clone(), 0)).collect(),
        order_by: vec![String::new(); old.order_by.len().min(1)],
        dead_stops_order: old.dead_stops_order.then_some(false),
        due_order: old.due_order.then_some(false),
        acceptable_wait: zero(old.acceptable_wait),
        rate_limit: current.accepts_rate_limit.then(RateLimit::default),
        pause_function: None,
    };
    client.mutate(request, TaskService::set_queue).await?;
    for paused in &old.paused_functions {
        let request = resume_request(queue.clone(), Some(paused.function.clone()));
        client.mutate(request, TaskService::set_queue).await?;
    }
    if !current.accepts_rate_limit {
        let saved = async |_: &[Limit]| Ok(CommandOutput::from_text(String::new()));
        legacy_rate_limit::apply(client, &queue, RateLimit::default(), saved).await?;
    }
    Ok(old)
}

/// Parses a group's weight for fair scheduling, such as `acme=3`.
fn parse_weight(text: &str) -> Result<(String, i64), String> {
    let (group, weight) = text
        .rsplit_once('=')
        .ok_or("must be GROUP=N, such as acme=3")?;
    let weight = weight.parse();
    let weight = weight.map_err(|_| "must be a whole number from 1 to 1000, or 0")?;
    Ok((group.to_owned(), weight))
}

/// Pause a queue, or one of its functions
///
/// Workers receive no tasks from the queue until it is resumed. Submits are still accepted, and tasks in flight continue.
#[derive(Debug, Args)]
pub struct PauseQueue {
    /// The queue's name.
    queue: String,
    /// Pause only the tasks of this function.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    function: Option<String>,
    /// Resume automatically after this time: seconds, or a duration such as 10m [default: never].
    #[arg(long = "for", value_name = "DURATION", value_parser = parse_pause_duration)]
    length: Option<i64>,
    /// The reason for the pause, which `task get` and the dashboard show.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    #[command(flatten)]
    client: MutationFlags,
}

/// Resume a paused queue or function
#[derive(Debug, Args)]
pub struct ResumeQueue {
    /// The queue's name.
    queue: String,
    /// Resume this function instead of the queue. The two pauses are independent.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    function: Option<String>,
    #[command(flatten)]
    client: MutationFlags,
}

impl PauseQueue {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let (queue, pause_for) = (self.queue, self.length.unwrap_or_default());
        if let Some(function) = &self.function {
            unknown_function::warn_if_unknown(&self.client.client, &queue, function).await;
        }
        let request = match self.function {
            Some(function) => SetQueueRequest {
                queue,
                pause_function: Some(PauseFunction {
                    function,
                    paused: true,
                    pause_for,
                    reason: self.reason.unwrap_or_default(),
                }),
                ..SetQueueRequest::default()
            },
            None => SetQueueRequest {
                queue,
                paused: Some(true),
                pause_for,
                pause_reason: self.reason,
                ..SetQueueRequest::default()
            },
        };
        update_settings(request, &[], &self.client).await
    }
}

impl ResumeQueue {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        if let Some(function) = &self.function {
            let settings = get_queue(&self.client, &self.queue).await?.settings;
            if !is_paused(settings.as_ref(), function) {
                print_note(&format!(
                    "the function {} is not paused",
                    escape_name(function)
                ));
            }
        }
        update_settings(resume_request(self.queue, self.function), &[], &self.client).await
    }
}

fn resume_request(queue: String, function: Option<String>) -> SetQueueRequest {
    SetQueueRequest {
        queue,
        paused: function.is_none().then_some(false),
        pause_function: function.map(|function| PauseFunction {
            function,
            ..PauseFunction::default()
        }),
        ..SetQueueRequest::default()
    }
}

fn is_paused(settings: Option<&QueueSettings>, function: &str) -> bool {
    let mut paused = settings
        .iter()
        .flat_map(|settings| &settings.paused_functions);
    paused.any(|one| one.function == function)
}

#[derive(Serialize)]
struct SavedSettings<'a> {
    settings: Option<&'a QueueSettings>,
    /// The named limit that `--rate-limit` has set.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    limits: &'a [Limit],
}

async fn get_queue(client: &MutationFlags, queue: &str) -> Result<GetQueueResponse, CommandError> {
    let request = GetQueueRequest {
        queue: queue.to_owned(),
        ..GetQueueRequest::default()
    };
    client.client.read(request, TaskService::get_queue).await
}

async fn update_with_rate_limit(
    mut request: SetQueueRequest,
    rate: RateLimit,
    client: &MutationFlags,
) -> Result<CommandOutput, CommandError> {
    let queue = request.queue.clone();
    if !get_queue(client, &queue).await?.accepts_rate_limit {
        let set_queue = async |limits: &[Limit]| update_settings(request, limits, client).await;
        return legacy_rate_limit::apply(client, &queue, rate, set_queue).await;
    }
    let rate = Some(rate).filter(|rate| rate.amount > 0);
    request.rate_limit = Some(rate.unwrap_or_default());
    let limit = rate.map(|rate| rate_limit::named_limit(&queue, rate));
    update_settings(request, limit.as_slice(), client).await
}

async fn update_settings(
    request: SetQueueRequest,
    limits: &[Limit],
    client: &MutationFlags,
) -> Result<CommandOutput, CommandError> {
    let name = request.queue.clone();
    let (per_group, payload_retention) = (request.max_waiting_per_group, request.payload_retention);
    let (max_bytes, dead_retention) = (request.max_bytes, request.dead_retention);
    let pause = request.pause_function.clone();
    let (due_order, acceptable_wait) = (request.due_order(), request.acceptable_wait);
    let changed = client.mutate(request, TaskService::set_queue).await;
    let response = changed.map_err(add_key_hint)?;
    let settings = response.settings.as_ref();
    if pause.is_some_and(|pause| pause.paused && !is_paused(settings, &pause.function)) {
        return Err(unsupported_flag("--function"));
    }
    if due_order && !settings.is_some_and(|saved| saved.due_order) {
        return Err(unsupported_flag("--due-order"));
    }
    for (flag, given, saved) in [
        (
            "--acceptable-wait",
            acceptable_wait,
            settings.map(|saved| saved.acceptable_wait),
        ),
        (
            "--max-waiting-per-group",
            per_group,
            settings.map(|saved| saved.max_waiting_per_group),
        ),
        (
            "--payload-retention",
            payload_retention,
            settings.map(|saved| saved.payload_retention),
        ),
        (
            "--max-bytes",
            max_bytes,
            settings.map(|saved| saved.max_bytes),
        ),
        (
            "--dead-retention",
            dead_retention,
            settings.map(|saved| saved.dead_retention),
        ),
    ] {
        if given.is_some() && given != saved {
            return Err(CommandError::Failed(format!(
                "the server ignored {flag}\nhint: upgrade the server"
            )));
        }
    }
    let answer = client.render(&SavedSettings { settings, limits }, |_| {
        let limits = limits.iter().map(rate_limit::describe_limit);
        let limits = limits.map(|limit| format_section("limits", &limit));
        settings
            .map(|settings| format_settings(settings, &response.retries))
            .into_iter()
            .chain(limits)
            .collect()
    })?;
    if let Some(warning) = unknown_queue::unused_queue_warning(&client.client, &name).await {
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
