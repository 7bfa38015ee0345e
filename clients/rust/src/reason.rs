//! The machine-readable reasons of errors.

use tonic::{Code, Status};

use crate::Error;
use crate::error::reason_header;

/// Some variants of [`Error`] hold only a string. It ends with the reason, unless the variant implies it.
const REASON_SEPARATOR: &str = "; reason: ";

impl Error {
    /// The machine-readable reason of a rejection, such as `queue_full` or `lease_lost`; `None` for other errors.
    /// Servers may add reasons, so handle an unknown one by the error's variant.
    #[must_use]
    pub fn reason(&self) -> Option<&str> {
        let (code, text) = match self {
            Self::NotFound => return Some("task_not_found"),
            Self::Unavailable { last: status, .. } | Self::Refused(status) => {
                return Some(reason_of(status));
            }
            Self::LeaseLost(text) => (Code::FailedPrecondition, text),
            Self::AlreadyExists(text) => (Code::AlreadyExists, text),
            Self::Invalid(text) => (Code::InvalidArgument, text),
            Self::Exhausted(text) => (Code::ResourceExhausted, text),
            _ => return None,
        };
        let appended = text.rsplit_once(REASON_SEPARATOR);
        Some(appended.map_or(default_reason(code), |(_, reason)| reason))
    }

    /// Whether a worker should keep its lease, and send the same operation again later.
    pub(crate) fn is_temporary(&self) -> bool {
        match self.reason() {
            Some("disk_full" | "gateway") => true,
            Some("message_too_large") => false,
            _ => match self {
                // Either the token or the server's access file may change.
                Self::Refused(status) => status.code() == Code::Unauthenticated,
                _ => matches!(self, Self::Exhausted(_)),
            },
        }
    }

    /// Whether every attempt that makes the same request would be rejected.
    pub(crate) fn is_permanent(&self) -> bool {
        match self {
            _ if self.is_temporary() => false,
            Self::Invalid(_) | Self::AlreadyExists(_) | Self::Payload(_) | Self::Exhausted(_) => {
                true
            }
            // Other failed preconditions have the same code as a lost lease.
            Self::LeaseLost(_) => self.reason() != Some("lease_lost"),
            Self::Refused(status) => {
                matches!(status.code(), Code::PermissionDenied | Code::Unimplemented)
            }
            _ => false,
        }
    }
}

/// Converts the error of a call that needs no lease.
pub(crate) fn explain(error: Error) -> Error {
    match error {
        // The sender holds no lease, so another precondition has failed.
        Error::LeaseLost(why) => Error::Invalid(why),
        error => error,
    }
}

fn reason_of(status: &Status) -> &str {
    reason_header(status).unwrap_or(default_reason(status.code()))
}

/// The reason of an error that names none, such as one of a proxy or of the transport.
const fn default_reason(code: Code) -> &'static str {
    match code {
        Code::FailedPrecondition => "failed_precondition",
        Code::ResourceExhausted => "resource_exhausted",
        Code::AlreadyExists => "already_exists",
        Code::OutOfRange => "message_too_large",
        Code::InvalidArgument => "invalid_argument",
        Code::NotFound => "not_found",
        Code::Unauthenticated => "unauthenticated",
        Code::PermissionDenied => "permission_denied",
        Code::Unimplemented => "unimplemented",
        Code::Unavailable => "unavailable",
        Code::DeadlineExceeded => "deadline_exceeded",
        Code::Cancelled => "cancelled",
        Code::Internal => "internal",
        _ => "unknown",
    }
}

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        let variant = match status.code() {
            Code::FailedPrecondition if reason_of(&status) == "task_mismatch" => {
                return Self::NotFound;
            }
            Code::FailedPrecondition => Self::LeaseLost,
            Code::AlreadyExists => Self::AlreadyExists,
            // `OutOfRange` means that a message is too large.
            Code::InvalidArgument | Code::OutOfRange => Self::Invalid,
            Code::ResourceExhausted => Self::Exhausted,
            _ => return Self::Refused(Box::new(status)),
        };
        let (message, reason) = (status.message(), reason_of(&status));
        match variant(message.to_owned()) {
            error if error.reason() == Some(reason) => error,
            _ => variant(format!("{message}{REASON_SEPARATOR}{reason}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::rejection;

    #[test]
    fn the_servers_reason_takes_precedence_over_its_message() {
        let full = "queue \"a\" is full: max_waiting is 1";
        for (message, sent, expected) in [
            (full, "", "resource_exhausted"),
            (full, "new_reason", "new_reason"),
            ("reworded", "queue_full", "queue_full"),
            ("a name; reason: queue_full", "", "resource_exhausted"),
        ] {
            let error = Error::from(rejection(Code::ResourceExhausted, message, sent));
            assert_eq!(error.reason(), Some(expected));
        }
        let error = Error::from(rejection(
            Code::ResourceExhausted,
            full,
            "resource_exhausted",
        ));
        assert!(matches!(error, Error::Exhausted(text) if text == full));
    }
}
