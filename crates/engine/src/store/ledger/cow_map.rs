//! A copy-on-write map keyed by name. Copies are cheap, and share every chunk that neither has modified.
//!
//! This lets metrics scrapes, the dashboard and count requests read all queues from a copy on another thread, without
//! blocking commands. The first command to modify a shared chunk pays for copying it.

use std::cmp::Ordering;
use std::collections::HashSet;
use std::sync::Arc;

use crate::store::rows::Name;

/// The maximum number of rows per chunk. Copying the map increments one reference count per chunk; the first change to
/// a shared chunk copies it.
const CHUNK_ROWS: usize = 128;
/// A chunk's capacity grows by this fraction of its rows. Doubling would leave a third of a large map unused.
const GROWTH_DIVISOR: usize = 8;

/// Rows in the order of their names.
#[derive(Clone, Debug)]
pub struct CowMap<V> {
    /// No chunk is empty.
    pieces: Vec<Arc<Vec<(Name, V)>>>,
    len: usize,
}

impl<V> Default for CowMap<V> {
    fn default() -> Self {
        Self {
            pieces: Vec::new(),
            len: 0,
        }
    }
}

impl<V: PartialEq> PartialEq for CowMap<V> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<V: Eq> Eq for CowMap<V> {}

impl<V> CowMap<V> {
    /// Whether there are no rows.
    pub fn is_empty(&self) -> bool {
        self.pieces.is_empty()
    }

    /// How many rows there are.
    pub fn len(&self) -> usize {
        self.len
    }

    /// The row of a name, with the map's own copy of the name.
    pub fn get(&self, name: &str) -> Option<(&Name, &V)> {
        let (piece, at) = self.find(name);
        let (name, value) = self.pieces.get(piece)?.get(at.ok()?)?;
        Some((name, value))
    }

    /// All rows.
    pub fn iter(&self) -> impl Iterator<Item = (&Name, &V)> {
        let rows = self.pieces.iter().flat_map(|piece| piece.iter());
        rows.map(|(name, value)| (name, value))
    }

    /// The rows starting at a name.
    pub fn iter_from(&self, name: &str) -> impl Iterator<Item = (&Name, &V)> {
        let (piece, at) = self.find(name);
        let pieces = self.pieces.iter().skip(piece);
        let rows = pieces.flat_map(|piece| piece.iter());
        let rows = rows.skip(at.unwrap_or_else(|at| at));
        rows.map(|(name, value)| (name, value))
    }

    /// The rows that differ from an earlier copy, with both values; `none` stands for a missing row. Compares only the
    /// chunks that the two don't share.
    pub fn differences<'a>(
        &'a self,
        before: &'a Self,
        none: &'a V,
    ) -> impl Iterator<Item = (&'a Name, &'a V, &'a V)>
    where
        V: PartialEq,
    {
        let mut rows = (
            self.unshared(before).peekable(),
            before.unshared(self).peekable(),
        );
        let merged = std::iter::from_fn(move || {
            let order = match (rows.0.peek(), rows.1.peek()) {
                (Some((now, _)), Some((before, _))) => now.cmp(before),
                (Some(_), None) => Ordering::Less,
                (None, _) => Ordering::Greater,
            };
            let now = rows.0.next_if(|_| order.is_le());
            let before = rows.1.next_if(|_| order.is_ge());
            let value = |row: Option<&'a (Name, V)>| row.map_or(none, |(_, value)| value);
            Some((&now.or(before)?.0, value(now), value(before)))
        });
        merged.filter(|(_, now, before)| now != before)
    }

    /// The rows in the chunks that are not shared with another copy.
    fn unshared<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a (Name, V)> {
        let shared: HashSet<_> = other.pieces.iter().map(Arc::as_ptr).collect();
        let pieces = self.pieces.iter();
        let pieces = pieces.filter(move |piece| !shared.contains(&Arc::as_ptr(piece)));
        pieces.flat_map(|piece| piece.iter())
    }

    /// The chunk that contains or would contain a name, and the position within it.
    fn find(&self, name: &str) -> (usize, Result<usize, usize>) {
        let begins_before = |piece: &Arc<Vec<(Name, V)>>| {
            let first = piece.first();
            first.is_some_and(|(first, _)| **first <= *name)
        };
        // Names that sort before the first chunk belong in it.
        let later = self.pieces.get(1..).unwrap_or_default();
        let piece = match later {
            // A start and a new limit add all keys in ascending order, the latter under the state's lock.
            [_, .., last] if begins_before(last) => later.len(),
            _ => later.partition_point(begins_before),
        };
        let rows = self.pieces.get(piece);
        let rows = rows.map(|rows| rows.as_slice()).unwrap_or_default();
        (
            piece,
            rows.binary_search_by(|(known, _)| (**known).cmp(name)),
        )
    }
}

impl<V: Clone> CowMap<V> {
    /// The mutable value for a name.
    pub fn get_mut(&mut self, name: &str) -> Option<&mut V> {
        let (piece, at) = self.find(name);
        let rows = Arc::make_mut(self.pieces.get_mut(piece)?);
        rows.get_mut(at.ok()?).map(|(_, value)| value)
    }

