//! The flags that the commands for signals, messages and values share.

use bytes::Bytes;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use corndogs_console::CommandError;
use corndogs_console::escape::shell_quote;

pub const NO_LIVE_TASK: &str =
    "no such live task: it does not exist or has finished; nothing was done";

/// A task, identified by its UUID or its unique key.
#[derive(Debug, Args)]
#[command(allow_missing_positional = true)]
pub struct TaskOrKey {
    /// UUID of the task.
    #[arg(required_unless_present = "unique_key", conflicts_with = "unique_key")]
    pub uuid: Option<String>,
    /// Select the task with this unique key, instead of specifying a UUID.
    #[arg(long, value_name = "KEY", value_parser = NonEmptyStringValueParser::new())]
    pub unique_key: Option<String>,
    /// Queue of the task with the unique key [default: the server's default queue].
    #[arg(short, long, default_value_t, hide_default_value = true)]
    pub queue: String,
}

/// The value of a signal or a message.
#[derive(Debug, Args)]
pub struct ValueFlags {
    /// Value, as JSON; a string needs its double quotes [default: empty, which clients read as null].
    #[arg(long, value_name = "JSON", allow_negative_numbers = true)]
    value: Option<String>,
    /// Send the value even if it is not JSON.
    #[arg(long, requires = "value")]
    raw: bool,
}

impl ValueFlags {
    pub fn into_bytes(self) -> Result<Bytes, CommandError> {
        // A value can't be taken back, and one that doesn't decode makes the task dead.
        if let Some(text) = self.value.as_ref().filter(|_| !self.raw)
            && serde_json::from_str::<serde::de::IgnoredAny>(text).is_err()
        {
            let quoted = shell_quote(&serde_json::json!(text).to_string());
            return Err(CommandError::Usage(format!(
                "--value is not JSON\nhint: for a string, write --value {quoted}; for other formats, add --raw"
            )));
        }
        Ok(self.value.unwrap_or_default().into())
    }
}
