//! The decoded holds of `queue::handlers::holds`, and their indexes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use uuid::Uuid;

use crate::proto::durable::Hold;
use crate::store::rows::Name;

/// All holds, by the name of their documents.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holds {
    all: BTreeMap<Name, Hold>,
    by_expiry: BTreeSet<(i64, Name)>,
    /// Each queue's holds, by unique key, without the keyless ones.
    by_queue: BTreeMap<Name, BTreeSet<(Name, Name)>>,
}

impl Holds {
    /// Whether there are none, as is usual.
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// One hold.
    pub fn get(&self, name: &str) -> Option<&Hold> {
        self.all.get(name)
    }

    /// The holds of a task's attempts.
    pub fn of_task(&self, uuid: Uuid) -> impl Iterator<Item = (&Name, &Hold)> {
        // In ASCII, `0` follows `/`.
        let names = || Name::from(format!("{uuid}/"))..Name::from(format!("{uuid}0"));
        (!self.is_empty())
            .then(|| self.all.range(names()))
            .into_iter()
            .flatten()
    }

    /// All holds.
    pub fn iter(&self) -> impl Iterator<Item = (&Name, &Hold)> {
        self.all.iter()
    }

    /// The hold that follows a name.
    pub fn next_after(&self, name: &Name) -> Option<(&Name, &Hold)> {
        let later = (Bound::Excluded(name), Bound::Unbounded);
        self.all.range::<Name, _>(later).next()
    }

    /// The names of those that have expired at this steady time.
    pub fn expired(&self, now_ns: i64) -> impl Iterator<Item = &Name> {
        let due = self
            .by_expiry
            .iter()
            .take_while(move |(at_ns, _)| *at_ns <= now_ns);
        due.map(|(_, name)| name)
    }

    /// The number of holds that count towards a queue's concurrency.
    pub fn count(&self, queue: &str) -> u64 {
        self.by_queue
            .get(queue)
            .map_or(0, |holds| holds.len() as u64)
    }

    /// Whether a hold has this unique key.
    pub fn has_unique_key(&self, queue: &str, key: &Name) -> bool {
        let holds = self.by_queue.get(queue).filter(|_| !key.is_empty());
        let next = holds.and_then(|holds| holds.range((key.clone(), Name::default())..).next());
        next.is_some_and(|(found, _)| found == key)
    }

    /// Adds, replaces or removes a hold, and returns the previous one.
    pub(super) fn replace(&mut self, name: &Name, after: Option<Hold>) -> Option<Hold> {
        let before = self.all.remove(name);
        if let Some(hold) = &before {
            self.by_expiry.remove(&(hold.expires_ns, name.clone()));
            let holds = self.by_queue.entry(hold.queue.as_str().into()).or_default();
            holds.remove(&(hold.unique_key.as_str().into(), name.clone()));
            if holds.is_empty() {
                self.by_queue.remove(hold.queue.as_str());
            }
        }
        if let Some(hold) = after {
            self.by_expiry.insert((hold.expires_ns, name.clone()));
            if !hold.is_keyless {
                let holds = self.by_queue.entry(hold.queue.as_str().into()).or_default();
                holds.insert((hold.unique_key.as_str().into(), name.clone()));
            }
            self.all.insert(name.clone(), hold);
        }
        before
    }
}
