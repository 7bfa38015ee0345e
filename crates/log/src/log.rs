//! The log's public interface. Records are added here, and written by [`SegmentWriter`].

use std::collections::VecDeque;
use std::fmt;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use crate::entry_index::{EntryIndex, EntrySlot, FoundEntry, PayloadSource, RecordLocation};
use crate::reader::{LogCorruption, LogScan, SegmentSummary, read_log, segment_name};
use crate::record::LogRecord;
use crate::segment_writer::{
    DiskJob, JobSender, OnSynced, QueuedWrite, SegmentWriter, WriteStats, sync_dir,
};
use crate::state::{EntryId, LogState};

/// Locked while the log is open.
const LOCK: &str = "LOCK";
/// The limits of the jobs that wait for the disk.
const MAX_QUEUED_JOBS: u64 = 1024;
const MAX_QUEUED_BYTES: u64 = 128 << 20;
/// A queued write of this size takes no further entries.
const MAX_MERGED_BYTES: usize = 1 << 20;

/// The size settings of a log.
#[derive(Debug, Clone, Copy)]
pub struct LogOptions {
    /// The size at which a new file is started. Only whole files are removed.
    pub file_bytes: usize,
    /// How many bytes of the newest file are preallocated with zeros at a time.
    pub fill_bytes: usize,
    /// How many bytes of the newest entries are cached in memory.
    pub cache_bytes: usize,
}

/// Statistics of one segment file, for deciding what to purge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentStats {
    /// The index of the last entry in this or an earlier file; 0 if there is none.
    pub last: u64,
    /// The size of the file's records.
    pub bytes: u64,
}

#[derive(Debug)]
struct Segment {
    path: PathBuf,
    file: Arc<File>,
    start: u64,
    /// The last entry at the time the segment was started.
    last_before: Option<EntryId>,
}

/// An open log. Pending records are written when it is dropped.
pub struct Log {
    dir: PathBuf,
    options: LogOptions,
    state: LogState,
    entries: EntryIndex,
    /// Oldest first. Only the last segment grows.
    files: VecDeque<Segment>,
    /// The end offset of the log, including records that are not yet written.
    end: u64,
    /// Records for the next write.
    pending: Vec<u8>,
    /// The callbacks of a write that was taken back into `pending`.
    callbacks: Vec<OnSynced>,
    /// The last job, if it is a small write.
    last_write: Weak<QueuedWrite>,
    done: Arc<WriteStats>,
    hand: JobSender,
    _lock: File,
}

impl Log {
    /// Opens the log in `dir`, or creates it. `synced` is the offset up to which the log is known to have been synced.
    /// `start` receives the segment writer, and returns the function that sends jobs to it.
    ///
    /// # Errors
    /// If the log is corrupt, is in use, or can't be written. A torn tail is not an error: it was never acknowledged,
    /// so it is discarded.
    pub fn open(
        dir: &Path,
        synced: u64,
        options: LogOptions,
        start: impl FnOnce(SegmentWriter) -> io::Result<JobSender>,
    ) -> Result<Self, LogCorruption> {
        let failed = |error: io::Error| LogCorruption::new(dir, error);
        let lock = lock(dir).map_err(failed)?;
        let contents = read_log(dir, synced, |_, _| Ok(()))?;
        let end = contents.end();
        let files = recover_segments(dir, &contents, synced).map_err(failed)?;
        // Files written by earlier versions are not appended to.
        let newest = files.back().filter(|_| contents.state.marks_writes);
        let done = Arc::new(WriteStats::default());
        done.written.store(end, Ordering::Relaxed);
        let disk = SegmentWriter::new(
            dir,
            newest.map(|newest| (newest.file.clone(), end - newest.start)),
            options.fill_bytes,
            done.clone(),
        );
        let has_file = newest.is_some();
        let mut log = Self {
            dir: dir.to_owned(),
            options,
            state: contents.state,
            entries: contents.entries,
            files,
            end,
            pending: Vec::new(),
            callbacks: Vec::new(),
            last_write: Weak::new(),
            done,
            hand: start(disk).map_err(failed)?,
            _lock: lock,
        };
        log.state.marks_writes = true;
        if !has_file {
            log.rotate_segment().map_err(failed)?;
        }
        Ok(log)
    }

    /// The state that results from the log's records.
    pub fn state(&self) -> &LogState {
        &self.state
    }

    /// The end offset of the log, in bytes.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// The total size of the files, in bytes.
    pub fn disk_bytes(&self) -> u64 {
        self.end - self.files.front().map_or(self.end, |file| file.start)
    }

