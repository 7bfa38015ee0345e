//! The flags of the settings of a queue and its stages.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use corndogs_console::CommandError;
use corndogs_protocol::queue_settings::OFF;

use super::rate_limit::{self, PAUSE_REMEDY};
use crate::cli::flags::amounts::{collect_units, parse_attempts, parse_limit};
use crate::cli::flags::backoff::RetryBackoffFlags;
use crate::cli::flags::request_fields::{parse_list_item, parse_retries};
use crate::config::value::{parse_seconds, parse_size};
use crate::proto::v1alpha1::{RateLimit, RetryBackoff, SetQueueRequest, SetStage};

/// The basis of a queue's first backoff. It spells out the server's defaults, so that a command that is repeated with its
/// idempotency key sends the same request.
pub const NEW_BACKOFF: RetryBackoff = RetryBackoff {
    initial: 0,
    cap: 365 * 86_400,
    factor_percent: 200,
    jitter_percent: 0,
};

/// The settings that both a queue and a stage have.
#[derive(Debug, Args)]
pub struct SharedFlags {
    /// The rate limit: how many tasks may start in any period, such as 10/s, 100/min or 5000/h; off removes it. It is stored
    /// as a limit named QUEUE-rate-limit, or QUEUE-STAGE-rate-limit.
    #[arg(long, value_name = "N/PERIOD", value_parser = rate_limit::parse)]
    rate_limit: Option<RateLimit>,
    /// The concurrency limit: the maximum number of tasks that are processed concurrently.
    #[arg(long, value_name = "TASKS", value_parser = parse_count)]
    max_in_flight: Option<i64>,
    /// Fail attempts that run for longer than this, whatever their heartbeats, including those that are running already: a
    /// duration such as 10m. A saved step restarts the time. 0 or off removes the limit, so that a stage has the queue's.
    #[arg(long, value_name = "DURATION", value_parser = parse_time_limit)]
    time_limit: Option<i64>,
    /// The lease duration (visibility timeout) if neither the claim nor the task specifies one: seconds, or a duration.
    /// A stage's lease also overrides the task's, and 0 removes it.
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    default_claim_timeout: Option<i64>,
    /// How long tasks may wait before a notification is sent, whatever the reason: a duration such as 5m, off, or default for
    /// the server's --acceptable-wait, which exempts intended waits. A stage's default is the queue's value.
    #[arg(long, value_name = "DURATION", value_parser = |text: &str| parse_duration_or_off(text, parse_seconds))]
    acceptable_wait: Option<i64>,
    /// The number of failed or timed-out attempts in one stage after which a task moves to the dead-letter queue. A task's own
    /// value takes precedence in its first stage. Like the backoff, it applies to existing tasks from their next claim.
    #[arg(long, value_name = "N", value_parser = parse_attempts)]
    max_attempts: Option<i64>,
    /// The number of retries after the first attempt; the same as --max-attempts N+1.
    #[arg(long = "max-retries", value_name = "N", value_parser = parse_retries, conflicts_with = "max_attempts")]
    attempts_from_retries: Option<i64>,
    #[command(flatten)]
    pub retry_backoff: RetryBackoffFlags,
}

impl SharedFlags {
    /// The backoff to request, if a flag changes it. An empty one removes it.
    fn backoff(&self, old: Option<RetryBackoff>) -> Result<Option<RetryBackoff>, CommandError> {
        let new = self.retry_backoff.apply_to(old.unwrap_or(NEW_BACKOFF))?;
        Ok(new.map(|new| match new.initial {
            0 => RetryBackoff::default(),
            _ => new,
        }))
    }
}

/// The settings that only a stage has.
#[derive(Debug, Args)]
pub struct StageFlags {
    /// The stage's deadline: a task that has waited there for this long moves to --after-max-wait. A duration such as 7d,
    /// or off. Requires --stage.
    #[arg(long, value_name = "DURATION", value_parser = parse_max_wait)]
    max_wait: Option<i64>,
    /// The state to which a task moves after --max-wait. Requires --stage [default: dead].
    #[arg(long, value_name = "STATE", value_parser = NonEmptyStringValueParser::new())]
    after_max_wait: Option<String>,
    /// Let later tasks with the same ordering key proceed while a task waits in the stage; =false makes it hold its key.
    /// With --stage dead, a key skips its dead tasks. Requires --stage.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    releases_key: Option<bool>,
}

