//! The option `--logs`.

use clap::ValueEnum;
use corndogs_client::TaskLogs;
use corndogs_console::CommandError;

const ENV_VAR: &str = "CORNDOGS_TASK_LOGS";

#[derive(Debug, Clone, Copy, PartialEq, ValueEnum)]
pub enum LogMode {
    /// Store no logs.
    Off,
    /// Delete the log of an attempt that completes its task.
    Failed,
    /// Keep the log of every attempt.
    All,
}

impl LogMode {
    pub fn from_env() -> Result<Self, CommandError> {
        let value = std::env::var_os(ENV_VAR).filter(|value| !value.is_empty());
        let value = value.unwrap_or_else(|| "off".into());
        Self::from_str(&value.to_string_lossy(), true).map_err(|_| {
            CommandError::Usage(format!("{ENV_VAR} must be off, failed or all: {value:?}"))
        })
    }
}

impl From<LogMode> for TaskLogs {
    fn from(mode: LogMode) -> Self {
        match mode {
            LogMode::Off => Self::Off,
            LogMode::Failed => Self::Failed,
            LogMode::All => Self::All,
        }
    }
}
