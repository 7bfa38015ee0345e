//! The stored form of a task.

pub mod answered;
mod blocking;
mod handler;
mod limits;
mod retries;
mod sizes;
pub(super) mod stage;
mod steps;
mod wait_times;

use std::sync::atomic::{AtomicU64, Ordering};

use serde::{Deserialize, Serialize};
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_64;

use super::encoding::{HASH_BUFFER_BYTES, append};
use super::extras::SharedExtras;
use super::hashed_bytes::HashedBytes;
use super::history::{History, TransitionKind};
use super::name::Name;
use crate::now::Now;

const NS_PER_S: i64 = 1_000_000_000;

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

    /// Whether a worker holds the task. Until the lease ends, no other worker can claim it, whatever its state is
    /// called.
    pub fn is_in_flight(&self) -> bool {
        self.claimed_ns != 0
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
