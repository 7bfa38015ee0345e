//! Values that are addressed by 4-byte ids, and ordered sets of such ids.
//!
//! Both grow and shrink in small pieces, so no operation copies or rehashes all values, and an index costs about five
//! bytes per value, since it doesn't repeat the sort key.

use std::collections::BTreeSet;
use std::ops::{Index, IndexMut};

/// The address of a value in an [`Arena`]. It is reused after the value is removed, and differs between servers.
pub type Id = u32;

const PAGE_SLOTS: usize = 256;
const CHUNK_IDS: usize = 256;

/// Values by id. Indexing requires the id of a value that has not been removed.
#[derive(Debug, Default)]
pub struct Arena<T> {
    pages: Vec<Page<T>>,
    /// The pages that are not full. The first one is filled first, so that the later ones can become empty.
    open_pages: BTreeSet<usize>,
}

#[derive(Debug, Default)]
struct Page<T> {
    slots: Vec<T>,
    /// The slots whose values were removed. They hold the default value.
    vacant: Vec<u8>,
}

fn page_and_slot(id: Id) -> (usize, usize) {
    (id as usize / PAGE_SLOTS, id as usize % PAGE_SLOTS)
}

impl<T: Default> Arena<T> {
    /// Adds a value.
    pub fn insert(&mut self, value: T) -> Id {
        let number = self.open_pages.first().copied();
        let number = number.unwrap_or(self.pages.len());
        if number == self.pages.len() {
            self.pages.push(Page::default());
            self.open_pages.insert(number);
        }
        let page = &mut self.pages[number];
        let slot = page.vacant.pop().map_or(page.slots.len(), usize::from);
        match page.slots.get_mut(slot) {
            Some(vacant) => *vacant = value,
            None => page.slots.push(value),
        }
        if page.vacant.is_empty() && page.slots.len() == PAGE_SLOTS {
            self.open_pages.remove(&number);
        }
        (number * PAGE_SLOTS + slot) as Id
    }

    /// Removes a value, and frees its page if it was the last one there.
    pub fn remove(&mut self, id: Id) -> T {
        let (number, slot) = page_and_slot(id);
        let page = &mut self.pages[number];
        let value = std::mem::take(&mut page.slots[slot]);
        page.vacant.push(slot as u8);
        if page.vacant.len() == page.slots.len() {
            *page = Page::default();
        }
        self.open_pages.insert(number);
        value
    }

    /// The value of an id. For a removed one, returns none, the default value, or a value that was added later.
    pub fn get(&self, id: Id) -> Option<&T> {
        let (number, slot) = page_and_slot(id);
        self.pages.get(number)?.slots.get(slot)
    }
}

impl<T> Index<Id> for Arena<T> {
    type Output = T;

    fn index(&self, id: Id) -> &T {
        let (number, slot) = page_and_slot(id);
        &self.pages[number].slots[slot]
    }
}

impl<T> IndexMut<Id> for Arena<T> {
    fn index_mut(&mut self, id: Id) -> &mut T {
        let (number, slot) = page_and_slot(id);
        &mut self.pages[number].slots[slot]
    }
}

/// Ids in the order of a sort key that the caller derives from their values. That key must be unique, and must not
/// change while its id is in the set.
#[derive(Debug, Default)]
pub struct SortedIds {
    /// No chunk is empty.
    chunks: Vec<Vec<Id>>,
}

/// A position in [`SortedIds`], which is valid until the set changes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Position {
    chunk: usize,
    at: usize,
}

impl SortedIds {
    /// The position of the first id for which `is_before` is false.
    pub fn seek(&self, is_before: impl Fn(Id) -> bool) -> Position {
        let Some((_, earlier)) = self.chunks.split_last() else {
            return Position::default();
        };
        let chunk = earlier.partition_point(|ids| ids.last().is_some_and(|id| is_before(*id)));
        let at = self.chunks[chunk].partition_point(|id| is_before(*id));
        Position { chunk, at }
    }

    /// The position that an id has or would have.
    pub fn position<K: Ord>(&self, id: Id, sort_key: impl Fn(Id) -> K) -> Position {
        let own = sort_key(id);
        match self.first() == Some(id) {
            // Claims remove the first id.
            true => Position::default(),
            false => self.seek(|other| sort_key(other) < own),
        }
    }

    /// The first id.
    pub fn first(&self) -> Option<Id> {
        self.chunks.first()?.first().copied()
    }

    /// All ids.
    pub fn iter(&self) -> impl Iterator<Item = Id> + use<'_> {
        self.iter_from(Position::default())
    }

    /// The ids starting at a position.
    pub fn iter_from(&self, from: Position) -> impl Iterator<Item = Id> + use<'_> {
        let mut chunks = self.chunks[from.chunk..].iter();
        let first = chunks.next().map_or(&[][..], |ids| &ids[from.at..]);
        first.iter().chain(chunks.flatten()).copied()
    }

    /// Inserts an id at its position.
    pub fn insert(&mut self, Position { chunk, at }: Position, id: Id) {
        let Some(ids) = self.chunks.get_mut(chunk) else {
            self.chunks = vec![vec![id]];
            return;
        };
        ids.insert(at, id);
        if ids.len() >= CHUNK_IDS {
            let upper = ids.split_off(CHUNK_IDS / 2);
            // Copied, because mimalloc doesn't shrink an allocation of which half stays in use.
            *ids = ids.to_vec();
            self.chunks.insert(chunk + 1, upper);
        }
    }

    /// Removes an id from its position.
    pub fn remove(&mut self, Position { chunk, at }: Position, id: Id) {
        let removed = self.chunks[chunk].remove(at);
        debug_assert_eq!(removed, id, "a sort key has changed");
        if self.chunks[chunk].is_empty() {
            self.chunks.remove(chunk);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(corndogs_fuzzing::case_count(20, 256)))]

        #[test]
        fn sorted_ids_follow_their_values(toggled in prop::collection::vec(0..2000u32, 0..4000)) {
            let (mut arena, mut sorted) = (Arena::<u32>::default(), SortedIds::default());
            let mut model = BTreeMap::new();
            for value in toggled {
                if let Some(id) = model.remove(&value) {
                    sorted.remove(sorted.position(id, |id| arena[id]), id);
                    prop_assert_eq!(arena.remove(id), value);
                } else {
                    let id = arena.insert(value);
                    sorted.insert(sorted.position(id, |id| arena[id]), id);
                    model.insert(value, id);
                }
                let found = sorted.iter_from(sorted.seek(|id| arena[id] < value)).next();
                prop_assert_eq!(found, model.range(value..).next().map(|(_, id)| *id));
            }
            prop_assert!(sorted.iter().eq(model.values().copied()));
            for (value, id) in model {
                sorted.remove(sorted.position(id, |id| arena[id]), id);
                prop_assert_eq!(arena.remove(id), value);
            }
            prop_assert!(sorted.chunks.is_empty());
            prop_assert!(arena.pages.iter().all(|page| page.slots.capacity() == 0));
        }
    }
}
