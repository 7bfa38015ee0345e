//! Records which threads are in a disk operation, so that another thread can notice one that does not return.
//!
//! Reads of the state are operations too, so recording one takes no lock and reads no clock.

use std::marker::PhantomData;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::{Mutex, RwLock};

static THREADS: Mutex<Vec<Weak<ThreadActivity>>> = Mutex::new(Vec::new());
static CALL_READS: RwLock<()> = RwLock::new(());

thread_local! {
    static CURRENT: Arc<ThreadActivity> = register();
}

/// Written only by its own thread.
#[derive(Default)]
struct ThreadActivity {
    id: u64,
    /// The number of nested operations in progress.
    depth: AtomicU64,
    /// Increases whenever an operation begins or ends.
    step: AtomicU64,
}

fn register() -> Arc<ThreadActivity> {
    static NEXT_ID: AtomicU64 = AtomicU64::new(0);
    let activity = Arc::new(ThreadActivity {
        id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
        ..ThreadActivity::default()
    });
    let mut threads = THREADS.lock();
    threads.retain(|thread| thread.strong_count() > 0);
    threads.push(Arc::downgrade(&activity));
    activity
}

fn record(depth_change: i64) {
    // A thread that is exiting is no longer observed.
    _ = CURRENT.try_with(|thread| {
        for (counter, change) in [(&thread.step, 1), (&thread.depth, depth_change)] {
            let before = counter.load(Ordering::Relaxed);
            counter.store(before.wrapping_add_signed(change), Ordering::Relaxed);
        }
    });
}

/// A disk operation of this thread, which ends when the value is dropped.
#[must_use]
pub struct DiskOperation(PhantomData<*const ()>);

/// Begins an operation that is brief on a working disk.
pub fn begin() -> DiskOperation {
    record(1);
    DiskOperation(PhantomData)
}

/// Runs a read on a thread that serves calls, outside the state's lock. It must not take that lock.
pub fn read_for_call<T>(read: impl FnOnce() -> T) -> T {
    let _reading = CALL_READS.read();
    read()
}

/// Blocks until those reads have returned. A hung one thereby stops the node's thread, like a hung read of the state, so
/// that the standby takes over and disconnects the callers.
pub fn wait_for_call_reads() {
    drop(CALL_READS.write());
}

/// Reports that a long operation is making progress.
pub fn record_progress() {
    record(0);
}

impl Drop for DiskOperation {
    fn drop(&mut self) {
        record(-1);
    }
}

/// The id and step of each thread that is in an operation. A pair that recurs has made no progress in between.
pub fn pending() -> Vec<(u64, u64)> {
    let threads = THREADS.lock();
    let threads = threads.iter().filter_map(Weak::upgrade);
    threads
        .filter(|thread| thread.depth.load(Ordering::Relaxed) > 0)
        .map(|thread| (thread.id, thread.step.load(Ordering::Relaxed)))
        .collect()
}
