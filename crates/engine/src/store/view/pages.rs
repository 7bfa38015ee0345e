//! The pages in which a view returns lists of tasks.

use std::sync::Arc;

use uuid::Uuid;

use crate::store::rows::{SubmitOrder, Task};

/// The approximate number of row bytes read per page, since payloads can be large.
pub const PAGE_BYTES: usize = 1 << 20;

/// Tasks in the order of their uuids.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskPage {
    /// The tasks.
    pub tasks: Vec<Arc<Task>>,
    /// The last uuid scanned, after which the next page starts; `None` if no tasks remain.
    pub resume: Option<Uuid>,
}

/// The uuids of tasks, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UuidPage {
    /// The uuids.
    pub uuids: Vec<Uuid>,
    /// The last uuid scanned, after which the next page starts; `None` if no tasks remain.
    pub resume: Option<Uuid>,
}

/// Tasks in submit order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LabelPage {
    /// The tasks.
    pub tasks: Vec<SubmitOrder>,
    /// The position after which the next page starts; `None` if no tasks remain.
    pub resume: Option<SubmitOrder>,
}
