//! Non-blocking output to stderr and stdout.
//!
//! A pipe that is not read fills up after 64 KiB, and a stopped terminal accepts nothing; both then block the writer.
//! Long-running commands therefore write through a dedicated thread. Lines are buffered for that thread, and when the
//! buffer is full, new lines are dropped and counted.

use std::io::{self, IsTerminal, Write};
use std::mem;
use std::thread::{self, ThreadId};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// The maximum number of buffered bytes. The writer thread may hold another buffer of this size.
const MAX_BUFFERED_BYTES: usize = 1 << 20;
/// The size of one write. At exit, the process waits as long as the reader keeps accepting chunks.
const CHUNK_BYTES: usize = 4096;
/// How long the process waits at exit for a reader that accepts nothing.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// For the log, and for messages to the user.
pub static STDERR: Output = Output::new("stderr", |lines| io::stderr().write_all(lines));
/// For the results of commands.
pub static STDOUT: Output = Output::new("stdout", |lines| {
    let mut stdout = io::stdout().lock();
    stdout.write_all(lines)?;
    stdout.flush()
});

/// A destination for lines of output.
pub struct Output {
    name: &'static str,
    write: fn(&[u8]) -> io::Result<()>,
    state: Mutex<OutputBuffer>,
    changed: Condvar,
}

struct OutputBuffer {
    /// The writer thread. Without one, lines are written synchronously.
    writer: Option<ThreadId>,
    waiting: Vec<u8>,
    is_writing: bool,
    /// The number of chunks written, which shows whether the reader is making progress.
    pieces: u64,
    dropped: u64,
    /// Dropped lines that have not been reported yet.
    untold: u64,
}

impl OutputBuffer {
    fn is_full(&self, lines: &[u8]) -> bool {
        !self.waiting.is_empty() && self.waiting.len() + lines.len() > MAX_BUFFERED_BYTES
    }

    fn is_drained(&self) -> bool {
        self.waiting.is_empty() && !self.is_writing
    }
}

impl Output {
    const fn new(name: &'static str, write: fn(&[u8]) -> io::Result<()>) -> Self {
        let state = OutputBuffer {
            writer: None,
            waiting: Vec::new(),
            is_writing: false,
            pieces: 0,
            dropped: 0,
            untold: 0,
        };
        Self {
            name,
            write,
            state: Mutex::new(state),
            changed: Condvar::new(),
        }
    }

    /// Starts the writer thread, after which [`Output::write`] never blocks. `tell` is called with the number of
    /// dropped lines once the buffer has space again.
    ///
    /// # Errors
    /// If no thread can be started.
    pub fn start_writer_thread(&'static self, tell: fn(u64)) -> io::Result<()> {
        let mut state = self.state.lock();
        if state.writer.is_none() {
            let thread = thread::Builder::new().name(self.name.to_owned());
            let thread = thread.spawn(move || self.run_writer(tell))?;
            state.writer = Some(thread.thread().id());
        }
        Ok(())
    }

    /// Writes whole lines.
    ///
    /// # Errors
    /// If the lines can't be written, as far as that is known immediately.
    pub fn write(&self, lines: &[u8]) -> io::Result<()> {
        let mut state = self.state.lock();
        let Some(writer) = state.writer else {
            drop(state);
            return (self.write)(lines);
        };
        // The writer thread itself only writes the notice about dropped lines, which must not be dropped too.
        if state.is_full(lines) && writer != thread::current().id() {
            let count = lines.iter().filter(|byte| **byte == b'\n').count().max(1) as u64;
            state.dropped += count;
            state.untold += count;
            return Ok(());
        }
        state.waiting.extend_from_slice(lines);
        drop(state);
        self.changed.notify_all();
        Ok(())
    }

    /// Whether these lines would be the first to be dropped since the reader last caught up.
    pub fn would_begin_dropping(&self, lines: &[u8]) -> bool {
        let state = self.state.lock();
        state.is_full(lines) && state.untold == 0
    }

    /// How many lines were dropped since the start.
    pub fn dropped_lines(&self) -> u64 {
        self.state.lock().dropped
    }

