//! Errors, classified by how a caller can handle them.

use std::error::Error as _;
use std::time::{Duration, SystemTime};

use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

/// The longest `Retry-After` that is honored, so that a wrong header can't stop a worker for days.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(300);
const REASON_HEADER: &str = "corndogs-reason";

/// The reason why a call failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The caller has lost its lease: it has ended, or the task has been claimed again.
    #[error("lease lost: {0}")]
    LeaseLost(String),
    /// There is no such task in that queue and state.
    #[error("task not found in that queue and state")]
    NotFound,
    /// The uuid belongs to another task, or uuid and unique key belong to different tasks.
    #[error("already exists: {0}")]
    AlreadyExists(String),
    /// The request exceeds a limit. The message identifies the field and the limit.
    #[error("invalid: {0}")]
    Invalid(String),
    /// The awaited task is dead, was canceled, or no longer exists.
    #[error("the task is {state}: {message}")]
    TaskFailed {
        /// The task's state; `gone` if no task with that uuid exists.
        state: String,
        /// The task's last error.
        message: String,
    },
    /// The task is completed, but its result was not stored. Also returned for a submit that has received
    /// [another function's task](crate::Client::result_of).
    #[error("the task completed, but its result is missing: {0}")]
    ResultMissing(String),
    /// The task has not finished yet.
    #[error("the task has not finished after {0:?}")]
    NotOver(Duration),
    /// A resource, such as a queue, is full. An immediate retry would not help.
    #[error("resource exhausted: {0}")]
    Exhausted(String),
    /// No node served the call in time. Either nothing was done, or the outcome is unknown.
    #[error("no node served the call within {elapsed:?} ({tries} tries); last error: {last}")]
    Unavailable {
        /// The number of tries.
        tries: u32,
        /// The total time spent on the tries.
        elapsed: Duration,
        /// The error of the last try.
        last: Box<Status>,
    },
    /// The server rejected the call for another reason.
    #[error("rejected: {0}")]
    Refused(Box<Status>),
    /// A payload can't be deserialized as the expected type, or can't be serialized.
    #[error("payload: {0}")]
    Payload(#[from] serde_json::Error),
    /// An address or an option is invalid.
    #[error("{0}")]
    Options(String),
    /// The response does not follow the protocol.
    #[error("invalid response: {0}")]
    Protocol(String),
    /// The task is suspended, and its handler should return this error. The handler runs again when the task resumes.
    #[error("the task is suspended")]
    Suspended,
    /// The function of a durable step failed.
    #[error("step {name:?}: {source}")]
    Step {
        /// The step's name.
        name: String,
        /// The function's error.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// A step has exhausted [its own retry policy](crate::Job::retrying). If the handler returns this error, the task
    /// becomes dead.
    #[error("step {name:?} failed on attempt {count}: {message}")]
    StepFailed {
        /// The step's name.
        name: String,
        /// The type of its function's last error.
        error_type: String,
        /// The text of that error.
        message: String,
        /// The number of failures.
        count: i64,
    },
    /// The task was canceled, and its handler [handles that](crate::Job::handle_cancel_strictly). The task ends as canceled
    /// when the handler completes it or returns this error.
    #[error("this task was canceled")]
    Canceled,
    /// The signal or message with this name did not arrive in time. If the handler returns this error, the task becomes dead.
    #[error("the wait for {0:?} timed out")]
    WaitTimedOut(String),
    /// A child task did not complete. If the handler returns this error, the task becomes dead.
    #[error("child {name:?} is {state}: {message}")]
    ChildFailed {
        /// The name under which the child was called.
        name: String,
        /// `dead`, `canceled` or `expired`.
        state: String,
        /// The child's last error.
        message: String,
    },
}

impl Error {
    /// Whether the caller no longer holds the task.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        matches!(self, Self::LeaseLost(_) | Self::NotFound)
    }
}

/// Builds the status that a call would return for a rejection.
pub(crate) fn rejection(code: Code, message: impl Into<String>, reason: &str) -> Status {
    let mut status = Status::new(code, message);
    if let Ok(reason) = reason.parse() {
        status.metadata_mut().insert(REASON_HEADER, reason);
    }
    status
}

/// The reason that came with a rejection.
pub(crate) fn reason_header(status: &Status) -> Option<&str> {
    let reason = status.metadata().get(REASON_HEADER)?.to_str().ok();
    reason.filter(|reason| !reason.is_empty())
}

pub(crate) fn no_response() -> Status {
    Status::deadline_exceeded("the node did not respond in time")
}

/// Whether a retry on another node may succeed.
pub(crate) fn is_retryable(status: &Status) -> bool {
    match status.code() {
        // The write may have taken effect. Retrying is safe, because all tries carry the same idempotency key.
        Code::Unavailable | Code::Unknown | Code::DeadlineExceeded | Code::Cancelled => true,
        // A status with a source comes from a broken connection, not from the server.
        Code::Internal => status.source().is_some(),
        _ => false,
    }
}

/// The delay that a gateway's `Retry-After` header requests, in seconds or as a date.
pub(crate) fn retry_after(headers: &MetadataMap) -> Option<Duration> {
    let value = headers.get("retry-after")?.to_str().ok()?;
    let delay = match value.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => httpdate::parse_http_date(value)
            .ok()?
            .duration_since(SystemTime::now())
            .unwrap_or_default(),
    };
    Some(delay.min(MAX_RETRY_AFTER))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date_and_is_bounded() {
        for (value, seconds) in [
            ("5", Some(5)),
            ("Sun, 06 Nov 1994 08:49:37 GMT", Some(0)),
            ("Fri, 31 Dec 9999 23:59:59 GMT", Some(300)),
            ("soon", None),
        ] {
            let mut headers = MetadataMap::new();
            headers.insert("retry-after", value.parse().unwrap());
            assert_eq!(retry_after(&headers), seconds.map(Duration::from_secs));
        }
    }

    #[test]
    fn codes_have_their_meaning() {
        let of = |code| Error::from(Status::new(code, "why"));
        assert!(matches!(of(Code::FailedPrecondition), Error::LeaseLost(why) if why == "why"));
        assert!(matches!(of(Code::InvalidArgument), Error::Invalid(_)));
        assert!(matches!(of(Code::AlreadyExists), Error::AlreadyExists(_)));
        assert!(matches!(of(Code::OutOfRange), Error::Invalid(_)));
        assert!(matches!(of(Code::ResourceExhausted), Error::Exhausted(_)));
        assert!(matches!(of(Code::Unimplemented), Error::Refused(_)));
        assert!(of(Code::FailedPrecondition).is_lost() && Error::NotFound.is_lost());
        assert!(!of(Code::InvalidArgument).is_lost());
    }

    #[test]
    fn only_what_another_node_may_do_is_tried_again() {
        let retried = [
            Code::Unavailable,
            Code::Unknown,
            Code::DeadlineExceeded,
            Code::Cancelled,
        ];
        for code in retried {
            assert!(is_retryable(&Status::new(code, "")), "{code:?}");
        }
        let others = [
            Code::FailedPrecondition,
            Code::InvalidArgument,
            Code::ResourceExhausted,
            Code::Internal,
        ];
        for code in others {
            assert!(!is_retryable(&Status::new(code, "")), "{code:?}");
        }
        let mut broken = Status::internal("transport error");
        broken.set_source(std::sync::Arc::new(std::io::Error::other("reset")));
        assert!(is_retryable(&broken));
    }
}
