//! Other threads of this process.
#![allow(unsafe_code, reason = "only libc provides this thread's id")]

use std::time::Duration;

/// Waits until no other thread runs: sled's threads may still be writing what was done before.
pub fn wait_until_idle() {
    while is_another_active() {
        std::thread::sleep(Duration::from_micros(50));
    }
}

/// Whether another thread runs, or waits for a processor or the disk.
pub fn is_another_active() -> bool {
    let me = unsafe { libc::gettid() }.to_string();
    let runs = |thread: std::io::Result<std::fs::DirEntry>| {
        let Ok(thread) = thread else { return false };
        let state = std::fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
        let state = state.rsplit_once(')').map_or("", |(_, rest)| rest);
        thread.file_name() != *me && (state.starts_with(" R") || state.starts_with(" D"))
    };
    std::fs::read_dir("/proc/self/task").is_ok_and(|mut all| all.any(runs))
}
