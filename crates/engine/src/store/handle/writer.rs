//! The thread that writes frozen changes to the checkpoint.
//!
//! It gives way to answers by its rests, and not by a low priority: on a busy machine, that would leave it behind until answers have to wait for it.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{self, JoinHandle};
use std::time::Duration;
use std::{fs, io};

use futures::future::{Either, select};

use super::open_store::{OpenStore, Signal, WHOLE};
use super::timetable::{AT_END, AT_REDO, share_of_rest};
use crate::blocking::at_once;
use crate::clock;
use crate::pace::Pace;
use crate::simulation;
use crate::store::checkpoint::disk::Checkpoint;
use crate::store::checkpoint::frozen::Frozen;
use crate::store::checkpoint::redo;
use crate::store::error::{Result, StoreError};
use crate::store::files::{self, failed};
use crate::store::memtable::state::StoreState;
use crate::store::space::Space;

const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(5);
/// With time to spare, a checkpoint rests so many times as long as it works.
const REST_TIMES: u32 = 12;
/// Free space that a checkpoint leaves to the log.
pub const SPARE_BYTES: u64 = 16 * 1024 * 1024;

/// Starts the thread; in a simulation there is none.
pub fn start(inner: &Arc<OpenStore>) -> io::Result<Option<JoinHandle<()>>> {
    if simulation::is_on() {
        return Ok(None);
    }
    let runs = inner.clone();
    let thread = thread::Builder::new().name("checkpoint".to_owned());
    thread.spawn(move || run(&runs)).map(Some)
}

/// Writes frozen changes until the store closes.
fn run(inner: &OpenStore) {
    let mut pause = FIRST_PAUSE;
    while let Some(frozen) = next_job(inner) {
        let written = inner.write(&frozen);
        if inner.signal.borrow().stop {
            return;
        }
        match written {
            Ok(()) => {
                pause = FIRST_PAUSE;
                inner.calm_down();
                inner.free(frozen);
            }
            Err(error) => {
                inner.note_failure(&error);
                let mut job = inner.job.lock();
                if !inner.signal.borrow().stop {
                    inner.wake.wait_for(&mut job, pause);
                }
                pause = (pause * 2).min(LONGEST_PAUSE);
            }
        }
    }
}

/// The next changes to be written; none when the store closes.
fn next_job(inner: &OpenStore) -> Option<Arc<Frozen>> {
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
            // Without new log entries, nobody else calls this.
            None => drop(inner.freeze_if_due()),
        }
    }
}

impl OpenStore {
    pub fn freeze_if_due(&self) -> bool {
        self.write_at_once();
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
        self.hand_over(&mut state);
        drop(state);
        self.write_at_once();
        true
    }

    /// Whether nothing is left to write.
    pub fn is_settled(&self) -> bool {
        let state = self.state.lock();
        !state.is_frozen() && !state.is_dirty()
    }

    /// Freezes the changes since the last freeze, if that is possible now.
    pub fn freeze(&self) {
        let mut state = self.state.lock();
        if state.can_freeze() && state.is_dirty() {
            self.hand_over(&mut state);
        }
        drop(state);
        self.write_at_once();
    }

    fn hand_over(&self, state: &mut StoreState) {
        *self.job.lock() = Some(Arc::new(state.freeze()));
        self.wake.notify_all();
    }

    /// After a checkpoint: the next one may take its time, unless many changes wait already.
    fn calm_down(&self) {
        if self.fill() < 1.0 {
            self.is_hurried.store(false, Ordering::Relaxed);
        }
    }

    /// Frees what a checkpoint has written, with rests until the next one is due. The thread that applies entries has to take back each
    /// freed block of memory: all of them at once would halve its rate for 200 ms.
    fn free(&self, frozen: Arc<Frozen>) {
        let pace = RefCell::new(Pace::begin(REST_TIMES));
        let give_way = || {
            let mut pace = pace.borrow_mut();
            if let Some(rest) = pace.rest_due()
                && self.job.lock().is_none()
            {
                pace.rest(rest);
            }
        };
        if let Some(frozen) = Arc::into_inner(frozen) {
            frozen.free(&give_way);
        }
    }

    /// How full the memtable is: at 1, the next checkpoint is due.
    fn fill(&self) -> f64 {
        self.state.lock().active_bytes() as f64 / self.options.memtable_bytes as f64
    }

    /// In a simulation, writes the frozen changes at once if the log has synced them.
    pub fn write_at_once(&self) {
        if !simulation::is_on() {
            return;
        }
        let Some(frozen) = self.job.lock().clone() else {
            return;
        };
        let durable = self.options.durable_index.as_ref();
        if durable.is_some_and(|durable| *durable.borrow() < frozen.index()) {
            return;
        }
        let written = at_once(|| self.write(&frozen));
        let panicked = |error: io::Error| Err(StoreError::Checkpoint(error.to_string()));
        if let Err(error) = written.unwrap_or_else(panicked) {
            self.note_failure(&error);
        }
    }

