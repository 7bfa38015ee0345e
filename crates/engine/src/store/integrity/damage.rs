//! Finds the values that damaged segments have lost, and writes intact copies back.
//!
//! A failed read only marks its segment. A survey then scans the rows for everything that they need from it. Memory
//! therefore doesn't grow with the damage, and damage to a value that no row needs costs nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;

use crate::proto::durable::LostValue;
pub use crate::store::blobs::stub::BlobId;
use crate::store::blobs::stub::{RowOutline, Stub};
use crate::store::checkpoint::scan::{BATCH_BYTES, BATCH_ROWS};
use crate::store::error::{Result, StoreError};
use crate::store::handle::{ReloadFrom, Store, StoreInner};
use crate::store::rows::key::RowKey;
use crate::store::rows::{
    BlobRef, BlobSource, Direction, ExpiringKey, HashedBytes, Name, Record, Table,
};
use crate::store::snapshot;
use crate::store::view::View;

/// The copies for this many segments are in memory together.
const MAX_SURVEYED_SEGMENTS: usize = 8;
/// The share of unreadable values is estimated from at most this many.
const MAX_SAMPLES: usize = 256;
/// With fewer damaged values, their share says nothing about the volume.
const MIN_WIDESPREAD_VALUES: usize = 10;

/// Intact copies, by [`BlobRef::fingerprint`].
pub type Copies = BTreeMap<(usize, u128), Bytes>;

/// A value that a row needs, and that this node can't read.
#[derive(Debug)]
pub struct DamagedValue {
    /// How to find a copy.
    pub id: BlobId,
    /// What the state loses without one.
    pub lost: LostValue,
    /// Why it can't be read.
    pub error: StoreError,
}

/// The result of examining some of the marked segments.
#[derive(Debug, Default)]
pub struct Survey {
    /// The values that are not repaired yet.
    pub damaged: Vec<DamagedValue>,
    /// Where the next survey continues; `None` if this one reached the last marked segment.
    pub next: Option<u64>,
    /// The blobs that rows need from each segment.
    used: BTreeMap<u64, BTreeMap<u16, BlobRef>>,
    /// Blobs from all over the state.
    samples: Vec<BlobRef>,
}

impl Survey {
    /// The blobs that `copies` lacks.
    pub fn wanted(&self, copies: &Copies) -> Vec<BlobId> {
        let ids = self.damaged.iter().map(|value| &value.id);
        ids.filter(|id| !copies.contains_key(&id.blob.fingerprint()))
            .cloned()
            .collect()
    }

    /// Adds the values that a later survey could not repair.
    pub fn append(&mut self, later: Self) {
        self.damaged.extend(later.damaged);
        self.samples = later.samples;
    }
}

/// Visits the checkpoint's stubs with their tables, keys and encodings, for as long as `continues` returns true.
fn for_each_stub(
    store: &StoreInner,
    continues: &mut dyn FnMut() -> bool,
    mut visit: impl FnMut(Table, &[u8], &[u8], Stub) -> Result<()>,
) -> Result<()> {
    for &table in Table::ALL.iter().filter(|table| table.has_blobs()) {
        let Some(last) = store.state.lock().disk()?.last_key(table)? else {
            continue;
        };
        let (mut from, to) = (Bound::Unbounded, Bound::Included(&last[..]));
        while continues() && !store.signal.borrow().stop {
            let after = from.as_ref().map(Vec::as_slice);
            let state = store.state.lock();
            let (rows, _) = state
                .disk()?
                .read_page(table, after, to, BATCH_ROWS, BATCH_BYTES)?;
            drop(state);
            for (key, stored) in &rows {
                if let Some(stub) = Stub::parse(table, key, stored)? {
                    visit(table, key, stored, stub)?;
                }
            }
            match rows.last() {
                Some((last, _)) => from = Bound::Excluded(last.to_vec()),
                None => break,
            }
        }
    }
    Ok(())
}

/// Reads the blobs of all rows, which marks the damaged segments.
pub(super) fn read_blobs(store: &StoreInner, continues: &mut dyn FnMut() -> bool) -> Result<()> {
    if !store.blobs.has_segments() {
        return Ok(());
    }
    for_each_stub(store, continues, |_, _, _, stub| {
        stub.blobs().for_each(|blob| drop(store.blobs.read(&blob)));
        Ok(())
    })
}

fn lost_value(row: RowOutline) -> LostValue {
    match row.record {
        Record::Live(task) => LostValue {
            task: Bytes::copy_from_slice(task.uuid.as_bytes()),
            hash: task.payload.hash(),
            ..LostValue::default()
        },
        Record::Expiring(key, expiring) => LostValue {
            key: key.to_string(),
            expires_ns: expiring.expires_ns,
            hash: row.hash,
            ..LostValue::default()
        },
        _ => LostValue::default(),
    }
}

