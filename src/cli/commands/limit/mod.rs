//! `corndogs limit`: concurrency limits, rate limits and quotas.

mod display;
mod ownership;
mod stage_support;
mod warnings;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, value_parser};
use corndogs_console::CommandError;
use corndogs_console::escape::{escape_name, shell_quote};
use corndogs_console::notice::print_note;
use corndogs_console::timestamp::format_timestamp;
use corndogs_engine::store::rows::group_key::from_display;
use corndogs_server::api::queues::list_unlimited;

pub use self::display::{format_limit_key, queue_limits, separate_claims_per_s};
use self::display::{format_limits, format_queue_limits, format_settings};
pub use self::ownership::{owning_queue, resembles_setting};
pub use self::stage_support::{check_stage_settings, check_stage_support};
use crate::cli::connection::client::{ClientFlags, MutationFlags, TaskService};
use crate::cli::connection::watch::WatchFlag;
use crate::cli::connection::{unknown_key, unknown_queue};
use crate::cli::flags::amounts::{collect_units, parse_pause_duration};
use crate::cli::flags::amounts::{parse_amount, parse_override, parse_period};
use crate::cli::flags::request_fields::parse_list_item;
use crate::cli::output::command_result::CommandOutput;
use crate::cli::output::name_hints;
use crate::cli::output::text_format::join_blocks;
use crate::clock;
use crate::proto::v1alpha1::{
    GetLimitsRequest, GetLimitsResponse, Limit, ListQueueSettingsRequest, PauseLimitRequest,
    QueueSettings, SetLimitRequest,
};

const UNKNOWN_LIMIT_MESSAGE: &str = "limit not found";
/// The maximum number of other limits that are listed when a name may be mistyped.
const MAX_LISTED: usize = 5;

verbs! {
    /// Manage rate limits, concurrency limits and quotas
    ///
    /// A concurrency limit restricts how many tasks run concurrently, a rate limit how many start per period, and a quota
    /// how many units (such as tokens) they consume. A limit can apply separately to each customer, user or run.
    ///
    /// To limit one queue or stage as a whole, use `corndogs queue set` with --rate-limit or --concurrency.
    LimitCommand {
        Set(Box<SetLimit>),
        #[command(visible_aliases = ["get", "show", "describe"])]
        List(ListLimits),
        Pause(PauseLimit),
        Resume(ResumeLimit),
        Delete(RemoveLimit),
    }
}

/// Create or update a rate limit, concurrency limit or quota
///
/// With --per, the limit is a rate limit; without it, a concurrency limit; with --unit, a quota. If a limit with this
/// name exists, the given options are updated, and its usage is kept.
///
/// Use this command for limits per key, across queues or in other units. To limit one queue or stage as a whole, use
/// `corndogs queue set` with --rate-limit or --concurrency.
///
/// Each claim reserves the task's cost. That capacity is released when the attempt ends or, with --per, after that
/// period. Tasks without the metadata keys given in --by share one amount, unless the limit applies to all queues.
#[derive(Debug, Args)]
pub struct SetLimit {
    #[command(flatten)]
    limit: LimitFlags,
    #[command(flatten)]
    client: MutationFlags,
}

/// The definition of a limit.
#[derive(Debug, Args)]
pub struct LimitFlags {
    /// Name of the limit.
    name: String,
    /// Queue that the limit applies to. Repeat the option, or separate queues with commas. Replaces the queues of an
    /// existing limit [default: all queues].
    #[arg(short, long = "queue", value_name = "QUEUE", value_delimiter = ',', value_parser = parse_list_item)]
    queues: Vec<String>,
    /// Apply the limit only to the stage of its queues whose tasks wait in this state. It cannot be changed later
    /// [default: all stages].
    #[arg(long, value_name = "STATE", value_parser = NonEmptyStringValueParser::new())]
    stage: Option<String>,
    /// Metadata key to partition the limit by: each of its values gets the full amount. Up to four keys, outermost
    /// first. The key `run` refers to the task's run.
    #[arg(long, value_name = "KEY", value_delimiter = ',', value_parser = parse_list_item)]
    by: Vec<String>,
    /// Unit of a quota, such as tokens. Tasks report their consumption with --cost and --used [default: each claim
    /// counts as 1].
    #[arg(long, default_value_t, hide_default_value = true)]
    unit: String,
    /// Capacity of the limit, or off, so that only overrides, tiers and pauses apply [default: the current amount, or
    /// off].
    #[arg(long, value_name = "UNITS", value_parser = parse_amount, allow_negative_numbers = true)]
    amount: Option<i64>,
    /// Period of a rate limit or quota, after which used capacity is released: seconds, or a duration such as 1m or 1d
    /// [default: capacity is released when the attempt ends].
    #[arg(long, value_name = "DURATION", value_parser = parse_period, default_value = "0", hide_default_value = true)]
    per: i64,
    /// Override the amount for one key, such as acme=500, or acme/ann=500 with two --by keys. `off` exempts the key, and
    /// `default` removes the override. May be repeated.
    #[arg(long = "for", value_name = "KEY=UNITS", value_parser = parse_override)]
    exceptions: Vec<(String, i64)>,
    /// Amount for all keys that match a pattern, such as '*/paid=300' with --by customer --by plan. --for takes
    /// precedence. `off` exempts the keys, and `default` removes the tier. May be repeated.
    #[arg(long = "tier", value_name = "PATTERN=UNITS", value_parser = parse_override)]
    tiers: Vec<(String, i64)>,
    /// Spread claims evenly over the period, instead of allowing the whole amount in one burst. --smooth=false turns
    /// this off.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    smooth: Option<bool>,
    /// Start each claim's period when its attempt ends, so that an external API never sees more calls than the amount.
    /// --count-from-end=false turns this off.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    count_from_end: Option<bool>,
}

