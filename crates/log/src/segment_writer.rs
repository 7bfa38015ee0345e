//! Writes and syncs the newest segment file, one write at a time.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

/// Zeros double the bytes written, which pays only while writes are smaller than this on average.
const SMALL_WRITE_BYTES: usize = 16 << 10;
/// The number of writes over which their size is averaged.
const AVERAGED_WRITES: usize = 16;

/// Called once a write, and all writes before it, have been synced. If it is dropped without being called, the log has
/// stopped.
pub type OnSynced = Box<dyn FnOnce(io::Result<()>) + Send>;

/// The bytes of a write, and the callbacks for its sync.
pub(crate) type WriteContents = (Vec<u8>, Vec<OnSynced>);

/// A write that the log can take back until the writer starts it.
pub struct QueuedWrite(Mutex<Option<WriteContents>>);

impl QueuedWrite {
    pub(crate) fn new(contents: WriteContents) -> Arc<Self> {
        Arc::new(Self(Mutex::new(Some(contents))))
    }

    pub(crate) fn take(&self) -> Option<WriteContents> {
        self.0.lock().ok()?.take()
    }
}

/// A disk operation. Jobs are executed in order.
pub enum DiskJob {
    /// Append these bytes, and sync them.
    Write(Arc<QueuedWrite>),
    /// Continue in this new file, which starts with these bytes.
    Next(Arc<File>, Vec<u8>),
    /// Remove files that are no longer needed.
    Remove(Vec<(PathBuf, Arc<File>)>),
}

/// Submits a job, or fails if the log has stopped.
pub type JobSender = Box<dyn Fn(DiskJob) -> io::Result<()> + Send + Sync>;

/// Write progress and statistics, for readers of the log and for operators.
#[derive(Debug, Default)]
pub struct WriteStats {
    /// The log offset up to which the files can be read.
    pub(crate) written: AtomicU64,
    pub(crate) syncs: AtomicU64,
    pub(crate) bytes: AtomicU64,
    pub(crate) submitted_jobs: AtomicU64,
    pub(crate) finished_jobs: AtomicU64,
    /// Whether the writer has ended, so that the remaining jobs will never run.
    pub(crate) has_stopped: AtomicBool,
}

impl WriteStats {
    /// The number of the oldest job that is waiting for the disk, if any.
    pub fn pending_job(&self) -> Option<u64> {
        let finished = self.finished_jobs.load(Ordering::Relaxed);
        let is_pending = self.submitted_jobs.load(Ordering::Relaxed) > finished;
        (is_pending && !self.has_stopped.load(Ordering::Relaxed)).then_some(finished)
    }
}

/// The writer of the newest segment file.
#[derive(Debug)]
pub struct SegmentWriter {
    dir: PathBuf,
    /// `None` until the first file is started.
    file: Option<Arc<File>>,
    /// The offset at which the file's records end.
    end: u64,
    /// The offset up to which the file is preallocated with zeros.
    filled: u64,
    /// How many bytes are preallocated at a time.
    fill_bytes: usize,
    /// The moving average of the writes' sizes.
    mean_write_bytes: usize,
    done: Arc<WriteStats>,
}

impl SegmentWriter {
    /// Creates a writer that continues at the end of the newest file, if there is one.
    pub(crate) fn new(
        dir: &Path,
        newest: Option<(Arc<File>, u64)>,
        fill_bytes: usize,
        done: Arc<WriteStats>,
    ) -> Self {
        let (file, end) = newest.unzip();
        let end = end.unwrap_or(0);
        Self {
            dir: dir.to_owned(),
            file,
            end,
            filled: end,
            fill_bytes,
            mean_write_bytes: 0,
            done,
        }
    }

    fn file(&self) -> io::Result<&File> {
        let file = self.file.as_deref();
        file.ok_or_else(|| io::Error::other("the log has no segment file"))
    }

    /// Executes a job, except for the sync of a write. For a write, returns the callback that waits for the sync.
    ///
    /// # Errors
    /// If the disk is full or fails. Nothing may be written after that.
    pub fn start_job(&mut self, job: DiskJob) -> io::Result<Option<OnSynced>> {
        match job {
            DiskJob::Write(write) => {
                if let Some((bytes, callbacks)) = write.take() {
                    let waiting = call_all(callbacks);
                    return match self.write(&bytes) {
                        Ok(()) => Ok(Some(waiting)),
                        Err(error) => Err(report_error(waiting, error)),
                    };
                }
            }
            DiskJob::Next(file, begin) => {
                // Only the newest file may end with zeros.
                self.close()?;
                (self.file, self.end, self.filled) = (Some(file), 0, 0);
                self.write(&begin)?;
                self.file()?.sync_all()?;
                sync_dir(&self.dir)?;
            }
            DiskJob::Remove(files) => {
                files
                    .iter()
                    .try_for_each(|(path, _)| fs::remove_file(path))?;
                // After a power failure, a removed file must not reappear without its successor.
                sync_dir(&self.dir)?;
                let unread = files
                    .into_iter()
                    .filter_map(|(_, file)| Arc::into_inner(file));
                corndogs_clock::reclaim::close_deleted(unread.collect());
            }
        }
        self.done.finished_jobs.fetch_add(1, Ordering::Relaxed);
        Ok(None)
    }

