//! The result of a client command.

use std::fmt::Write;

use clap::ValueEnum;
use corndogs_console::CommandError;
use serde::Serialize;

use super::terminal::{is_printable, is_terminal};

/// The output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum OutputFormat {
    /// Aligned `key: value` lines.
    Human,
    /// One line of JSON, with the protocol's field names.
    Json,
}

/// The output of a command.
#[derive(Debug)]
pub struct CommandOutput {
    /// The text for stdout, in complete lines.
    pub text: String,
    /// A note for stderr.
    pub note: Option<String>,
    /// False if nothing matched or a check failed, which makes the exit code 1.
    pub matched: bool,
    /// Whether a comparison found differences, which makes the exit code 3.
    pub has_differences: bool,
}

impl CommandOutput {
    /// Creates an output from `text`, which consists of complete lines or is empty.
    pub fn from_text(text: String) -> Self {
        Self {
            text,
            note: None,
            matched: true,
            has_differences: false,
        }
    }

    /// Formats a message.
    pub fn new<M: Serialize>(
        format: OutputFormat,
        message: &M,
        human: impl FnOnce(&M) -> String,
    ) -> Result<Self, CommandError> {
        let text = match format {
            OutputFormat::Human => human(message),
            OutputFormat::Json => {
                let mut line = serde_json::to_string(message).map_err(|error| {
                    CommandError::Failed(format!("cannot format the response: {error}"))
                })?;
                line.push('\n');
                line
            }
        };
        Ok(Self::from_text(escape_if_terminal(format, text)))
    }

    /// Adds a note for stderr.
    pub fn with_note(mut self, note: &str) -> Self {
        self.note = Some(note.to_owned());
        self
    }

    /// Adds a note for stderr, and makes the exit code 1.
    pub fn with_failure(mut self, note: &str) -> Self {
        self.matched = false;
        self.with_note(note)
    }
}

/// On a terminal, escapes control characters other than newlines and tabs. JSON keeps its meaning.
pub fn escape_if_terminal(format: OutputFormat, text: String) -> String {
    if !is_terminal() {
        return text;
    }
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match format {
            _ if is_printable(c) => escaped.push(c),
            OutputFormat::Human => escaped.extend(c.escape_debug()),
            OutputFormat::Json => _ = write!(escaped, "\\u{:04x}", u32::from(c)),
        }
    }
    escaped
}
