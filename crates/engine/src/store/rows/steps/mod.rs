//! The stored form of durable steps. Field and variant order is part of the format.
//!
//! Each name of a task has its own row, so saving a step costs the same however many steps came before it. The task's
//! row holds only [`StepTotals`], [`StepState`] and [`Cancellation`].

pub(super) mod order;

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use uuid::Uuid;

use self::order::Placement;
use super::name::Name;
use crate::now::Now;

/// What a task's row records about its steps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepTotals {
    /// The number of rows: values and open waits.
    pub names: u32,
    /// The number of values and pending steps.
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

/// What a task's row also records about its steps since cluster version 6.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepState {
    /// The number of its next value; 0 while that equals the number of its values.
    pub next_number: u32,
    /// Whether its worker is known to report the errors that the handler catches.
    pub reports_caught: bool,
    /// The last attempt that caught the failure of a step without a retry policy. It makes no progress.
    pub caught_attempt: i64,
    /// Whether the handler has caught an error since it last waited for a signal, a message or a sleep.
    pub is_compensating: bool,
    /// The last attempt that ended with the error of a step or wait, and that name.
    pub failed_step: Option<(i64, Name)>,
    /// Its unread messages.
    pub inbox: Inbox,
    /// For each topic, the first wait of its last suspension.
    pub receivers: BTreeMap<Name, Name>,
    /// Whether it has waited for a message.
    pub has_listened: bool,
    /// Whether it has received a message.
    pub has_received: bool,
    /// The signals that its completion left unread, if it had any signals.
    pub unread_signals: Option<Vec<Name>>,
    /// If it has published values: how long they are kept in nanoseconds, and the size limit of all results.
    pub retention: Option<(i64, u64)>,
}

/// The totals of a task's unread messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inbox {
    /// Identifies the rows of the messages: the `seq` of the task that had the inbox first.
    pub id: u64,
    /// The number of the next message.
    pub next_number: u64,
    /// The size of the messages.
    pub bytes: u64,
    /// The number of messages of each topic.
    pub topics: BTreeMap<Name, u32>,
}

impl Inbox {
    /// The number of messages.
    pub fn count(&self) -> u32 {
        self.topics.values().sum()
    }
}

/// The progress of a cancellation that doesn't archive its task immediately.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cancellation {
    /// Whether the task's handler handles cancellation.
    pub is_handled: bool,
    /// Whether that is known only from the task that this one continues.
    pub is_inherited: bool,
    /// Whether the task was canceled. If its handler doesn't handle that, it may only finish the work that it has begun.
    pub is_requested: bool,
    /// Whether a value reports the cancellation to the handler.
    pub is_delivered: bool,
    /// For an archived task: whether it was canceled with `force`, which begins no hold and applies to its children.
    pub is_forced: bool,
}

impl Cancellation {
    /// Whether the task was canceled, and stays live so that its handler can compensate.
    pub fn is_canceling(self) -> bool {
        self.is_handled && self.is_requested
    }

    /// Whether the handler has yet to learn of a cancellation.
    pub fn is_undelivered(self) -> bool {
        self.is_canceling() && !self.is_delivered
    }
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

    /// Whether a wait for the name has ended: it has a value, or is a step that may run.
    pub fn is_ready(&self) -> bool {
        match self {
            Self::Open(wait) => wait.details.pending.is_some() && wait.deadline.is_none(),
            Self::Written(_) => true,
        }
    }

    /// The value or pending step, as clients see it.
    pub fn to_value(&self) -> Option<StepValue> {
        let wait = match self {
            Self::Written(value) => return Some(value.clone()),
            Self::Open(wait) => wait,
        };
        let pending = wait.details.pending.as_ref()?;
        Some(StepValue {
            name: wait.name.clone(),
            number: wait.values_before,
            value: Bytes::new(),
            source: StepSource::Pending {
                failure: pending.failure.clone(),
                is_backing_off: wait.deadline.is_some(),
            },
            at_ns: wait.since_ns,
            attempt: pending.attempt,
            child: None,
            details: ValueDetails::default(),
        })
    }
}

/// A name that a task has waited for, or a pending step.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OpenWait {
    /// The name.
    pub name: Name,
    /// When the task first waited for it, nanoseconds since 1970.
    pub since_ns: i64,
    /// The number that the task's next value had then.
    pub values_before: u32,
    /// When a timeout writes the value.
    pub deadline: Option<Now>,
    /// Whether only the timeout writes the value.
    pub is_sleep: bool,
    /// The task whose end writes the value.
    pub child: Option<ChildTask>,
    /// The last attempt that suspended the task on this name.
    pub attempt: i64,
    /// Its other fields.
    pub details: WaitDetails,
}

impl OpenWait {
    /// Whether the deadline has passed.
    pub fn is_due(&self, now: Now) -> bool {
        self.deadline
            .is_some_and(|deadline| deadline.steady_ns <= now.steady_ns)
    }
}

/// A named value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StepValue {
    /// The name.
    pub name: Name,
    /// Increases in the order of writing.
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
    /// Its other fields.
    pub details: ValueDetails,
}

