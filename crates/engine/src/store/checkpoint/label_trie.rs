//! The index of labels: a trie whose nodes buffer changes.
//!
//! Unique keys arrive in random order, so a large index of sorted chunks would rewrite a chunk for each task. Here,
//! changes collect in a node until it is full, and then move to its 16 children together. An addition and a removal
//! cancel out when they meet. A lookup reads one path, on which the highest change of an entry is the newest.
//!
//! Children are written before their parents, so a concurrent reader misses no change.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use xxhash_rust::xxh3::xxh3_64;

use super::database::Checkpoint;
use super::raw_rows::Sink;
use crate::store::error::{Result, StoreError};
use crate::store::rows::key::RowKey;
use crate::store::rows::{Direction, LabelEntry, Table};

const MAX_BUFFERED: usize = 256;
/// Removals move down once they are this fraction of the entries below, so that deleted entries free their space.
const REMOVALS_DIVISOR: i64 = 4;
const MAX_DEPTH: u8 = 64;

/// An entry, with 1 to add it or -1 to remove it.
pub type Delta = (LabelEntry, i8);

fn entry_bytes(entry: LabelEntry) -> [[u8; 8]; 4] {
    entry.0.map(u64::to_be_bytes)
}

fn read_entry(bytes: &mut &[u8]) -> Option<LabelEntry> {
    let mut word = || u64::read(bytes);
    Some(LabelEntry([word()?, word()?, word()?, word()?]))
}

/// The first hexadecimal digits of a node's entries. The default is the root.
#[derive(Clone, Copy, Default)]
struct Path {
    depth: u8,
    first: LabelEntry,
}

impl Path {
    /// The word and the shift of the digit that selects a child.
    fn next_digit(self) -> (usize, u8) {
        (usize::from(self.depth / 16), 60 - self.depth % 16 * 4)
    }

    fn child(mut self, digit: u64) -> Self {
        let (word, shift) = self.next_digit();
        self.first.0[word] |= digit << shift;
        self.depth += 1;
        self
    }

    fn last(self) -> LabelEntry {
        LabelEntry(std::array::from_fn(|word| {
            let fixed_bits = (u32::from(self.depth) * 4).saturating_sub(word as u32 * 64);
            self.first.0[word] | u64::MAX.checked_shr(fixed_bits).unwrap_or(0)
        }))
    }

    /// The depth comes first, so that siblings share a page of sled.
    fn key(self) -> Vec<u8> {
        [&[self.depth], entry_bytes(self.first).as_flattened()].concat()
    }
}

#[derive(Default)]
struct Node {
    /// A bit for each child that exists.
    children: u32,
    /// The sum of the deltas of all descendants.
    entries_below: i64,
    buffer: Vec<Delta>,
}

impl Node {
    fn read(disk: &Checkpoint, path: Path) -> Result<Self> {
        match disk.get_bytes(Table::Labels, &path.key())? {
            Some(value) => disk.track_corruption(Self::decode(path, &value).ok_or_else(malformed)),
            None => Ok(Self::default()),
        }
    }

    fn decode(path: Path, mut value: &[u8]) -> Option<Self> {
        let (children, entries_below) = RowKey::read(&mut value)?;
        let mut buffer = Vec::with_capacity(value.len() / size_of::<LabelEntry>());
        while !value.is_empty() {
            buffer.push((read_entry(&mut value)?, u8::read(&mut value)?.cast_signed()));
        }
        let is_valid = path.depth < MAX_DEPTH || (children == 0 && buffer.len() == 1);
        is_valid.then_some(Self {
            children,
            entries_below,
            buffer,
        })
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = (self.children, self.entries_below).to_bytes();
        bytes.reserve(size_of_val(&self.buffer[..]));
        for (entry, delta) in &self.buffer {
            bytes.extend_from_slice(entry_bytes(*entry).as_flattened());
            bytes.push(delta.cast_unsigned());
        }
        bytes
    }

    fn child_paths(&self, path: Path) -> impl Iterator<Item = Path> {
        let digits = (0..16).filter(|digit| self.children & (1 << digit) != 0);
        digits.map(move |digit| path.child(digit))
    }
}

fn malformed() -> StoreError {
    StoreError::corrupt(Table::Labels.name(), "malformed node")
}

/// Whether the checkpoint has no entries.
pub fn is_empty(disk: &Checkpoint) -> Result<bool> {
    Ok(disk
        .get_bytes(Table::Labels, &Path::default().key())?
        .is_none())
}

/// The sum of two sorted lists.
pub fn merge<'a>(mut old: &[Delta], mut new: &'a [Delta]) -> Cow<'a, [Delta]> {
    if old.is_empty() {
        return new.into();
    }
    let mut sum = Vec::with_capacity(old.len() + new.len());
    while let ([a, old_rest @ ..], [b, new_rest @ ..]) = (old, new) {
        let next;
        (next, old, new) = match a.0.cmp(&b.0) {
            Ordering::Less => (*a, old_rest, new),
            Ordering::Greater => (*b, old, new_rest),
            Ordering::Equal => ((a.0, a.1.saturating_add(b.1)), old_rest, new_rest),
        };
        if next.1 != 0 {
            sum.push(next);
        }
    }
    sum.extend_from_slice(old);
    sum.extend_from_slice(new);
    sum.into()
}

