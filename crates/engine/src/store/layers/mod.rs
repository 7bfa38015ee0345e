//! Tables in layers: recent changes over a base that only checkpoints change. Read [`layered`] first.

mod gaps;
pub mod layered;
pub mod overlay;

use std::ops::Bound;

use crate::store::error::Result;
use crate::store::rows::Direction;

/// The layer below the overlays.
pub trait Base<K, V> {
    /// One value.
    fn get(&self, key: &K) -> Result<Option<V>>;

    /// Up to `limit` keys in order, from a bound on. Fewer only if there are no more.
    fn read(&self, from: Bound<&K>, limit: usize) -> Result<Vec<(K, V)>>;

    /// Like [`Base::read`], but skips keys that are not wanted, and may stop once the values take the reach's
    /// bytes. Also returns where to go on.
    fn read_some(
        &self,
        reach: &KeyRange<'_, K>,
        wanted: &dyn Fn(&K) -> bool,
    ) -> Result<RowPage<K, V>>;
}

/// Which keys to read.
#[derive(Debug)]
pub struct KeyRange<'a, K> {
    /// Those after this one, or from the first one on.
    pub after: Option<&'a K>,
    /// Which way.
    pub direction: Direction,
    /// The most keys.
    pub limit: usize,
    /// The most recent changes to look at.
    pub looks: usize,
    /// About how many bytes the values may take.
    pub bytes: usize,
}

/// Rows in key order, and where to go on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowPage<K, V> {
    /// The rows.
    pub rows: Vec<(K, V)>,
    /// The last key that was looked at; `None` if no more are left.
    pub resume: Option<K>,
}

impl<K: Clone, V> RowPage<K, V> {
    /// From rows that were read with a `limit`: they are fewer only if there are no more.
    pub fn of(mut rows: Vec<(K, V)>, limit: usize, wanted: &dyn Fn(&K) -> bool) -> Self {
        let last = rows.last().filter(|_| rows.len() == limit);
        let resume = last.map(|(key, _)| key.clone());
        rows.retain(|(key, _)| wanted(key));
        Self { rows, resume }
    }
}

impl<K: Ord + Clone, V> RowPage<K, V> {
    /// Adds the rows of another part with the same reach. The result needs an [end](Self::end).
    pub fn add(&mut self, other: Self, direction: Direction) {
        self.rows.extend(other.rows);
        self.resume = match (self.resume.take(), other.resume) {
            (Some(a), Some(b)) if direction.passes(&a, &b) => Some(b),
            (a, b) => a.or(b),
        };
    }

    /// Leaves out what is beyond the point where to go on, and sorts the rest.
    pub fn end(&mut self, direction: Direction) {
        if let Some(resume) = &self.resume {
            let is_within = |key: &K| !direction.passes(key, resume);
            self.rows.retain(|(key, _)| is_within(key));
        }
        direction.sort(&mut self.rows, |(key, _)| key);
    }
}
