//! The directory of segments: reads blobs from it, tracks damaged segments, and reclaims space.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;

use super::segment::{self, MAX_BLOBS, MAX_OVERHEAD_BYTES};
use super::stub::Stub;
use crate::disk_activity;
use crate::store::disk_space::{DiskSpace, check_space};
use crate::store::durable_fs::{self, io_error};
use crate::store::error::{Result, StoreError};
use crate::store::rows::{BlobRef, BlobSource, Table};

/// The directory's name, beside the checkpoint and the snapshots.
pub const DIRECTORY: &str = "payloads";
const EXTENSION: &str = "seg";
/// The segment that is being compacted. The next sweep removes one that a crash has left.
const COMPACTED_FILE: &str = "compacted.tmp";
/// A segment is compacted once its size divided by this is garbage, so compaction writes no more than it frees.
const GARBAGE_DIVISOR: u64 = 2;
/// The same on a disk that is short of space.
const LOW_SPACE_GARBAGE_DIVISOR: u64 = 8;

/// The segments of one store.
#[derive(Debug)]
pub struct BlobDirectory {
    path: PathBuf,
    /// The size of each segment.
    sizes: Mutex<BTreeMap<u64, u64>>,
    bytes: AtomicU64,
    next_segment: AtomicU64,
    pins: Mutex<Vec<Weak<u64>>>,
    /// The garbage that the last sweep left because it was pinned.
    pinned_garbage: AtomicU64,
    /// The segments in which a read has failed since they were last examined.
    pub suspects: Mutex<BTreeSet<u64>>,
    /// Held while an existing segment is replaced or removed.
    rewriting: Mutex<()>,
}

/// Protects the segments before a number from sweeps.
#[derive(Clone, Debug)]
pub struct SegmentPin(Arc<u64>);

/// The blobs that are in use, at one bit each.
#[derive(Debug)]
pub struct Marks {
    /// Segments from this one on are newer than the marks.
    end: u64,
    segments: BTreeMap<u64, SegmentMarks>,
}

#[derive(Debug, Default)]
struct SegmentMarks {
    bits: [u64; MAX_BLOBS / 64],
    bytes: u64,
}

impl SegmentMarks {
    fn contains(&self, number: usize) -> bool {
        let word = self.bits.get(number / 64);
        word.is_some_and(|word| word & (1 << (number % 64)) != 0)
    }
}

impl Marks {
    pub fn contains(&self, blob: &BlobRef) -> bool {
        let marks = self.segments.get(&blob.segment);
        marks.is_some_and(|marks| marks.contains(blob.number.into()))
    }

    pub fn add(&mut self, blobs: impl IntoIterator<Item = BlobRef>) {
        for blob in blobs {
            let marks = self.segments.entry(blob.segment).or_default();
            let number = usize::from(blob.number);
            if !marks.contains(number)
                && let Some(word) = marks.bits.get_mut(number / 64)
            {
                *word |= 1 << (number % 64);
                marks.bytes += u64::from(blob.bytes);
            }
        }
    }
}

impl BlobSource for BlobDirectory {
    fn read(&self, blob: &BlobRef) -> Result<Bytes> {
        self.probe(blob).inspect_err(|_| {
            self.suspects.lock().insert(blob.segment);
        })
    }
}

fn segment_path(dir: &Path, segment: u64) -> PathBuf {
    dir.join(format!("{segment:012}.{EXTENSION}"))
}

/// The numbers and paths of a directory's segments.
pub fn list_segments(dir: &Path) -> Result<Vec<(u64, PathBuf)>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(io_error("read", dir))?,
    };
    let mut segments = Vec::new();
    for entry in entries {
        let path = entry.map_err(io_error("read", dir))?.path();
        let number = path
            .file_stem()
            .and_then(|stem| stem.to_str()?.parse().ok());
        if let Some(number) = number.filter(|number| segment_path(dir, *number) == path) {
            segments.push((number, path));
        }
    }
    Ok(segments)
}

