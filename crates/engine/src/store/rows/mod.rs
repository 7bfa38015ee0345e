//! The store's rows and their encoding.
//!
//! Rows are immutable: a change replaces a row with a new one. This module defines the fields, but does not interpret
//! claims or timeouts.
//!
//! sled, snapshots, backups and hashes all use one value encoding ([`encoding`]). Keys have a separate,
//! order-preserving encoding ([`key`]). [`table`] lists all tables, and [`schema`] defines the types of their rows.
//! [`Task::index_entries`] returns a task's index entries.

mod archive;
mod condition;
mod count_key;
pub mod digest;
mod document;
pub mod encoding;
mod expiring;
mod expiring_key;
mod extras;
pub mod group_key;
mod handler;
mod hashed_bytes;
mod header;
mod history;
mod indexes;
pub mod key;
mod label;
mod lane_count;
mod link;
mod name;
mod parts;
pub mod record;
pub mod schema;
mod sizes;
pub mod stats;
mod status;
mod steps;
pub mod table;
mod task;
mod task_encoding;
#[cfg(test)]
mod tests;

pub use archive::{Bucket, BucketKey};
pub use condition::{Delay, TaskCondition};
pub use count_key::{CountKey, lane_name, split_lane};
pub use document::DocumentKey;
pub use expiring::{ExpiringKind, ExpiringRow, Expiry, Footprint};
pub use expiring_key::{ExpiringKey, VirtualClock};
pub use extras::{
    Backoff, Costs, Declined, ErrorDetails, Extras, IfPartFails, Join, Predecessor, ProducerPolicy,
    Progress, RetryDefaults, SharedExtras, StageWait,
};
pub use handler::{Handler, HandlerStage, LostLeases};
pub(in crate::store) use hashed_bytes::BlobSource;
pub use hashed_bytes::{BlobRef, HashedBytes, MIN_BLOB_BYTES};
pub use header::{Header, Position, StoredHeader, Totals};
pub use history::{History, MIN_RETAINED_TRANSITIONS, Transition, TransitionKind};
pub use indexes::*;
pub use key::Direction;
pub use label::{Label, MAX_UUID_SKEW_MS, SubmitOrder};
pub(crate) use label::{LabelEntry, TaskLabels};
pub use lane_count::LaneCount;
pub use link::{Link, LinkDirection, LinkKey};
pub use name::{Name, is_reply_queue};
pub use parts::RowParts;
pub use record::Record;
pub use schema::TableSchema;
pub use sizes::RowSizes;
pub use status::{Status, Statuses, is_custom_state};
pub use steps::order::{Placement, StepOrder, WaitTotals};
pub use steps::{
    Cancellation, ChildTask, Inbox, OpenWait, ParentLink, PendingStep, StepFailure, StepRow,
    StepSource, StepState, StepTotals, StepValue, ValueDetails, WaitDetails,
};
pub use table::Table;
pub use task::stage::{DEFAULT_STATES, States};
pub use task::{CachedHash, DEAD, EXPIRED, LEASE_EXPIRED, TIME_LIMIT_EXCEEDED, Task, answered};