impl LimitFlags {
    pub fn into_limit(self) -> Result<Limit, CommandError> {
        Ok(list_unlimited(Limit {
            name: self.name,
            queues: self.queues,
            stage: self.stage.unwrap_or_default(),
            by: self.by,
            unit: self.unit,
            amount: self.amount,
            per: self.per,
            amounts: collect_units("--for", self.exceptions)?,
            smooth: self.smooth,
            count_from_end: self.count_from_end,
            tiers: collect_units("--tier", self.tiers)?,
            ..Limit::default()
        }))
    }
}

impl SetLimit {
    /// Returns a warning if only amounts are given, as when updating a limit, but no limit has that name. Callers that
    /// may not read limits get no warning.
    async fn warning_if_new(&self) -> Option<String> {
        let new = &self.limit;
        let is_whole = new.queues.is_empty() && new.by.is_empty() && new.unit.is_empty();
        if !is_whole || new.per != 0 || new.stage.is_some() {
            return None;
        }
        let known = fetch_limits(&self.client.client, String::new(), 0)
            .await
            .ok()?;
        if known.limits.iter().any(|limit| limit.name == new.name) {
            return None;
        }
        let others = known.limits.iter().take(MAX_LISTED);
        let others: Vec<String> = others.map(|limit| escape_name(&limit.name)).collect();
        let others = match others.is_empty() {
            true => String::new(),
            false => format!(" in addition to {}", others.join(", ")),
        };
        Some(format!(
            "created a new limit{others}; it applies to all queues, and `corndogs limit delete {}` removes it",
            shell_quote(&new.name)
        ))
    }

    async fn run(self) -> Result<CommandOutput, CommandError> {
        name_hints::warn_if_invisible(
            [&self.limit.name, &self.limit.unit]
                .into_iter()
                .chain(&self.limit.queues)
                .chain(&self.limit.stage)
                .chain(&self.limit.by),
        );
        warnings::warn_about_key_path(&self.limit.by);
        let warning = self.warning_if_new().await;
        let limit = self.limit.into_limit()?;
        check_stage_support(&self.client.client, &limit).await?;
        let previous = match limit.queues.is_empty() {
            true => None,
            // A caller that may not read limits gets no warning about removed queues.
            false => fetch_limits(&self.client.client, limit.name.clone(), 0)
                .await
                .ok(),
        };
        let request = SetLimitRequest {
            limit: Some(limit.clone()),
            remove: false,
        };
        let changed = self.client.mutate(request, TaskService::set_limit).await;
        let response = changed.map_err(add_key_hint)?;
        let answer = self.client.render(&response, format_settings)?;
        warnings::warn_about_run_without_period(&limit, &response);
        warnings::warn_about_overrides(&limit);
        warnings::warn_about_removed_queues(&limit, &previous.unwrap_or_default());
        let has_none = |limit: &Limit| {
            limit.amount.unwrap_or(0) == 0 && limit.amounts.is_empty() && limit.tiers.is_empty()
        };
        let client = &self.client.client;
        let queues = response.limits.iter().flat_map(|limit| &limit.queues);
        for queue in queues.take(MAX_LISTED) {
            unknown_queue::unused_queue_warning(client, queue)
                .await
                .iter()
                .for_each(|warning| print_note(warning));
            if !limit.stage.is_empty() {
                unknown_queue::warn_if_no_stage(client, queue, &limit.stage).await;
            }
            unknown_key::warn_if_mistyped(client, queue, limit.by.clone()).await;
        }
        if let Some(warning) = warning {
            print_note(&warning);
        }
        Ok(if !response.preparing.is_empty() {
            answer.with_note(
                "the limit takes effect once existing tasks are indexed by its keys; check with \
                 `corndogs limit list`",
            )
        } else if response.limits.iter().any(has_none) {
            answer.with_note("the limit has no amount, so it can only be used for pausing; set one with --amount")
        } else {
            answer
        })
    }
}

