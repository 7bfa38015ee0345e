//! Maps errors to gRPC codes and reasons.

use std::fmt::Display;

use tonic::{Code, Status};

use super::reason::Reason;
use crate::access::AccessDenied;
use crate::node::NodeError;
use crate::queue::Rejection;
use crate::raft::ChangeFailure;

/// The names of the gRPC status codes, indexed by number.
pub const CODE_NAMES: [&str; 17] = [
    "OK",
    "CANCELLED",
    "UNKNOWN",
    "INVALID_ARGUMENT",
    "DEADLINE_EXCEEDED",
    "NOT_FOUND",
    "ALREADY_EXISTS",
    "PERMISSION_DENIED",
    "RESOURCE_EXHAUSTED",
    "FAILED_PRECONDITION",
    "ABORTED",
    "OUT_OF_RANGE",
    "UNIMPLEMENTED",
    "INTERNAL",
    "UNAVAILABLE",
    "DATA_LOSS",
    "UNAUTHENTICATED",
];

/// The field of an error that concerns the size of the whole request.
// Released clients match the prefix "the request: at most".
pub const WHOLE_REQUEST: &str = "the request";

/// A validation error, returned before anything is proposed.
///
/// It names the field and its constraint, and never echoes a long input.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {limit}")]
pub struct InvalidField {
    /// The field's path, as in `next_task.queue`.
    pub field: String,
    /// The constraint that the field violates.
    pub limit: String,
}

impl InvalidField {
    /// Prefixes the field with `path`, for an error in a nested message.
    pub fn nested_in(self, path: &str) -> Self {
        Self {
            field: format!("{path}.{}", self.field),
            ..self
        }
    }
}

impl From<InvalidField> for Status {
    fn from(invalid: InvalidField) -> Self {
        let status = Self::invalid_argument(invalid.to_string());
        match invalid.field == WHOLE_REQUEST {
            true => Reason::MessageTooLarge.attach(status),
            false => status,
        }
    }
}

impl From<AccessDenied> for Status {
    fn from(denied: AccessDenied) -> Self {
        let code = match &denied {
            AccessDenied::NoToken
            | AccessDenied::OtherName
            | AccessDenied::UnknownToken
            | AccessDenied::BadJwt { .. } => Code::Unauthenticated,
            AccessDenied::KeysUnavailable | AccessDenied::NoRules => Code::Unavailable,
            AccessDenied::TooMuch { .. } => Code::ResourceExhausted,
            AccessDenied::UnknownSubject { .. }
            | AccessDenied::OtherDoor
            | AccessDenied::Role { .. } => Code::PermissionDenied,
        };
        Self::new(code, denied.to_string())
    }
}

/// An error from the lower layers, which do not depend on gRPC.
pub trait GrpcError: Display {
    /// The gRPC status code of the error.
    fn code(&self) -> Code;

    /// The reason, if it is more specific than the code.
    fn reason(&self) -> Option<Reason> {
        None
    }
}

/// The maximum length of an `INVALID_ARGUMENT` message, which may contain long names and keys.
const MAX_REJECTION_BYTES: usize = 400;

/// Truncates a text to `most_bytes`, and appends `…` if it was longer.
pub fn ellipsize(text: &str, most_bytes: usize) -> String {
    match text.len() <= most_bytes {
        true => text.to_owned(),
        false => format!("{}…", &text[..text.floor_char_boundary(most_bytes)]),
    }
}

/// The maximum length of any error message that a client receives.
pub const MAX_ERROR_BYTES: usize = 2048;
/// How much of each end of a longer message is kept.
const EXCERPT_BYTES: usize = 200;

/// The message that a client receives. One that is too long repeats an input, so only its ends explain the error.
pub fn short_message(status: &Status) -> String {
    let message = status.message();
    if message.len() <= MAX_ERROR_BYTES {
        return message.to_owned();
    }
    let end = &message[message.ceil_char_boundary(message.len() - EXCERPT_BYTES)..];
    ellipsize(message, EXCERPT_BYTES) + end
}

/// Replaces a status's message with its [`short_message`].
pub fn with_short_message(status: Status) -> Status {
    if status.message().len() <= MAX_ERROR_BYTES {
        return status;
    }
    let metadata = status.metadata().clone();
    Status::with_metadata(status.code(), short_message(&status), metadata)
}

/// Converts an error to the status returned to the client: `result.map_err(to_status)?`.
pub fn to_status(error: impl GrpcError) -> Status {
    let message = error.to_string();
    let status = Status::new(
        error.code(),
        match error.code() {
            Code::InvalidArgument => ellipsize(&message, MAX_REJECTION_BYTES),
            _ => message,
        },
    );
    match error.reason() {
        Some(reason) => reason.attach(status),
        None => status,
    }
}

/// The status for a read that fails after the call's change was committed. It must not report that nothing was done.
pub fn after_change(error: NodeError) -> Status {
    let why = error.to_string().replace("; nothing was done", "");
    Status::unknown(format!(
        "the change was made, but its result cannot be read: {why}"
    ))
}