impl StageFlags {
    /// The change of the given settings.
    pub fn into_change(
        self,
        stage: String,
        shared: &SharedFlags,
        old_backoff: Option<RetryBackoff>,
    ) -> Result<SetStage, CommandError> {
        Ok(SetStage {
            stage,
            max_attempts: shared.max_attempts.or(shared.attempts_from_retries),
            retry_backoff: shared.backoff(old_backoff)?,
            claim_timeout: shared.default_claim_timeout,
            time_limit: shared.time_limit,
            max_in_flight: shared.max_in_flight,
            rate_limit: shared.rate_limit,
            acceptable_wait: shared.acceptable_wait,
            max_wait: self.max_wait,
            after_max_wait: self.after_max_wait,
            releases_key: self.releases_key,
            clear: false,
        })
    }
}

/// The settings that only a whole queue has.
#[derive(Debug, Args)]
pub struct QueueFlags {
    /// The metadata key that divides tasks into groups, such as tenant; empty removes the grouping.
    #[arg(long, value_name = "KEY")]
    group_by: Option<String>,
    /// The concurrency limit of each group.
    #[arg(long, value_name = "TASKS", value_parser = parse_count)]
    max_in_flight_per_group: Option<i64>,
    /// Enable fair scheduling between groups, so that one tenant's backlog does not delay the others; =false disables it.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    fair: Option<bool>,
    /// A group's weight in fair scheduling, from 1 to 1000; 0 restores the default of 1. May be repeated.
    #[arg(long = "weight", value_name = "GROUP=N", value_parser = parse_weight)]
    weights: Vec<(String, i64)>,
    /// The ordering key: tasks with the same value of this metadata key are processed one at a time, by priority and then in submission
    /// order (FIFO). A task holds its key from its first claim until it is finished, in every stage and while it is dead.
    /// Up to four keys, repeated or separated by commas; empty removes the ordering.
    #[arg(long, value_name = "KEY", value_delimiter = ',', value_parser = parse_list_item)]
    order_by: Vec<String>,
    /// Make dead tasks that never held their ordering key block it too, until they are requeued or purged; =false disables
    /// this. A dead task that was claimed blocks its key anyway, unless you set --stage dead --releases-key.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    dead_stops_order: Option<bool>,
    /// Queue scheduled tasks and retries by the time at which they become due, behind the waiting tasks; =false restores the
    /// order by submit time.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    due_order: Option<bool>,
    /// The same as --rate-limit CLAIMS/s.
    #[arg(long, value_name = "CLAIMS", value_parser = parse_count, conflicts_with = "rate_limit")]
    max_claims_per_s: Option<i64>,
    /// The maximum number of waiting and delayed tasks; further submits are rejected (backpressure). Dead tasks do not count.
    #[arg(long, value_name = "TASKS", value_parser = parse_count)]
    max_waiting: Option<i64>,
    /// Like --max-waiting, for each group, so that one tenant's import does not get the submits of others rejected.
    #[arg(long, value_name = "TASKS", value_parser = parse_count)]
    max_waiting_per_group: Option<i64>,
    /// The maximum size of the queue's unfinished and dead tasks with their steps and messages, such as 500MiB; further
    /// submits and messages are rejected.
    #[arg(long, value_name = "BYTES", value_parser = parse_max_bytes)]
    max_bytes: Option<i64>,
    /// The timeout of tasks that are submitted without one: seconds, or a duration such as 10m.
    /// It is a lease, which workers override and extend, so it does not limit run time; --time-limit does.
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    default_timeout: Option<i64>,
    /// How long completed and canceled tasks are kept: a duration such as 7d, or default for the server's --archive-retention.
    #[arg(long, value_name = "DURATION", value_parser = parse_retention)]
    retention: Option<i64>,
    /// How long finished tasks keep their payloads and step values, for `task get` and `task rerun`: a duration such as 7d,
    /// off, or default for the server's --payload-retention.
    #[arg(long, value_name = "DURATION", value_parser = parse_payload_retention)]
    payload_retention: Option<i64>,
    /// How long dead tasks are kept before they are purged, including those that are dead already: a duration such as 30d.
    /// With forever or off, they stay until they are requeued or purged.
    #[arg(long, value_name = "DURATION", value_parser = parse_dead_retention)]
    dead_retention: Option<i64>,
}

