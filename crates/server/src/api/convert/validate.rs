//! Validation of requests against the API's limits, before anything is proposed.

use std::fmt::Display;
use std::ops::RangeInclusive;

use uuid::Uuid;

use crate::api::wire::entry_counts::{
    MAX_BATCH_TASKS, MAX_DEPENDENCIES, MAX_METADATA_ENTRIES, MAX_QUEUES,
};
use crate::api::wire::status::InvalidField;
use crate::config::time_parser::infer_timestamp_unit;
use crate::proto::durable::Submit;
use crate::proto::v1alpha1::RetryBackoff;

/// The maximum length of a queue, state or worker name, in bytes.
pub(super) const MAX_NAME_BYTES: usize = 255;
/// The maximum time that a claim can wait.
const MAX_WAIT_MS: i64 = 60_000;
/// The maximum size of a task's metadata in bytes, including keys and values.
const MAX_METADATA_BYTES: usize = 16 << 10;
/// The maximum delay before the next attempt, in seconds: 365 days.
pub const MAX_RETRY_S: i64 = 365 * 24 * 3600;
/// The valid backoff factors; 100 means a constant delay.
const FACTOR_PERCENT: RangeInclusive<i64> = 100..=10_000;
/// The maximum length of a failure message, in bytes.
pub(super) const MAX_MESSAGE_BYTES: usize = 1024;

/// The result of a check; the error names the field.
pub type CheckResult<T = ()> = Result<T, InvalidField>;

/// Returns an error that names a field and its constraint.
///
/// # Errors
/// Always.
pub fn invalid<T>(field: &str, limit: impl Into<String>) -> CheckResult<T> {
    Err(InvalidField {
        field: field.to_owned(),
        limit: limit.into(),
    })
}

/// Validates a queue, state, worker or key name: its length is limited, and it must not contain control characters.
pub fn name(field: &str, name: &str) -> CheckResult {
    if name.len() > MAX_NAME_BYTES {
        let limit = format!("at most {MAX_NAME_BYTES} bytes, got {}", name.len());
        return invalid(field, limit);
    }
    // Fast path: most names are printable ASCII.
    let is_plain = name.bytes().all(|byte| matches!(byte, b' '..=b'~'));
    if !is_plain && name.chars().any(char::is_control) {
        return invalid(field, "must not contain control characters");
    }
    Ok(())
}

/// Parses a uuid in any common format.
pub fn uuid(field: &str, text: &str) -> CheckResult<Uuid> {
    Uuid::try_parse(text).or_else(|_| invalid(field, "must be a uuid"))
}

/// Parses the uuids of a filter.
pub fn uuids(field: &str, texts: &[String]) -> CheckResult<Vec<Uuid>> {
    if texts.len() > MAX_BATCH_TASKS {
        let limit = format!("at most {MAX_BATCH_TASKS}, got {}", texts.len());
        return invalid(field, limit);
    }
    texts.iter().map(|text| uuid(field, text)).collect()
}

/// Checks that a number is not negative.
pub fn not_negative(field: &str, number: i64) -> CheckResult {
    if number < 0 {
        return invalid(field, format!("must not be negative, got {number}"));
    }
    Ok(())
}

/// Validates a timestamp in nanoseconds since 1970. Values that appear to be in another unit are rejected, because they
/// would be read as a date in 1970.
pub fn time(field: &str, at_ns: i64) -> CheckResult {
    not_negative(field, at_ns)?;
    match infer_timestamp_unit(at_ns) {
        Some((unit, unit_ns)) => invalid(
            field,
            format!(
                "must be in nanoseconds since 1970, but {at_ns} looks like {unit}; multiply it by {unit_ns}"
            ),
        ),
        None => Ok(()),
    }
}

/// Validates a task's start time. A date in 1970 was meant as a delay, which would be silently lost. The numbers 1 to 9
/// remain valid, because clients use them for "long ago".
pub fn not_before(field: &str, at_ns: i64) -> CheckResult {
    const YEAR_1971_NS: i64 = 365 * 86_400 * 1_000_000_000;
    time(field, at_ns)?;
    if (10..YEAR_1971_NS).contains(&at_ns) {
        let why = format!(
            "must be a timestamp in nanoseconds since 1970, but {at_ns} looks like a delay; add the delay to the \
             current time, or write a duration such as \"90s\" in an outbox row or on the command line"
        );
        return invalid(field, why);
    }
    Ok(())
}

