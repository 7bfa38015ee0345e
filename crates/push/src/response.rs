//! The meaning of a response.

use std::time::UNIX_EPOCH;

use bytes::Bytes;
use hyper::header::{DATE, LOCATION, RETRY_AFTER};
use hyper::{HeaderMap, StatusCode};

/// How much of a response body is kept. This is also the maximum size of a task's result.
pub const MAX_BODY_BYTES: usize = 64 << 10;
/// The longest failure message that the server accepts.
const MAX_MESSAGE_BYTES: usize = 1024;
/// Limits the effect of a wrong `Retry-After`, such as a timestamp instead of a duration.
const MAX_RETRY_AFTER_S: i64 = 24 * 3600;

/// The outcome of a request.
#[derive(Debug, PartialEq, Eq)]
pub enum Delivery {
    /// A 2xx response, with its body unless that exceeds [`MAX_BODY_BYTES`].
    Accepted(Option<Bytes>),
    /// The endpoint asked for the task to be sent again later: the status with the start of the body, and the requested
    /// delay in seconds, at least 1.
    Throttled(String, Option<i64>),
    /// Likewise, for a status that the operator has listed as an outage.
    Unavailable(String, Option<i64>),
    /// No connection could be opened, so nothing was sent.
    Unreachable(String),
    /// Any other response, or none.
    Failed {
        /// The status and the start of the body, or the reason why there was no response.
        message: String,
        /// The status, if there was a complete response.
        status: Option<u16>,
    },
}

/// Classifies a response that arrived at `now_s`, in seconds since 1970.
pub fn classify(
    status: StatusCode,
    headers: &HeaderMap,
    body: Vec<u8>,
    retry_on: &[u16],
    now_s: i64,
) -> Delivery {
    if status.is_success() {
        return Delivery::Accepted((body.len() <= MAX_BODY_BYTES).then(|| body.into()));
    }
    let message = describe(status, headers, &body);
    match (status.as_u16(), retry_after(headers, now_s)) {
        (429, delay) | (503, delay @ Some(_)) => Delivery::Throttled(message, delay),
        (status, delay) if retry_on.contains(&status) => Delivery::Unavailable(message, delay),
        (status, _) => Delivery::Failed {
            message,
            status: Some(status),
        },
    }
}

fn describe(status: StatusCode, headers: &HeaderMap, body: &[u8]) -> String {
    let mut message = match status.canonical_reason() {
        Some(reason) => format!("HTTP {} {reason}", status.as_str()),
        None => format!("HTTP {}", status.as_str()),
    };
    if let Some(location) = headers.get(LOCATION).filter(|_| status.is_redirection()) {
        // The query usually repeats that of the endpoint's URL, which may contain a secret.
        let location = String::from_utf8_lossy(location.as_bytes());
        let location = location.split('?').next().unwrap_or_default();
        message += &format!(" to {location} (redirects are not followed)");
    }
    // On one line, because lists and logs show a single line of an error.
    for (index, word) in String::from_utf8_lossy(body).split_whitespace().enumerate() {
        message += if index == 0 { ": " } else { " " };
        message += word;
    }
    truncate(message)
}

/// Shortens a message to the length that a task can store.
pub fn truncate(mut message: String) -> String {
    message.truncate(message.floor_char_boundary(MAX_MESSAGE_BYTES));
    message
}

fn retry_after(headers: &HeaderMap, now_s: i64) -> Option<i64> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?;
    let seconds = match text.parse::<f64>() {
        Ok(seconds) if seconds.is_finite() => seconds.ceil() as i64,
        _ => {
            // The endpoint's clock may differ from the worker's.
            let sent_s = headers
                .get(DATE)
                .and_then(|date| parse_date(date.to_str().ok()?));
            parse_date(text)? - sent_s.unwrap_or(now_s)
        }
    };
    Some(seconds.clamp(1, MAX_RETRY_AFTER_S))
}

fn parse_date(text: &str) -> Option<i64> {
    let since = httpdate::parse_http_date(text)
        .ok()?
        .duration_since(UNIX_EPOCH);
    since.ok()?.as_secs().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::headers::parse_file;

    fn outcome(status: u16, headers: &str, body: &[u8]) -> Delivery {
        let headers = parse_file(headers.as_bytes()).unwrap_or_default();
        classify(status.try_into().unwrap(), &headers, body.into(), &[], 60)
    }

    #[test]
    fn retry_after_is_a_bounded_duration_or_date() {
        for (value, seconds) in [
            ("7", Some(7)),
            ("1.2", Some(2)),
            ("0", Some(1)),
            ("-1", Some(1)),
            ("99999999999999999999", Some(MAX_RETRY_AFTER_S)),
            ("Thu, 01 Jan 1970 00:01:30 GMT", Some(30)),
            ("Thu, 01 Jan 1970 00:00:30 GMT", Some(1)),
            (
                "Thu, 01 Jan 1970 05:00:09 GMT\nDate: Thu, 01 Jan 1970 05:00:00 GMT",
                Some(9),
            ),
            ("NaN", None),
        ] {
            let expected = Delivery::Throttled("HTTP 429 Too Many Requests".into(), seconds);
            assert_eq!(
                outcome(429, &format!("Retry-After: {value}"), b""),
                expected
            );
        }
    }

    #[test]
    fn other_statuses_fail_unless_503_has_retry_after() {
        assert!(matches!(
            outcome(503, "Retry-After: 1", b""),
            Delivery::Throttled(..)
        ));
        for (status, headers) in [
            (503, ""),
            (503, "Retry-After: soon"),
            (500, "Retry-After: 1"),
            (304, ""),
        ] {
            assert!(matches!(
                outcome(status, headers, b""),
                Delivery::Failed { .. }
            ));
        }
    }

    #[test]
    fn binary_error_body_is_truncated_to_a_valid_message() {
        let message = describe(StatusCode::BAD_GATEWAY, &HeaderMap::new(), &[0xff; 5000]);
        assert!(message.starts_with("HTTP 502 Bad Gateway: \u{fffd}"));
        assert!(message.len() <= MAX_MESSAGE_BYTES);
    }
}
