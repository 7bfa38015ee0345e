//! Compares [`Layered`] with a plain map, while the base is written at arbitrary moments.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use proptest::prelude::*;

use crate::store::error::Result;
use crate::store::layers::layered::Layered;
use crate::store::layers::overlay::Overlay;
use crate::store::layers::{Base, KeyRange, RowPage};
use crate::store::rows::Direction;

/// A base in memory that counts its reads.
#[derive(Default)]
struct Maps {
    rows: BTreeMap<u32, u32>,
    reads: Cell<usize>,
}

impl Base<u32, u32> for Maps {
    fn get(&self, key: &u32) -> Result<Option<u32>> {
        Ok(self.rows.get(key).copied())
    }

    fn read(&self, from: Bound<&u32>, limit: usize) -> Result<Vec<(u32, u32)>> {
        self.reads.set(self.reads.get() + 1);
        let range = self.rows.range((from, Bound::Unbounded)).take(limit);
        Ok(range.map(|(key, value)| (*key, *value)).collect())
    }

    fn read_page(
        &self,
        reach: &KeyRange<'_, u32>,
        wanted: &dyn Fn(&u32) -> bool,
    ) -> Result<RowPage<u32, u32>> {
        let after = reach.after.map_or(Bound::Unbounded, Bound::Excluded);
        let rows = match reach.direction {
            Direction::Forward => self.read(after, reach.limit)?,
            Direction::Backward => {
                let range = self.rows.range((Bound::Unbounded, after)).rev();
                let range = range.take(reach.limit);
                range.map(|(key, value)| (*key, *value)).collect()
            }
        };
        Ok(RowPage::from_rows(rows, reach.limit, wanted))
    }
}

#[derive(Clone, Debug)]
enum Step {
    Put(u32, u32),
    Remove(u32),
    RemoveFirst,
    /// Ten consecutive keys starting at this one, so that the shadowed keys form a gap.
    PutTen(u32),
    RemoveTen(u32),
    Freeze,
    Merge(usize),
    Finish,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let keys = 0u32..60;
    let step = prop_oneof![
        6 => (keys.clone(), any::<u32>()).prop_map(|(key, value)| Step::Put(key, value)),
        1 => keys.clone().prop_map(Step::PutTen),
        1 => keys.clone().prop_map(Step::RemoveTen),
        4 => keys.prop_map(Step::Remove),
        4 => Just(Step::RemoveFirst),
        1 => Just(Step::Freeze),
        2 => (1usize..20).prop_map(Step::Merge),
        1 => Just(Step::Finish),
    ];
    prop::collection::vec(step, 1..300)
}

#[derive(Default)]
struct Pair {
    layered: Layered<u32, u32>,
    base: Maps,
    model: BTreeMap<u32, u32>,
    frozen: Option<(Arc<Overlay<u32, u32>>, usize)>,
}

impl Pair {
    fn put(&mut self, key: u32, value: u32) {
        match self.model.insert(key, value) {
            None => self.layered.insert(key, value),
            Some(_) => drop(self.layered.replace(key, value).is_some()),
        }
    }

    fn remove(&mut self, key: u32) {
        if self.model.remove(&key).is_some() {
            let _ = self.layered.remove(&key);
        }
    }

    fn freeze(&mut self) {
        if self.frozen.is_none() {
            self.frozen = Some((self.layered.freeze(), 0));
        }
    }

    fn merge(&mut self, keys: usize) {
        let Some((overlay, done)) = &mut self.frozen else {
            return;
        };
        for (key, value) in overlay.changes().skip(*done).take(keys) {
            match value {
                Some(value) => drop(self.base.rows.insert(*key, *value).is_some()),
                None => drop(self.base.rows.remove(key).is_some()),
            }
        }
        *done += keys;
    }

    fn finish(&mut self) {
        if self.frozen.is_some() {
            self.merge(usize::MAX / 2);
            self.layered.drop_frozen();
            self.frozen = None;
        }
    }

    fn first(&self) -> Option<(u32, u32)> {
        self.layered.first(&self.base).unwrap()
    }

    fn check(&self, near: u32) {
        let first = self
            .model
            .first_key_value()
            .map(|(key, value)| (*key, *value));
        assert_eq!(self.first(), first);
        // Also query repeatedly after a fixed key, as sweeps do.
        for after in [near, 40] {
            let next = self.model.range(after + 1..).next();
            let found = self.layered.next(Some(&after), &self.base).unwrap();
            assert_eq!(found, next.map(|(key, value)| (*key, *value)));
        }
        let found = self.layered.get(&near, &self.base).unwrap();
        assert_eq!(found, self.model.get(&near).copied());
        let copied = |(key, value): (&u32, &u32)| (*key, *value);
        let after = self.model.range((Bound::Excluded(near), Bound::Unbounded));
        assert!(
            self.scanned(near, Direction::Forward)
                .into_iter()
                .eq(after.map(copied))
        );
        let before = self.model.range(..near).rev();
        assert!(
            self.scanned(near, Direction::Backward)
                .into_iter()
                .eq(before.map(copied))
        );
    }

