//! A task's history: its transitions, stored in its row.
//!
//! The history is a linked list, newest transition first, that successive rows of a task share, so a change adds only
//! one small node. Each node's hash covers all earlier nodes, so a row's hash needs only that of the newest node.
//!
//! Transitions have no keys of their own, since sled's cost is per key.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::name::Name;

/// At least this many of a task's newest transitions are kept; older ones are dropped.
pub const MIN_RETAINED_TRANSITIONS: u32 = 100;
/// At most this many are kept. Dropping older ones copies the list, so it is not done at each change.
const MAX_RETAINED_TRANSITIONS: u32 = 128;
/// The approximate size of a list node in memory.
const LINK_BYTES: usize = 96;

/// The kind of a transition. The order is part of the format: add new kinds at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransitionKind {
    /// A worker claimed it.
    Claimed,
    /// Its states and fields were changed.
    Updated,
    /// It timed out.
    TimedOut,
    /// A worker reported a failed attempt.
    Failed,
    /// It was completed.
    Completed,
    /// It was canceled.
    Canceled,
    /// It was made claimable again, with all of its attempts restored.
    Requeued,
    /// It expired because no worker claimed it in time.
    Expired,
    /// Its worker suspended it until named values exist.
    Suspended,
    /// Its worker ended the lease without using an attempt.
    Released,
    /// It was canceled, and stays live so that its handler can compensate.
    Canceling,
}

impl TransitionKind {
    /// The name that clients see.
    pub fn name(self) -> &'static str {
        match self {
            Self::Claimed => "claimed",
            Self::Updated => "updated",
            Self::TimedOut => "timed_out",
            Self::Failed => "failed",
            Self::Completed => "completed",
            Self::Canceled => "canceled",
            Self::Requeued => "requeued",
            Self::Expired => "expired",
            Self::Suspended => "suspended",
            Self::Released => "released",
            Self::Canceling => "canceling",
        }
    }
}

/// One transition. The state after it is the `from` of the next transition, or the state of the task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transition {
    /// When it happened, nanoseconds since 1970.
    pub at_ns: i64,
    /// What happened.
    pub kind: TransitionKind,
    /// The state that it left.
    pub from: Name,
    /// The worker that claimed the task or held it until this transition; empty if there was none or it was unnamed.
    pub worker: Name,
    /// The number of times that the task had been claimed by then.
    pub attempt: i64,
}

impl Transition {
    /// The hash of this transition and all earlier ones: XXH3, the same on every machine and in every version.
    fn hash(&self, earlier: u64) -> u64 {
        let hash = xxh3_64_with_seed(self.from.as_bytes(), earlier);
        let hash = xxh3_64_with_seed(self.worker.as_bytes(), hash);
        let mut numbers = [0; 17];
        numbers[..8].copy_from_slice(&self.at_ns.to_le_bytes());
        numbers[8..16].copy_from_slice(&self.attempt.to_le_bytes());
        numbers[16] = self.kind as u8;
        xxh3_64_with_seed(&numbers, hash)
    }
}

struct HistoryNode {
    transition: Transition,
    earlier: Option<Arc<HistoryNode>>,
    kept: u32,
    dropped: u32,
    hash: u64,
}

/// The transitions of a task; cheap to clone. Equality compares only hashes and lengths, not the nodes.
#[derive(Clone, Default)]
pub struct History(Option<Arc<HistoryNode>>);

impl History {
    /// A history from its kept transitions, the oldest first, after `dropped` others.
    pub fn from_oldest(dropped: u32, transitions: impl IntoIterator<Item = Transition>) -> Self {
        let mut newest = None;
        for transition in transitions {
            newest = Some(Self::new_node(newest, dropped, transition));
        }
        Self(newest)
    }

    /// A copy with one more transition. If there are too many, the oldest ones are dropped.
    pub fn with(&self, transition: Transition) -> Self {
        let earlier = match &self.0 {
            Some(newest) if newest.kept >= MAX_RETAINED_TRANSITIONS => {
                self.truncated(MIN_RETAINED_TRANSITIONS - 1).0
            }
            earlier => earlier.clone(),
        };
        Self(Some(Self::new_node(earlier, 0, transition)))
    }