    /// The mutable value for a name. A missing row is added with the default value.
    pub fn get_or_default(&mut self, name: &Name) -> &mut V
    where
        V: Default,
    {
        let (piece, at) = match self.find(name) {
            (piece, Ok(at)) => (piece, at),
            (piece, Err(at)) => {
                let (piece, at) = self.split_if_full(piece, at);
                let rows = Arc::make_mut(&mut self.pieces[piece]);
                if rows.len() == rows.capacity() {
                    rows.reserve_exact(rows.len() / GROWTH_DIVISOR + 1);
                }
                rows.insert(at, (name.clone(), V::default()));
                self.len += 1;
                (piece, at)
            }
        };
        &mut Arc::make_mut(&mut self.pieces[piece])[at].1
    }

    /// Removes a row if it exists.
    pub fn remove(&mut self, name: &str) {
        let (piece, Ok(at)) = self.find(name) else {
            return;
        };
        let rows = Arc::make_mut(&mut self.pieces[piece]);
        rows.remove(at);
        self.len -= 1;
        if rows.is_empty() {
            self.pieces.remove(piece);
        } else if rows.len() < rows.capacity() / 4 {
            rows.shrink_to(2 * rows.len());
        }
    }

    /// Splits a chunk if it is full, so that a row can be inserted at a position. Returns the chunk and position for
    /// the row.
    fn split_if_full(&mut self, piece: usize, at: usize) -> (usize, usize) {
        let Some(rows) = self.pieces.get_mut(piece) else {
            self.pieces = vec![Arc::default()];
            return (piece, at);
        };
        if rows.len() < CHUNK_ROWS {
            return (piece, at);
        }
        let half = CHUNK_ROWS / 2;
        let lower = Arc::make_mut(rows);
        let upper = lower.split_off(half);
        // Copied, because mimalloc doesn't shrink an allocation of which half stays in use.
        *lower = lower.to_vec();
        self.pieces.insert(piece + 1, Arc::new(upper));
        match at.checked_sub(half) {
            Some(at) => (piece + 1, at),
            None => (piece, at),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    fn map(names: impl Iterator<Item = u32>) -> CowMap<u32> {
        let mut map = CowMap::default();
        for name in names {
            *map.get_or_default(&format!("{name:07}").into()) = name;
        }
        map
    }

    #[test]
    fn a_copy_shares_all_that_is_not_changed() {
        let mut map = map(0..100_000);
        let copy = map.clone();
        for name in ["0000000", "0050000", "0050001", "0099999"] {
            *map.get_mut(name).unwrap() += 1;
        }
        map.remove("0070000");
        let pieces = map.pieces.iter().zip(&copy.pieces);
        let copied = pieces.filter(|(one, other)| !Arc::ptr_eq(one, other));
        assert!((1..=5).contains(&copied.count()));
        assert!(map.pieces.len() < 2000, "a copy counts each piece");
        assert_eq!(copy.get("0050000").unwrap().1, &50_000);
        assert_eq!(map.get("0050000").unwrap().1, &50_001);
        assert_eq!((copy.len(), map.len()), (100_000, 99_999));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(corndogs_fuzzing::case_count(50, 256)))]

        #[test]
        fn it_is_a_map(acts in prop::collection::vec((0..3u8, 0..700u32), 0..3000)) {
            let mut map = CowMap::<u32>::default();
            let mut model = BTreeMap::<Name, u32>::new();
            let mut copies = Vec::new();
            for (at, (act, name)) in acts.iter().enumerate() {
                let name: Name = format!("{name}").into();
                if *act == 0 {
                    map.remove(&name);
                    model.remove(&name);
                } else {
                    *map.get_or_default(&name) += 1;
                    *model.entry(name.clone()).or_default() += 1;
                }
                prop_assert_eq!(map.get(&name), model.get_key_value(&name));
                if at % 1000 == 0 {
                    copies.push((map.clone(), model.clone()));
                }
            }
            copies.push((map, model));
            for pair in copies.windows(2) {
                let found = pair[1].0.differences(&pair[0].0, &0);
                let found: Vec<_> = found.map(|(name, now, before)| (name.clone(), *now, *before)).collect();
                let names: std::collections::BTreeSet<_> = pair.iter().flat_map(|copy| copy.1.keys()).collect();
                let value = |at: usize, name: &Name| pair[at].1.get(name).copied().unwrap_or(0);
                let wanted = names.into_iter().map(|name| (name.clone(), value(1, name), value(0, name)));
                let wanted: Vec<_> = wanted.filter(|(_, now, before)| now != before).collect();
                prop_assert_eq!(found, wanted);
            }
            for (map, model) in &copies {
                prop_assert!(map.iter().eq(model));
                prop_assert!(map.iter_from("35").eq(model.range(Name::from("35")..)));
                prop_assert!(map.pieces.iter().all(|piece| !piece.is_empty()));
                prop_assert_eq!((map.len(), map.is_empty()), (model.len(), model.is_empty()));
            }
        }
    }
}