impl GrpcError for Rejection {
    fn code(&self) -> Code {
        match self {
            Rejection::StaleAttempt { .. }
            | Rejection::LeaseEnded { .. }
            | Rejection::LateCheckpoint { .. }
            | Rejection::Mismatch { .. }
            | Rejection::WrongWait { .. }
            | Rejection::RecordTotal { .. }
            | Rejection::AcceptsNoSignal { .. } => Code::FailedPrecondition,
            Rejection::UuidTaken { .. } | Rejection::KeyTaken { .. } => Code::AlreadyExists,
            Rejection::QueueFull { .. }
            | Rejection::GroupFull { .. }
            | Rejection::QueueBytesFull { .. }
            | Rejection::InboxFull { .. }
            | Rejection::TooManyQueues { .. }
            | Rejection::TooManyLimits { .. }
            | Rejection::TooManySchedules { .. } => Code::ResourceExhausted,
            Rejection::NotHeldBack { .. } => Code::FailedPrecondition,
            Rejection::NoPart { .. } => Code::NotFound,
            Rejection::TooManyLinks { .. } => Code::ResourceExhausted,
            Rejection::WaitsElsewhere { .. }
            | Rejection::TooManySteps { .. }
            | Rejection::StepsTooLarge { .. }
            | Rejection::InvalidChild { .. }
            | Rejection::KeyReused
            | Rejection::NeverFits { .. }
            | Rejection::LargerThanQueue { .. }
            | Rejection::NeverHas { .. }
            | Rejection::OtherLimit { .. }
            | Rejection::KeysCross { .. }
            | Rejection::OtherKey { .. }
            | Rejection::Requires { .. }
            | Rejection::WaitCycle { .. }
            | Rejection::NoGroups { .. } => Code::InvalidArgument,
            Rejection::Malformed { .. } => Code::Internal,
        }
    }

    fn reason(&self) -> Option<Reason> {
        Some(match self {
            Rejection::StaleAttempt { .. }
            | Rejection::LeaseEnded { .. }
            | Rejection::LateCheckpoint { .. } => Reason::LeaseLost,
            Rejection::Mismatch { .. } => Reason::TaskMismatch,
            Rejection::UuidTaken { .. } => Reason::UuidTaken,
            Rejection::KeyTaken { .. } => Reason::UniqueKeyTaken,
            Rejection::QueueFull { .. } | Rejection::QueueBytesFull { .. } => Reason::QueueFull,
            Rejection::GroupFull { .. } => Reason::GroupFull,
            Rejection::InboxFull { .. } => Reason::InboxFull,
            Rejection::NoPart { .. } => Reason::DependencyNotFound,
            Rejection::RecordTotal { .. } => Reason::RecordTotal,
            Rejection::KeyReused => Reason::IdempotencyKeyReused,
            _ => return None,
        })
    }
}

impl GrpcError for NodeError {
    fn code(&self) -> Code {
        match self {
            NodeError::TooLarge(_) => Code::ResourceExhausted,
            NodeError::TooEarly(_) | NodeError::ExceedsMemory(_) => Code::FailedPrecondition,
            NodeError::Unavailable(_) | NodeError::DiskFull(_) | NodeError::AwaitsSpace(_) => {
                Code::Unavailable
            }
            // Clients retry UNAVAILABLE automatically, which could apply this change twice.
            NodeError::Unknown(_) => Code::Unknown,
        }
    }

    fn reason(&self) -> Option<Reason> {
        match self {
            NodeError::TooLarge(_) => Some(Reason::MessageTooLarge),
            NodeError::TooEarly(_) => Some(Reason::ClusterVersion),
            NodeError::DiskFull(_) | NodeError::AwaitsSpace(_) => Some(Reason::DiskFull),
            NodeError::Unavailable(_) | NodeError::ExceedsMemory(_) | NodeError::Unknown(_) => None,
        }
    }
}

impl GrpcError for ChangeFailure {
    fn code(&self) -> Code {
        match self {
            ChangeFailure::Refused(_) => Code::FailedPrecondition,
            ChangeFailure::Unavailable(_) => Code::Unavailable,
            ChangeFailure::Unknown(_) => Code::Unknown,
        }
    }
}

/// The error for an outcome that does not match its command, which indicates a bug.
pub fn unexpected_outcome() -> Status {
    Status::internal(
        "internal error: the state machine returned the outcome of a different command",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::wire::reason::reason_of;

    #[test]
    fn long_message_keeps_its_ends_its_code_and_its_reason() {
        let message = format!("unknown field '{}' at line 1", "é".repeat(100_000));
        let status = Reason::UnknownField.attach(Status::invalid_argument(message));
        let short = with_short_message(status);
        let message = short.message();
        assert!(message.len() < 500, "{message}");
        assert!(message.starts_with("unknown field 'é") && message.ends_with("é' at line 1"));
        assert_eq!(short.code(), Code::InvalidArgument);
        assert_eq!(reason_of(&short), "unknown_field");
    }
}
