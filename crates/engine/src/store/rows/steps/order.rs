//! What cluster version 7 stores about the order of a task's events. Field and variant order is part of the format.

use serde::{Deserialize, Serialize};

use crate::proto::durable;

/// A value's place in a replay, with the numbers of the public enum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepOrder {
    /// Its worker did not keep the order.
    #[default]
    None,
    /// A replay reaches it before it needs a later value.
    Sequential,
    /// The same, in a handler with concurrent branches.
    Concurrent,
    /// A replay may reach it later, or never.
    Optional,
}

impl From<durable::StepOrder> for StepOrder {
    fn from(order: durable::StepOrder) -> Self {
        match order {
            durable::StepOrder::None => Self::None,
            durable::StepOrder::Sequential => Self::Sequential,
            durable::StepOrder::Concurrent => Self::Concurrent,
            durable::StepOrder::Optional => Self::Optional,
        }
    }
}

/// Where a value belongs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// Its place in a replay.
    pub order: StepOrder,
    /// Whether it is a signal that was sent to this task's uuid, not to its unique key.
    pub is_by_uuid: bool,
}

/// What a task's row records about its waits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitTotals {
    /// The order of their values, as the worker last requested it.
    pub order: StepOrder,
    /// None of them times out before this steady time. It is 0 until the rows have been scanned.
    pub next_deadline_ns: i64,
    /// How many were opened for the losers of races that were decided without a wait.
    pub opened_losers: u8,
}
