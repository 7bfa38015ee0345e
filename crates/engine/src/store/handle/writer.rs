//! The thread that writes frozen changes to the checkpoint.
//!
//! It yields to request handling by pausing, not by running at a low priority. On a busy machine, a low priority would
//! let it fall behind until responses had to wait for it.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{self, JoinHandle};
use std::time::Duration;
use std::{fs, io};

use futures::future::{Either, select};

use super::inner::{PROGRESS_SCALE, Signal, StoreInner};
use super::pacing::{TARGET_FILL_AT_END, TARGET_FILL_AT_REDO, throttle_fraction};
use crate::blocking::run_and_join;
use crate::clock;
use crate::io_throttle::IoThrottle;
use crate::simulation;
use crate::store::checkpoint::database::Checkpoint;
use crate::store::checkpoint::frozen::FrozenMemtable;
use crate::store::checkpoint::redo;
use crate::store::disk_space::{DiskSpace, check_space};
use crate::store::durable_fs::{self, io_error};
use crate::store::error::{Result, StoreError};
use crate::store::memtable::state::StoreState;

const INITIAL_RETRY_DELAY: Duration = Duration::from_millis(100);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);
/// With time to spare, a checkpoint pauses this many times as long as it works.
const THROTTLE_FACTOR: u32 = 12;

/// Starts the thread; in a simulation there is none.
pub fn start(inner: &Arc<StoreInner>) -> io::Result<Option<JoinHandle<()>>> {
    if simulation::is_enabled() {
        return Ok(None);
    }
    let runs = inner.clone();
    let thread = thread::Builder::new().name("checkpoint".to_owned());
    thread.spawn(move || run(&runs)).map(Some)
}

/// Writes frozen changes until the store closes.
fn run(inner: &StoreInner) {
    let mut pause = INITIAL_RETRY_DELAY;
    while let Some(frozen) = next_job(inner) {
        let written = inner.write_checkpoint(&frozen);
        if inner.signal.borrow().stop {
            return;
        }
        match written {
            Ok(()) => {
                pause = INITIAL_RETRY_DELAY;
                inner.clear_backpressure();
                inner.free(frozen);
            }
            Err(error) => {
                inner.record_failure(&error);
                let mut job = inner.job.lock();
                if !inner.signal.borrow().stop {
                    inner.wake.wait_for(&mut job, pause);
                }
                pause = (pause * 2).min(MAX_RETRY_DELAY);
            }
        }
    }
}

/// The next changes to be written; none when the store closes.
fn next_job(inner: &StoreInner) -> Option<Arc<FrozenMemtable>> {
    loop {
        let mut job = inner.job.lock();
        if inner.signal.borrow().stop {
            return None;
        }
        if job.is_none() {
            inner
                .wake
                .wait_for(&mut job, inner.options.checkpoint_interval);
        }
        let found = job.clone();
        drop(job);
        if inner.signal.borrow().stop {
            return None;
        }
        match found {
            Some(frozen) => return Some(frozen),
            // Without new log entries, nothing else calls this.
            None => drop(inner.freeze_if_due()),
        }
    }
}

impl StoreInner {
    pub fn freeze_if_due(&self) -> bool {
        self.write_inline_if_simulated();
        let mut state = self.state.lock();
        if !state.can_freeze() || !state.is_dirty() {
            return false;
        }
        let now = clock::monotonic();
        let since = *state.dirty_since.get_or_insert(now);
        let is_old = now.saturating_sub(since) >= self.options.checkpoint_interval;
        if !is_old && state.active_bytes() < self.options.memtable_bytes {
            return false;
        }
        self.enqueue_checkpoint(&mut state);
        drop(state);
        self.write_inline_if_simulated();
        true
    }

    /// Whether nothing is left to write.
    pub fn is_flushed(&self) -> bool {
        let state = self.state.lock();
        !state.is_frozen() && !state.is_dirty()
    }

    /// Freezes the changes since the last freeze, if that is possible now.
    pub fn freeze(&self) {
        let mut state = self.state.lock();
        if state.can_freeze() && state.is_dirty() {
            self.enqueue_checkpoint(&mut state);
        }
        drop(state);
        self.write_inline_if_simulated();
    }

    fn enqueue_checkpoint(&self, state: &mut StoreState) {
        *self.job.lock() = Some(Arc::new(state.freeze()));
        self.wake.notify_all();
    }

