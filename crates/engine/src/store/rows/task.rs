//! A task as it is kept.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use serde::{Deserialize, Serialize};
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_64;

use super::encoding::{HASHED_BYTES, HashedBytes, append};
use super::extras::{Costs, Join, SharedExtras};
use super::history::{History, Transition, TransitionKind};
use super::name::Name;
use crate::now::Now;

const NS_PER_S: i64 = 1_000_000_000;

/// The state of tasks that get no further attempt.
pub const DEAD: &str = "dead";
/// The state of tasks that ended because nobody had started them in time.
pub const EXPIRED: &str = "expired";

/// A task as it is kept, live or archived. An archived task has no payload.
///
/// Immutable: a change replaces the row, and its share of the state hash. The order of the fields is the format; add new
/// fields to the [`Extras`](super::Extras).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Task {
    /// Identifies the task for ever. This is the key of the row, so the value lacks it.
    #[serde(skip)]
    pub uuid: Uuid,
    /// The order of arrival, unique among tasks.
    pub seq: u64,
    /// The queue it was submitted to; never changes.
    pub queue: Name,
    /// The state it is in.
    pub current_state: Name,
    /// The state it goes to when it is claimed or times out.
    pub auto_target_state: Name,
    /// Nanoseconds since 1970.
    pub submit_time_ns: i64,
    /// Nanoseconds since 1970, never decreasing.
    pub update_time_ns: i64,
    /// The timeout that runs, seconds; 0 means none.
    pub timeout_s: i64,
    /// When that timeout starts: not before the task can be claimed.
    pub timed_from: Now,
    /// The timeout that the last submit or update gave, seconds. Claims use it unless they or `claim_timeout_s` set another.
    /// 0 means that none was given, -1 that claims have no timeout.
    pub given_timeout_s: i64,
    /// The higher, the earlier it is claimed.
    pub priority: i64,
    /// The client's own bytes. Hashed by itself, and written behind the other fields.
    #[serde(skip)]
    pub payload: HashedBytes,
    /// How often it was claimed: the fencing token of its lease.
    pub attempt: i64,
    /// The worker that claimed it last; empty if it gave no name.
    pub worker: Name,
    /// The timeout of claims that set none, seconds; 0 means that it is not set.
    pub claim_timeout_s: i64,
    /// Identifies the submit request of a client-chosen uuid; 0 where the server chose it.
    pub request_digest: u128,
    /// The task can't be claimed before this time, nanoseconds since 1970; 0 means at once. After a failed attempt this is only
    /// shown to clients, and `timed_from` decides.
    pub not_before_ns: i64,
    /// Goes to the state `dead` once so many attempts have failed or timed out; 0 means never.
    pub max_attempts: i64,
    /// Whether it is among the delayed tasks and not in its lane: nobody can claim it yet, and so nobody holds it.
    pub is_delayed: bool,
    /// When the worker that holds it claimed it, nanoseconds since 1970; 0 where nobody holds it. A lease ends
    /// with a timeout, with the task, and with an update to another state.
    pub claimed_ns: i64,
    /// What happened to it since its submit. Hashed by itself, and written behind the other fields.
    #[serde(skip)]
    pub history: History,
    /// Fields that few tasks have.
    pub extras: SharedExtras,
    /// Its hash, once it was computed: each row is hashed when it comes and when it goes.
    #[serde(skip)]
    pub known_hash: KnownHash,
}

/// What a live task waits for, or who has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskCondition {
    /// It waits for a worker: a claim can take it.
    Claimable,
    /// It waits for a point in time that its submit named, or until its backoff after a failed attempt is over.
    Delayed,
    /// It is a join, and waits until its parts are over.
    HeldBack,
    /// It waits until the task that has its unique key has ended.
    Behind,
    /// A worker holds it.
    InFlight,
    /// It gets no further attempt, unless somebody brings it back.
    Dead,
}

/// The hash of a row that doesn't change any more; 0 while it is unknown. A copy may be changed, so it begins without one.
#[derive(Debug, Default)]
pub struct KnownHash(AtomicU64);