    /// Syncs the written data, and calls `waiting` with the result.
    ///
    /// # Errors
    /// If the disk fails. Nothing may be written after that.
    pub fn sync(&mut self, waiting: OnSynced) -> io::Result<()> {
        if let Err(error) = self.file().and_then(File::sync_data) {
            return Err(report_error(waiting, error));
        }
        self.done.syncs.fetch_add(1, Ordering::Relaxed);
        self.done.finished_jobs.fetch_add(1, Ordering::Relaxed);
        waiting(Ok(()));
        Ok(())
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file()?.write_all_at(bytes, self.end)?;
        let length = bytes.len() as u64;
        self.end += length;
        self.done.written.fetch_add(length, Ordering::Release);
        self.done.bytes.fetch_add(length, Ordering::Relaxed);
        self.mean_write_bytes =
            (self.mean_write_bytes * (AVERAGED_WRITES - 1) + bytes.len()) / AVERAGED_WRITES;
        let is_small = self.mean_write_bytes < SMALL_WRITE_BYTES && bytes.len() < self.fill_bytes;
        if self.end > self.filled && is_small {
            self.preallocate()?;
        }
        Ok(())
    }

    /// Preallocates the next part of the file with zeros. If there is no disk space for them, the file grows with each
    /// write.
    fn preallocate(&mut self) -> io::Result<()> {
        let zeros = vec![0; self.fill_bytes];
        match self.file()?.write_all_at(&zeros, self.end) {
            Ok(()) => self.filled = self.end + zeros.len() as u64,
            // The zeros that were written would use space that is needed for other data.
            Err(_) => self.file()?.set_len(self.end)?,
        }
        Ok(())
    }

    /// Truncates the file to the end of its records.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn close(&self) -> io::Result<()> {
        match &self.file {
            Some(file) if self.filled > self.end => {
                file.set_len(self.end)?;
                file.sync_all()
            }
            _ => Ok(()),
        }
    }

    fn run(mut self, jobs: &Receiver<DiskJob>) -> io::Result<()> {
        while let Ok(job) = jobs.recv() {
            if let Some(waiting) = self.start_job(job)? {
                self.sync(waiting)?;
            }
        }
        self.close()
    }
}

impl Drop for SegmentWriter {
    fn drop(&mut self) {
        self.done.has_stopped.store(true, Ordering::Relaxed);
    }
}

fn call_all(callbacks: Vec<OnSynced>) -> OnSynced {
    Box::new(|result| match result {
        Ok(()) => callbacks.into_iter().for_each(|waiting| waiting(Ok(()))),
        Err(mut error) => {
            for waiting in callbacks {
                error = report_error(waiting, error);
            }
        }
    })
}

/// Reports an error to the waiting callback, and returns it.
fn report_error(waiting: OnSynced, error: io::Error) -> io::Error {
    waiting(Err(io::Error::new(error.kind(), error.to_string())));
    error
}

pub(crate) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// The log's writer thread.
struct WriterThread {
    jobs: Option<Sender<DiskJob>>,
    thread: Option<JoinHandle<()>>,
}

impl Drop for WriterThread {
    fn drop(&mut self) {
        drop(self.jobs.take());
        // The thread logs its own errors.
        drop(self.thread.take().map(JoinHandle::join));
    }
}

/// Starts a thread that executes the disk jobs. It exits when the log is dropped.
///
/// The log has its own thread so that a hung disk cannot block the probes. This costs 7 to 15% of the throughput on a
/// single node with a fast disk, and gains a fifth on three nodes with one worker.
///
/// # Errors
/// If no thread can be started.
pub fn spawn_writer_thread(disk: SegmentWriter) -> io::Result<JobSender> {
    let (sender, jobs) = mpsc::channel();
    let run = move || {
        if let Err(error) = disk.run(&jobs) {
            tracing::error!(%error, "log write failed");
        }
    };
    let thread = WriterThread {
        jobs: Some(sender),
        thread: Some(thread::Builder::new().name("log".into()).spawn(run)?),
    };
    Ok(Box::new(move |job| {
        let sent = thread.jobs.as_ref().map(|jobs| jobs.send(job));
        match sent {
            Some(Ok(())) => Ok(()),
            _ => Err(io::Error::other("an earlier log write failed")),
        }
    }))
}