    /// Called after a checkpoint: clears the backpressure flag, unless the next memtable is already full.
    fn clear_backpressure(&self) {
        if self.fill_ratio() < 1.0 {
            self.is_hurried.store(false, Ordering::Relaxed);
        }
    }

    /// Frees the changes that a checkpoint has written, throttled until the next checkpoint is due. The thread that
    /// applies entries has to reclaim each freed block of memory, and freeing all of them at once would halve its
    /// throughput for 200 ms.
    fn free(&self, frozen: Arc<FrozenMemtable>) {
        let pace = RefCell::new(IoThrottle::start(THROTTLE_FACTOR));
        let give_way = || {
            let mut pace = pace.borrow_mut();
            if let Some(rest) = pace.pause_due()
                && self.job.lock().is_none()
            {
                pace.pause(rest);
            }
        };
        if let Some(frozen) = Arc::into_inner(frozen) {
            frozen.free(&give_way);
        }
    }

    /// How full the memtable is: at 1, the next checkpoint is due.
    fn fill_ratio(&self) -> f64 {
        self.state.published.active_bytes() as f64 / self.options.memtable_bytes as f64
    }

    /// In a simulation, writes the frozen changes immediately if the log has synced them.
    pub fn write_inline_if_simulated(&self) {
        if !simulation::is_enabled() {
            return;
        }
        let Some(frozen) = self.job.lock().clone() else {
            return;
        };
        let durable = self.options.durable_index.as_ref();
        if durable.is_some_and(|durable| *durable.borrow() < frozen.index()) {
            return;
        }
        let written = run_and_join(|| self.write_checkpoint(&frozen));
        let panicked = |error: io::Error| Err(StoreError::Checkpoint(error.to_string()));
        if let Err(error) = written.unwrap_or_else(panicked) {
            self.record_failure(&error);
        }
    }

    fn record_failure(&self, error: &StoreError) {
        if let Ok(disk) = self.writer.lock().disk() {
            disk.record_error(error);
        }
        tracing::error!(%error, "checkpoint failed; will retry");
        self.progress.send_modify(|progress| {
            progress.failures += 1;
            progress.error = Some(error.to_string());
            match error {
                _ if progress.refusals == u32::MAX => {}
                StoreError::Sled { .. } => progress.refusals += 1,
                _ => progress.refusals = 0,
            }
        });
    }

    /// Writes one checkpoint.
    fn write_checkpoint(&self, frozen: &Arc<FrozenMemtable>) -> Result<()> {
        self.wait_until_durable(frozen)?;
        self.check_interrupt("durable")?;
        let mut writer = self.writer.lock();
        if frozen.epoch != writer.epoch {
            self.clear_job(frozen);
            return Ok(());
        }
        let started = clock::monotonic();
        let disk = writer.disk()?;
        let pace = RefCell::new(IoThrottle::start(THROTTLE_FACTOR));
        let (timetable, written_index) = (writer.timetable, writer.header.position.index);
        let is_space_low = DiskSpace::is_low(&self.paths.directory);
        let give_way = |latest| {
            let mut pace = pace.borrow_mut();
            let Some(rest) = pace.pause_due() else {
                return Ok(());
            };
            let lead = timetable.lead(frozen.bytes, pace.work_time(), self.fill_ratio(), latest);
            let is_awaited = self.awaited_index.load(Ordering::Relaxed) > written_index;
            // Calls may be waiting for the space that the snapshot will free.
            let share = match is_awaited && is_space_low {
                true => 0.0,
                false => throttle_fraction(lead, is_awaited),
            };
            // Flush this step's writes now rather than together with many others, unless the disk is too slow for that.
            if share > 0.0 {
                disk.flush()?;
                pace.pause(rest.mul_f64(share));
            }
            Ok(())
        };
        // A retry finishes the first attempt's redo file, because chunks recomputed from a half-written checkpoint
        // could be wrong.
        if !writer.published {
            self.write_redo(frozen, &disk, &|| give_way(TARGET_FILL_AT_REDO))?;
            self.check_interrupt("redo written")?;
            durable_fs::publish(&self.paths.redo_tmp, &self.paths.redo)?;
            writer.published = true;
            self.check_interrupt("redo published")?;
        }
        self.apply_redo(&disk, &|| give_way(TARGET_FILL_AT_END))?;
        self.check_interrupt("all pieces")?;
        disk.sync()?;
        let disk_bytes = disk.size()?;
        self.check_interrupt("synced")?;
        let (redo, done) = (&self.paths.redo, &self.paths.redo_done);
        corndogs_clock::reclaim::replace(redo, done, durable_fs::publish)?;
        writer.published = false;
        self.check_interrupt("redo done")?;
        writer.header = frozen.header.header.clone();
        writer
            .timetable
            .observe(frozen.bytes, pace.borrow().work_time());
        self.state.lock().drop_frozen();
        let duration = clock::monotonic().saturating_sub(started);
        self.progress.send_modify(|progress| {
            progress.index = frozen.index();
            progress.checkpoints += 1;
            progress.duration = duration;
            progress.disk_bytes = disk_bytes;
            progress.error = None;
            progress.refusals = 0;
            progress.written = 0;
        });
        // Do this last, so that a reader that sees no running checkpoint also sees this one's metrics.
        self.clear_job(frozen);
        Ok(())
    }