impl Clone for KnownHash {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl PartialEq for KnownHash {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for KnownHash {}

impl Task {
    /// What it waits for, or who has it, while it is live.
    pub fn condition(&self) -> TaskCondition {
        match *self.current_state == *DEAD {
            _ if self.is_in_flight() => TaskCondition::InFlight,
            _ if self.held_back().is_some() => TaskCondition::HeldBack,
            _ if self.extras.behind.is_some() => TaskCondition::Behind,
            _ if self.is_delayed => TaskCondition::Delayed,
            true => TaskCondition::Dead,
            false => TaskCondition::Claimable,
        }
    }

    /// Whether it counts as over for those who wait for its end. A task that was put into the state `dead` does so at once, also if it is
    /// delayed there.
    pub fn is_dead(&self) -> bool {
        *self.current_state == *DEAD && !self.is_in_flight()
    }

    /// The join that it is, if it is still held back.
    pub fn held_back(&self) -> Option<&Join> {
        self.extras.join.as_ref().filter(|join| join.is_held)
    }

    /// When its timeout passes, as shown to clients, nanoseconds since 1970. `None` if no timeout runs or the sum overflows.
    pub fn expires_at_ns(&self) -> Option<i64> {
        if self.held_back().is_some() {
            return None;
        }
        self.timed_from.wall_ns.checked_add(self.timeout_ns()?)
    }

    pub(super) fn timeout_ns(&self) -> Option<i64> {
        let timeout_s = (self.timeout_s > 0).then_some(self.timeout_s);
        timeout_s?.checked_mul(NS_PER_S)
    }

    /// When a timeout starts that is set now: not before the task can be claimed.
    pub fn timed_anew(&self, now: Now) -> Now {
        match self.is_delayed {
            true => self.timed_from,
            false => now,
        }
    }

    /// Lets it wait until then.
    pub fn delay(&mut self, now: Now, not_before_ns: i64) {
        let starts_ns = not_before_ns.max(now.wall_ns);
        self.not_before_ns = not_before_ns.max(0);
        self.is_delayed = not_before_ns > now.wall_ns;
        self.timed_from = Now {
            wall_ns: starts_ns,
            steady_ns: now.steady_at(starts_ns),
        };
    }

    /// Keeps it from being claimed until others let it go: for ever, as far as the order of delayed tasks goes.
    pub fn hold_back(&mut self) {
        self.not_before_ns = i64::MAX;
        self.is_delayed = true;
    }

    /// When it may be claimed, as its submit said, nanoseconds since 1970; 0 means at once.
    pub fn given_not_before_ns(&self) -> i64 {
        match (&self.extras.behind, self.held_back()) {
            (Some(behind), _) => behind.not_before_ns,
            (None, Some(join)) => join.not_before_ns,
            (None, None) => self.not_before_ns,
        }
    }

    /// Its unique key, if it has one.
    pub fn unique_key(&self) -> Option<&Name> {
        Some(&self.extras.unique_key).filter(|key| !key.is_empty())
    }

    /// The unique key that it has, or will have once the task that has it has ended.
    pub fn given_unique_key(&self) -> &Name {
        match &self.extras.behind {
            Some(_) => &self.extras.lost_key,
            None => &self.extras.unique_key,
        }
    }

    /// Its group, if it has one.
    pub fn group(&self) -> Option<&Name> {
        Some(&self.extras.group).filter(|group| !group.is_empty())
    }

    /// What it takes of limits that count units, if it costs anything.
    pub fn costs(&self) -> Option<&Costs> {
        self.extras.costs.as_deref()
    }

    /// Whether others with the same key must wait for its next attempt.
    pub fn waits_for_retry(&self) -> bool {
        let waits = self.extras.is_in_order && self.attempt > 0 && self.is_delayed;
        waits && self.condition() == TaskCondition::Delayed && *self.current_state != *DEAD
    }

    /// The session of the worker stream that holds it; none if nobody does, or a worker without a stream.
    pub fn session(&self) -> Option<&Name> {
        let session = &self.extras.session;
        (self.is_in_flight() && !session.is_empty()).then_some(session)
    }

    /// Since when a worker holds it, or it waits for one, nanoseconds since 1970.
    pub fn held_or_waits_since_ns(&self) -> i64 {
        match self.is_in_flight() {
            true => self.claimed_ns,
            false => self.waits_since_ns(),
        }
    }

