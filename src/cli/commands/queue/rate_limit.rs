//! Parses and describes `--rate-limit N/PERIOD`.

use corndogs_clock::durations;
use corndogs_console::escape::escape_name;

use crate::cli::commands::limit::{fetch_limits, owning_queue};
use crate::cli::connection::client::ClientFlags;
use crate::cli::flags::amounts::{parse_limit, parse_units, period_for_word};
use crate::config::value::parse_seconds;
use crate::proto::v1alpha1::{Limit, RateLimit};

pub const PAUSE_REMEDY: &str = "to stop work, use `corndogs queue pause`";

/// Parses a rate such as `10/s`, `100/minute` or `5/10m`. `off` is the empty message.
pub fn parse(text: &str) -> Result<RateLimit, String> {
    const EXPECTED: &str = "must be N/PERIOD, such as 10/s or 100/min, or off for no limit";
    let (amount, period) = match text.trim() {
        amount @ ("0" | "off") => (amount, "s"),
        "none" => ("off", "s"),
        rate => rate.split_once('/').ok_or(EXPECTED)?,
    };
    let period = period.trim();
    // `period_for_word` would take `ms` for the plural of `m`.
    let word = period_for_word(period).filter(|_| !period.eq_ignore_ascii_case("ms"));
    match parse_seconds(word.unwrap_or(period)) {
        Ok(per @ 1..) => Ok(match parse_limit(amount, PAUSE_REMEDY, parse_units)? {
            amount @ 1.. => RateLimit { amount, per },
            _ => RateLimit::default(),
        }),
        _ => Err(EXPECTED.to_owned()),
    }
}

/// The named limit that enforces a queue's rate limit. It has an unusual name if another limit has the usual one.
pub async fn named_limit(client: &ClientFlags, queue: &str, rate: RateLimit) -> Limit {
    let mut limits = fetch_queue_limits(client).await.into_iter();
    let stored = limits.find(|limit| limit.stage.is_empty() && owning_queue(limit) == Some(queue));
    Limit {
        name: stored.map_or_else(|| format!("{queue}-rate-limit"), |limit| limit.name),
        queues: vec![queue.to_owned()],
        amount: Some(rate.amount),
        per: rate.per,
        ..Limit::default()
    }
}

/// Returns all named limits, or none if the caller may not read them.
pub async fn fetch_queue_limits(client: &ClientFlags) -> Vec<Limit> {
    let response = fetch_limits(client, String::new(), 0).await;
    response.unwrap_or_default().limits
}

/// Describes a limit in one line, such as `sms: 30 tasks per 1m for each customer`.
pub fn describe_limit(limit: &Limit) -> String {
    let amount = match limit.amount.unwrap_or(0) {
        0 => "unlimited".to_owned(),
        amount => amount.to_string(),
    };
    let unit = match limit.unit.as_str() {
        "" => "tasks".to_owned(),
        unit => escape_name(unit),
    };
    let period = match limit.per {
        0 => "concurrently".to_owned(),
        seconds => format!("per {}", durations::compact(seconds)),
    };
    let keys = match limit.by.is_empty() {
        true => String::new(),
        false => format!(" for each {}", escape_name(&limit.by.join("/"))),
    };
    let stage = match limit.stage.as_str() {
        "" => String::new(),
        stage => format!(" in the stage {}", escape_name(stage)),
    };
    format!(
        "{}: {amount} {unit} {period}{keys}{stage}",
        escape_name(&limit.name)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_has_an_amount_and_a_period() {
        for (text, amount, per) in [
            ("10/s", 10, 1),
            ("100 / Minute", 100, 60),
            ("100/m", 100, 60),
            ("5/10m", 5, 600),
            ("5000/h", 5000, 3600),
            ("off", 0, 0),
        ] {
            assert_eq!(parse(text), Ok(RateLimit { amount, per }), "{text}");
        }
        for invalid in [
            "", "0", "0/s", "10", "/s", "10/", "-1/s", "1.5/s", "10/0s", "10/ms", "10/500ms",
            "10/soon",
        ] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }
}
