//! Bundles many rows under one sled key, since sled's cost per key does not depend on the value.
//!
//! A row is in the last bundle whose key is not greater than the row's. When a bundle is split, its last part is
//! therefore written first, and the remainder of the old bundle last, so that readers find every row at any moment and
//! after any crash. Rows that a bundle holds beyond the next bundle's key are leftovers of an unfinished split, and are
//! ignored.

use std::collections::BTreeMap;
use std::io;
use std::ops::{Bound, RangeBounds};

use sled::IVec;

use super::raw_rows::{ByteBound, ByteRow};
use crate::store::row_block::{RowRef, append, parse_rows};

/// A bundle that reaches this size is split. A row may be larger.
const SPLIT_BYTES: usize = 4096;

/// A sled page holds up to this many keys, so reserving fewer saves nothing.
const MIN_RESERVED_KEYS: usize = 16;

/// A bundle's key and its rows.
type Bundle<'a> = (&'a [u8], Vec<u8>);

/// A table whose rows are in bundles.
pub struct Bundles<'a>(pub &'a sled::Tree);

impl<'a> Bundles<'a> {
    /// The first bundle whose key is greater than this one.
    pub fn bundle_after(&self, key: &[u8]) -> sled::Result<Option<ByteRow>> {
        let after = (Bound::Excluded(key), Bound::Unbounded);
        self.0.range::<&[u8], _>(after).next().transpose()
    }

    /// The last bundle whose key is not greater than this one.
    pub fn find_bundle(&self, key: &[u8]) -> sled::Result<Option<ByteRow>> {
        self.0.range::<&[u8], _>(..=key).next_back().transpose()
    }