impl BlobDirectory {
    /// Opens or creates the directory within a store's.
    pub fn open(store: &Path) -> Result<Arc<Self>> {
        let path = store.join(DIRECTORY);
        durable_fs::create_dir(&path)?;
        let mut sizes = BTreeMap::new();
        for (segment, file) in list_segments(&path)? {
            let metadata = fs::metadata(&file).map_err(io_error("inspect", &file))?;
            sizes.insert(segment, metadata.len());
        }
        Ok(Arc::new(Self {
            path,
            bytes: AtomicU64::new(sizes.values().sum()),
            next_segment: AtomicU64::new(sizes.keys().next_back().map_or(0, |last| last + 1)),
            sizes: Mutex::new(sizes),
            pins: Mutex::default(),
            pinned_garbage: AtomicU64::default(),
            suspects: Mutex::default(),
            rewriting: Mutex::default(),
        }))
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The size of all segments.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Whether any segment exists, even an empty one.
    pub fn has_segments(&self) -> bool {
        !self.sizes.lock().is_empty()
    }

    /// A stored row with its blobs.
    pub fn resolve<'a>(&self, table: Table, key: &[u8], stored: &'a [u8]) -> Result<Cow<'a, [u8]>> {
        let Some(stub) = Stub::parse(table, key, stored)? else {
            return Ok(stored.into());
        };
        let mut row = Vec::with_capacity(stub.row_bytes());
        for (before, blob) in &stub.parts {
            row.extend_from_slice(before);
            row.extend_from_slice(&self.read(blob)?);
        }
        row.extend_from_slice(&stub.tail);
        Ok(row.into())
    }

    /// Reads a blob, without reporting a failure as damage.
    pub fn probe(&self, blob: &BlobRef) -> Result<Bytes> {
        segment::read(&segment_path(&self.path, blob.segment), blob)
    }

    /// Reads a blob of which only the offset is damaged.
    pub fn recover(&self, blob: &BlobRef) -> Option<Bytes> {
        segment::recover(&segment_path(&self.path, blob.segment), blob)
    }

    /// Whether a blob is present, and not known to be damaged.
    pub fn contains(&self, blob: &BlobRef) -> bool {
        let is_suspect = self.suspects.lock().contains(&blob.segment);
        match is_suspect {
            true => self.probe(blob).is_ok(),
            false => segment::contains(&segment_path(&self.path, blob.segment), blob),
        }
    }

    /// Notices if an existing row refers to a missing segment, whose number must then not be used again.
    pub fn register(&self, stub: &Stub) {
        for BlobRef { segment, .. } in stub.blobs() {
            if !self.sizes.lock().contains_key(&segment) {
                self.next_segment
                    .fetch_max(segment.saturating_add(1), Ordering::Relaxed);
                self.suspects.lock().insert(segment);
            }
        }
    }

    /// Rewrites a damaged segment with the blobs that are in use. Those without a copy are read from the segment.
    pub fn repair(
        &self,
        segment: u64,
        used: impl Iterator<Item = (BlobRef, Option<Bytes>)>,
    ) -> Result<()> {
        let _rewriting = self.rewriting.lock();
        durable_fs::create_dir(&self.path)?;
        // A snapshot may need further blobs.
        let mut blobs = segment::salvage(&segment_path(&self.path, segment));
        for (blob, copy) in used {
            let slot = blobs.get_mut(usize::from(blob.number));
            match (slot, copy.map_or_else(|| self.probe(&blob), Ok)) {
                (Some(slot), Ok(bytes)) => *slot = bytes,
                (_, Err(error)) if !error.is_destroyed_value() => return Err(error),
                _ => {}
            }
        }
        while blobs.pop_if(|blob| blob.is_empty()).is_some() {}
        self.replace_segment(segment, &blobs)
    }

    pub(super) fn allocate_segment(&self) -> u64 {
        self.next_segment.fetch_add(1, Ordering::Relaxed)
    }

    pub(super) fn create_segment(&self, segment: u64, blobs: &[Bytes]) -> Result<()> {
        let bytes = self.write_file(&segment_path(&self.path, segment), blobs)?;
        self.set_size(segment, Some(bytes));
        Ok(())
    }

    /// Needs no sync: a segment that reappears after a crash is swept again.
    pub(super) fn remove_segment(&self, segment: u64) -> Result<()> {
        let _disk = disk_activity::begin();
        let path = segment_path(&self.path, segment);
        if let Err(error) = fs::remove_file(&path)
            && error.kind() != ErrorKind::NotFound
        {
            return Err(io_error("remove", &path)(error));
        }
        self.set_size(segment, None);
        Ok(())
    }

    fn write_file(&self, path: &Path, blobs: &[impl AsRef<[u8]>]) -> Result<u64> {
        check_space(
            &self.path,
            blobs.iter().map(|blob| blob.as_ref().len() as u64).sum(),
        )?;
        segment::write(path, blobs).inspect_err(|_| drop(durable_fs::remove_file(path)))
    }

    fn set_size(&self, segment: u64, bytes: Option<u64>) {
        let mut sizes = self.sizes.lock();
        let before = sizes.remove(&segment).unwrap_or(0);
        sizes.extend(bytes.map(|bytes| (segment, bytes)));
        let total = self.bytes() - before + bytes.unwrap_or(0);
        self.bytes.store(total, Ordering::Relaxed);
    }

    pub fn pin(&self) -> SegmentPin {
        self.pin_before(self.next_segment.load(Ordering::Relaxed))
    }

    /// Also protects the segments that are written later.
    pub fn pin_all(&self) -> SegmentPin {
        self.pin_before(u64::MAX)
    }

    fn pin_before(&self, end: u64) -> SegmentPin {
        let pin = SegmentPin(Arc::new(end));
        self.pins.lock().push(Arc::downgrade(&pin.0));
        pin
    }

    fn first_unpinned(&self) -> u64 {
        let mut pins = self.pins.lock();
        pins.retain(|pin| pin.strong_count() > 0);
        let ends = pins.iter().filter_map(|pin| Some(*pin.upgrade()?));
        ends.max().unwrap_or(0)
    }

    /// The garbage that the last sweep had to leave, if another could now remove it.
    pub fn unpinned_garbage(&self) -> u64 {
        match self.first_unpinned() {
            0 => self.pinned_garbage.load(Ordering::Relaxed),
            _ => 0,
        }
    }

    /// Begins to mark the present segments. No checkpoint may be in progress.
    pub fn begin_marks(&self) -> Marks {
        Marks {
            end: self.next_segment.load(Ordering::Relaxed),
            segments: BTreeMap::new(),
        }
    }

    /// Deletes and compacts segments. The marks must cover the checkpoint and all snapshots.
    pub fn sweep(&self, marks: &Marks) -> Result<()> {
        let divisor = match DiskSpace::is_low(&self.path) {
            true => LOW_SPACE_GARBAGE_DIVISOR,
            false => GARBAGE_DIVISOR,
        };
        self.sweep_by(marks, divisor)
    }

    /// Frees all unmarked blobs, whatever that costs.
    pub fn sweep_completely(&self, marks: &Marks) -> Result<()> {
        self.sweep_by(marks, u64::MAX)
    }

    fn sweep_by(&self, marks: &Marks, divisor: u64) -> Result<()> {
        let _rewriting = self.rewriting.lock();
        durable_fs::remove_file(&self.path.join(COMPACTED_FILE))?;
        let (sizes, first) = (self.sizes.lock().clone(), self.first_unpinned());
        let (mut sparse, mut pinned) = (Vec::new(), 0);
        for (&segment, &bytes) in sizes.range(..marks.end) {
            let live = marks.segments.get(&segment);
            let used = live.map_or(0, |live| live.bytes + MAX_OVERHEAD_BYTES);
            let garbage = bytes.saturating_sub(used);
            match live {
                _ if segment < first => pinned += garbage,
                None => self.remove_segment(segment)?,
                Some(live) if garbage > bytes / divisor => sparse.push((segment, live)),
                Some(_) => {}
            }
        }
        self.pinned_garbage.store(pinned, Ordering::Relaxed);
        // The emptiest segments need the least space, and free some for the others.
        sparse.sort_by_key(|(_, live)| live.bytes);
        for (segment, live) in sparse {
            match self.compact(segment, live) {
                Err(error @ StoreError::Damaged { .. }) => {
                    tracing::warn!(%error, "cannot compact a payload segment");
                    self.suspects.lock().insert(segment);
                }
                compacted => compacted?,
            }
        }
        Ok(())
    }

    fn compact(&self, segment: u64, live: &SegmentMarks) -> Result<()> {
        let path = segment_path(&self.path, segment);
        let blobs = segment::read_live(&path, |number| live.contains(number))?;
        self.replace_segment(segment, &blobs)
    }

    fn replace_segment(&self, segment: u64, blobs: &[impl AsRef<[u8]>]) -> Result<()> {
        let compacted = self.path.join(COMPACTED_FILE);
        let bytes = self.write_file(&compacted, blobs)?;
        durable_fs::publish(&compacted, &segment_path(&self.path, segment))?;
        self.set_size(segment, Some(bytes));
        Ok(())
    }
}