/// Checks a payload against the server's size limit.
pub fn payload(field: &str, payload: &[u8], max_bytes: usize) -> CheckResult {
    if payload.len() > max_bytes {
        let limit = format!("at most {max_bytes} bytes, got {}", payload.len());
        return invalid(field, limit);
    }
    Ok(())
}

/// Validates the wait time of a claim.
pub fn wait_ms(field: &str, wait_ms: i64) -> CheckResult {
    if !(0..=MAX_WAIT_MS).contains(&wait_ms) {
        return invalid(
            field,
            format!("must be from 0 to {MAX_WAIT_MS}, got {wait_ms}"),
        );
    }
    Ok(())
}

/// Validates the queues of a claim.
pub fn queues(field: &str, queues: &[String]) -> CheckResult {
    if queues.len() > MAX_QUEUES {
        return invalid(field, format!("at most {MAX_QUEUES}, got {}", queues.len()));
    }
    queues.iter().try_for_each(|queue| name(field, queue))
}

/// Validates the number of tasks that a batch contains or requests.
pub fn batch(field: &str, tasks: impl TryInto<usize> + Display + Copy) -> CheckResult {
    match tasks.try_into() {
        Ok(1..=MAX_BATCH_TASKS) => Ok(()),
        _ => invalid(
            field,
            format!("must be from 1 to {MAX_BATCH_TASKS}, got {tasks}"),
        ),
    }
}

/// Checks that a number is within a range.
pub fn range(field: &str, range: RangeInclusive<i64>, number: i64) -> CheckResult {
    if range.contains(&number) {
        return Ok(());
    }
    let (from, to) = (range.start(), range.end());
    invalid(field, format!("must be from {from} to {to}, got {number}"))
}

/// Validates a retry backoff.
pub fn backoff(field: &str, backoff: &RetryBackoff) -> CheckResult {
    let check = || {
        range("initial", 1..=MAX_RETRY_S, backoff.initial)?;
        range("cap", 0..=MAX_RETRY_S, backoff.cap)?;
        if backoff.factor_percent != 0 {
            range("factor_percent", FACTOR_PERCENT, backoff.factor_percent)?;
        }
        range("jitter_percent", 0..=100, backoff.jitter_percent)
    };
    check().or_else(|error| invalid(&format!("{field}.{}", error.field), error.limit))
}

/// Validates the delay before a failed task's next attempt; -1 means no retry.
pub fn retry_after(field: &str, seconds: i64) -> CheckResult {
    range(field, -1..=MAX_RETRY_S, seconds)
}

/// Validates a failure message.
pub fn message(field: &str, message: &str) -> CheckResult {
    if message.len() > MAX_MESSAGE_BYTES {
        let limit = format!("at most {MAX_MESSAGE_BYTES} bytes, got {}", message.len());
        return invalid(field, limit);
    }
    Ok(())
}

/// Validates a task's metadata.
pub fn metadata<'a>(
    field: &str,
    entries: impl ExactSizeIterator<Item = (&'a String, &'a String)>,
) -> CheckResult {
    if entries.len() > MAX_METADATA_ENTRIES {
        let limit = format!(
            "at most {MAX_METADATA_ENTRIES} entries, got {}",
            entries.len()
        );
        return invalid(field, limit);
    }
    let mut bytes = 0;
    for (key, value) in entries {
        name(field, key)?;
        bytes += key.len() + value.len();
    }
    if bytes > MAX_METADATA_BYTES {
        return invalid(
            field,
            format!("at most {MAX_METADATA_BYTES} bytes, got {bytes}"),
        );
    }
    Ok(())
}