    /// Writes the changes of the redo file to sled, and reports its progress.
    fn apply_redo(&self, disk: &Checkpoint, give_way: &dyn Fn() -> Result<()>) -> Result<()> {
        let path = &self.paths.redo;
        let whole = fs::metadata(path).map_err(io_error("read", path))?.len();
        let mut bytes = 0;
        redo::read(path, |tree, changes| {
            give_way()?;
            disk.apply(tree, changes)?;
            let lengths = changes
                .iter()
                .map(|(key, value)| key.len() + value.map_or(0, <[u8]>::len));
            bytes += lengths.sum::<usize>();
            let written = bytes.saturating_mul(PROGRESS_SCALE)
                / usize::try_from(whole).unwrap_or(bytes).max(1);
            self.progress.send_if_modified(|progress| {
                let is_news = progress.written < written;
                progress.written = progress.written.max(written);
                is_news
            });
            self.check_interrupt("piece")
        })
    }

    /// Writes the redo file under its temporary name, if the disk has space for it and for sled's writes.
    fn write_redo(
        &self,
        frozen: &FrozenMemtable,
        disk: &Checkpoint,
        give_way: &dyn Fn() -> Result<()>,
    ) -> Result<()> {
        // Beyond this size, the changes are mostly payloads, which may be stored already.
        self.check_space(frozen.bytes.min(self.options.memtable_bytes as u64))?;
        let checked = frozen.write_redo(&self.paths.redo_tmp, disk, give_way);
        if checked.is_err() {
            // The log needs the space. If the file can't be removed, the next attempt overwrites it.
            drop(durable_fs::remove_file(&self.paths.redo_tmp));
        }
        checked
    }

    /// Removes the job, unless another one has replaced it.
    fn clear_job(&self, frozen: &Arc<FrozenMemtable>) {
        let mut job = self.job.lock();
        if job.as_ref().is_some_and(|job| Arc::ptr_eq(job, frozen)) {
            *job = None;
        }
    }

    /// Waits until the log has synced the changes: a checkpoint must not hold log entries that a crash can remove.
    fn wait_until_durable(&self, frozen: &FrozenMemtable) -> Result<()> {
        let Some(mut durable) = self.options.durable_index.clone() else {
            return Ok(());
        };
        if *durable.borrow() >= frozen.index() {
            return Ok(());
        }
        let mut signal = self.signal.subscribe();
        futures::executor::block_on(async {
            let durable = std::pin::pin!(durable.wait_for(|durable| *durable >= frozen.index()));
            let ended = |signal: &Signal| signal.stop || signal.epoch != frozen.epoch;
            let ended = std::pin::pin!(signal.wait_for(ended));
            match select(durable, ended).await {
                Either::Left((Ok(_), _)) | Either::Right(_) => Ok(()),
                Either::Left(_) => Err(StoreError::Checkpoint("the log is closed".to_owned())),
            }
        })
    }

    /// Fails if the disk has no space for this many bytes of a checkpoint or a snapshot.
    pub fn check_space(&self, bytes: u64) -> Result<()> {
        check_space(&self.paths.directory, bytes)
    }

    fn check_interrupt(&self, step: &'static str) -> Result<()> {
        if self.options.hook.continues_after(step) && !self.signal.borrow().stop {
            return Ok(());
        }
        Err(StoreError::Checkpoint(format!("stopped after {step}")))
    }
}