    /// Scans with any limit return each key beyond `near` once.
    fn scanned(&self, near: u32, direction: Direction) -> Vec<(u32, u32)> {
        let limit = 1 + near as usize % 9;
        let (mut found, mut after) = (Vec::new(), Some(near));
        while after.is_some() {
            let reach = KeyRange {
                after: after.as_ref(),
                direction,
                limit,
                looks: limit,
                bytes: 0,
            };
            let part = self.layered.scan(&reach, &self.base).unwrap();
            assert!(part.rows.len() <= 3 * limit);
            let goes_on = |resume| direction.is_after(resume, &after.unwrap());
            assert!(part.resume.as_ref().is_none_or(goes_on));
            found.extend(part.rows);
            after = part.resume;
        }
        found
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(corndogs_fuzzing::case_count(250, 2000)))]

    #[test]
    #[ignore = "slow"]
    fn answers_as_a_plain_map(steps in steps()) {
        let mut pair = Pair::default();
        for (number, step) in steps.into_iter().enumerate() {
            match step {
                Step::Put(key, value) => pair.put(key, value),
                Step::Remove(key) => pair.remove(key),
                Step::PutTen(first) => (first..first + 10).for_each(|key| pair.put(key, first)),
                Step::RemoveTen(first) => (first..first + 10).for_each(|key| pair.remove(key)),
                Step::RemoveFirst => {
                    if let Some((key, _)) = pair.first() {
                        pair.remove(key);
                    }
                }
                Step::Freeze => pair.freeze(),
                Step::Merge(keys) => pair.merge(keys),
                Step::Finish => pair.finish(),
            }
            pair.check((number as u32 * 7) % 61);
        }
        pair.finish();
        pair.freeze();
        pair.finish();
        prop_assert_eq!(&pair.base.rows, &pair.model);
        prop_assert!(pair.layered.is_clean());
    }
}

#[test]
fn what_came_and_went_leaves_no_trace() {
    let mut pair = Pair::default();
    for key in 0..100 {
        pair.put(key, 0);
        pair.put(key, 1);
        pair.remove(key);
    }
    assert!(pair.layered.active().is_empty());
}

#[test]
fn the_head_is_remembered() {
    let mut pair = Pair::default();
    for key in 0..20_000 {
        pair.put(key, key);
    }
    pair.freeze();
    pair.finish();
    for key in 0..10_000 {
        assert_eq!(pair.first(), Some((key, key)));
        pair.remove(key);
    }
    let reads = pair.base.reads.replace(0);
    assert!(reads <= 10_000 / 32 + 2, "{reads} reads for 10,000 claims");
    for key in 10_000..10_010 {
        assert_eq!(pair.first(), Some((key, key)));
        assert_eq!(
            pair.layered.next(Some(&key), &pair.base).unwrap(),
            Some((key + 1, key + 1))
        );
        pair.remove(key);
    }
    assert!(pair.base.reads.get() <= 1);
    // The removals are frozen and half written, and many more are made on top of new puts.
    for key in 20_000..30_000 {
        pair.put(key, key);
    }
    pair.freeze();
    pair.merge(5000);
    pair.base.reads.set(0);
    for key in 10_010..30_000 {
        assert_eq!(pair.first(), Some((key, key)));
        pair.remove(key);
    }
    assert_eq!(pair.first(), None);
    let reads = pair.base.reads.replace(0);
    assert!(reads <= 20_000 / 32 + 2, "{reads} reads for 20,000 claims");
    assert_eq!(pair.first(), None);
    assert_eq!(pair.base.reads.get(), 0);
}

/// This occurs for the archive of any queue but the first, and for backoffs while other tasks wait for a timestamp.
#[test]
fn a_head_in_the_middle_is_remembered() {
    let mut pair = Pair::default();
    for key in 0..100_000 {
        pair.put(key, key);
    }
    pair.freeze();
    pair.finish();
    for key in 1000..21_000 {
        let found = pair.layered.next(Some(&999), &pair.base).unwrap();
        assert_eq!(found, Some((key, key)));
        pair.remove(key);
        match key % 5000 {
            0 => pair.freeze(),
            2500 => pair.finish(),
            _ => {}
        }
    }
    let reads = pair.base.reads.get();
    assert!(reads <= 2 * 20_000, "{reads} reads for 20,000 keys");
}

/// A head in the middle is also cached among the changes that a checkpoint is writing.
#[test]
fn so_is_one_among_frozen_keys() {
    thread_local!(static COMPARED: Cell<usize> = const { Cell::new(0) });
    #[derive(Clone, Debug, PartialEq, Eq)]
    struct Key(u32);
    impl Ord for Key {
        fn cmp(&self, other: &Self) -> std::cmp::Ordering {
            COMPARED.set(COMPARED.get() + 1);
            self.0.cmp(&other.0)
        }
    }
    impl PartialOrd for Key {
        fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
            Some(self.cmp(other))
        }
    }
    struct Empty;
    impl Base<Key, ()> for Empty {
        fn get(&self, _: &Key) -> Result<Option<()>> {
            Ok(None)
        }

        fn read(&self, _: Bound<&Key>, _: usize) -> Result<Vec<(Key, ())>> {
            Ok(Vec::new())
        }

        fn read_page(
            &self,
            _: &KeyRange<'_, Key>,
            wanted: &dyn Fn(&Key) -> bool,
        ) -> Result<RowPage<Key, ()>> {
            Ok(RowPage::from_rows(Vec::new(), 1, wanted))
        }
    }
    let mut layered = Layered::default();
    (0..5000).for_each(|key| layered.insert(Key(key), ()));
    layered.freeze();
    for key in 10..5000 {
        let found = layered.next(Some(&Key(9)), &Empty).unwrap();
        assert_eq!(found, Some((Key(key), ())));
        layered.remove(&Key(key));
    }
    assert!(COMPARED.get() < 500 * 5000, "{}", COMPARED.get());
}

#[test]
fn a_key_that_is_written_into_a_gap_is_found() {
    let mut pair = Pair::default();
    (0..200).for_each(|key| pair.put(2 * key, 0));
    pair.freeze();
    pair.finish();
    (50..100).for_each(|key| pair.remove(2 * key));
    pair.check(99);
    pair.put(151, 1);
    pair.freeze();
    pair.check(99);
    pair.finish();
    pair.check(99);
}
