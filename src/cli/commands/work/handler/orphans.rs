//! Reaps processes that handlers left behind.
//!
//! An orphaned process gets a new parent, which in a container is process 1. If that process never waits for its
//! children (npm doesn't), they stay in the process table as zombies, until eventually no process can be started. So
//! the worker makes itself their parent.

use std::collections::HashSet;
use std::convert::Infallible;
use std::fs;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::process::{Pid, WaitOptions, waitpid};
use tokio::signal::unix::{SignalKind, signal};

#[cfg(target_os = "linux")]
use rustix::process::{getpid, set_child_subreaper};

/// Each handler's exit triggers a scan too, which reads a file for each thread.
const MIN_SCAN_INTERVAL: Duration = Duration::from_millis(20);

/// The process ids of running handlers, which are reaped by the code that started them.
#[derive(Clone, Default)]
pub struct HandlerPids(Arc<Mutex<HashSet<Pid>>>);

/// Keeps a handler registered as running until it is dropped.
pub struct RunningHandler {
    started: HandlerPids,
    pid: Pid,
}

impl HandlerPids {
    /// Must be called before the runtime runs anything else. Otherwise the handler could be mistaken for an orphan.
    pub fn register(&self, pid: Pid) -> RunningHandler {
        self.0.lock().insert(pid);
        RunningHandler {
            started: self.clone(),
            pid,
        }
    }

    /// Reaps all children other than handlers whenever a child process exits.
    pub async fn reap_orphans(&self) -> Infallible {
        // On other systems, process 1 becomes their parent.
        #[cfg(target_os = "linux")]
        let _ = set_child_subreaper(Some(getpid()));
        let Ok(mut ended) = signal(SignalKind::child()) else {
            std::future::pending::<!>().await
        };
        loop {
            ended.recv().await;
            for pid in child_pids() {
                if !self.0.lock().contains(&pid) {
                    // `None` means that the process is still running.
                    _ = waitpid(Some(pid), WaitOptions::NOHANG);
                }
            }
            tokio::time::sleep(MIN_SCAN_INTERVAL).await;
        }
    }
}

impl Drop for RunningHandler {
    fn drop(&mut self) {
        self.started.0.lock().remove(&self.pid);
    }
}

/// Returns this process's children, which Linux lists per thread. Other systems have no such list, but no such
/// containers either.
fn child_pids() -> Vec<Pid> {
    let threads = fs::read_dir("/proc/self/task").into_iter().flatten();
    let lists = threads.filter_map(|thread| {
        let path = thread.ok()?.path().join("children");
        fs::read_to_string(path).ok()
    });
    let lists: String = lists.collect();
    let ids = lists.split_whitespace();
    ids.filter_map(|id| Pid::from_raw(id.parse().ok()?))
        .collect()
}