/// Adds a remedy to an error about a limit's keys.
pub fn add_key_hint(failure: CommandError) -> CommandError {
    let CommandError::Failed(why) = failure else {
        return failure;
    };
    // The server sends these phrases, so they must not change.
    let advice = if why.contains(" crosses ") {
        "\nhint: include the outer key, as in --by org --by user, or select other queues with -q (without it, a \
         limit applies to all queues); `corndogs limit list` shows the keys of each limit"
    } else if why.contains("is no key: ") && why.ends_with(" without any") {
        "\nhint: a limit without --by has a single amount for all its tasks"
    } else {
        ""
    };
    CommandError::Failed(why + advice)
}

/// Returns a warning about limits to be paused that don't exist, because the server ignores them.
pub async fn unknown_limits_warning(client: &ClientFlags, names: &[String]) -> Option<String> {
    let mut missing = Vec::new();
    for name in names {
        // Many workers are not authorized to read limits.
        let known = fetch_limits(client, name.clone(), 0).await.ok()?;
        if known.limits.is_empty() {
            missing.push(format!("`{}`", escape_name(name)));
        }
    }
    let missing = missing.join(", ");
    (!missing.is_empty())
        .then(|| format!("limit {missing} does not exist or is not visible to you, so it may not have been paused"))
}

/// Show rate limits, concurrency limits and quotas with their usage
///
/// The keys that are closest to their limit are listed first. The concurrency limits of whole queues follow.
#[derive(Debug, Args)]
pub struct ListLimits {
    /// Show only the limit with this name.
    #[arg(default_value_t, hide_default_value = true)]
    name: String,
    /// Maximum number of keys to show per limit, up to 1000. For a limit without keys, the maximum number of queues.
    #[arg(
        long = "max",
        value_name = "N",
        default_value_t = 10,
        value_parser = value_parser!(i32).range(1..=1000)
    )]
    max_keys: i32,
    /// Show only keys that contain this text, such as a customer's name. An exact match comes first.
    #[arg(long, value_name = "TEXT", default_value_t, hide_default_value = true)]
    key: String,
    #[command(flatten)]
    watch: WatchFlag,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(serde::Serialize)]
struct AllLimits {
    #[serde(flatten)]
    named: GetLimitsResponse,
    /// The queues that have limits among their settings.
    queues: Vec<QueueSettings>,
}

/// Fetches the settings of all queues that `is_wanted` accepts.
pub async fn fetch_queues(
    client: &ClientFlags,
    is_wanted: fn(&QueueSettings) -> bool,
) -> Result<Vec<QueueSettings>, CommandError> {
    let (mut queues, mut request) = (Vec::new(), ListQueueSettingsRequest::default());
    loop {
        let page = client
            .read(request.clone(), TaskService::list_queue_settings)
            .await?;
        queues.extend(page.queues.iter().filter(|queue| is_wanted(queue)).cloned());
        match page.queues.last().filter(|_| page.more) {
            Some(last) => request.after_queue.clone_from(&last.queue),
            None => return Ok(queues),
        }
    }
}

impl ListLimits {
    async fn run(self) -> Result<CommandOutput, CommandError> {
        self.watch
            .run(&self.client, async || self.query().await)
            .await
    }

    async fn query(&self) -> Result<CommandOutput, CommandError> {
        let request = GetLimitsRequest {
            name: self.name.clone(),
            max_keys: self.max_keys,
            find: self.key.clone(),
            ..GetLimitsRequest::default()
        };
        let all = AllLimits {
            named: self.client.read(request, TaskService::get_limits).await?,
            queues: match self.name.is_empty() && self.key.is_empty() {
                true => {
                    fetch_queues(&self.client, |queue| queue_limits(queue).next().is_some()).await?
                }
                false => Vec::new(),
            },
        };
        let answer = self.client.render(&all, |all| {
            let named = (!all.named.limits.is_empty()).then(|| format_limits(&all.named));
            let queues = (!all.queues.is_empty()).then(|| format_queue_limits(&all.queues));
            join_blocks(named.into_iter().chain(queues))
        })?;
        Ok(match all.named.limits.is_empty() && all.queues.is_empty() {
            true if !self.name.is_empty() => {
                answer.with_failure(&unknown_limit_message(&self.client, &self.name).await)
            }
            true => answer.with_note("no limits are defined"),
            false => answer,
        })
    }
}

/// Builds the message for an unknown limit, with a suggestion of a similar name.
async fn unknown_limit_message(client: &ClientFlags, name: &str) -> String {
    // A caller that may not read other limits gets no suggestions.
    let known = fetch_limits(client, String::new(), 0)
        .await
        .unwrap_or_default();
    let known = known.limits.into_iter().map(|limit| limit.name);
    format!(
        "{UNKNOWN_LIMIT_MESSAGE}{}",
        name_hints::did_you_mean(name, known)
    )
}

