//! Lets tests skip time, so that leases and delays can be longer than any stall of the machine.

use std::os::unix::fs::FileExt;

use tempfile::NamedTempFile;

use super::ServerSetup;

/// Advances the wall time and the steady time of the servers that are started with it. They must be debug builds.
pub struct TestClock {
    file: NamedTempFile,
    offset_ms: u64,
}

impl TestClock {
    pub fn new() -> Self {
        let file = NamedTempFile::new().unwrap();
        Self { file, offset_ms: 0 }
    }

    pub fn apply_to(&self, setup: ServerSetup) -> ServerSetup {
        setup.env(
            "CORNDOGS_TEST_CLOCK_FILE",
            self.file.path().to_str().unwrap(),
        )
    }

    pub fn advance_s(&mut self, seconds: i64) {
        self.offset_ms += 1000 * u64::try_from(seconds).unwrap();
        let bytes = self.offset_ms.to_le_bytes();
        self.file.as_file().write_all_at(&bytes, 0).unwrap();
    }
}
