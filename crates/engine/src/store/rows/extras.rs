//! Fields that few tasks have. They take space in memory and on disk only if they are set.

mod feature_fields;
mod retry_origins;

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::{Arc, LazyLock};

use serde::ser::SerializeSeq;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use uuid::Uuid;

use super::handler::{Handler, LostLeases};
use super::name::Name;
use super::steps::order::WaitTotals;
use super::steps::{Cancellation, ParentLink, StepState, StepTotals};
use crate::now::Now;
use crate::proto::durable;
pub use feature_fields::{ChargedCosts, Costs, Declined, IfPartFails, Join, Predecessor, Progress};
pub use retry_origins::{ProducerPolicy, RetryDefaults};

/// Defines the fields once. A row has a list of the fields that are set, each with its kind. So a new kind of field doesn't
/// change the bytes and hashes of rows without it.
macro_rules! rare_fields {
    ($($(#[$doc:meta])* $kind:ident $field:ident: $type:ty;)+) => {
        /// Fields that few tasks have. A field that is not set has its default.
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        pub struct Extras {
            $($(#[$doc])* pub $field: $type,)+
        }

        #[derive(Serialize)]
        enum Field<'a> {
            $($kind(&'a $type),)+
        }

        #[derive(Deserialize)]
        enum OwnedField {
            $($kind($type),)+
        }

        impl Serialize for Extras {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                // Comparing default names is fast, because they share one allocation.
                let none: &Self = &NONE;
                let count = [$(self.$field != none.$field),+].into_iter().filter(|is_set| *is_set).count();
                let mut fields = serializer.serialize_seq(Some(count))?;
                $(
                    if self.$field != none.$field {
                        fields.serialize_element(&Field::$kind(&self.$field))?;
                    }
                )+
                fields.end()
            }
        }

        impl<'de> Deserialize<'de> for Extras {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let mut extras = Self::default();
                for field in Vec::<OwnedField>::deserialize(deserializer)? {
                    match field {
                        $(OwnedField::$kind(value) => extras.$field = value,)+
                    }
                }
                Ok(extras)
            }
        }
    };
}

// The order is part of the format: add new fields at the end.
rare_fields! {
    /// The unique key: at most one live task per queue has it.
    UniqueKey unique_key: Name;
    /// Metadata that the client chose.
    Metadata metadata: BTreeMap<String, String>;
    /// The task's group, if its queue limits tasks by group.
    Group group: Name;
    /// The delay before a retry after a failed attempt.
    Backoff backoff: Option<Backoff>;
    /// The attempts that failed or timed out since its submit, its last requeue or its last move.
    Failures failures: i64;
    /// The error of the last attempt that a worker reported as failed.
    LastError last_error: Name;
    /// The task that was submitted with its completion.
    NextTask next_task: Option<Uuid>;
    /// The session of the worker stream that claimed it last, until it ends.
    Session session: Name;
    /// The task whose completion submitted this one.
    PreviousTask previous_task: Option<Uuid>;
    /// The errors of earlier attempts, oldest first: the attempt number and the start of the message.
    Errors errors: Vec<(i64, Name)>;
    /// The operators who changed the task, oldest first, each with the number of the transition.
    Operators operators: Vec<(u32, Name)>;
    /// The unique key that another task took while this one was dead.
    LostKey lost_key: Name;
    /// Whether the result of its completion is kept.
    KeepsResult keeps_result: bool;
    /// The task expires unless a worker has claimed it by this time.
    StartBy start_by: Option<Now>;
    /// The newer task with the same unique key, which waits until this one has ended.
    Follower follower: Option<Uuid>;
    /// The task that holds the unique key. This task becomes claimable once that one has ended.
    Behind behind: Option<Predecessor>;
    /// The progress reported in the current or last attempt.
    Progress progress: Option<Progress>;
    /// The task's dependencies, if it is a join.
    Join join: Option<Join>;
    /// The number of joins that named this task as a part.
    Joins joins: u32;
    /// The run that it belongs to.
    Run run: Name;
    /// Whether its queue runs the tasks of its group one at a time, in order.
    InOrder is_in_order: bool;
    /// The maximum cost of an attempt, and the actual cost of the last one.
    Costs costs: Option<Box<Costs>>;
    /// The exception behind the last error, while the task is live.
    ErrorDetails error_details: Option<Box<ErrorDetails>>;
    /// The totals of its durable steps, and its suspension.
    Steps steps: Option<Box<StepTotals>>;
    /// The waits that its end resolves, if it is a child task.
    Parents parents: Vec<ParentLink>;
    /// For a task with a start deadline: how many of its first attempts were released before they began.
    UnstartedAttempts unstarted_attempts: i64;
    /// Whether its submit explicitly chose unlimited attempts, which a worker's fallback must not override.
    UnlimitedAttempts has_unlimited_attempts: bool;
    /// The latest release by a worker that could not run the task.
    Declined declined: Option<Box<Declined>>;
    /// What its suspensions have charged to quotas.
    ChargedCosts charged_costs: Option<Box<ChargedCosts>>;
    /// Its inbox, and the errors that its handler has caught.
    StepState step_state: Option<Box<StepState>>;
    /// Whether its handler handles cancellation, and whether it was canceled.
    Cancellation cancellation: Cancellation;
    /// Whether it is delivered again if its lease expires, although it has no attempts left.
    ReportsLoss reports_loss: bool;
    /// The schedule that submitted it: its name, and the id of its outcomes.
    Schedule schedule: Option<Box<(Name, u64)>>;
    /// When its progress last changed, nanoseconds since 1970.
    Advanced advanced_ns: i64;
    /// When it was archived, steady time, if its payload was kept then.
    KeptSince kept_since_ns: Option<i64>;
    /// Whether its payload was lost to corruption. Until it gets a new one, it is dead and delayed, so no claim takes it.
    LostPayload has_lost_payload: bool;
    /// What its worker has reported about its handler.
    Handler handler: Handler;
    /// Set once such a worker's lease has expired.
    LostLeases lost_leases: Option<LostLeases>;
    /// When its last claim was charged to limits, steady time.
    Charged charged_ns: i64;
    /// The failures whose worker requested a retry. Each has raised the maximum attempts by one.
    RequestedRetries requested_retries: i64;
    /// When it was last requeued, nanoseconds since 1970.
    Requeued requeued_ns: i64;
    /// Whether the index of labels has its framework's id.
    IndexedId has_indexed_id: bool;
    /// The attempt during which a bulk cancellation skipped it, although it may not have started, and the operator.
    SkippedByCancel skipped_by_cancel: Option<Box<(i64, Name)>>;
    /// The order and the next deadline of its waits.
    Waits waits: Option<Box<WaitTotals>>;
    /// The queue that it was submitted to, if it has been moved.
    FirstQueue first_queue: Option<Name>;
    /// The attempt during which its worker began to shut down.
    StoppingAttempt stopping_attempt: i64;
    /// When it last joined its queue, nanoseconds since 1970, if that time replaces the submit time in the claim order.
    Queued queued_ns: i64;
    /// The timestamp for which its worker last requested a delayed retry, nanoseconds since 1970.
    RetryAt retry_at_ns: i64;
    /// The state and the working state that a requeue restores, if the auto target state no longer shows them.
    ReturnStates return_states: Option<Box<(Name, Name)>>;
    /// The retries of its current claim that may have received it.
    ClaimRetries claim_retries: u64;
    /// When its attempt started or last saved a step, steady time, if its queue had a time limit then.
    RunSince run_since_ns: i64;
    /// The stage and the working state of its last claim, unless both are the defaults.
    ClaimedStates claimed_states: Option<Box<(Name, Name)>>;
    /// The state in which it was waiting when it died or was archived, unless that is the stage of its last claim.
    EndedIn ended_in: Name;
    /// When its last backoff ends, nanoseconds since 1970. Any other `not_before_ns` is a due time.
    BackoffEnd backoff_end_ns: i64;
    /// The last attempt that exceeded its queue's time limit, and that limit in seconds.
    Overrun overrun: Option<Box<(i64, i64)>>;
    /// The digest of the last move by an attempt, which identifies its retries.
    LastMove last_move: u64;
    /// Whether its start deadline also passes by the wall time.
    WallDeadline has_wall_deadline: bool;
    /// Whether its completion stored a result, which may be deleted before the task is.
    HadResult had_result: bool;
    /// The parts of its producer's retry policy that yield to the settings of its stage, its queue and its function.
    RetryDefaults retry_defaults: RetryDefaults;
    /// Its producer's retry policy, while other values apply.
    ProducerPolicy producer_policy: Option<Box<ProducerPolicy>>;
    /// Whether its submit explicitly chose to retry without a delay.
    NoBackoff has_no_backoff: bool;
    /// Its last wait in a stage with a `max_wait`. It has no effect unless the task is claimable.
    StageWait stage_wait: Option<Box<StageWait>>;
    /// The stage of its last claim, if that stage had limits of its own, which count the attempt.
    LimitedStage limited_stage: Name;
    /// Whether it has given up its ordering key after a claim, and has not taken it again.
    ReleasedKey has_released_key: bool;
    /// The parts of its producer's retry policy that were explicit until it moved, and are so again in a rerun.
    DemotedPolicy demoted_policy: RetryDefaults;
}

impl Extras {
    /// The metadata keys under which frameworks keep their own id of a task.
    pub const ID_KEYS: [&str; 2] = ["celery_id", "sidekiq_jid"];

    /// The id that the task has in its framework.
    pub fn framework_id(&self) -> Option<&str> {
        let id = Self::ID_KEYS.iter().find_map(|key| self.metadata.get(*key));
        id.map(String::as_str)
    }

    /// Its Celery id. Only Celery has results in records, and workers that read cancellation notices.
    pub fn celery_id(&self) -> Option<&String> {
        self.metadata.get(Self::ID_KEYS[0])
    }

    /// The queue's time limit in seconds at which the server has ended this attempt; 0 if it has not.
    pub fn exceeded_time_limit_s(&self, attempt: i64) -> i64 {
        match self.overrun.as_deref() {
            Some(&(overrun, limit_s)) if overrun == attempt => limit_s,
            _ => 0,
        }
    }

    /// The name of the function that runs the task.
    pub fn function(&self) -> Option<&str> {
        let name = self.metadata.get("function")?;
        (!name.is_empty()).then_some(name)
    }

    /// Declares the costs again that were charged when the task was suspended.
    pub fn restore_paid_costs(&mut self) {
        if let Some(steps) = self
            .steps
            .as_mut()
            .filter(|steps| !steps.paid_costs.is_empty())
        {
            let paid = &mut steps.paid_costs;
            self.costs.get_or_insert_default().most.append(paid);
        }
    }
}

static NONE: LazyLock<Extras> = LazyLock::new(Extras::default);

/// [`Extras`] that successive rows of a task share. They take no memory if none is set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SharedExtras(Option<Arc<Extras>>);

impl SharedExtras {
    /// Returns a modified copy.
    pub fn with(&self, change: impl FnOnce(&mut Extras)) -> Self {
        let mut extras = Extras::clone(self);
        change(&mut extras);
        extras.into()
    }

    /// Like [`Self::with`], but avoids the copy if no other row shares the fields.
    pub fn edit(&mut self, change: impl FnOnce(&mut Extras)) {
        match self.0.as_mut().and_then(Arc::get_mut) {
            Some(extras) => change(extras),
            None => *self = self.with(change),
        }
        self.0.take_if(|extras| **extras == *NONE);
    }
}

impl From<Extras> for SharedExtras {
    fn from(extras: Extras) -> Self {
        Self((extras != *NONE).then(|| Arc::new(extras)))
    }
}

impl Deref for SharedExtras {
    type Target = Extras;

    fn deref(&self) -> &Extras {
        self.0.as_deref().unwrap_or(&NONE)
    }
}

impl Serialize for SharedExtras {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.0 {
            Some(extras) => extras.serialize(serializer),
            None => serializer.serialize_seq(Some(0))?.end(),
        }
    }
}

impl<'de> Deserialize<'de> for SharedExtras {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Extras::deserialize(deserializer).map(Self::from)
    }
}

/// A wait that a stage's `max_wait` limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StageWait {
    /// When the task became claimable in the stage.
    pub since: Now,
    /// The stage's `max_wait`, seconds.
    pub max_s: i64,
}

