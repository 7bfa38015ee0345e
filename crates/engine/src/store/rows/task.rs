//! The stored form of a task.

pub(super) mod stage;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use serde::{Deserialize, Serialize};
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_64;

use super::encoding::{HASH_BUFFER_BYTES, append};
use super::extras::{Costs, Join, SharedExtras};
use super::group_key;
use super::handler::HandlerStage;
use super::hashed_bytes::HashedBytes;
use super::history::{History, Transition, TransitionKind};
use super::name::Name;
use super::steps::OpenWait;
use crate::now::Now;

const NS_PER_S: i64 = 1_000_000_000;
/// The approximate size of a step in a task's row, apart from its name.
const STEP_BYTES: usize = 64;

/// The state of tasks that get no further attempt (the dead-letter queue).
pub const DEAD: &str = "dead";
/// The state of tasks that expired because no worker claimed them in time.
pub const EXPIRED: &str = "expired";
/// The error of an attempt whose lease expired.
pub const LEASE_EXPIRED: &str = "lease expired: worker lost or not responding";
/// The start of the error of an attempt that the server ended at its queue's time limit. Workers match it, so it never changes.
pub const TIME_LIMIT_EXCEEDED: &str = "the attempt exceeded its queue's time limit";

/// A stored task, live or archived. An archived task has no payload.
///
/// Rows are immutable: a change replaces the row and its contribution to the state hash. The field order is part of the
/// format; add new fields to [`Extras`](super::Extras).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Task {
    /// The task's permanent identifier. It is the row's key, so it is omitted from the value.
    #[serde(skip)]
    pub uuid: Uuid,
    /// The order of arrival, unique among tasks.
    pub seq: u64,
    /// Its queue, which never changes during a lease.
    pub queue: Name,
    /// The state it is in.
    pub current_state: Name,
    /// The state it goes to when it is claimed or times out.
    pub auto_target_state: Name,
    /// Nanoseconds since 1970.
    pub submit_time_ns: i64,
    /// Nanoseconds since 1970, never decreasing.
    pub update_time_ns: i64,
    /// The current timeout, seconds; 0 means none.
    pub timeout_s: i64,
    /// When that timeout starts, which is never before the task becomes claimable.
    pub timed_from: Now,
    /// The timeout specified by the last submit or update, seconds. A claim uses it unless the claim or
    /// `claim_timeout_s` sets another. 0 means that none was specified, and -1 that claims have no timeout.
    pub given_timeout_s: i64,
    /// Tasks with a higher priority are claimed first.
    pub priority: i64,
    /// The client's opaque bytes. Hashed separately, and encoded after the other fields.
    #[serde(skip)]
    pub payload: HashedBytes,
    /// The number of times the task was claimed, which is also the fencing token of its lease.
    pub attempt: i64,
    /// The worker that claimed the task last; empty if that worker was unnamed.
    pub worker: Name,
    /// The timeout of claims that set none, seconds; 0 means that it is not set.
    pub claim_timeout_s: i64,
    /// Identifies the submit request if the client chose the uuid; 0 if the server chose it.
    pub request_digest: u128,
    /// The task can't be claimed before this time, nanoseconds since 1970; 0 means immediately. After a failed attempt,
    /// this is only shown to clients, and `timed_from` is authoritative.
    pub not_before_ns: i64,
    /// The task moves to the state `dead` once this many attempts have failed or timed out; 0 means never.
    pub max_attempts: i64,
    /// Whether the task is kept out of its ready lane, although no worker holds it. [`Task::condition`] gives the reason.
    pub is_delayed: bool,
    /// When the current lease began, nanoseconds since 1970; 0 if no worker holds the task. A lease ends when the task
    /// times out, finishes, or is updated to another state.
    pub claimed_ns: i64,
    /// The task's transitions since its submit. Hashed separately, and encoded after the other fields.
    #[serde(skip)]
    pub history: History,
    /// Fields that few tasks have.
    pub extras: SharedExtras,
    /// The cached hash. A row's hash is needed twice: when the row is added and when it is removed.
    #[serde(skip)]
    pub known_hash: CachedHash,
}

/// The cached hash of a row that no longer changes; 0 until computed. A clone may be modified, so it starts without a
/// hash.
#[derive(Debug, Default)]
pub struct CachedHash(AtomicU64);

impl Clone for CachedHash {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl PartialEq for CachedHash {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for CachedHash {}

impl Task {
    /// Whether the task has a delay that can end. A task without its payload is delayed only so that no claim takes it.
    pub fn has_delay(&self) -> bool {
        self.is_delayed && !self.extras.has_lost_payload
    }

