//! Conversions to and from protocol values: timestamps are nanoseconds since 1970, durations are whole seconds, and
//! strings have a maximum length.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Converts to nanoseconds since 1970. An earlier time becomes 0, and a time too far in the future becomes the maximum.
pub fn to_ns(time: SystemTime) -> i64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_nanos()).unwrap_or(i64::MAX)
}

/// Converts a timestamp. Negative values become the start of 1970.
pub fn from_ns(ns: i64) -> SystemTime {
    UNIX_EPOCH + Duration::from_nanos(u64::try_from(ns).unwrap_or(0))
}

/// Converts a timestamp, where 0 means none.
pub fn optional_from_ns(ns: i64) -> Option<SystemTime> {
    (ns > 0).then(|| from_ns(ns))
}

/// Converts to whole seconds, rounding up. The minimum is 1, because 0 has a special meaning in requests.
pub fn to_s(duration: Duration) -> i64 {
    let rounded = duration
        .as_secs()
        .saturating_add(u64::from(duration.subsec_nanos() > 0));
    i64::try_from(rounded).unwrap_or(i64::MAX).max(1)
}

/// Converts a maximum of attempts. The protocol's 0 is unlimited, so a given 0 becomes -1, which is invalid.
pub fn to_max_attempts(attempts: u32) -> i64 {
    match attempts {
        0 => -1,
        u32::MAX => 0,
        attempts => attempts.into(),
    }
}

/// The error for 0 attempts.
pub const NO_ATTEMPTS: &str =
    "max_attempts must not be 0; for no retries, use 1; for no limit, use u32::MAX";

/// Converts seconds to a duration, where 0 means none.
pub fn optional_from_s(seconds: i64) -> Option<Duration> {
    let seconds = u64::try_from(seconds).ok()?;
    (seconds > 0).then(|| Duration::from_secs(seconds))
}

/// Truncates a string that may be longer than the server accepts.
pub fn truncate_utf8(mut text: String, most_bytes: usize) -> String {
    let mut end = text.len().min(most_bytes);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text.truncate(end);
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moments_come_back_as_they_were() {
        let moment = UNIX_EPOCH + Duration::new(1_700_000_000, 123_456_789);
        assert_eq!(from_ns(to_ns(moment)), moment);
        assert_eq!(optional_from_ns(to_ns(moment)), Some(moment));
        assert_eq!(optional_from_ns(0), None);
        assert_eq!(from_ns(-1), UNIX_EPOCH);
        assert_eq!(to_ns(UNIX_EPOCH - Duration::from_secs(1)), 0);
    }

    #[test]
    fn seconds_are_rounded_up_and_never_zero() {
        let cases = [(0, 1), (1, 1), (999, 1), (1000, 1), (1001, 2), (60_000, 60)];
        for (ms, expected) in cases {
            assert_eq!(to_s(Duration::from_millis(ms)), expected, "{ms} ms");
        }
        assert_eq!(to_s(Duration::MAX), i64::MAX);
        assert_eq!(optional_from_s(0), None);
        assert_eq!(optional_from_s(-1), None);
        assert_eq!(optional_from_s(2), Some(Duration::from_secs(2)));
    }
}