    /// Writes that were synced since the log was opened.
    pub fn syncs(&self) -> u64 {
        self.done.syncs.load(Ordering::Relaxed)
    }

    /// Bytes that were written since the log was opened.
    pub fn written_bytes(&self) -> u64 {
        self.done.bytes.load(Ordering::Relaxed)
    }

    /// The writer's progress, which can be read without access to the log.
    pub fn write_stats(&self) -> Arc<WriteStats> {
        self.done.clone()
    }

    /// Whether so much is waiting for the disk that the caller must add no more entries for now.
    pub fn is_backlogged(&self) -> bool {
        self.done.pending_job().is_some_and(|oldest| {
            let jobs = self.done.submitted_jobs.load(Ordering::Relaxed) - oldest;
            let bytes = self
                .end
                .saturating_sub(self.done.written.load(Ordering::Relaxed));
            jobs >= MAX_QUEUED_JOBS || bytes >= MAX_QUEUED_BYTES
        })
    }

    /// The statistics of each segment, oldest first. The last segment is still growing.
    pub fn segment_stats(&self) -> Vec<SegmentStats> {
        let next = self.files.iter().skip(1);
        let next = next.map(|next| (next.start, next.last_before));
        let next = next.chain([(self.end, self.state.last)]);
        let files = self.files.iter().zip(next);
        files
            .map(|(file, (end, last))| SegmentStats {
                last: last.map_or(0, |last| last.index),
                bytes: end - file.start,
            })
            .collect()
    }

    /// The entry with this index, if the log has it.
    pub fn entry(&self, index: u64) -> Option<EntryId> {
        self.entries.get(index)
    }

    /// Returns the entries from index `from` up to but excluding `to`. It stops once their size reaches `max_bytes`, so
    /// the last entry may exceed that limit.
    pub fn find(&self, from: u64, to: u64, max_bytes: usize) -> Vec<FoundEntry> {
        let mut left = max_bytes;
        let fits = |slot: &&EntrySlot| {
            let fits = left > 0;
            left = left.saturating_sub(slot.place.bytes);
            fits
        };
        let slots = self.entries.range(from, to).take_while(fits);
        slots.map(|slot| self.to_found_entry(slot)).collect()
    }

    fn to_found_entry(&self, slot: &EntrySlot) -> FoundEntry {
        let payload = match &slot.payload {
            Some(payload) => PayloadSource::InMemory(payload.clone()),
            None => {
                let after = self
                    .files
                    .partition_point(|file| file.start <= slot.place.start);
                let file = &self.files[after.saturating_sub(1)];
                let at = slot.place.start - file.start;
                PayloadSource::InFile(file.file.clone(), at, slot.place.bytes)
            }
        };
        FoundEntry {
            id: slot.id,
            payload,
        }
    }

    /// Adds a record to the next write, and returns the new end offset of the log.
    ///
    /// # Errors
    /// If the record can't follow the previous ones, or the log has stopped.
    pub fn add(&mut self, record: LogRecord) -> io::Result<u64> {
        if let LogRecord::Entry(id, payload) = &record
            && u32::try_from(payload.len()).is_err()
        {
            return Err(io::Error::other(format!("entry {id} is too large")));
        }
        // Entries that arrive during a sync share the next one (group commit).
        if matches!(record, LogRecord::Entry(..))
            && self.pending.is_empty()
            && let Some(queued) = self.last_write.upgrade().and_then(|write| write.take())
        {
            (self.pending, self.callbacks) = queued;
        }
        if self.pending.is_empty() {
            // This state record can't reach the disk until all earlier writes have been synced.
            self.buffer_record(&LogRecord::State(self.state.clone()));
        }
        self.state.apply(&record).map_err(io::Error::other)?;
        let place = self.buffer_record(&record);
        self.entries.apply(place, &record);
        if let LogRecord::Entry(_, payload) = record {
            let written = self.done.written.load(Ordering::Acquire);
            self.entries
                .cache_payload(payload, self.options.cache_bytes, written);
        }
        let newest = self.files.back().map_or(0, |file| file.start);
        if self.end - newest >= self.options.file_bytes as u64 {
            self.rotate_segment()?;
        }
        Ok(self.end)
    }

    /// Marks all entries up to this one as committed. This is written with the next record.
    ///
    /// # Errors
    /// If the log does not contain these entries.
    pub fn commit(&mut self, id: EntryId) -> io::Result<()> {
        let committed = self.state.apply(&LogRecord::Committed(id));
        committed.map_err(io::Error::other)
    }