    /// Whether the task is dead, and so counts as finished for anything that waits for it. This applies as soon as it
    /// enters the state `dead`, even if it is delayed there.
    pub fn is_dead(&self) -> bool {
        *self.current_state == *DEAD && !self.is_in_flight()
    }

    /// Whether the latest attempt ended by suspending the task, which may have been resumed since.
    pub fn last_attempt_suspended(&self) -> bool {
        let steps = self.extras.steps.as_ref();
        steps.is_some_and(|steps| self.attempt > 0 && steps.suspended_attempt == self.attempt)
    }

    /// Whether its last error is the server's own, for an attempt that has timed out; `None` if it has no error.
    pub fn is_lease_expired(&self) -> Option<bool> {
        let error = &self.extras.last_error;
        let mut kinds = self.history.newest_first().map(|one| one.kind);
        let ends = [TransitionKind::Failed, TransitionKind::TimedOut];
        (!error.is_empty()).then(|| {
            (error.starts_with(LEASE_EXPIRED) || error.starts_with(TIME_LIMIT_EXCEEDED))
                && kinds.find(|kind| ends.contains(kind)) != Some(TransitionKind::Failed)
        })
    }

    /// Whether the task waits for a signal, a child task or a timeout.
    pub fn is_suspended(&self) -> bool {
        self.is_delayed && self.last_attempt_suspended()
    }

    /// Whether the task is suspended on this one of its waits.
    pub fn awaits(&self, wait: &OpenWait) -> bool {
        self.is_suspended() && wait.attempt == self.attempt
    }

    /// The number of its named values.
    pub fn step_count(&self) -> u32 {
        self.extras.steps.as_ref().map_or(0, |steps| steps.values)
    }

    /// The task's join state, if it is a join that is still blocked.
    pub fn blocked_join(&self) -> Option<&Join> {
        self.extras.join.as_ref().filter(|join| join.is_held)
    }

    /// When the task times out, as shown to clients, nanoseconds since 1970. `None` if no timeout is running or the sum
    /// overflows.
    pub fn expires_at_ns(&self) -> Option<i64> {
        if self.blocked_join().is_some() {
            return None;
        }
        self.timed_from.wall_ns.checked_add(self.timeout_ns()?)
    }

    pub(super) fn timeout_ns(&self) -> Option<i64> {
        let timeout_s = (self.timeout_s > 0).then_some(self.timeout_s);
        timeout_s?.checked_mul(NS_PER_S)
    }

    /// The start of a timeout that is set now, which is never before the task becomes claimable.
    pub fn timeout_start(&self, now: Now) -> Now {
        match self.is_delayed {
            true => self.timed_from,
            false => now,
        }
    }

    /// Delays the task until `not_before_ns`.
    pub fn delay(&mut self, now: Now, not_before_ns: i64) {
        let starts_ns = not_before_ns.max(now.wall_ns);
        self.not_before_ns = not_before_ns.max(0);
        self.is_delayed = not_before_ns > now.wall_ns;
        self.timed_from = Now {
            wall_ns: starts_ns,
            steady_ns: now.steady_at(starts_ns),
        };
    }

    /// The maximum attempts, without those that its worker's requests for retries have added.
    pub fn own_max_attempts(&self) -> i64 {
        (self.max_attempts - self.extras.requested_retries).max(0)
    }

    /// Gives the task all its attempts again.
    pub fn reset_failures(&mut self) {
        self.max_attempts = self.own_max_attempts();
        self.extras
            .edit(|extras| (extras.failures, extras.requested_retries) = (0, 0));
    }

    /// Blocks claims until other tasks unblock this one. Among the delayed tasks, it sorts as delayed indefinitely.
    pub fn block(&mut self) {
        self.not_before_ns = i64::MAX;
        self.is_delayed = true;
    }

    /// The earliest claim time requested at submit, nanoseconds since 1970; 0 means immediately.
    pub fn requested_not_before_ns(&self) -> i64 {
        match (&self.extras.behind, self.blocked_join()) {
            (Some(behind), _) => behind.not_before_ns,
            (None, Some(join)) => join.not_before_ns,
            (None, None) => self.not_before_ns,
        }
    }

    /// Its unique key, if it has one.
    pub fn unique_key(&self) -> Option<&Name> {
        Some(&self.extras.unique_key).filter(|key| !key.is_empty())
    }

    /// The unique key that the task holds, or will hold once the current holder has ended.
    pub fn requested_unique_key(&self) -> &Name {
        match &self.extras.behind {
            Some(_) => &self.extras.lost_key,
            None => &self.extras.unique_key,
        }
    }

