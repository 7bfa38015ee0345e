//! The signals and errors that stop a worker.

use std::time::Duration;
use std::{fs, io};

use corndogs_client::CancellationToken;
use corndogs_console::CommandError;
use corndogs_console::notice::print_note;
use futures::future::OptionFuture;
use parking_lot::Mutex;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::{clock, systemd};

/// A signal this soon after the first is a duplicate: wrappers such as `npm run` and `timeout` forward a signal that the
/// whole process group has already received.
const DUPLICATE_WINDOW: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShutdownLevel {
    /// Graceful shutdown: the worker claims no more tasks.
    Stop,
    /// Forced shutdown: the worker also terminates its handlers.
    Hurry,
}

#[derive(Default)]
pub struct Shutdown {
    pub requested: CancellationToken,
    pub forced: CancellationToken,
    error: Mutex<Option<CommandError>>,
}

impl Shutdown {
    pub fn request(&self, level: ShutdownLevel) {
        self.requested.cancel();
        if level == ShutdownLevel::Hurry {
            self.forced.cancel();
        }
    }

    /// Requests a shutdown, after which the command fails with the first such error.
    pub fn fail(&self, error: CommandError, level: ShutdownLevel) {
        self.error.lock().get_or_insert(error);
        self.request(level);
    }

    pub fn take_error(&self) -> Result<(), CommandError> {
        self.error.lock().take().map_or(Ok(()), Err)
    }
}

/// Listens for Ctrl-C, SIGTERM and SIGHUP.
pub struct StopSignals {
    interrupt: Signal,
    terminate: Signal,
    hangup: Option<Signal>,
    first_at: Option<Duration>,
}

impl StopSignals {
    pub async fn listen() -> io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: hangup_signal().await?,
            first_at: None,
        })
    }

    /// Waits for the next signal that is not a duplicate.
    pub async fn next(&mut self) -> ShutdownLevel {
        loop {
            tokio::select! {
                _ = self.interrupt.recv() => {}
                _ = self.terminate.recv() => {}
                Some(_) = OptionFuture::from(self.hangup.as_mut().map(Signal::recv)) => {}
            }
            let now = clock::monotonic();
            let Some(first_at) = self.first_at else {
                self.first_at = Some(now);
                systemd::notify("STOPPING=1");
                return ShutdownLevel::Stop;
            };
            if now >= first_at + DUPLICATE_WINDOW {
                return ShutdownLevel::Hurry;
            }
        }
    }
}

/// Logs the tasks that a graceful shutdown waits for.
pub fn log_tasks_in_flight(uuids: Vec<String>) {
    let count = uuids.len();
    if count > 0 {
        print_note(&format!(
            "shutting down: no longer claiming tasks, and waiting for {count} in flight: {}; send a second signal to \
             release them unfinished",
            uuids[..count.min(10)].join(", ")
        ));
    }
}

/// Listens for SIGHUP, which is sent when the terminal closes. Returns `None` if the signal is ignored, as under
/// `nohup`.
async fn hangup_signal() -> io::Result<Option<Signal>> {
    match is_hangup_ignored().await {
        true => Ok(None),
        false => signal(SignalKind::hangup()).map(Some),
    }
}

async fn is_hangup_ignored() -> bool {
    let Ok(status) = fs::read_to_string("/proc/self/status") else {
        // macOS has no /proc. A child inherits ignored signals, so this one survives only if SIGHUP is among them.
        let mut shell = tokio::process::Command::new("/bin/sh");
        let exit = shell.args(["-c", "kill -HUP $$"]).status().await;
        return exit.is_ok_and(|exit| exit.success());
    };
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .is_some_and(|mask| mask & 1 == 1)
}
