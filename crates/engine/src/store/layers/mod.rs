//! Tables in layers: recent changes over a base that only checkpoints change. Read [`layered`] first.

mod gaps;
pub mod layered;
pub mod overlay;

use std::ops::Bound;

use crate::store::error::Result;
use crate::store::rows::Direction;

/// The bottom layer, below the overlays.
pub trait Base<K, V> {
    /// One value.
    fn get(&self, key: &K) -> Result<Option<V>>;

    /// Up to `limit` rows in key order, starting at a bound. Returns fewer only if there are no more.
    fn read(&self, from: Bound<&K>, limit: usize) -> Result<Vec<(K, V)>>;

    /// Like [`Base::read`], but skips unwanted keys, and may stop once the values reach the range's byte limit. Also
    /// returns the key at which to resume.
    fn read_page(
        &self,
        reach: &KeyRange<'_, K>,
        wanted: &dyn Fn(&K) -> bool,
    ) -> Result<RowPage<K, V>>;
}

/// Which keys to read.
#[derive(Debug)]
pub struct KeyRange<'a, K> {
    /// Start after this key, or at the first key.
    pub after: Option<&'a K>,
    /// The scan direction.
    pub direction: Direction,
    /// The maximum number of keys.
    pub limit: usize,
    /// The maximum number of recent changes to examine.
    pub looks: usize,
    /// The approximate limit on the total size of the values.
    pub bytes: usize,
}

/// Rows in key order, and the key at which to resume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowPage<K, V> {
    /// The rows.
    pub rows: Vec<(K, V)>,
    /// The last key scanned; `None` if no keys remain.
    pub resume: Option<K>,
}

impl<K: Clone, V> RowPage<K, V> {
    /// Builds a page from rows that were read with a `limit`. Fewer rows than that means that there are no more.
    pub fn from_rows(mut rows: Vec<(K, V)>, limit: usize, wanted: &dyn Fn(&K) -> bool) -> Self {
        let last = rows.last().filter(|_| rows.len() == limit);
        let resume = last.map(|(key, _)| key.clone());
        rows.retain(|(key, _)| wanted(key));
        Self { rows, resume }
    }
}

impl<K: Ord + Clone, V> RowPage<K, V> {
    /// Adds the rows of another page of the same range. Call [`Self::finalize`] on the result.
    pub fn merge(&mut self, other: Self, direction: Direction) {
        self.rows.extend(other.rows);
        self.resume = direction.first(self.resume.take(), other.resume);
    }

    /// Drops the rows beyond the resume key, and sorts the rest.
    pub fn finalize(&mut self, direction: Direction) {
        if let Some(resume) = &self.resume {
            let is_within = |key: &K| !direction.is_after(key, resume);
            self.rows.retain(|(key, _)| is_within(key));
        }
        direction.sort(&mut self.rows, |(key, _)| key);
    }
}
