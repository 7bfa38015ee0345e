//! The rows that the store keeps, and their encoding.
//!
//! A row never changes: a change replaces it by a new row. The code here knows the fields, not what claims or timeouts mean.
//!
//! There is one encoding ([`encoding`]) for sled, snapshots, backups and hashes. Keys have their own, which keeps their order
//! ([`key`]).
//! [`table`] lists all tables, and [`schema`] has the types of their rows. [`Task::entries`] gives a task's entries in the indexes.

mod archive;
mod count;
pub mod digest;
mod document;
pub mod encoding;
mod expiring;
mod extras;
pub mod figures;
pub mod group;
mod header;
mod history;
pub mod key;
mod link;
mod name;
mod order;
pub mod record;
pub mod schema;
pub mod table;
mod task;
mod task_row;
#[cfg(test)]
mod tests;

pub use archive::{Bucket, BucketKey};
pub use count::LaneCount;
pub use document::DocumentKey;
pub use encoding::HashedBytes;
pub use expiring::{ExpiringKind, ExpiringRow, Expiry, Footprint};
pub use extras::{Backoff, Behind, Costs, Extras, IfPartFails, Join, Progress, SharedExtras};
pub use header::{Header, Position, StoredHeader, Totals};
pub use history::{History, KEPT, Transition, TransitionKind};
pub use key::Direction;
pub use link::{Leads, Link, LinkKey};
pub use name::Name;
pub use order::*;
pub use record::Record;
pub use schema::Rows;
pub use table::Table;
pub use task::{DEAD, EXPIRED, KnownHash, Task, TaskCondition, answered};
