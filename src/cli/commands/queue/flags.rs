//! The flags of a queue's settings.

use clap::Args;
use corndogs_console::CommandError;
use corndogs_protocol::queue_settings::OFF;

use super::rate_limit::{self, PAUSE_REMEDY};
use crate::cli::flags::amounts::{collect_units, parse_attempts, parse_limit};
use crate::cli::flags::backoff::RetryBackoffFlags;
use crate::cli::flags::request_fields::{parse_list_item, parse_retries};
use crate::config::value::{parse_seconds, parse_size};
use crate::proto::v1alpha1::{RateLimit, RetryBackoff, SetQueueRequest};

/// The basis of a queue's first backoff. It spells out the server's defaults, so that a command that is repeated with its
/// idempotency key sends the same request.
pub const NEW_BACKOFF: RetryBackoff = RetryBackoff {
    initial: 0,
    cap: 365 * 86_400,
    factor_percent: 200,
    jitter_percent: 0,
};

#[derive(Debug, Args)]
pub struct SettingFlags {
    /// The rate limit: how many tasks may start in any period, such as 10/s, 100/min or 5000/h; off removes it. It is stored
    /// as a limit named QUEUE-rate-limit.
    #[arg(long, value_name = "N/PERIOD", value_parser = rate_limit::parse, conflicts_with = "max_claims_per_s")]
    pub rate_limit: Option<RateLimit>,
    /// The concurrency limit: the maximum number of tasks that are processed concurrently.
    #[arg(long, value_name = "TASKS", value_parser = parse_count)]
    max_in_flight: Option<i64>,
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
    #[arg(long, value_name = "CLAIMS", value_parser = parse_count)]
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
    /// Fail attempts that run for longer than this, whatever their heartbeats, including those that are running already: a
    /// duration such as 10m. A saved step restarts the time. 0 or off removes the limit.
    #[arg(long, value_name = "DURATION", value_parser = parse_time_limit)]
    time_limit: Option<i64>,
    /// The timeout of tasks that are submitted without one: seconds, or a duration such as 10m.
    /// It is a lease, which workers override and extend, so it does not limit run time; --time-limit does.
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    default_timeout: Option<i64>,
    /// The lease duration (visibility timeout) if neither the claim nor the task specifies one: seconds, or a duration.
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    default_claim_timeout: Option<i64>,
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
    /// How long tasks may wait before a notification is sent, whatever the reason: a duration such as 5m, off, or default for
    /// the server's --acceptable-wait, which exempts intended waits.
    #[arg(long, value_name = "DURATION", value_parser = |text: &str| parse_duration_or_off(text, parse_seconds))]
    acceptable_wait: Option<i64>,
    /// The number of failed or timed-out attempts after which a task moves to the dead-letter queue, unless the task specifies its own.
    #[arg(long, value_name = "N", value_parser = parse_attempts)]
    max_attempts: Option<i64>,
    /// The number of retries after the first attempt; the same as --max-attempts N+1.
    #[arg(long = "max-retries", value_name = "N", value_parser = parse_retries, conflicts_with = "max_attempts")]
    attempts_from_retries: Option<i64>,
    #[command(flatten)]
    pub retry_backoff: RetryBackoffFlags,
}

impl SettingFlags {
    /// The request that changes the given settings. The caller adds `rate_limit`, if the server accepts that.
    pub fn into_request(
        self,
        queue: String,
        old_backoff: Option<RetryBackoff>,
    ) -> Result<SetQueueRequest, CommandError> {
        let backoff = self
            .retry_backoff
            .apply_to(old_backoff.unwrap_or(NEW_BACKOFF))?;
        let default_retry_backoff = backoff.map(|new| {
            if new.initial == 0 {
                RetryBackoff::default()
            } else {
                new
            }
        });
        Ok(SetQueueRequest {
            queue,
            max_in_flight: self.max_in_flight,
            group_by: self.group_by,
            max_in_flight_per_group: self.max_in_flight_per_group,
            max_claims_per_s: self
                .max_claims_per_s
                .or(self.rate_limit.map(rate_limit::claims_per_second)),
            max_waiting: self.max_waiting,
            max_waiting_per_group: self.max_waiting_per_group,
            default_timeout: self.default_timeout,
            default_claim_timeout: self.default_claim_timeout,
            retention: self.retention,
            payload_retention: self.payload_retention,
            max_bytes: self.max_bytes,
            dead_retention: self.dead_retention,
            default_max_attempts: self.max_attempts.or(self.attempts_from_retries),
            default_retry_backoff,
            fair: self.fair,
            weights: collect_units("--weight", self.weights)?,
            order_by: self.order_by,
            dead_stops_order: self.dead_stops_order,
            due_order: self.due_order,
            acceptable_wait: self.acceptable_wait,
            time_limit: self.time_limit,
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