    /// The rows between two bounds, in order.
    pub fn range(
        &self,
        from: ByteBound<'a>,
        to: ByteBound<'a>,
    ) -> sled::Result<impl Iterator<Item = sled::Result<ByteRow>> + use<'a>> {
        let first = match from {
            Bound::Included(key) | Bound::Excluded(key) => self.find_bundle(key)?,
            Bound::Unbounded => None,
        };
        let first = first.as_ref().map_or(&[][..], |(key, _)| key);
        let mut bundles = self.0.range(first..).peekable();
        let rows = std::iter::from_fn(move || {
            // The next bundle is read after this one, so rows that move between them are seen in one of the two.
            let bundle = bundles.next()?;
            let next = bundles.peek().and_then(|next| next.as_ref().ok());
            Some(rows_before(bundle, next.map(|(key, _)| &key[..])))
        });
        let key = |row: &sled::Result<ByteRow>| row.as_ref().ok().map(|(key, _)| key.clone());
        let is_before =
            move |row: &_| key(row).is_some_and(|key| !is_between(&key, from, Bound::Unbounded));
        let is_within =
            move |row: &_| key(row).is_none_or(|key| is_between(&key, Bound::Unbounded, to));
        Ok(rows.flatten().skip_while(is_before).take_while(is_within))
    }

    /// The rows before a key, or all rows, in descending order.
    pub fn iter_rev(
        &self,
        before: Option<&[u8]>,
    ) -> impl Iterator<Item = sled::Result<ByteRow>> + use<'a> {
        let tree = self.0;
        let mut end = before.map(IVec::from);
        let rows = std::iter::from_fn(move || {
            let bundle = bundle_before(tree, end.as_deref()).transpose()?;
            let rows = rows_before(bundle.clone(), end.as_deref());
            // An error ends the iteration.
            end = Some(bundle.map_or_else(|_| IVec::default(), |(key, _)| key));
            Some(rows.into_iter().rev())
        });
        rows.flatten()
    }

    /// The last key.
    pub fn last_key(&self) -> sled::Result<Option<IVec>> {
        let last = self.iter_rev(None).next().transpose()?;
        Ok(last.map(|(key, _)| key))
    }

    /// Applies changes. If they are in the order of their keys, each bundle is written once.
    pub fn apply(&self, changes: &[RowRef<'_>]) -> sled::Result<()> {
        let mut changes = changes.iter().peekable();
        while let Some((first, _)) = changes.peek() {
            let old = self.find_bundle(first)?;
            let next = self.bundle_after(first)?;
            let start = old.as_ref().map_or(*first, |(key, _)| key);
            let end = next.as_ref().map(|(key, _)| &key[..]);
            let is_here = |key: &[u8]| start <= key && end.is_none_or(|end| key < end);
            let mut rows = BTreeMap::new();
            if let Some((_, bundle)) = &old {
                let before = parse(bundle)?.into_iter();
                rows.extend(before.filter(|(key, _)| is_here(key)));
            }
            let last_before = rows.last_key_value().map(|(key, _)| *key);
            while let Some((key, value)) = changes.next_if(|(key, _)| is_here(key)) {
                match value {
                    Some(_) => rows.insert(*key, *value),
                    None => rows.remove(key),
                };
            }
            let bundles = split(&rows, end.is_none());
            self.reserve(&bundles, last_before)?;
            self.replace(old.as_ref(), bundles)?;
        }
        Ok(())
    }

    /// Inserts the keys of many new bundles into sled before their rows. sled rewrites a page whenever it splits one,
    /// and then relocates the data left between the obsolete pages, so full bundles would be written six times. The
    /// empty bundles hide no rows, since they come after `last_before`.
    fn reserve(&self, bundles: &[Bundle<'_>], last_before: Option<&[u8]>) -> sled::Result<()> {
        let new = bundles.iter().skip(1).map(|(key, _)| *key);
        let mut new = new.filter(|key| Some(*key) > last_before);
        if new.clone().count() < MIN_RESERVED_KEYS {
            return Ok(());
        }
        new.try_for_each(|key| self.0.insert(key, &[]).map(drop))
    }

    /// Replaces one bundle with new ones.
    fn replace<'b>(
        &self,
        old: Option<&'b ByteRow>,
        mut bundles: Vec<Bundle<'b>>,
    ) -> sled::Result<()> {
        if let Some((old_key, old_bundle)) = old {
            match bundles.first_mut() {
                // The first bundle keeps its key, since a new key would cost a removal.
                Some((key, _)) => *key = old_key,
                None => drop(self.0.remove(old_key)?),
            }
            if bundles
                .first()
                .is_some_and(|(_, new)| new[..] == old_bundle[..])
            {
                bundles.remove(0);
            }
        }
        for (key, bundle) in bundles.into_iter().rev() {
            self.0.insert(key, bundle)?;
        }
        Ok(())
    }
}

/// The last bundle that begins before a key, or the last of all.
fn bundle_before(tree: &sled::Tree, end: Option<&[u8]>) -> sled::Result<Option<ByteRow>> {
    let end = end.map_or(Bound::Unbounded, Bound::Excluded);
    loop {
        let range = (Bound::Unbounded, end);
        let last = tree.range::<&[u8], _>(range).next_back().transpose()?;
        let Some((key, _)) = &last else {
            return Ok(None);
        };
        // The bundle may have been split since the lookup, in which case its last rows are in a newer one.
        let newer = (Bound::Excluded(&key[..]), end);
        if tree.range::<&[u8], _>(newer).next().transpose()?.is_none() {
            return Ok(last);
        }
    }
}

fn is_between(key: &[u8], from: ByteBound<'_>, to: ByteBound<'_>) -> bool {
    RangeBounds::<[u8]>::contains(&(from, to), key)
}

/// Divides rows into bundles: evenly, except at the end of the table, where time-ordered keys are added.
fn split<'a>(rows: &BTreeMap<&'a [u8], Option<&'a [u8]>>, is_last: bool) -> Vec<Bundle<'a>> {
    let bytes = |value: &Option<&[u8]>| value.map_or(0, <[u8]>::len);
    let total: usize = rows
        .iter()
        .map(|(key, value)| key.len() + bytes(value))
        .sum();
    let full = match is_last {
        true => SPLIT_BYTES,
        false => total / total.div_ceil(SPLIT_BYTES).max(1),
    };
    let mut bundles: Vec<Bundle<'_>> = Vec::new();
    for (key, value) in rows {
        let has_room = |bundle: &Vec<u8>| bundle.len() < full && bytes(value) < SPLIT_BYTES;
        match bundles.last_mut().filter(|(_, bundle)| has_room(bundle)) {
            Some((_, bundle)) => append(bundle, key, *value),
            None => {
                let mut bundle = Vec::with_capacity(bytes(value).max(full) + SPLIT_BYTES / 4);
                append(&mut bundle, key, *value);
                bundles.push((key, bundle));
            }
        }
    }
    bundles
}