/// Fetches the limit with that name, or all limits if `name` is empty.
pub async fn fetch_limits(
    client: &ClientFlags,
    name: String,
    max_keys: i32,
) -> Result<GetLimitsResponse, CommandError> {
    let request = GetLimitsRequest {
        name,
        max_keys,
        ..GetLimitsRequest::default()
    };
    client.read(request, TaskService::get_limits).await
}

/// Pause claims under a rate limit, concurrency limit or quota
///
/// Workers cannot claim the limit's tasks until the pause ends. Use it after an HTTP 429 from a provider, for example.
/// Tasks that are already in flight continue.
#[derive(Debug, Args)]
pub struct PauseLimit {
    /// Name of the limit.
    name: String,
    /// Pause only tasks with this key, such as acme or acme/ann [default: all].
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    key: Option<String>,
    /// Duration of the pause: seconds, or a duration such as 30s. An existing longer pause is not shortened.
    #[arg(long = "for", value_name = "DURATION", value_parser = parse_pause_duration, required_unless_present = "indefinitely")]
    length: Option<i64>,
    /// Pause until `limit resume`.
    #[arg(long, conflicts_with = "length")]
    indefinitely: bool,
    /// Reason for the pause, shown in the explanation of why a task is waiting.
    #[arg(long, value_name = "TEXT", default_value_t, hide_default_value = true)]
    reason: String,
    #[command(flatten)]
    client: MutationFlags,
}

impl PauseLimit {
    async fn run(self) -> Result<CommandOutput, CommandError> {
        let pause_for = if self.indefinitely {
            -1
        } else {
            self.length.unwrap_or_default()
        };
        let until_ns = clock::wall_ns().saturating_add(pause_for.saturating_mul(1_000_000_000));
        let until = match self.indefinitely {
            true => "indefinitely".to_owned(),
            false => format!("until at least {}", format_timestamp(until_ns)),
        };
        let whose = match self.key.as_deref() {
            None => String::new(),
            Some(key) => format!(" for {}", escape_name(key)),
        };
        let request = PauseLimitRequest {
            name: self.name,
            key: from_display(&self.key.unwrap_or_default()),
            pause_for,
            reason: self.reason,
            all_keys: false,
        };
        let answer = set_pause(&self.client, request).await?;
        Ok(match answer.matched {
            true => answer.with_note(&format!("paused{whose} {until}")),
            false => answer,
        })
    }
}

/// Resume a paused rate limit, concurrency limit or quota
#[derive(Debug, Args)]
pub struct ResumeLimit {
    /// Name of the limit.
    name: String,
    /// Key to resume. Without it, the pause that applies to all keys is ended, and keys that were paused individually
    /// stay paused.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    key: Option<String>,
    /// Also resume the keys that were paused individually.
    #[arg(long, conflicts_with = "key")]
    all_keys: bool,
    #[command(flatten)]
    client: MutationFlags,
}

impl ResumeLimit {
    async fn run(self) -> Result<CommandOutput, CommandError> {
        let request = PauseLimitRequest {
            name: self.name,
            key: from_display(&self.key.unwrap_or_default()),
            all_keys: self.all_keys,
            ..PauseLimitRequest::default()
        };
        set_pause(&self.client, request).await
    }
}

async fn set_pause(
    client: &MutationFlags,
    request: PauseLimitRequest,
) -> Result<CommandOutput, CommandError> {
    let name = request.name.clone();
    let changed = client.mutate(request, TaskService::pause_limit).await;
    let response = changed.map_err(add_key_hint)?;
    let answer = client.render(&response, format_settings)?;
    Ok(match response.limits.is_empty() {
        true => answer.with_failure(&unknown_limit_message(&client.client, &name).await),
        false => answer,
    })
}

/// Delete a rate limit, concurrency limit or quota
///
/// The limit stops applying to its tasks immediately, and its recorded usage is discarded.
#[derive(Debug, Args)]
pub struct RemoveLimit {
    /// Name of the limit.
    name: String,
    #[command(flatten)]
    client: MutationFlags,
}

impl RemoveLimit {
    async fn run(self) -> Result<CommandOutput, CommandError> {
        let limit = Limit {
            name: self.name.clone(),
            ..Limit::default()
        };
        let request = SetLimitRequest {
            limit: Some(limit),
            remove: true,
        };
        let removed = self.client.mutate(request, TaskService::set_limit).await?;
        let answer = self.client.render(&removed, format_settings)?;
        Ok(match removed.limits.is_empty() {
            true => {
                answer.with_failure(&unknown_limit_message(&self.client.client, &self.name).await)
            }
            false => answer,
        })
    }
}
