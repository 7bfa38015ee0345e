//! Ranges in the middle of a lower layer in which all keys are known to be shadowed.
//!
//! Several orders share one table: the archives of all queues, answers and results, the two kinds of delay. Each is removed from its own front, so
//! each look at that front would else pass all that was removed since the last checkpoint.

use std::collections::BTreeMap;

/// A gap of fewer keys is not worth remembering.
const LEAST_KEYS: usize = 4;
/// With more gaps, all are forgotten: those that matter are soon found again.
const MOST_GAPS: usize = 1024;

/// The last key of each gap, by the key before its first.
#[derive(Debug)]
pub struct Gaps<K>(BTreeMap<K, K>);

impl<K> Default for Gaps<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord + Clone> Gaps<K> {
    /// After which key a search for the first visible one after `after` can begin.
    pub fn skip<'a>(&'a self, after: &'a K) -> &'a K {
        let nearest = self.0.range(..=after).next_back();
        nearest.map_or(after, |(_, last)| last.max(after))
    }

    /// A search has passed so many shadowed `keys`, and none after `after` is visible up to `last`.
    pub fn note(&mut self, after: &K, last: &K, keys: usize) {
        if keys < LEAST_KEYS {
            return;
        }
        if self.0.len() >= MOST_GAPS {
            self.0.clear();
        }
        self.0.insert(after.clone(), last.clone());
    }

    /// The layer gets keys: `next` returns the first of them after another.
    pub fn fill<'a>(&mut self, next: impl Fn(&K) -> Option<&'a K>)
    where
        K: 'a,
    {
        self.0
            .retain(|after, last| next(after).is_none_or(|new| new > last));
    }
}