/// The value of a row, which must belong to this bundle if it exists.
pub fn find_row(bundle: &[u8], key: &[u8]) -> sled::Result<Option<IVec>> {
    let rows = parse(bundle)?;
    let found = rows.binary_search_by_key(&key, |(key, _)| key).ok();
    Ok(found.and_then(|at| rows.get(at)?.1).map(IVec::from))
}

fn parse(bundle: &[u8]) -> sled::Result<Vec<RowRef<'_>>> {
    let malformed = || io::Error::new(io::ErrorKind::InvalidData, "malformed rows");
    parse_rows(bundle).ok_or_else(|| malformed().into())
}

/// The rows of a bundle whose keys are before the next bundle's.
pub fn valid_rows<'a>(bundle: &'a [u8], end: Option<&[u8]>) -> sled::Result<Vec<RowRef<'a>>> {
    let mut rows = parse(bundle)?;
    rows.retain(|(key, _)| end.is_none_or(|end| *key < end));
    Ok(rows)
}

/// Like `valid_rows`, but returns copies.
fn rows_before(bundle: sled::Result<ByteRow>, end: Option<&[u8]>) -> Vec<sled::Result<ByteRow>> {
    let rows = bundle.and_then(|(_, bundle)| {
        let rows = valid_rows(&bundle, end)?.into_iter();
        let row = |(key, value): RowRef<'_>| (key.into(), value.unwrap_or_default().into());
        Ok(rows.map(row).collect::<Vec<ByteRow>>())
    });
    match rows {
        Ok(rows) => rows.into_iter().map(Ok).collect(),
        Err(error) => vec![Err(error)],
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    type Model = BTreeMap<Vec<u8>, Vec<u8>>;

    fn assert_same(bundles: &Bundles<'_>, model: &Model, from: &[u8], to: &[u8]) {
        let rows = |from, to| {
            let rows = bundles.range(from, to).unwrap();
            rows.map(Result::unwrap)
                .map(|(key, value)| (key.to_vec(), value.to_vec()))
                .collect::<Vec<_>>()
        };
        let all: Vec<_> = model.clone().into_iter().collect();
        assert_eq!(rows(Bound::Unbounded, Bound::Unbounded), all);
        let (after, upto) = (Bound::Excluded(from), Bound::Included(to));
        let within = all.iter().filter(|(key, _)| is_between(key, after, upto));
        assert_eq!(rows(after, upto), within.cloned().collect::<Vec<_>>());
        let back = |before| {
            let rows = bundles.iter_rev(before).map(Result::unwrap);
            rows.map(|(key, value)| (key.to_vec(), value.to_vec()))
                .collect::<Vec<_>>()
        };
        assert!(back(None).iter().eq(all.iter().rev()));
        let before = all.iter().filter(|(key, _)| **key < *from);
        assert!(back(Some(from)).iter().eq(before.rev()));
        let last = bundles.last_key().unwrap();
        assert_eq!(last.as_deref(), model.keys().next_back().map(Vec::as_slice));
        for key in [from, to] {
            let bundle = bundles.find_bundle(key).unwrap();
            let value = bundle.and_then(|(_, bundle)| find_row(&bundle, key).unwrap());
            assert_eq!(value.as_deref(), model.get(key).map(Vec::as_slice));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(60))]
        #[test]
        fn bundles_hold_the_same_rows_as_a_map(
            pieces in prop::collection::vec(
                prop::collection::btree_map(0u16..400, prop::option::of(0usize..6000), 1..60), 1..20
            ),
            bounds in (0u16..400, 0u16..400),
        ) {
            let db = sled::Config::new().temporary(true).open().unwrap();
            let bundles = Bundles(&db);
            let mut model = Model::new();
            for (round, piece) in pieces.into_iter().enumerate() {
                let changes = piece.into_iter().map(|(key, length)| {
                    let value = length.map(|length| vec![round as u8; length / (1 + length % 50)]);
                    (key.to_be_bytes().to_vec(), value)
                });
                let changes: Vec<_> = changes.collect();
                let refs = changes.iter().map(|(key, value)| (&key[..], value.as_deref()));
                bundles.apply(&refs.collect::<Vec<_>>()).unwrap();
                for (key, value) in changes {
                    match value {
                        Some(value) => model.insert(key, value),
                        None => model.remove(&key),
                    };
                }
                let [from, to] = [bounds.0, bounds.1].map(u16::to_be_bytes);
                assert_same(&bundles, &model, &from, &to);
            }
        }
    }

    /// If a process dies between the writes of a split, all rows are still present, and reapplying the changes
    /// completes the split.
    #[test]
    fn a_split_can_be_interrupted() {
        let db = sled::Config::new().temporary(true).open().unwrap();
        let bundles = Bundles(&db);
        let key = |number: u8| [number, 0];
        let value = [7; 500];
        let rows = |numbers: std::ops::Range<u8>| numbers.map(key).collect::<Vec<_>>();
        let write = |keys: &[[u8; 2]]| {
            let changes = keys.iter().map(|key| (&key[..], Some(&value[..])));
            bundles.apply(&changes.collect::<Vec<_>>()).unwrap();
        };
        write(&rows(0..8));
        let (old_key, old) = db.first().unwrap().unwrap();
        write(&rows(8..40));
        assert!(db.len() > 3);
        // The first bundle is written last.
        db.insert(&old_key, old).unwrap();
        write(&rows(0..40));
        let model = rows(0..40)
            .into_iter()
            .map(|key| (key.to_vec(), value.to_vec()));
        assert_same(&bundles, &model.collect(), &key(3), &key(30));
    }

    fn rows(numbers: impl Iterator<Item = u32>) -> Model {
        let row = |number: u32| (number.to_be_bytes().to_vec(), vec![7; 300]);
        numbers.map(row).collect()
    }

    fn changes(rows: &Model) -> Vec<RowRef<'_>> {
        let rows = rows.iter();
        rows.map(|(key, row)| (&key[..], Some(&row[..]))).collect()
    }

    /// New rows are inserted between and after the old ones. A crash or a read occurs just after their keys are
    /// reserved.
    #[test]
    fn reserved_keys_hide_no_row() {
        let db = sled::Config::new().temporary(true).open().unwrap();
        let bundles = Bundles(&db);
        let (old, new) = (rows((0..10).map(|at| at * 30)), rows(1..800));
        bundles.apply(&changes(&old)).unwrap();
        let all = rows(0..800);
        let parts = split(&changes(&all).into_iter().collect(), true);
        let last_before = old.keys().next_back().map(Vec::as_slice);
        bundles.reserve(&parts, last_before).unwrap();
        assert!(db.len() > MIN_RESERVED_KEYS);
        assert_same(&bundles, &old, &[0, 0, 0, 30], &[0, 0, 2, 0]);
        bundles.apply(&changes(&new)).unwrap();
        assert_same(&bundles, &all, &[0, 0, 0, 30], &[0, 0, 2, 0]);
        assert!(db.iter().values().all(|bundle| !bundle.unwrap().is_empty()));
    }

    #[test]
    fn rows_at_the_end_are_written_less_than_twice() {
        let db = sled::Config::new().temporary(true).open().unwrap();
        let all = rows(0..20_000);
        for piece in changes(&all).chunks(800) {
            Bundles(&db).apply(piece).unwrap();
        }
        // Before a flush, sled's file only grows.
        db.flush().unwrap();
        let written = db.size_on_disk().unwrap();
        assert!(written < 2 * 312 * all.len() as u64, "{written}");
    }
}