    fn run_writer(&self, tell: fn(u64)) {
        loop {
            let mut state = self.state.lock();
            state.is_writing = false;
            self.changed.notify_all();
            self.changed
                .wait_while(&mut state, |state| state.waiting.is_empty());
            let lines = mem::take(&mut state.waiting);
            let untold = mem::take(&mut state.untold);
            state.is_writing = true;
            drop(state);
            if untold > 0 {
                // The buffer has space now, and the notice appears at the position of the missing lines.
                tell(untold);
            }
            for piece in lines.chunks(CHUNK_BYTES) {
                // If the stream is closed, no reader needs the lines.
                drop((self.write)(piece));
                self.state.lock().pieces += 1;
                self.changed.notify_all();
            }
        }
    }

    /// Waits until everything is written, as long as the reader makes progress.
    fn drain(&self) {
        let mut state = self.state.lock();
        while !state.is_drained() {
            let before = state.pieces;
            let is_stuck = |state: &mut OutputBuffer| !state.is_drained() && state.pieces == before;
            let waited = self
                .changed
                .wait_while_for(&mut state, is_stuck, FLUSH_TIMEOUT);
            if waited.timed_out() {
                return;
            }
        }
    }
}

/// Whether stderr is a terminal.
pub fn is_stderr_terminal() -> bool {
    io::stderr().is_terminal()
}

/// Flushes buffered output when it is dropped, even during a panic. Held by `main`.
pub struct FlushGuard;

impl Drop for FlushGuard {
    fn drop(&mut self) {
        STDOUT.drain();
        STDERR.drain();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
    use std::sync::{LazyLock, Once, OnceLock};

    use super::*;

    /// A reader that accepts one chunk for each `()` that it receives.
    static READS: OnceLock<Mutex<Receiver<()>>> = OnceLock::new();
    static READ: Mutex<Vec<u8>> = Mutex::new(Vec::new());
    static OTHERS: Once = Once::new();
    static SLOW: LazyLock<Output> = LazyLock::new(|| {
        Output::new("slow", |lines| {
            // An error means that everything is read from now on.
            _ = READS.get().unwrap().lock().recv();
            READ.lock().extend_from_slice(lines);
            Ok(())
        })
    });

    /// Overfills the buffer, as a heavy writer would.
    fn fill() -> usize {
        let line = [&[b'x'; 1023][..], b"\n"].concat();
        let lines = 3 * MAX_BUFFERED_BYTES / line.len();
        for _ in 0..lines {
            SLOW.write(&line).unwrap();
        }
        lines
    }

    #[test]
    fn what_nobody_reads_is_dropped_and_told_where_it_is_missing() {
        let (read, reads): (SyncSender<()>, _) = sync_channel(0);
        READS.set(Mutex::new(reads)).unwrap();
        let tell = |lines: u64| {
            // Another thread fills the buffer before this notice is written.
            OTHERS.call_once(|| {
                thread::spawn(fill).join().unwrap();
            });
            SLOW.write(format!("{lines} dropped\n").as_bytes()).unwrap();
        };
        SLOW.start_writer_thread(tell).unwrap();
        SLOW.write(b"first\n").unwrap();
        read.send(()).unwrap();
        SLOW.drain();
        assert_eq!(*READ.lock(), b"first\n");

        SLOW.write(b"held\n").unwrap();
        while !SLOW.state.lock().waiting.is_empty() {
            thread::yield_now();
        }
        let (done, is_done) = sync_channel(1);
        thread::spawn(move || done.send(fill()).unwrap());
        let patience = Duration::from_secs(60);
        let written = is_done
            .recv_timeout(patience)
            .expect("the write blocked on the reader");
        assert_eq!(SLOW.dropped_lines() as usize, written * 2 / 3);
        // With no reader, draining waits briefly instead of indefinitely.
        SLOW.drain();
        drop(read);
        SLOW.drain();
        SLOW.write(b"last\n").unwrap();
        SLOW.drain();
        let read = String::from_utf8(READ.lock().clone()).unwrap();
        assert!(read.ends_with(" dropped\nlast\n"));
        let told = read
            .lines()
            .filter_map(|line| line.strip_suffix(" dropped"));
        let told: u64 = told.map(|lines| lines.parse::<u64>().unwrap()).sum();
        assert_eq!(told, SLOW.dropped_lines());
        let kept = read.lines().filter(|line| line.starts_with('x')).count();
        assert_eq!(kept + told as usize, 2 * written);
    }
}