    fn new_node(
        earlier: Option<Arc<HistoryNode>>,
        dropped: u32,
        transition: Transition,
    ) -> Arc<HistoryNode> {
        let (kept, dropped, before) = match &earlier {
            Some(earlier) => (earlier.kept + 1, earlier.dropped, earlier.hash),
            None => (1, dropped, u64::from(dropped)),
        };
        Arc::new(HistoryNode {
            hash: transition.hash(before),
            transition,
            earlier,
            kept,
            dropped,
        })
    }

    /// A copy with only the newest transitions.
    fn truncated(&self, count: u32) -> Self {
        let count = count.min(self.retained());
        let mut transitions: Vec<_> = self.newest_first().take(count as usize).cloned().collect();
        transitions.reverse();
        let dropped = self.dropped().saturating_add(self.retained() - count);
        Self::from_oldest(dropped, transitions)
    }

    /// The kept transitions, the newest first.
    pub fn newest_first(&self) -> impl Iterator<Item = &Transition> {
        let mut next = self.0.as_deref();
        std::iter::from_fn(move || {
            let link = next?;
            next = link.earlier.as_deref();
            Some(&link.transition)
        })
    }

    /// The number of retained transitions.
    pub fn retained(&self) -> u32 {
        self.0.as_ref().map_or(0, |newest| newest.kept)
    }

    /// How many older transitions were dropped.
    pub fn dropped(&self) -> u32 {
        self.0.as_ref().map_or(0, |newest| newest.dropped)
    }

    /// The hash of all kept transitions; 0 if there are none.
    pub fn hash(&self) -> u64 {
        self.0.as_ref().map_or(0, |newest| newest.hash)
    }

    /// Whether there are no transitions.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The approximate size in memory.
    pub fn memory_bytes(&self) -> usize {
        self.retained() as usize * LINK_BYTES
    }
}

impl PartialEq for History {
    fn eq(&self, other: &Self) -> bool {
        let same = match (&self.0, &other.0) {
            (Some(a), Some(b)) => Arc::ptr_eq(a, b),
            (a, b) => a.is_none() && b.is_none(),
        };
        same || (self.hash(), self.retained(), self.dropped())
            == (other.hash(), other.retained(), other.dropped())
    }
}

impl Eq for History {}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.newest_first()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn transition(number: i64) -> Transition {
        Transition {
            at_ns: number,
            kind: TransitionKind::Claimed,
            from: "state".into(),
            worker: "worker".into(),
            attempt: number,
        }
    }

    #[test]
    fn as_many_are_kept_as_there_is_room_for() {
        let mut history = History::default();
        for number in 1..=1000u32 {
            history = history.with(transition(number.into()));
            let (kept, dropped) = (history.retained(), history.dropped());
            assert_eq!(kept + dropped, number);
            assert!(
                kept <= MAX_RETAINED_TRANSITIONS && kept >= MIN_RETAINED_TRANSITIONS.min(number),
                "{kept}"
            );
            let numbers = history.newest_first().map(|one| one.attempt as u32);
            let expected = (dropped + 1..=number).rev();
            assert!(numbers.eq(expected), "{history:?}");
        }
    }

    /// A history read from disk must equal the one written, whether or not transitions were dropped.
    #[test]
    fn the_hash_is_that_of_what_is_kept() {
        let mut history = History::default();
        for number in 1..=300 {
            history = history.with(transition(number));
            let mut kept: Vec<_> = history.newest_first().cloned().collect();
            kept.reverse();
            let read = History::from_oldest(history.dropped(), kept.clone());
            assert_eq!(read, history);
            assert_ne!(History::from_oldest(history.dropped() + 1, kept), history);
        }
    }

    #[test]
    fn every_field_counts() {
        let one = |change: fn(&mut Transition)| {
            let mut changed = transition(1);
            change(&mut changed);
            History::default().with(changed)
        };
        let plain = one(|_| {});
        for changed in [
            one(|one| one.at_ns = 2),
            one(|one| one.kind = TransitionKind::Updated),
            one(|one| one.from = "other".into()),
            one(|one| one.worker = "".into()),
            one(|one| one.attempt = 2),
            History::default(),
            plain.with(transition(1)),
        ] {
            assert_ne!(changed, plain);
        }
    }
}