/// The fields that values have since cluster version 6.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ValueDetails {
    /// The number of the task's next value when the step or wait began, if that was recorded.
    pub began: Option<u32>,
    /// Whether the task has waited for the name.
    pub was_awaited: bool,
    /// Whether the handler has continued after this failure or timeout, or an earlier stage has read this signal.
    pub is_handled: bool,
    /// Whether the client saved it for its own use.
    pub is_marker: bool,
    /// Whether it outlives its task.
    pub is_published: bool,
    /// A timeout's deadline in nanoseconds since 1970, if the value was written after it.
    pub overdue_since_ns: Option<i64>,
    /// The fields of cluster version 7, which are encoded separately.
    #[serde(skip)]
    pub placement: Placement,
}

/// The fields that waits have since cluster version 6.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitDetails {
    /// The topic whose next message becomes the value.
    pub topic: Name,
    /// Set if the name is a step that must run, after the deadline if there is one.
    pub pending: Option<PendingStep>,
    /// Whether the wait cancels its child, and only reports how that ended.
    pub cancels_child: bool,
    /// Whether the handler has canceled the child, so that a requeue must not repeat it.
    pub is_abandoned: bool,
    /// Whether the child was canceled before the handler learned of its own cancellation.
    pub is_child_canceled: bool,
    /// Whether a requeue has reopened the wait. The next suspension sets its deadline.
    pub is_reopened: bool,
    /// Whether the next suspension requeues the dead child.
    pub retries_child: bool,
    /// For a pending step whose error was caught: the bytes from which the client restores that error. Since cluster
    /// version 8, and encoded separately.
    #[serde(skip)]
    pub error_state: Option<Bytes>,
}

/// A step that has begun or failed, and has no value yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingStep {
    /// The attempt that ran it last.
    pub attempt: i64,
    /// Whether the outcome of its last try is unknown.
    pub is_running: bool,
    /// Its last failure.
    pub failure: Option<Box<StepFailure>>,
}

/// The error of a step's function.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepFailure {
    /// The error's type.
    pub error_type: Name,
    /// Its message.
    pub message: Name,
    /// How often the step has failed.
    pub count: i64,
    /// Whether the step has its own retry policy.
    pub has_policy: bool,
}

/// The first two variants have the encoding of `Option<ChildTask>`, so a row without details keeps the bytes and the hash
/// that it has in cluster version 5.
#[derive(Serialize, Deserialize)]
enum ChildAndDetails<D, N> {
    Neither,
    Child(ChildTask),
    Details(Option<ChildTask>, D),
    Newer(Option<ChildTask>, D, N),
}

/// Encodes a row as the given fields, with its child and details between the two lists. The details' newest field follows
/// them if it is set.
macro_rules! encode_with_details {
    ($row:ident: $($before:ident),+; $($after:ident),*; $details:ident.$newest:ident: $kind:ty) => {
        impl Serialize for $row {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                let both = match self.child {
                    child if self.details.$newest != <$kind>::default() => {
                        ChildAndDetails::Newer(child, &self.details, &self.details.$newest)
                    }
                    child if self.details != Default::default() => ChildAndDetails::Details(child, &self.details),
                    Some(child) => ChildAndDetails::Child(child),
                    None => ChildAndDetails::Neither,
                };
                ($(&self.$before,)+ both, $(&self.$after,)*).serialize(serializer)
            }
        }

        impl<'de> Deserialize<'de> for $row {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let ($($before,)+ both, $($after,)*) = Deserialize::deserialize(deserializer)?;
                let (child, details) = match both {
                    ChildAndDetails::Neither => Default::default(),
                    ChildAndDetails::Child(child) => (Some(child), Default::default()),
                    ChildAndDetails::Details(child, details) => (child, details),
                    ChildAndDetails::Newer(child, details, $newest) => (child, $details { $newest, ..details }),
                };
                Ok(Self { $($before,)+ $($after,)* child, details })
            }
        }
    };
}

encode_with_details!(OpenWait: name, since_ns, values_before, deadline, is_sleep; attempt; WaitDetails.error_state: Option<Bytes>);
encode_with_details!(StepValue: name, number, value, source, at_ns, attempt;; ValueDetails.placement: Placement);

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
    /// A message from the task's inbox.
    Message {
        /// The sender, as for a signal.
        caller: Name,
        /// The message's topic.
        topic: Name,
        /// The id by which its sender gets the reply.
        id: Uuid,
    },
    /// A step's final failure.
    Failure(Box<StepFailure>),
    /// The task's cancellation.
    Canceled,
    /// Nothing yet. Only responses contain this.
    Pending {
        /// The step's last failure.
        failure: Option<Box<StepFailure>>,
        /// Whether it must wait before it runs again.
        is_backing_off: bool,
    },
}

impl StepSource {
    /// The name that clients see.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Worker => "worker",
            Self::Signal { .. } => "signal",
            Self::Child { .. } => "child",
            Self::Timeout => "timeout",
            Self::Message { .. } => "message",
            Self::Failure(_) => "failure",
            Self::Canceled => "canceled",
            Self::Pending { .. } => "pending",
        }
    }

    /// Whether a step or a child task has failed for good.
    pub fn is_failure(&self) -> bool {
        match self {
            Self::Child { outcome, .. } => **outcome != *"completed",
            source => matches!(source, Self::Failure(_)),
        }
    }

    /// The size of its texts.
    pub fn text_bytes(&self) -> usize {
        match self {
            Self::Signal { caller: text } | Self::Child { error: text, .. } => text.len(),
            Self::Message { caller, topic, .. } => caller.len() + topic.len(),
            Self::Failure(failure)
            | Self::Pending {
                failure: Some(failure),
                ..
            } => failure.error_type.len() + failure.message.len(),
            _ => 0,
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