/// All of these methods block, except the first.
impl Store {
    /// Whether any segment is marked as damaged.
    pub fn has_damage(&self) -> bool {
        !self.inner.blobs.suspects.lock().is_empty()
    }

    /// Examines a few of the marked segments, from a number on. Those in which no row misses anything are unmarked.
    ///
    /// # Errors
    /// If rows can't be read.
    pub fn survey(&self, from: u64) -> Result<Survey> {
        let (blobs, mut survey) = (&self.inner.blobs, Survey::default());
        {
            let suspects = blobs.suspects.lock();
            let mut suspects = suspects.range(from..).copied();
            let surveyed = suspects.by_ref().take(MAX_SURVEYED_SEGMENTS);
            survey.used = surveyed.map(|segment| (segment, BTreeMap::new())).collect();
            survey.next = suspects.next();
        }
        let (mut seen, mut stride) = (0u64, 1);
        for_each_stub(&self.inner, &mut || true, |table, key, stored, stub| {
            for id in stub.ids(table, key) {
                survey
                    .samples
                    .extend(seen.is_multiple_of(stride).then_some(id.blob));
                seen += 1;
                if survey.samples.len() == MAX_SAMPLES {
                    survey.samples = survey.samples.iter().step_by(2).copied().collect();
                    stride *= 2;
                }
                let Some(used) = survey.used.get_mut(&id.blob.segment) else {
                    continue;
                };
                used.insert(id.blob.number, id.blob);
                if let Err(error) = blobs.probe(&id.blob) {
                    let lost = lost_value(RowOutline::decode(table, key, stored)?);
                    survey.damaged.push(DamagedValue { id, lost, error });
                }
            }
            Ok(())
        })?;
        self.unmark_intact(&survey);
        Ok(survey)
    }

    /// Reads all blobs, and repairs those of which `find` returns a copy. Returns the others.
    ///
    /// # Errors
    /// If rows can't be read, or a segment can't be written.
    pub fn repair_all(&self, find: impl Fn(&[BlobId]) -> Copies) -> Result<Survey> {
        read_blobs(&self.inner, &mut || true)?;
        let (mut left, mut next) = (Survey::default(), self.has_damage().then_some(0));
        while let Some(from) = next {
            let mut survey = self.survey(from)?;
            let copies = find(&survey.wanted(&Copies::new()));
            self.repair(&mut survey, &copies)?;
            next = survey.next;
            left.append(survey);
        }
        Ok(left)
    }

    fn unmark_intact(&self, survey: &Survey) {
        let damaged = survey.damaged.iter().map(|value| value.id.blob.segment);
        let damaged: BTreeSet<u64> = damaged.collect();
        let mut suspects = self.inner.blobs.suspects.lock();
        suspects.retain(|segment| damaged.contains(segment) || !survey.used.contains_key(segment));
    }

    /// Writes copies back, and returns the repaired values, which leave the survey.
    ///
    /// # Errors
    /// If a segment can't be written.
    pub fn repair(&self, survey: &mut Survey, copies: &Copies) -> Result<Vec<DamagedValue>> {
        let mut copies = copies.clone();
        for BlobId { blob, .. } in survey.wanted(&copies) {
            copies.extend(
                self.inner
                    .blobs
                    .recover(&blob)
                    .map(|bytes| (blob.fingerprint(), bytes)),
            );
        }
        let copy_of = |blob: &BlobRef| copies.get(&blob.fingerprint()).cloned();
        for (segment, used) in &survey.used {
            let mut damaged = survey.damaged.iter().map(|value| &value.id.blob);
            if damaged.any(|blob| blob.segment == *segment && copy_of(blob).is_some()) {
                let used = used.values().map(|blob| (*blob, copy_of(blob)));
                self.inner.blobs.repair(*segment, used)?;
            }
        }
        let repaired = survey
            .damaged
            .extract_if(.., |value| copy_of(&value.id.blob).is_some())
            .collect();
        self.unmark_intact(survey);
        Ok(repaired)
    }

    /// This node's copy of a peer's blob; `None` if it has no intact one.
    ///
    /// # Errors
    /// If it may have one, but can't read it now.
    pub fn find_copy(&self, id: &BlobId) -> Result<Option<Bytes>> {
        let blobs = &self.inner.blobs;
        if let Ok(bytes) = blobs.probe(&id.blob) {
            return Ok(Some(bytes));
        }
        let (recent, stored) = (self.find_in_memtable(id)?, self.find_in_checkpoint(id)?);
        let reads = recent
            .iter()
            .map(HashedBytes::load)
            .chain(stored.iter().map(|blob| {
                blobs
                    .read(blob)
                    .or_else(|error| blobs.recover(blob).ok_or(error))
            }));
        let mut reads =
            reads.filter(|read| !read.as_ref().is_err_and(StoreError::is_destroyed_value));
        reads.next().transpose()
    }

