//! Decides which errors `settings apply --wait` outlasts.

use std::time::Duration;

use corndogs_console::CommandError;
use corndogs_console::notice::print_note;

use crate::clock;
use crate::config::value::parse_duration;

/// The default of `--wait`.
const WAIT_VARIABLE: &str = "CORNDOGS_SETTINGS_WAIT";
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

pub struct Patience {
    /// On the monotonic clock.
    deadline: Duration,
    reported: String,
}

impl Patience {
    pub fn new(wait: Option<Duration>) -> Result<Self, CommandError> {
        let wait = match (wait, std::env::var(WAIT_VARIABLE)) {
            (None, Ok(text)) if !text.is_empty() => parse_duration(&text)
                .map_err(|why| CommandError::Usage(format!("{WAIT_VARIABLE}: {why}")))?,
            (wait, _) => wait.unwrap_or_default(),
        };
        Ok(Self {
            deadline: clock::monotonic().saturating_add(wait),
            reported: String::new(),
        })
    }

    /// Pauses before another try, or returns the error if waiting cannot help, or the time is up.
    pub async fn endure(&mut self, error: CommandError) -> Result<(), CommandError> {
        let why = match error {
            CommandError::Failed(why) if clock::monotonic() < self.deadline => why,
            error => return Err(error),
        };
        if why != self.reported {
            print_note(&format!("retrying: {why}"));
            self.reported = why;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
        Ok(())
    }
}
