//! Collects the warnings that the tests of this process log.

use std::io;
use std::sync::Mutex;

static LOG: Mutex<Vec<u8>> = Mutex::new(Vec::new());

struct Writer;

impl io::Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        LOG.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub fn collect() {
    let log = tracing_subscriber::fmt().with_max_level(tracing::Level::WARN);
    _ = log.with_writer(|| Writer).try_init();
}

/// Tests run concurrently, so the text must be specific to one of them.
pub fn count(text: &str) -> usize {
    String::from_utf8_lossy(&LOG.lock().unwrap())
        .matches(text)
        .count()
}
