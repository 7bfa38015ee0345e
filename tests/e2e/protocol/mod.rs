//! Encodings, request limits and malformed input.

pub mod bad_requests;
pub mod floods;
pub mod hostile;
pub mod json;
pub mod large_requests;
pub mod request_limits;
