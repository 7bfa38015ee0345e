//! Asks for confirmation before a command cancels many tasks.

use std::io::{self, IsTerminal};

use clap::Args;
use corndogs_clock::output::{STDERR, is_stderr_terminal};
use corndogs_console::CommandError;

/// The flag that skips the question.
#[derive(Debug, Args)]
pub struct ConfirmationFlag {
    /// Do not ask for confirmation.
    // `cancel-run` adds this flag, so it may occur twice.
    #[arg(short, long, overrides_with = "yes")]
    pub yes: bool,
}

impl ConfirmationFlag {
    /// Whether to ask: `--yes` was not given, and a person at a terminal can answer.
    pub fn should_ask(&self) -> bool {
        !self.yes && io::stdin().is_terminal() && is_stderr_terminal()
    }
}

/// Asks `question`, and fails unless the answer is yes.
pub fn confirm(question: &str) -> Result<(), CommandError> {
    let mut answer = String::new();
    let asked = STDERR.write(format!("{question} [y/N] ").as_bytes());
    let read = asked.and_then(|()| io::stdin().read_line(&mut answer));
    match read.is_ok() && ["y", "yes"].contains(&answer.trim().to_lowercase().as_str()) {
        true => Ok(()),
        false => Err(CommandError::Failed(
            "not confirmed; nothing was done".to_owned(),
        )),
    }
}
