//! A small disk that tests can fill.
//!
//! Mark such tests with `#[ignore = "needs permission to mount"]`, so that `tests/run.sh` can report them as skipped.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::statvfs;
use tempfile::TempDir;

const SIZE_KIB: u64 = 48 << 10;
/// Enough for the state, the next snapshot and checkpoint, and the log until then.
const GROWN_SIZE_OPTION: &str = "size=400m";

/// A small file system. It is removed when this is dropped.
pub struct SmallDisk {
    home: TempDir,
}

impl SmallDisk {
    pub fn mount() -> Self {
        Self::mount_sized(SIZE_KIB)
    }

    pub fn mount_sized(kib: u64) -> Self {
        Self::mount_with(&format!("size={kib}k"))
    }

    /// A disk with these options of tmpfs.
    pub fn mount_with(options: &str) -> Self {
        let home = tempfile::tempdir().unwrap();
        run(
            "mount",
            &["-t", "tmpfs", "-o", options, "corndogs-test"],
            home.path(),
        );
        Self { home }
    }

    pub fn grow(&self) {
        run(
            "mount",
            &["-o", &format!("remount,{GROWN_SIZE_OPTION}")],
            self.home.path(),
        );
    }

    /// A directory of somebody else on the same disk.
    pub fn filler_dir(&self) -> PathBuf {
        let dir = self.home.path().join("others");
        std::fs::create_dir_all(&dir).unwrap();
        dir
    }

    /// Somebody else fills the disk, up to so many free bytes.
    pub fn fill_leaving(&self, free: u64) {
        let path = self.filler_dir().join("filler");
        let mut file = File::options()
            .create(true)
            .append(true)
            .open(path)
            .unwrap();
        while self.free_bytes() > free {
            let bytes = (self.free_bytes() - free).min(1 << 20);
            // Others may take the last bytes.
            let written = file.write(&vec![7; bytes as usize]);
            if written.is_err() {
                return;
            }
        }
    }

    /// Somebody else takes all inodes.
    pub fn exhaust_inodes(&self) {
        let others = self.filler_dir();
        let mut number = 0;
        while File::create(others.join(number.to_string())).is_ok() {
            number += 1;
        }
    }

    /// Removes what others have written.
    pub fn remove_filler(&self) {
        std::fs::remove_dir_all(self.filler_dir()).unwrap();
    }

    pub fn data_dir(&self) -> PathBuf {
        self.home.path().join("data")
    }

    pub fn free_bytes(&self) -> u64 {
        let space = statvfs(self.home.path()).unwrap();
        space.f_bavail * space.f_frsize
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Unmounts lazily, since a server that is being killed may still use it.
        let _ = Command::new("umount")
            .arg("-l")
            .arg(self.home.path())
            .status();
    }
}

fn run(command: &str, args: &[&str], path: &Path) {
    let status = Command::new(command).args(args).arg(path).status().unwrap();
    assert!(status.success(), "{command} {args:?} {}", path.display());
}