    fn note_failure(&self, error: &StoreError) {
        if let Ok(disk) = self.writer.lock().disk() {
            disk.note_error(error);
        }
        tracing::error!(%error, "a checkpoint failed and will be tried again");
        self.progress.send_modify(|progress| {
            progress.failures += 1;
            progress.error = Some(error.to_string());
            match error {
                StoreError::Sled { .. } => progress.refusals += 1,
                _ => progress.refusals = 0,
            }
        });
    }

    /// Makes one checkpoint.
    fn write(&self, frozen: &Arc<Frozen>) -> Result<()> {
        self.wait_until_durable(frozen)?;
        self.step("durable")?;
        let mut writer = self.writer.lock();
        if frozen.epoch != writer.epoch {
            self.forget(frozen);
            return Ok(());
        }
        let started = clock::monotonic();
        let disk = writer.disk()?;
        let pace = RefCell::new(Pace::begin(REST_TIMES));
        let (timetable, written_index) = (writer.timetable, writer.header.position.index);
        let give_way = |latest| {
            let mut pace = pace.borrow_mut();
            let Some(rest) = pace.rest_due() else {
                return Ok(());
            };
            let lead = timetable.lead(frozen.bytes, pace.worked(), self.fill(), latest);
            let is_awaited = self.awaited_index.load(Ordering::Relaxed) > written_index;
            let share = share_of_rest(lead, is_awaited);
            // The portion goes to the disk now, and not with many others, unless the disk is too slow for that.
            if share > 0.0 {
                disk.flush()?;
                pace.rest(rest.mul_f64(share));
            }
            Ok(())
        };
        // A retry finishes the redo file of the first attempt: chunks that are computed anew
        // from a half-written checkpoint could be wrong.
        if !writer.published {
            self.write_redo(frozen, &disk, &|| give_way(AT_REDO))?;
            self.step("redo written")?;
            files::publish(&self.paths.redo_tmp, &self.paths.redo)?;
            writer.published = true;
            self.step("redo published")?;
        }
        self.apply_redo(&disk, &|| give_way(AT_END))?;
        self.step("all pieces")?;
        disk.sync()?;
        let disk_bytes = disk.size()?;
        self.step("synced")?;
        files::publish(&self.paths.redo, &self.paths.redo_done)?;
        writer.published = false;
        self.step("redo done")?;
        writer.header = frozen.header.header.clone();
        writer.timetable.learn(frozen.bytes, pace.borrow().worked());
        self.state.lock().finish();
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
        // Last, so that whoever sees no checkpoint running also sees the metrics of this one.
        self.forget(frozen);
        Ok(())
    }

    /// Writes the changes of the redo file to sled, and tells how far it is.
    fn apply_redo(&self, disk: &Checkpoint, give_way: &dyn Fn() -> Result<()>) -> Result<()> {
        let path = &self.paths.redo;
        let whole = fs::metadata(path).map_err(failed("read", path))?.len();
        let mut bytes = 0;
        redo::read(path, |tree, changes| {
            give_way()?;
            disk.apply(tree, changes)?;
            let lengths = changes
                .iter()
                .map(|(key, value)| key.len() + value.map_or(0, <[u8]>::len));
            bytes += lengths.sum::<usize>();
            let written =
                bytes.saturating_mul(WHOLE) / usize::try_from(whole).unwrap_or(bytes).max(1);
            self.progress.send_if_modified(|progress| {
                let is_news = progress.written < written;
                progress.written = progress.written.max(written);
                is_news
            });
            self.step("piece")
        })
    }

    /// Writes the redo file under its temporary name, if the disk has space for it and for sled's writes.
    fn write_redo(
        &self,
        frozen: &Frozen,
        disk: &Checkpoint,
        give_way: &dyn Fn() -> Result<()>,
    ) -> Result<()> {
        self.check_space(frozen.bytes)?;
        let written = frozen.write_redo(&self.paths.redo_tmp, disk, give_way);
        let checked = written.and_then(|needed| self.check_space(needed));
        if checked.is_err() {
            // The log needs the space. If the file can't be removed, the next attempt overwrites it.
            drop(files::remove_file(&self.paths.redo_tmp));
        }
        checked
    }

    /// Removes the job, unless another one has replaced it.
    fn forget(&self, frozen: &Arc<Frozen>) {
        let mut job = self.job.lock();
        if job.as_ref().is_some_and(|job| Arc::ptr_eq(job, frozen)) {
            *job = None;
        }
    }

    /// Waits until the log has synced the changes: a checkpoint must not hold log entries that a crash can remove.
    fn wait_until_durable(&self, frozen: &Frozen) -> Result<()> {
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
        let path = &self.paths.checkpoint;
        let free = Space::of(path).map_err(failed("look at", path))?.free_bytes;
        let wanted = bytes.saturating_add(SPARE_BYTES);
        if free >= wanted {
            return Ok(());
        }
        let detail = format!("the disk is full: {free} bytes are free, {wanted} are wanted");
        Err(StoreError::Checkpoint(detail))
    }

    fn step(&self, step: &'static str) -> Result<()> {
        if self.options.hook.goes_on_after(step) && !self.signal.borrow().stop {
            return Ok(());
        }
        Err(StoreError::Checkpoint(format!("stopped after {step}")))
    }
}
