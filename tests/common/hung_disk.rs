//! Makes a server's syncs, writes or reads slow, or lets them hang.

use std::fs;
use std::process::Command;

use tempfile::TempDir;

use super::ServerSetup;

/// The kinds of system calls that can be delayed.
pub const ALL_CALLS: [&str; 3] = ["sync", "write", "read"];

/// The disk of the server that is started with it.
pub struct FaultyDisk(TempDir);

impl FaultyDisk {
    /// Starts without a fault. Builds a small library with the C compiler that Rust links with.
    pub fn new() -> Self {
        let disk = Self(tempfile::tempdir().unwrap());
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/common/hung_disk.c");
        let arguments = ["-shared", "-fPIC", "-o", &disk.path("disk.so"), source];
        assert!(
            Command::new("cc")
                .args(arguments)
                .status()
                .unwrap()
                .success()
        );
        disk
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    /// Applies to the files whose paths within the data directory start with `prefix`.
    pub fn apply_to(&self, setup: ServerSetup, prefix: &str) -> ServerSetup {
        let dir = setup.data_dir.join(prefix).display().to_string();
        setup
            .env("LD_PRELOAD", &self.path("disk.so"))
            .env("HUNG_DISK_CONTROL", &self.path(""))
            .env("HUNG_DISK_DIR", &dir)
    }

    /// These calls no longer return.
    pub fn hang(&self, calls: &[&str]) {
        for call in calls {
            fs::write(self.path(call), "").unwrap();
        }
    }

    /// Reads at an offset fail with an I/O error.
    pub fn fail_reads(&self) {
        fs::write(self.path("read-error"), "").unwrap();
    }

    /// Each sync takes this long.
    pub fn delay_syncs(&self, ms: usize) {
        fs::write(self.path("next"), vec![0; ms]).unwrap();
        fs::rename(self.path("next"), self.path("sync")).unwrap();
    }

    /// Ends all faults.
    pub fn recover(&self) {
        for call in ALL_CALLS.into_iter().chain(["read-error"]) {
            _ = fs::remove_file(self.path(call));
        }
    }
}
