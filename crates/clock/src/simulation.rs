//! Whether this process is a simulation (`tests/simulation`). In a simulation, libc returns simulated time, and nothing
//! may depend on thread scheduling.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::{Handle, Id};

const HUNG_DISK_POLL_INTERVAL: Duration = Duration::from_millis(10);

static IS_ENABLED: AtomicBool = AtomicBool::new(false);
static HUNG_DISK: Mutex<Option<Id>> = Mutex::new(None);

/// Marks this process as a simulation. Call this before starting any node.
pub fn enable() {
    IS_ENABLED.store(true, Ordering::Relaxed);
}

/// Whether this process is a simulation.
pub fn is_enabled() -> bool {
    IS_ENABLED.load(Ordering::Relaxed)
}

/// Selects the simulated node whose disk hangs, by its runtime.
pub fn set_hung_disk(node: Option<Id>) {
    *HUNG_DISK.lock() = node;
}

/// Waits while the disk of the calling simulated node hangs.
pub async fn wait_for_disk() {
    while *HUNG_DISK.lock() == Some(Handle::current().id()) {
        tokio::time::sleep(HUNG_DISK_POLL_INTERVAL).await;
    }
}
