//! The log's disk in a simulation. Syncs run sequentially in simulated time, so that thread timing has no effect.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use corndogs_log::{DiskJob, JobSender, SegmentWriter};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::background;
use crate::{clock, simulation};

/// The maximum duration of a sync.
const MAX_SYNC_TIME: Duration = Duration::from_millis(8);

/// The disk and its pending jobs.
struct SimulatedDisk {
    /// None once it has failed.
    disk: Mutex<Option<SegmentWriter>>,
    jobs: Mutex<VecDeque<DiskJob>>,
    has_job: Arc<Notify>,
}

/// Spawns an async task that runs the disk's jobs.
pub(super) fn start(disk: SegmentWriter) -> io::Result<JobSender> {
    let simulated = Arc::new(SimulatedDisk {
        disk: Mutex::new(Some(disk)),
        jobs: Mutex::default(),
        has_job: Arc::default(),
    });
    let has_job = simulated.has_job.clone();
    background::spawn(run(Arc::downgrade(&simulated), has_job));
    let owner = DiskOwner(simulated);
    Ok(Box::new(move |job| owner.submit(job)))
}

async fn run(simulated: Weak<SimulatedDisk>, has_job: Arc<Notify>) {
    while let Some(now) = simulated.upgrade() {
        let job = now.jobs.lock().pop_front();
        let Some(job) = job else {
            drop(now);
            has_job.notified().await;
            continue;
        };
        let begun = now.with_disk(|disk| disk.start_job(job));
        drop(now);
        let Some(waiting) = begun.flatten() else {
            continue;
        };
        let share = clock::random_u64() as f64 / u64::MAX as f64;
        tokio::time::sleep(MAX_SYNC_TIME.mul_f64(share)).await;
        simulation::wait_for_disk().await;
        if let Some(now) = simulated.upgrade() {
            now.with_disk(|disk| disk.sync(waiting));
        }
    }
}

impl SimulatedDisk {
    /// Does nothing once the disk has failed.
    fn with_disk<T>(&self, work: impl FnOnce(&mut SegmentWriter) -> io::Result<T>) -> Option<T> {
        let mut disk = self.disk.lock();
        let done = work(disk.as_mut()?);
        if let Err(error) = &done {
            tracing::error!(%error, "cannot write the log");
            *disk = None;
            self.jobs.lock().clear();
        }
        done.ok()
    }
}

struct DiskOwner(Arc<SimulatedDisk>);

impl DiskOwner {
    fn submit(&self, job: DiskJob) -> io::Result<()> {
        if self.0.disk.lock().is_none() {
            return Err(io::Error::other("an earlier write failed"));
        }
        self.0.jobs.lock().push_back(job);
        self.0.has_job.notify_one();
        Ok(())
    }
}

/// Finishes the pending jobs, as the log's writer thread does.
impl Drop for DiskOwner {
    fn drop(&mut self) {
        let jobs = std::mem::take(&mut *self.0.jobs.lock());
        for job in jobs {
            self.0.with_disk(|disk| match disk.start_job(job)? {
                Some(waiting) => disk.sync(waiting),
                None => Ok(()),
            });
        }
        self.0.with_disk(|disk| disk.close());
        self.0.has_job.notify_one();
    }
}
