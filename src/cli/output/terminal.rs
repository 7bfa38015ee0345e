//! The differences between output for a terminal and for a pipe or file.

use std::fmt::Write;
use std::io::{self, IsTerminal};

use corndogs_console::escape::is_bidi_control;

use super::command_result::OutputFormat;

pub fn is_terminal() -> bool {
    io::stdout().is_terminal()
}

/// Adds lines that repeat others under an earlier name. Released scripts read them, and a terminal omits them.
pub fn add_script_fields<'a>(
    fields: &mut Vec<(&'a str, String)>,
    more: impl IntoIterator<Item = (&'a str, String)>,
) {
    for (name, value) in more {
        if !is_terminal() && fields.iter().all(|(known, _)| *known != name) {
            fields.push((name, value));
        }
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

pub fn is_printable(c: char) -> bool {
    !(c.is_control() || is_bidi_control(c)) || c == '\n' || c == '\t'
}