/// Passes the nodes that sorted changes affect to `sink`.
pub fn write(sink: &mut dyn Sink, disk: &Checkpoint, changes: &[Delta]) -> Result<()> {
    match changes {
        [] => Ok(()),
        _ => write_node(sink, disk, Path::default(), changes).map(drop),
    }
}

/// Returns whether the node still exists.
fn write_node(
    sink: &mut dyn Sink,
    disk: &Checkpoint,
    path: Path,
    changes: &[Delta],
) -> Result<bool> {
    let mut node = Node::read(disk, path)?;
    let changes = merge(&std::mem::take(&mut node.buffer), changes);
    let removals = changes.iter().filter(|(_, delta)| *delta < 0).count() as i64;
    let has_garbage = node.children != 0 && removals * REMOVALS_DIVISOR >= node.entries_below;
    if changes.len() > MAX_BUFFERED || has_garbage {
        node.entries_below += changes.len() as i64 - 2 * removals;
        let (word, shift) = path.next_digit();
        let digit_of = |(entry, _): &Delta| (entry.0[word] >> shift) & 15;
        for of_child in changes.chunk_by(|a, b| digit_of(a) == digit_of(b)) {
            let digit = digit_of(&of_child[0]);
            let exists = write_node(sink, disk, path.child(digit), of_child)?;
            node.children = (node.children & !(1 << digit)) | (u32::from(exists) << digit);
        }
    } else {
        node.buffer = changes.into_owned();
    }
    let exists = node.children != 0 || !node.buffer.is_empty();
    sink.push_batch(
        Table::Labels,
        &[(path.key(), exists.then(|| node.encode()))],
    )?;
    Ok(exists)
}

/// Collects the newest change of each of the first entries in a range.
pub struct Search {
    /// Narrows once there are enough entries.
    pub range: RangeInclusive<LabelEntry>,
    pub direction: Direction,
    pub limit: usize,
    pub found: BTreeMap<LabelEntry, i8>,
}

impl Search {
    /// Adds sorted changes that are older than all those added before.
    pub fn add(&mut self, mut changes: impl DoubleEndedIterator<Item = Delta>) {
        let is_forward = self.direction == Direction::Forward;
        for _ in 0..self.limit {
            let is_within = |(entry, _): &Delta| self.range.contains(entry);
            let next = if is_forward {
                changes.find(is_within)
            } else {
                changes.rfind(is_within)
            };
            let Some((entry, delta)) = next else { break };
            self.found.entry(entry).or_insert(delta);
        }
        while self.found.len() > self.limit {
            _ = if is_forward {
                self.found.pop_last()
            } else {
                self.found.pop_first()
            };
        }
        match self.end_of_page() {
            Some(end) if is_forward => self.range = *self.range.start()..=end,
            Some(end) => self.range = end..=*self.range.end(),
            None => {}
        }
    }

    /// The farthest entry, if the limit was reached.
    pub fn end_of_page(&self) -> Option<LabelEntry> {
        let farthest = match self.direction {
            Direction::Forward => self.found.last_key_value(),
            Direction::Backward => self.found.first_key_value(),
        };
        (self.found.len() == self.limit).then_some(*farthest?.0)
    }

    pub fn add_checkpoint(&mut self, disk: &Checkpoint) -> Result<()> {
        let _packed = disk.packed.read();
        let mut pending = vec![Path::default()];
        while let Some(path) = pending.pop() {
            if path.first <= *self.range.end() && path.last() >= *self.range.start() {
                let (node, siblings) = (Node::read(disk, path)?, pending.len());
                self.add(node.buffer.iter().copied());
                pending.extend(node.child_paths(path));
                if self.direction == Direction::Forward {
                    pending[siblings..].reverse();
                }
            }
        }
        Ok(())
    }
}

pub fn entry_checksum(entry: LabelEntry) -> u64 {
    xxh3_64(entry_bytes(entry).as_flattened())
}

/// The wrapping sum over all nodes equals that of [`entry_checksum`] over all entries, unless a node is lost or outdated.
pub fn node_checksum(key: &[u8], value: &[u8]) -> Result<u64> {
    let (&depth, mut rest) = key.split_first().ok_or_else(malformed)?;
    let first = read_entry(&mut rest).ok_or_else(malformed)?;
    let path = Path { depth, first };
    let node = Node::decode(path, value).ok_or_else(malformed)?;
    let own = if depth == 0 { 0 } else { xxh3_64(key) };
    let links = node
        .child_paths(path)
        .map(|child| xxh3_64(&child.key()).wrapping_neg());
    let signed = |&(entry, delta): &Delta| {
        entry_checksum(entry).wrapping_mul(i64::from(delta).cast_unsigned())
    };
    Ok(node
        .buffer
        .iter()
        .map(signed)
        .chain(links)
        .fold(own, u64::wrapping_add))
}
