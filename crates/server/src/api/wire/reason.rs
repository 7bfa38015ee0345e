//! Machine-readable reasons for rejections. Clients act on them, so a released name never changes.

use tonic::codegen::http::{HeaderMap, HeaderValue};
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

/// The gRPC trailer and HTTP header that contains the reason.
pub const REASON_HEADER: &str = "corndogs-reason";

/// A cause that its status code alone does not identify. `docs/reference/errors.md` describes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    ClusterVersion,
    DependencyNotFound,
    DiskFull,
    EntriesFull,
    GroupFull,
    IdempotencyKeyReused,
    InboxFull,
    LeaseLost,
    MessageTooLarge,
    QueueFull,
    RecordTotal,
    RecordsFull,
    TaskMismatch,
    TaskNotFound,
    UniqueKeyTaken,
    UnknownField,
    UuidTaken,
}

impl Reason {
    fn name(self) -> &'static str {
        match self {
            Self::ClusterVersion => "cluster_version",
            Self::DependencyNotFound => "dependency_not_found",
            Self::DiskFull => "disk_full",
            Self::EntriesFull => "entries_full",
            Self::GroupFull => "group_full",
            Self::IdempotencyKeyReused => "idempotency_key_reused",
            Self::InboxFull => "inbox_full",
            Self::LeaseLost => "lease_lost",
            Self::MessageTooLarge => "message_too_large",
            Self::QueueFull => "queue_full",
            Self::RecordTotal => "record_total",
            Self::RecordsFull => "records_full",
            Self::TaskMismatch => "task_mismatch",
            Self::TaskNotFound => "task_not_found",
            Self::UniqueKeyTaken => "unique_key_taken",
            Self::UnknownField => "unknown_field",
            Self::UuidTaken => "uuid_taken",
        }
    }

    /// Returns the status with this reason.
    pub fn attach(self, mut status: Status) -> Status {
        let name = MetadataValue::from_static(self.name());
        status.metadata_mut().insert(REASON_HEADER, name);
        status
    }
}

/// The reason of a rejection; by default, the name of its code.
pub fn reason_of(status: &Status) -> &str {
    let given = status.metadata().get(REASON_HEADER);
    let given = given.and_then(|reason| reason.to_str().ok());
    given.unwrap_or(code_name(status.code()))
}

/// Adds the default reason to the headers or trailers of a failed gRPC call. This also covers tonic's own errors.
pub fn add_default_reason(headers: &mut HeaderMap) {
    let code = headers.get(Status::GRPC_STATUS);
    let code = code.map_or(Code::Ok, |code| Code::from_bytes(code.as_bytes()));
    if code != Code::Ok {
        let name = HeaderValue::from_static(code_name(code));
        headers.entry(REASON_HEADER).or_insert(name);
    }
}

/// The code's name in the Connect protocol.
pub fn code_name(code: Code) -> &'static str {
    match code {
        Code::Ok => "ok",
        Code::Cancelled => "canceled",
        Code::Unknown => "unknown",
        Code::InvalidArgument => "invalid_argument",
        Code::DeadlineExceeded => "deadline_exceeded",
        Code::NotFound => "not_found",
        Code::AlreadyExists => "already_exists",
        Code::PermissionDenied => "permission_denied",
        Code::ResourceExhausted => "resource_exhausted",
        Code::FailedPrecondition => "failed_precondition",
        Code::Aborted => "aborted",
        Code::OutOfRange => "out_of_range",
        Code::Unimplemented => "unimplemented",
        Code::Internal => "internal",
        Code::Unavailable => "unavailable",
        Code::DataLoss => "data_loss",
        Code::Unauthenticated => "unauthenticated",
    }
}
