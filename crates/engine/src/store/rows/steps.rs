//! The stored form of durable steps. Field and variant order is part of the format.
//!
//! Each name of a task has its own row, so saving a step costs the same however many steps came before it. The task's
//! row holds only [`StepTotals`].

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::name::Name;
use crate::now::Now;

/// What a task's row records about its steps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepTotals {
    /// The number of rows: values and open waits.
    pub names: u32,
    /// The number of values.
    pub values: u32,
    /// Their total size.
    pub bytes: u64,
    /// The last attempt that suspended the task; 0 if none has.
    pub suspended_attempt: i64,
    /// How many more of the awaited names need a value before the task resumes.
    pub missing: u32,
    /// The last attempt whose steps a requeue discarded. It can save no more.
    pub discarded_attempt: i64,
    /// The declared costs that were charged at a suspension. They apply again after a failed attempt.
    pub paid_costs: BTreeMap<String, u64>,
    /// The newest steps, oldest first and without their contents. Only these remain once the task is archived.
    pub timeline: Vec<StepValue>,
}

/// The row of one name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepRow {
    /// The task has waited for the name, which has no value yet.
    Open(OpenWait),
    /// The name has its value.
    Written(StepValue),
}

impl StepRow {
    /// The step's name.
    pub fn name(&self) -> &Name {
        match self {
            Self::Open(OpenWait { name, .. }) | Self::Written(StepValue { name, .. }) => name,
        }
    }

    /// The child task that was submitted for the name.
    pub fn child(&self) -> Option<ChildTask> {
        match self {
            Self::Open(OpenWait { child, .. }) | Self::Written(StepValue { child, .. }) => *child,
        }
    }
}

/// A name that a task has waited for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenWait {
    /// The name.
    pub name: Name,
    /// When the task first waited for it, nanoseconds since 1970.
    pub since_ns: i64,
    /// The number of values that the task had then.
    pub values_before: u32,
    /// When a timeout writes the value.
    pub deadline: Option<Now>,
    /// Whether only the timeout writes the value.
    pub is_sleep: bool,
    /// The task whose end writes the value.
    pub child: Option<ChildTask>,
    /// The last attempt that suspended the task on this name.
    pub attempt: i64,
}

impl OpenWait {
    /// Whether the deadline has passed.
    pub fn is_due(&self, now: Now) -> bool {
        self.deadline
            .is_some_and(|deadline| deadline.steady_ns <= now.steady_ns)
    }
}

/// A named value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepValue {
    /// The name.
    pub name: Name,
    /// The number of values that were written before this one.
    pub number: u32,
    /// The client's opaque bytes.
    pub value: Bytes,
    /// What wrote it.
    pub source: StepSource,
    /// When it was written, nanoseconds since 1970.
    pub at_ns: i64,
    /// The task's attempt at that time.
    pub attempt: i64,
    /// The child task of the wait, if there was one.
    pub child: Option<ChildTask>,
}

/// The writer of a value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepSource {
    /// The task's worker.
    Worker,
    /// Another client.
    Signal {
        /// Its name in the access file, or its address.
        caller: Name,
    },
    /// A child task that ended.
    Child {
        /// Its last state.
        outcome: Name,
        /// Its last error, or the reason why its result is missing.
        error: Name,
    },
    /// The wait's deadline.
    Timeout,
}

impl StepSource {
    /// The name that clients see.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Worker => "worker",
            Self::Signal { .. } => "signal",
            Self::Child { .. } => "child",
            Self::Timeout => "timeout",
        }
    }
}

/// The child task of a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChildTask {
    /// The task.
    pub uuid: Uuid,
    /// False if the task existed already and held the unique key. It is then not canceled with the parent.
    pub is_owned: bool,
}

/// A wait that a task's end resolves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParentLink {
    /// The waiting task.
    pub uuid: Uuid,
    /// Its order of arrival, since its uuid may be reused later.
    pub seq: u64,
    /// The name that it waits for.
    pub name: Name,
}
