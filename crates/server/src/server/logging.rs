//! Logging to stderr, as human-readable text or JSON. Logging never blocks a thread on a slow reader.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io;
use std::panic::PanicHookInfo;
use std::sync::atomic::{AtomicBool, Ordering};

use tracing::level_filters::LevelFilter;
use tracing_subscriber::Registry;
use tracing_subscriber::filter::{FilterExt, Targets, dynamic_filter_fn};
use tracing_subscriber::layer::{Filter, Layer, SubscriberExt};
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
    IS_RAFT_MUTED.load(Ordering::Relaxed) && target.starts_with(crate::raft::OPENRAFT_LOG_TARGET)
}

/// Queues lines for stderr.
struct StderrWriter;

impl io::Write for StderrWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        STDERR.write(line)?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn filter(level: LevelFilter) -> impl Filter<Registry> {
    // Libraries log only internals at `info`, so show those only at `debug` and more verbose levels.
    let libraries = match level {
        LevelFilter::INFO => LevelFilter::WARN,
        level => level,
    };
    // Openraft warns about every message that can't be delivered to a peer; `corndogs` itself logs that once.
    let noisy = match level {
        LevelFilter::INFO | LevelFilter::WARN => LevelFilter::ERROR,
        level => level,
    };
    let audit = match level {
        LevelFilter::OFF => LevelFilter::OFF,
        level => level.max(LevelFilter::INFO),
    };
    // Without a hint, every `trace` record of sled would be built and filtered.
    let unmuted = dynamic_filter_fn(|event, _| !is_muted(event.target()))
        .with_max_level_hint(LevelFilter::TRACE);
    Targets::new()
        .with_default(libraries)
        .with_target(crate::raft::OPENRAFT_LOG_TARGET, noisy)
        .with_target("corndogs", level)
        // Audit records are logged even at the `error` level.
        .with_target("audit", audit)
        .and(unmuted)
}

/// Starts logging as configured.
pub(super) fn init(config: &Config) {
    let layer = tracing_subscriber::fmt::layer().with_writer(|| StderrWriter);
    let layer = match config.log_format {
        LogFormat::Human => layer.with_ansi(output::is_stderr_terminal()).boxed(),
        LogFormat::Json => layer.json().boxed(),
    };
    let subscriber =
        tracing_subscriber::registry().with(layer.with_filter(filter(config.log_level)));
    // A program that embeds the server may have installed its own subscriber, which is then kept.
    if subscriber.try_init().is_err() {
        return;
    }
    std::panic::set_hook(Box::new(log_panic));
    let tell = |lines: u64| {
        tracing::warn!(
            lines,
            "log lines dropped because the output was not being read"
        )
    };
    if let Err(error) = STDERR.start_writer_thread(tell) {
        tracing::warn!(%error, "cannot start the log output thread; the server will block if its log output is not read");
    }
}

/// Logs a configuration error as JSON. Nothing else must have been logged before.
pub fn log_config_error(why: &str) {
    init(&Config {
        log_format: LogFormat::Json,
        ..Config::default()
    });
    tracing::error!("{why}");
}

/// Logs a panic. Rust's default hook would block until stderr is read.
fn log_panic(panic: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let thread = thread.name().unwrap_or("?");
    let why = panic.payload_as_str().unwrap_or("?");
    let at = panic
        .location()
        .map(ToString::to_string)
        .unwrap_or_default();
    // A backtrace is captured only if RUST_BACKTRACE enables it.
    let backtrace = Backtrace::capture();
    let backtrace = (backtrace.status() == BacktraceStatus::Captured).then_some(backtrace);
    if tracing::enabled!(tracing::Level::ERROR) {
        let backtrace = backtrace.as_ref().map(tracing::field::display);
        tracing::error!(thread, at, backtrace, "a thread panicked: {why}");
    } else {
        let text = format!("corndogs: thread {thread} panicked at {at}: {why}\n");
        // Ignore the error: a closed stderr has no reader.
        drop(STDERR.write(text.as_bytes()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn libraries_can_skip_the_levels_that_are_never_logged() {
        let most_verbose = |level| filter(level).max_level_hint();
        assert_eq!(most_verbose(LevelFilter::INFO), Some(LevelFilter::INFO));
        assert_eq!(most_verbose(LevelFilter::DEBUG), Some(LevelFilter::DEBUG));
        // Audit records have the level `info`.
        assert_eq!(most_verbose(LevelFilter::ERROR), Some(LevelFilter::INFO));
    }
}
