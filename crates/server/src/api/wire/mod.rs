//! Encodings, deadlines and status codes of the public protocol.

pub mod bulk_requests;
pub(super) mod deadline;
pub(super) mod encoding_backlog;
pub mod entry_counts;
pub(crate) mod gzip;
pub mod json;
mod quoted_integers;
pub(crate) mod reason;
pub(crate) mod request_limits;
pub(super) mod status;