    fn find_in_memtable(&self, id: &BlobId) -> Result<Vec<HashedBytes>> {
        let state = self.lock();
        let task = id
            .task
            .and_then(|task| state.tables.live.get_in_overlays(&task)?);
        let mut found = Vec::from_iter(task.map(|task| task.payload.clone()));
        if id.table == Table::Expiring {
            let key = Name::from_bytes(id.table.name(), &id.key)?;
            if let Some(Some(row)) = state.tables.expiring.get_in_overlays(&key) {
                found.push(row.value.clone().into());
                found.extend(row.payloads.iter().map(|(_, payload)| payload.clone()));
            }
        }
        found.retain(|bytes| bytes.fingerprint() == id.blob.fingerprint());
        Ok(found)
    }

    /// The state from which replaying a log that begins at `first_index` would write a damaged value again, if any.
    ///
    /// # Errors
    /// If the snapshots can't be listed.
    pub fn origin_of(&self, survey: &Survey, first_index: u64) -> Result<Option<ReloadFrom>> {
        let (mut marks, mut is_intact) = (self.inner.blobs.begin_marks(), true);
        let is_newer = self.newest_snapshot()?.is_some_and(|snapshot| {
            !survey.damaged.is_empty()
                && first_index <= snapshot.index + 1
                && snapshot::file::for_each_stub(&snapshot.path, |table, stub| {
                    marks.add(stub.blobs());
                    // Without a value that an entry has read, its replay could have another outcome.
                    let mut values = stub
                        .ids(table, &[])
                        .filter(|id| table == Table::Expiring && id.task.is_none());
                    is_intact &= values.all(|id| self.inner.blobs.probe(&id.blob).is_ok());
                })
                .is_ok()
                && is_intact
                && survey
                    .damaged
                    .iter()
                    .any(|value| !marks.contains(&value.id.blob))
        });
        let is_complete = first_index == 0 && !survey.damaged.is_empty();
        Ok(is_newer
            .then_some(ReloadFrom::Snapshot)
            .or(is_complete.then_some(ReloadFrom::Start)))
    }

    /// Whether most values are unreadable, as on a failing volume or in an incomplete copy of the data directory.
    pub fn is_damage_widespread(&self, survey: &Survey) -> bool {
        let errors = survey
            .samples
            .iter()
            .filter_map(|blob| self.inner.blobs.probe(blob).err());
        let errors: Vec<StoreError> = errors.collect();
        errors.len() * 2 > survey.samples.len()
            && (errors.len() >= MIN_WIDESPREAD_VALUES
                || errors.iter().any(|error| !error.is_corrupt_value()))
    }

    /// What the state loses with a survey's destroyed values, with the live tasks of steps and messages.
    ///
    /// # Errors
    /// If rows can't be read.
    pub fn losses(&self, survey: &Survey) -> Result<Vec<LostValue>> {
        // The volume may have recovered since the survey.
        let destroyed = survey.damaged.iter().filter(|value| {
            self.inner
                .blobs
                .probe(&value.id.blob)
                .is_err_and(|error| error.is_destroyed_value())
        });
        let mut losses: Vec<LostValue> = destroyed.map(|value| value.lost.clone()).collect();
        losses.dedup();

        let (mut steps, mut messages) = (
            BTreeMap::<u64, Vec<usize>>::new(),
            BTreeMap::<u64, Vec<usize>>::new(),
        );
        for (position, lost) in losses.iter().enumerate() {
            match ExpiringKey::parse(&lost.key) {
                Some(ExpiringKey::Step(seq, _)) => steps.entry(seq).or_default().push(position),
                Some(ExpiringKey::Message(inbox, _)) => {
                    messages.entry(inbox).or_default().push(position)
                }
                _ => {}
            }
        }
        let mut after = None;
        while !steps.is_empty() || !messages.is_empty() {
            let page = self
                .lock()
                .live_after(after, Direction::Forward, BATCH_ROWS)?;
            for task in &page.tasks {
                let inbox = task.extras.step_state.as_ref().map(|state| &state.inbox);
                let unread = inbox
                    .filter(|inbox| inbox.count() > 0)
                    .and_then(|inbox| messages.remove(&inbox.id));
                for position in steps.remove(&task.seq).into_iter().chain(unread).flatten() {
                    losses[position].task = Bytes::copy_from_slice(task.uuid.as_bytes());
                }
            }
            after = page.resume;
            if after.is_none() {
                break;
            }
        }
        Ok(losses)
    }
}