    /// Its group, if it has one.
    pub fn group(&self) -> Option<&Name> {
        Some(&self.extras.group).filter(|group| !group.is_empty())
    }

    /// The task's costs against limits that count units, if any.
    pub fn costs(&self) -> Option<&Costs> {
        self.extras.costs.as_deref()
    }

    /// Whether others with the same key must wait for its next attempt.
    pub fn waits_for_retry(&self) -> bool {
        let waits = self.extras.is_in_order && self.attempt > 0;
        waits && self.delay_reason().is_some() && *self.current_state != *DEAD
    }

    /// Whether the task has been claimed before, and so precedes all others of its ordering key.
    pub fn is_in_holder_lane(&self) -> bool {
        group_key::is_holder_lane(&self.extras.group)
    }

    /// The session of the worker stream that holds the task; `None` if it is not in flight or its worker has no stream.
    pub fn session(&self) -> Option<&Name> {
        let session = &self.extras.session;
        (self.is_in_flight() && !session.is_empty()).then_some(session)
    }

    /// When the task's current lease or wait began, nanoseconds since 1970.
    pub fn claimed_or_waiting_since_ns(&self) -> i64 {
        match self.is_in_flight() {
            true => self.claimed_ns,
            false => self.waiting_since_ns(),
        }
    }

    /// When the task became claimable in its state, nanoseconds since 1970. An update that keeps the state does not
    /// start a new wait.
    pub fn waiting_since_ns(&self) -> i64 {
        self.claimable_since_ns(self.history.newest_first(), &self.current_state)
    }

    /// The start of the task's last wait, nanoseconds since 1970, and the state in which it waited. For an in-flight
    /// task, this is the wait before the current claim.
    pub fn last_wait(&self) -> (i64, &Name) {
        let mut transitions = self.history.newest_first();
        let is_claim = |one: &&Transition| one.kind == TransitionKind::Claimed;
        match self
            .is_in_flight()
            .then(|| transitions.find(is_claim))
            .flatten()
        {
            Some(claim) => (
                self.claimable_since_ns(transitions, &claim.from),
                &claim.from,
            ),
            None if self.is_in_flight() => (self.waiting_since_ns(), self.last_stage()),
            None => (self.waiting_since_ns(), &self.current_state),
        }
    }

    /// When the task became claimable in a state, given these transitions, newest first.
    fn claimable_since_ns<'a>(
        &self,
        mut transitions: impl Iterator<Item = &'a Transition>,
        state: &Name,
    ) -> i64 {
        let is_update = |one: &Transition| one.kind == TransitionKind::Updated;
        let came = transitions.find(|one| !is_update(one) || one.from != *state);
        let came_ns = came.map_or(self.submit_time_ns, |came| came.at_ns);
        came_ns.max(self.not_before_ns)
    }

    /// The bytes of fields that may be large: payload, metadata, unique key, group, last error and steps.
    pub fn variable_bytes(&self) -> usize {
        let extras = &self.extras;
        let metadata = extras.metadata.iter();
        let metadata: usize = metadata.map(|(key, value)| key.len() + value.len()).sum();
        let names = extras.unique_key.len() + extras.group.len() + extras.last_error.len();
        let trace = extras.error_details.as_ref();
        let trace = trace.map_or(0, |details| details.stack_trace.len());
        let timeline = extras.steps.iter().flat_map(|steps| &steps.timeline);
        let parents = extras.parents.iter().map(|parent| &parent.name);
        let others = extras.step_state.iter().flat_map(|state| {
            let topics = state.inbox.topics.keys().chain(state.receivers.keys());
            topics.chain(state.unread_signals.iter().flatten())
        });
        let steps = timeline.map(|step| &step.name).chain(parents).chain(others);
        let steps: usize = steps.map(|name| STEP_BYTES + name.len()).sum();
        self.payload.len() + names + metadata + trace + steps
    }

    /// The memory used in addition to the fixed fields, in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.variable_bytes() - self.payload.unloaded_len() + self.history.memory_bytes()
    }

    /// The approximate size on disk while the task is live, including its index entries.
    pub fn disk_bytes(&self) -> u64 {
        300 + self.variable_bytes() as u64
    }

    /// The approximate size of an archived task on disk.
    pub const ARCHIVED_DISK_BYTES: u64 = 250;

    /// The bytes by which this archived task exceeds that size, because of metadata, long names or a long history.
    pub fn extra_archived_bytes(&self) -> u64 {
        const FIXED_BYTES: usize = 150;
        const TRANSITION_BYTES: usize = 16;
        let names = self.queue.len() + self.worker.len() + self.extras.run.len();
        let history = TRANSITION_BYTES * self.history.retained() as usize;
        let bytes = FIXED_BYTES + names + history + self.variable_bytes();
        (bytes as u64).saturating_sub(Self::ARCHIVED_DISK_BYTES)
    }

