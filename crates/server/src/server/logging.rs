//! What is logged, and how: to stderr, for people or as JSON. No thread waits until somebody reads it.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io;
use std::panic::PanicHookInfo;
use std::sync::atomic::{AtomicBool, Ordering};

use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::{FilterExt, Targets, dynamic_filter_fn};
use tracing_subscriber::layer::{Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;

use crate::config::{Config, LogFormat};
use crate::output::{self, STDERR};

static IS_RAFT_MUTED: AtomicBool = AtomicBool::new(false);

/// Drops openraft's messages from now on, except at debug level. Call this before a deliberate stop: openraft logs an error for
/// each request and internal notification that reaches it afterwards.
pub(super) fn mute_raft() {
    IS_RAFT_MUTED.store(!tracing::enabled!(tracing::Level::DEBUG), Ordering::Relaxed);
}

fn is_muted(target: &str) -> bool {
    IS_RAFT_MUTED.load(Ordering::Relaxed) && target.starts_with(crate::raft::LIBRARY)
}

/// Lines on their way to stderr.
struct StderrLines;

impl io::Write for StderrLines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        STDERR.write(line)?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Starts logging as configured.
pub(super) fn start(config: &Config) {
    // Libraries log only internals at `info`, so show that only at `debug` and below.
    let libraries = match config.log_level {
        LevelFilter::INFO => LevelFilter::WARN,
        level => level,
    };
    // Openraft warns of every message that a peer doesn't take; `corndogs` itself logs that once.
    let noisy = match config.log_level {
        LevelFilter::INFO | LevelFilter::WARN => LevelFilter::ERROR,
        level => level,
    };
    let audit = match config.log_level {
        LevelFilter::OFF => LevelFilter::OFF,
        level => level.max(LevelFilter::INFO),
    };
    let filter = Targets::new()
        .with_default(libraries)
        .with_target(crate::raft::LIBRARY, noisy)
        .with_target("corndogs", config.log_level)
        // Who did what is logged even if only errors are.
        .with_target("audit", audit)
        .and(dynamic_filter_fn(|event, _| !is_muted(event.target())));
    let layer = tracing_subscriber::fmt::layer().with_writer(|| StderrLines);
    let layer = match config.log_format {
        LogFormat::Human => layer.with_ansi(output::is_terminal()).boxed(),
        LogFormat::Json => layer.json().boxed(),
    };
    let subscriber = tracing_subscriber::registry().with(layer.with_filter(filter));
    // A program that embeds the server may have its own subscriber, which then stays.
    if subscriber.try_init().is_err() {
        return;
    }
    std::panic::set_hook(Box::new(tell_panic));
    let tell = |lines: u64| {
        tracing::warn!(
            lines,
            "lines of the log were dropped here, as nobody read them"
        )
    };
    if let Err(error) = STDERR.stand_aside(tell) {
        tracing::warn!(%error, "whoever doesn't read the log holds up the server: no thread can be started for it");
    }
}

/// Logs as JSON why the server can't be configured. Nothing else may have been logged.
pub fn refuse(why: &str) {
    start(&Config {
        log_format: LogFormat::Json,
        ..Config::default()
    });
    tracing::error!("{why}");
}

/// Logs a panic. Rust's own hook would wait until somebody reads it.
fn tell_panic(panic: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let thread = thread.name().unwrap_or("?");
    let why = panic.payload_as_str().unwrap_or("?");
    let at = panic
        .location()
        .map(ToString::to_string)
        .unwrap_or_default();
    // Taken only if RUST_BACKTRACE asks for it.
    let backtrace = Backtrace::capture();
    let backtrace = (backtrace.status() == BacktraceStatus::Captured).then_some(backtrace);
    if tracing::enabled!(tracing::Level::ERROR) {
        let backtrace = backtrace.as_ref().map(tracing::field::display);
        tracing::error!(thread, at, backtrace, "a thread panicked: {why}");
    } else {
        let text = format!("corndogs: thread {thread} panicked at {at}: {why}\n");
        // Nobody reads a closed stderr.
        drop(STDERR.write(text.as_bytes()));
    }
}