impl QueueFlags {
    /// The request that changes the given settings.
    pub fn into_request(
        self,
        queue: String,
        shared: &SharedFlags,
        old_backoff: Option<RetryBackoff>,
    ) -> Result<SetQueueRequest, CommandError> {
        Ok(SetQueueRequest {
            queue,
            rate_limit: shared.rate_limit,
            max_in_flight: shared.max_in_flight,
            group_by: self.group_by,
            max_in_flight_per_group: self.max_in_flight_per_group,
            max_claims_per_s: self.max_claims_per_s,
            max_waiting: self.max_waiting,
            max_waiting_per_group: self.max_waiting_per_group,
            default_timeout: self.default_timeout,
            default_claim_timeout: shared.default_claim_timeout,
            retention: self.retention,
            payload_retention: self.payload_retention,
            max_bytes: self.max_bytes,
            dead_retention: self.dead_retention,
            default_max_attempts: shared.max_attempts.or(shared.attempts_from_retries),
            default_retry_backoff: shared.backoff(old_backoff)?,
            fair: self.fair,
            weights: collect_units("--weight", self.weights)?,
            order_by: self.order_by,
            dead_stops_order: self.dead_stops_order,
            due_order: self.due_order,
            acceptable_wait: shared.acceptable_wait,
            time_limit: shared.time_limit,
            ..SetQueueRequest::default()
        })
    }
}

fn parse_time_limit(text: &str) -> Result<i64, String> {
    match text {
        "off" => Ok(0),
        _ => parse_seconds(text),
    }
}

fn parse_count(text: &str) -> Result<i64, String> {
    parse_limit(text, PAUSE_REMEDY, |_| {
        Err("must be a whole number, or off".to_owned())
    })
}

fn parse_max_bytes(text: &str) -> Result<i64, String> {
    parse_limit(text, PAUSE_REMEDY, |text| {
        i64::try_from(parse_size(text)?).map_err(|_| "is too large".to_owned())
    })
}

/// Parses a duration that has a unit. Elsewhere a number means seconds, but a retention's author probably means days.
fn parse_with_unit(text: &str) -> Result<i64, String> {
    let text = text.trim();
    match (text.parse::<i64>(), text.strip_suffix('s').map(str::parse)) {
        (Ok(number @ 1..), _) => Err(format!("requires a unit, as in {number}d or {number}s")),
        // The API accepts more seconds than a duration can have.
        (_, Some(Ok(seconds))) => Ok(seconds),
        _ => parse_seconds(text)
            .map_err(|_| "must be whole seconds with a unit, such as 7d".to_owned()),
    }
}

/// `keyword` names the setting's default, which the protocol's 0 stands for.
fn parse_positive_retention(text: &str, keyword: &str) -> Result<i64, String> {
    match parse_with_unit(text) {
        Ok(seconds @ 1..) => Ok(seconds),
        Ok(_) => Err(format!("must be at least 1s, or {keyword}")),
        Err(why) => Err(format!("{why}; {keyword} is also accepted")),
    }
}

fn parse_retention(text: &str) -> Result<i64, String> {
    match text {
        "default" => Ok(0),
        _ => parse_positive_retention(text, "default"),
    }
}

fn parse_dead_retention(text: &str) -> Result<i64, String> {
    match text {
        "forever" | "off" => Ok(OFF),
        _ => parse_positive_retention(text, "forever"),
    }
}

/// Requires a unit, because a number of days that is read as seconds would move every waiting task.
fn parse_max_wait(text: &str) -> Result<i64, String> {
    match text {
        "off" => Ok(OFF),
        _ => parse_positive_retention(text, "off"),
    }
}

fn parse_payload_retention(text: &str) -> Result<i64, String> {
    parse_duration_or_off(text, parse_with_unit)
}

/// A duration of 0 is off, although the protocol's 0 stands for the server's default.
fn parse_duration_or_off(
    text: &str,
    parse: fn(&str) -> Result<i64, String>,
) -> Result<i64, String> {
    match (text, parse(text)) {
        ("default", _) => Ok(0),
        ("off", _) | (_, Ok(0)) => Ok(OFF),
        (_, Ok(seconds @ 1..)) => Ok(seconds),
        (_, Ok(_)) => Err("must be a duration such as 7d, off or default".to_owned()),
        (_, Err(why)) => Err(format!("{why}; off and default are also accepted")),
    }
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