    /// Since when it can be claimed in its state, nanoseconds since 1970. An update that keeps the state starts no new wait.
    pub fn waits_since_ns(&self) -> i64 {
        self.since_ns(self.history.newest_first(), &self.current_state)
    }

    /// Since when it waits, nanoseconds since 1970, and in which state; for a task that a worker holds, before that worker's
    /// claim.
    pub fn waited(&self) -> (i64, &Name) {
        let mut transitions = self.history.newest_first();
        let is_claim = |one: &&Transition| one.kind == TransitionKind::Claimed;
        match self
            .is_in_flight()
            .then(|| transitions.find(is_claim))
            .flatten()
        {
            Some(claim) => (self.since_ns(transitions, &claim.from), &claim.from),
            None => (self.waits_since_ns(), &self.current_state),
        }
    }

    /// Since when it could be claimed in a state, after these transitions, the newest first.
    fn since_ns<'a>(
        &self,
        mut transitions: impl Iterator<Item = &'a Transition>,
        state: &Name,
    ) -> i64 {
        let is_update = |one: &Transition| one.kind == TransitionKind::Updated;
        let came = transitions.find(|one| !is_update(one) || one.from != *state);
        let came_ns = came.map_or(self.submit_time_ns, |came| came.at_ns);
        came_ns.max(self.not_before_ns)
    }

    /// The bytes of fields that may be large: payload, metadata, unique key, group and last error.
    pub fn loose_bytes(&self) -> usize {
        let extras = &self.extras;
        let metadata = extras.metadata.iter();
        let metadata: usize = metadata.map(|(key, value)| key.len() + value.len()).sum();
        let names = extras.unique_key.len() + extras.group.len() + extras.last_error.len();
        self.payload.len() + names + metadata
    }

    /// The memory that it takes besides its fixed fields, in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.loose_bytes() + self.history.memory_bytes()
    }

    /// About what it takes on disk while it is live, with its index entries.
    pub fn held_bytes(&self) -> u64 {
        300 + self.loose_bytes() as u64
    }

    /// About what an archived task takes on disk.
    pub const HELD_ARCHIVED_BYTES: u64 = 250;

    /// How much more than that this archived task takes, because of metadata, long names or a long history.
    pub fn extra_archived_bytes(&self) -> u64 {
        const FIXED_BYTES: usize = 150;
        const TRANSITION_BYTES: usize = 16;
        let names = self.queue.len() + self.worker.len() + self.extras.run.len();
        let history = TRANSITION_BYTES * self.history.kept() as usize;
        let bytes = FIXED_BYTES + names + history + self.loose_bytes();
        (bytes as u64).saturating_sub(Self::HELD_ARCHIVED_BYTES)
    }

    /// Whether a worker holds it. Until its lease ends, nobody else can claim it, whatever its state is called.
    pub fn is_in_flight(&self) -> bool {
        self.claimed_ns != 0
    }

    /// Whether it is in its lane: a claim may take it.
    pub fn is_claimable(&self) -> bool {
        !self.is_delayed && !self.is_in_flight()
    }

    /// Its share of the state hash. Nobody may change the row afterwards.
    pub fn hash(&self) -> u64 {
        let known = self.known_hash.0.load(Ordering::Relaxed);
        if known != 0 {
            debug_assert_eq!(known, self.compute_hash(), "{self:?} was changed");
            return known;
        }
        let hash = self.compute_hash();
        self.known_hash.0.store(hash, Ordering::Relaxed);
        hash
    }

    /// Covers payload and history by their own hashes, so it costs the same for any length.
    fn compute_hash(&self) -> u64 {
        let mut bytes = Vec::with_capacity(HASHED_BYTES);
        bytes.extend_from_slice(self.uuid.as_bytes());
        bytes.extend_from_slice(&self.payload.hash().to_le_bytes());
        bytes.extend_from_slice(&self.history.hash().to_le_bytes());
        // Writing to memory doesn't fail. If it did, it would on every node.
        _ = append(&mut bytes, self);
        xxh3_64(&bytes)
    }
}

/// A task in a remembered answer: without its history, which is in no answer.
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
        // A timeout that can't be shown never passes.
        task.timed_from.wall_ns = i64::MAX;
        assert_eq!((task.expires_at_ns(), task.deadline()), (None, None));
    }
}
