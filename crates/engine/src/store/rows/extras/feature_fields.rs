//! The types of the fields for unique keys, joins, costs, declined tasks and progress.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::store::rows::name::Name;

/// The task that a newer task with the same unique key waits for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Predecessor {
    /// The task that must end first.
    pub uuid: Uuid,
    /// The not-before time requested at submit, nanoseconds since 1970; 0 means none.
    pub not_before_ns: i64,
}

/// A task that is blocked until its dependencies (its parts) have finished.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Join {
    /// Whether it is still blocked.
    pub is_held: bool,
    /// How many parts it has.
    pub parts: u64,
    /// The number of unfinished parts.
    pub left: u64,
    /// The policy for failed parts.
    pub if_part_fails: IfPartFails,
    /// The not-before time requested at submit, nanoseconds since 1970; 0 means none.
    pub not_before_ns: i64,
    /// The part that finished last.
    pub last_part: Option<Uuid>,
}

/// What a join does if a part dies, is canceled or expires. The order is part of the format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum IfPartFails {
    /// The part counts as finished, and the join can inspect its outcome.
    #[default]
    Run,
    /// The join waits until a dead part is requeued and completed. If a part ends in any other way, the join dies.
    Wait,
    /// The join is canceled.
    Cancel,
}

/// A task's costs against limits that count units.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Costs {
    /// The maximum cost of an attempt, by unit.
    pub most: BTreeMap<String, u64>,
    /// The actual cost of the last attempt, for the units that its worker reported.
    pub used: BTreeMap<String, u64>,
}

/// What the suspensions of a task have charged to quotas.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChargedCosts {
    /// The declared units in which a suspension has reported usage.
    pub reported: BTreeSet<String>,
    /// The declared costs of the other units, until the task resumes.
    pub estimated: BTreeMap<String, u64>,
    /// When they were charged, steady time.
    pub at_ns: i64,
}

/// The latest of a series of attempts that workers declined.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declined {
    /// The declined attempt.
    pub attempt: i64,
    /// The class of tasks that were declined for the same reason; below [`Declined::CLASSES`].
    pub class: u8,
    /// When the attempt was declined, steady time.
    pub at_ns: i64,
    /// The delay that began then.
    pub delay_ns: i64,
    /// How long workers have been declining the task.
    pub waited_ns: i64,
    /// The worker that has claimed the task since.
    pub claimed_by: u64,
}

impl Declined {
    /// The number of classes.
    pub const CLASSES: u8 = 128;
    /// The class of tasks that a claim has skipped.
    pub const SKIPPED: u8 = Self::CLASSES / 2;
    /// The delay of a skipped suspect, which also tells it from other skipped tasks.
    pub const SUSPECT_DELAY_NS: i64 = 60_000_000_000;
}

/// A worker's progress on a task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// How much is done.
    pub done: i64,
    /// The total amount of work; 0 means unknown.
    pub total: i64,
    /// A text description.
    pub text: Name,
}