/// Checks the total number of dependencies in all submits of a request.
///
/// # Errors
/// If there are too many.
pub fn dependency_count<'a>(tasks: impl IntoIterator<Item = &'a Submit>) -> CheckResult {
    let named = tasks
        .into_iter()
        .map(|task| task.after.len() + task.before.len());
    match named.sum::<usize>() {
        ..=MAX_DEPENDENCIES => Ok(()),
        named => invalid(
            "after",
            format!("at most {MAX_DEPENDENCIES} dependencies in total per request, got {named}"),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_bounded_and_printable() {
        assert_eq!(name("queue", ""), Ok(()));
        assert_eq!(name("queue", &"x".repeat(255)), Ok(()));
        assert_eq!(name("queue", "größe ✓"), Ok(()));
        for bad in [
            "\0",
            "a\nb",
            "\u{7f}",
            "\u{85}",
            &"x".repeat(256),
            &"ü".repeat(128),
        ] {
            let error = name("queue", bad).map_err(|error| error.to_string());
            assert!(
                error
                    .as_ref()
                    .is_err_and(|text| text.starts_with("queue: ") && text.len() < 80)
            );
        }
    }

    #[test]
    fn uuids_come_in_any_usual_form() {
        let uuid_of = |text| uuid("uuid", text).map(|uuid| uuid.to_string());
        let hyphenated = "0192f5e0-1234-7abc-8def-0123456789ab";
        for form in [
            hyphenated,
            "0192F5E012347ABC8DEF0123456789AB",
            "{0192f5e0-1234-7abc-8def-0123456789ab}",
            "urn:uuid:0192f5e0-1234-7abc-8def-0123456789ab",
        ] {
            assert_eq!(uuid_of(form), Ok(hyphenated.to_owned()));
        }
        for bad in [
            "",
            "x",
            "0192f5e0-1234-7abc-8def-0123456789a",
            &"0".repeat(5000),
        ] {
            assert!(uuid_of(bad).is_err_and(|error| error.to_string().len() < 80));
        }
    }

    #[test]
    fn numbers_keep_to_their_ranges() {
        assert!(not_negative("attempt", -1).is_err());
        assert!(not_negative("attempt", 0).is_ok());
        assert!(time("not_before", 1).is_ok() && time("not_before", -1).is_err());
        let error = time("not_before", 1_769_860_800_000).unwrap_err();
        assert!(error.to_string().contains("milliseconds"), "{error}");
        for at_ns in [0, 9, 1_769_860_800_000_000_000] {
            assert!(not_before("not_before", at_ns).is_ok());
        }
        for delay in [10, 90_000, 90_000_000_000] {
            assert!(not_before("not_before", delay).is_err());
        }
        assert!(wait_ms("wait_ms", 60_000).is_ok());
        assert!(wait_ms("wait_ms", 60_001).is_err());
        assert!(retry_after("retry_after", -2).is_err());
        assert!(retry_after("retry_after", MAX_RETRY_S).is_ok());
        assert!(message("message", &"x".repeat(1025)).is_err());
        assert!(message("message", &"x\n".repeat(512)).is_ok());
        assert!(payload("payload", &[0; 10], 10).is_ok());
        assert!(payload("payload", &[0; 11], 10).is_err());
        assert!(queues("queues", &vec![String::new(); 101]).is_err());
        for (tasks, is_ok) in [
            (-1, false),
            (0, false),
            (1, true),
            (1000, true),
            (1001, false),
        ] {
            assert_eq!(batch("max_tasks", tasks).is_ok(), is_ok, "{tasks}");
        }
    }

    #[test]
    fn backoffs_keep_to_their_limits() {
        let limits = |initial, cap, factor_percent, jitter_percent| {
            let backoff_of = RetryBackoff {
                initial,
                cap,
                factor_percent,
                jitter_percent,
            };
            backoff("retry_backoff", &backoff_of).map_err(|invalid| invalid.field)
        };
        let of = |field: &str| Err(format!("retry_backoff.{field}"));
        assert_eq!(limits(1, 0, 0, 0), Ok(()));
        assert_eq!(limits(MAX_RETRY_S, MAX_RETRY_S, 10_000, 100), Ok(()));
        assert_eq!(limits(5, 1, 100, 0), Ok(()));
        for initial in [i64::MIN, 0, MAX_RETRY_S + 1] {
            assert_eq!(limits(initial, 0, 0, 0), of("initial"));
        }
        for cap in [-1, MAX_RETRY_S + 1] {
            assert_eq!(limits(1, cap, 0, 0), of("cap"));
        }
        for factor_percent in [-1, 1, 99, 10_001] {
            assert_eq!(limits(1, 0, factor_percent, 0), of("factor_percent"));
        }
        for jitter_percent in [-1, 101] {
            assert_eq!(limits(1, 0, 0, jitter_percent), of("jitter_percent"));
        }
    }
}
