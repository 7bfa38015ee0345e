//! Kills running handlers when their worker exits, for whatever reason. Otherwise they would run concurrently with the
//! task's next attempt.
//!
//! The guard is a separate process that waits for EOF on its stdin, which only the worker holds open. Until then, it
//! reads from stdin which process groups are running.

use std::collections::BTreeSet;
use std::io::{BufRead, Write};
use std::process::{Child, ChildStdin, Command, Stdio};

use clap::Args;
use corndogs_console::CommandError;
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process_group};

use crate::cli::output::command_result::CommandOutput;

/// The subcommand that starts the guard.
pub const COMMAND: &str = "guard-programs";

/// Kill the programs of `corndogs work` if that worker dies
#[derive(Debug, Args)]
pub struct GuardProcess;

impl GuardProcess {
    /// Waits for the worker to exit, then kills the remaining process groups.
    pub fn run(self) -> Result<CommandOutput, CommandError> {
        let mut groups = BTreeSet::new();
        for line in std::io::stdin().lock().lines() {
            let line = line.unwrap_or_default();
            let (sign, id) = line.split_at_checked(1).unwrap_or_default();
            match (sign, id.parse::<i32>()) {
                ("+", Ok(id)) => drop(groups.insert(id)),
                ("-", Ok(id)) => drop(groups.remove(&id)),
                _ => break,
            }
        }
        for group in groups.into_iter().filter_map(Pid::from_raw) {
            // Ignore errors: a group that has already exited needs no signal.
            _ = kill_process_group(group, Signal::KILL);
        }
        Ok(CommandOutput::from_text(String::new()))
    }
}

/// The worker's handle to the guard process.
#[derive(Default)]
pub struct GuardHandle(Mutex<Option<(Child, ChildStdin)>>);

impl GuardHandle {
    /// Registers the process group of a handler that has started as its leader.
    pub fn register(&self, group: Pid) {
        self.send('+', group);
    }

    /// Unregisters a group whose processes have all exited.
    pub fn unregister(&self, group: Pid) {
        self.send('-', group);
    }

    fn send(&self, sign: char, group: Pid) {
        let mut guard = self.0.lock();
        if guard.is_none() {
            *guard = spawn_guard();
        }
        let line = format!("{sign}{}\n", group.as_raw_nonzero());
        let told = guard
            .as_mut()
            .map(|(_, pipe)| pipe.write_all(line.as_bytes()));
        if !matches!(told, Some(Ok(()))) {
            tracing::debug!(
                "guard process unavailable; programs keep running if this worker is killed"
            );
        }
    }
}

fn spawn_guard() -> Option<(Child, ChildStdin)> {
    use std::os::unix::process::CommandExt as _;
    let program = std::env::current_exe().ok()?;
    let mut guard = Command::new(program)
        .arg(COMMAND)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        // Signals to the worker's process group must not reach the guard.
        .process_group(0)
        .spawn()
        .ok()?;
    let pipe = guard.stdin.take()?;
    Some((guard, pipe))
}