    /// Queues all added records to be written and synced, after which `waiting` is called. Files whose entries are all
    /// purged are removed afterwards.
    ///
    /// # Errors
    /// If the log has stopped.
    pub fn flush(&mut self, waiting: Option<OnSynced>) -> io::Result<()> {
        self.callbacks.extend(waiting);
        self.submit_pending()?;
        let is_purged = |next: &Segment| next.last_before <= self.state.purged;
        let purged = self.files.iter().skip(1).take_while(|next| is_purged(next));
        let purged = purged.count();
        if purged == 0 {
            return Ok(());
        }
        let removed = self.files.drain(..purged).map(|it| (it.path, it.file));
        let job = DiskJob::Remove(removed.collect());
        self.submit(job)
    }

    fn submit_pending(&mut self) -> io::Result<()> {
        let may_grow = self.pending.len() < MAX_MERGED_BYTES;
        let write = QueuedWrite::new((
            std::mem::take(&mut self.pending),
            std::mem::take(&mut self.callbacks),
        ));
        let queued = Arc::downgrade(&write);
        self.submit(DiskJob::Write(write))?;
        if may_grow {
            self.last_write = queued;
        }
        Ok(())
    }

    /// Starts a new segment file.
    fn rotate_segment(&mut self) -> io::Result<()> {
        if !self.pending.is_empty() {
            self.submit_pending()?;
        }
        let (start, path) = (self.end, self.dir.join(segment_name(self.end)));
        let mut options = File::options();
        let options = options.read(true).write(true).create_new(true);
        let file = Arc::new(options.open(&path)?);
        self.files.push_back(Segment {
            path,
            file: file.clone(),
            start,
            last_before: self.state.last,
        });
        self.buffer_record(&LogRecord::State(self.state.clone()));
        let begin = std::mem::take(&mut self.pending);
        self.submit(DiskJob::Next(file, begin))
    }

    fn submit(&mut self, job: DiskJob) -> io::Result<()> {
        self.last_write = Weak::new();
        self.done.submitted_jobs.fetch_add(1, Ordering::Relaxed);
        (self.hand)(job)
    }

    fn buffer_record(&mut self, record: &LogRecord) -> RecordLocation {
        let before = self.pending.len();
        record.encode(&mut self.pending);
        let place = RecordLocation {
            start: self.end,
            bytes: self.pending.len() - before,
        };
        self.end += place.bytes as u64;
        place
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        if self.pending.is_empty() {
            // The state record persists the last committed entry.
            self.buffer_record(&LogRecord::State(self.state.clone()));
        }
        // If the log has stopped, nothing more can be written.
        drop(self.flush(None));
    }
}

impl fmt::Debug for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Log({}, {:?})", self.dir.display(), self.state)
    }
}

fn lock(dir: &Path) -> io::Result<File> {
    let lock = File::options()
        .create(true)
        .append(true)
        .open(dir.join(LOCK))?;
    match lock.try_lock() {
        Ok(()) => Ok(lock),
        Err(error) => Err(io::Error::other(format!(
            "the log is locked by another process: {error}"
        ))),
    }
}

/// Removes the remnants of a crash, makes the rest durable, and opens the files.
fn recover_segments(dir: &Path, contents: &LogScan, synced: u64) -> io::Result<VecDeque<Segment>> {
    let (used, unused): (Vec<_>, Vec<_>) = contents.files.iter().partition(|file| file.records > 0);
    for file in &unused {
        fs::remove_file(&file.path)?;
    }
    if !unused.is_empty() {
        sync_dir(dir)?;
    }
    if let Some(newest) = used.last() {
        rewrite_unsynced_tail(newest, synced)?;
    }
    let mut last_before = None;
    let mut files = VecDeque::new();
    for file in used {
        files.push_back(Segment {
            path: file.path.clone(),
            file: Arc::new(File::options().read(true).write(true).open(&file.path)?),
            start: file.start,
            last_before,
        });
        last_before = file.last;
    }
    Ok(files)
}

/// Makes the bytes after `synced` durable by rewriting them, and truncates the file after them. Bytes that a killed
/// process wrote may be readable without being on disk, and after a failed sync, the next sync may skip them and still
/// succeed.
fn rewrite_unsynced_tail(newest: &SegmentSummary, synced: u64) -> io::Result<()> {
    let file = File::options().read(true).write(true).open(&newest.path)?;
    let from = synced.saturating_sub(newest.start);
    if from >= newest.bytes && file.metadata()?.len() == newest.bytes {
        return Ok(());
    }
    let mut bytes = vec![0; usize::try_from(newest.bytes.saturating_sub(from)).unwrap_or(0)];
    file.read_exact_at(&mut bytes, from)?;
    file.write_all_at(&bytes, from)?;
    file.set_len(newest.bytes)?;
    file.sync_all()
}