/// The exception behind a failed attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorDetails {
    /// The exception's type.
    pub error_type: Name,
    /// The innermost stack frame in the application's code.
    pub location: Name,
    /// The stack trace.
    pub stack_trace: Name,
}

/// The retry backoff: the delay between a failed attempt and the next one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backoff {
    /// The initial delay, seconds.
    pub initial_s: i64,
    /// The maximum delay, seconds; 0 means no limit.
    pub cap_s: i64,
    /// Each delay as a percentage of the previous one; 100 means a fixed delay.
    pub factor_percent: i64,
    /// The random part of a delay, in percent.
    pub jitter_percent: i64,
}

impl Backoff {
    /// All its numbers, in a fixed order.
    pub fn to_array(&self) -> [i64; 4] {
        [
            self.initial_s,
            self.cap_s,
            self.factor_percent,
            self.jitter_percent,
        ]
    }
}

impl From<[i64; 4]> for Backoff {
    fn from([initial_s, cap_s, factor_percent, jitter_percent]: [i64; 4]) -> Self {
        Self {
            initial_s,
            cap_s,
            factor_percent,
            jitter_percent,
        }
    }
}

impl From<durable::Backoff> for Backoff {
    fn from(backoff: durable::Backoff) -> Self {
        Self {
            initial_s: backoff.initial_s,
            cap_s: backoff.cap_s,
            factor_percent: backoff.factor_percent,
            jitter_percent: backoff.jitter_percent,
        }
    }
}