    /// Whether a worker holds the task. Until the lease ends, no other worker can claim it, whatever its state is
    /// called.
    pub fn is_in_flight(&self) -> bool {
        self.claimed_ns != 0
    }

    /// Whether a worker that reports its handlers holds the task.
    pub fn reports_handler(&self) -> bool {
        self.is_in_flight() && self.extras.handler.stage != HandlerStage::Unknown
    }

    /// Whether a worker holds the task, but may not start it without a confirmation.
    pub fn is_reserved(&self) -> bool {
        self.is_in_flight() && self.extras.handler.stage == HandlerStage::Unstarted
    }

    /// The maximum attempts that apply when such a worker's lease expires; 0 means unlimited.
    pub fn max_lost_attempts(&self) -> i64 {
        match self.extras.handler.max_attempts {
            0 => self.max_attempts,
            declared => declared,
        }
    }

    /// Whether one more expired lease would use up the task's attempts.
    pub fn is_on_last_attempt(&self) -> bool {
        (1..=self.extras.failures.saturating_add(1)).contains(&self.max_lost_attempts())
    }

    /// The run time of the attempt that has just ended, given the times of its lease. `None` if it never began.
    pub fn run_time_ns(&self, claimed_ns: i64, ended_ns: i64) -> Option<i64> {
        let handler = self.extras.handler;
        match handler.run_time_ns {
            _ if handler.stage == HandlerStage::Unstarted => None,
            0 => Some(
                ended_ns
                    .saturating_sub(claimed_ns.max(handler.started_ns))
                    .max(0),
            ),
            reported_ns => Some(reported_ns),
        }
    }

    /// Whether the task is in its ready lane and can be claimed.
    pub fn is_claimable(&self) -> bool {
        !self.is_delayed && !self.is_in_flight()
    }

    /// The task's contribution to the state hash. The row must not be modified afterwards.
    pub fn hash(&self) -> u64 {
        let known = self.known_hash.0.load(Ordering::Relaxed);
        if known != 0 {
            debug_assert_eq!(
                known,
                self.compute_hash(),
                "{self:?} changed after its hash was cached"
            );
            return known;
        }
        let hash = self.compute_hash();
        self.known_hash.0.store(hash, Ordering::Relaxed);
        hash
    }

    /// Includes the payload and history through their own hashes, so the cost is independent of their length.
    fn compute_hash(&self) -> u64 {
        let mut bytes = Vec::with_capacity(HASH_BUFFER_BYTES);
        bytes.extend_from_slice(self.uuid.as_bytes());
        bytes.extend_from_slice(&self.payload.hash().to_le_bytes());
        bytes.extend_from_slice(&self.history.hash().to_le_bytes());
        // Writing to memory cannot fail. If it did, it would fail on every node alike.
        _ = append(&mut bytes, self);
        xxh3_64(&bytes)
    }
}

/// Encodes a task in a stored idempotency response. The history is omitted, since responses never include it.
pub mod answered {
    use serde::{Deserializer, Serializer};

    use super::{Arc, Deserialize, HashedBytes, Serialize, Task, Uuid};

    /// Writes the task.
    ///
    /// # Errors
    /// Those of the serializer.
    pub fn serialize<S: Serializer>(task: &Arc<Task>, serializer: S) -> Result<S::Ok, S::Error> {
        (task.uuid, &**task, &task.payload).serialize(serializer)
    }

    /// Reads the task.
    ///
    /// # Errors
    /// Those of the deserializer.
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Arc<Task>, D::Error> {
        let (uuid, fields, payload) = <(Uuid, Task, HashedBytes)>::deserialize(deserializer)?;
        Ok(Arc::new(Task {
            uuid,
            payload,
            ..fields
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::task;

    #[test]
    fn a_timeout_is_shown_by_the_wall_time_and_passes_by_the_steady_time() {
        let mut task = task(7);
        task.timed_from = Now {
            wall_ns: 9,
            steady_ns: 5,
        };
        assert_eq!(task.expires_at_ns(), Some(9 + 60 * NS_PER_S));
        assert_eq!(task.deadline().unwrap().at_ns, 5 + 60 * NS_PER_S);
        // A timeout whose end can't be represented never expires.
        task.timed_from.wall_ns = i64::MAX;
        assert_eq!((task.expires_at_ns(), task.deadline()), (None, None));
    }
}
