//! Validation of requests, and conversion between public messages and commands.

pub(super) mod failures;
pub(super) mod formatting;
pub(super) mod key_warnings;
pub(super) mod limit_fields;
pub(super) mod limit_warnings;
pub(crate) mod page_token;
pub(super) mod postponed_cancel;
pub(super) mod records;
pub(super) mod redaction;
pub(super) mod response_budget;
pub(super) mod responses;
pub mod results;
pub(super) mod retry_summary;
pub(super) mod run_lines;
pub(super) mod statuses;
pub(super) mod steps;
pub(super) mod stored_bytes;
pub(super) mod submit;
pub(crate) mod translator;
pub mod update_warnings;
pub mod validate;

pub use limit_fields::parse_costs;
