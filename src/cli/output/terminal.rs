//! The differences between output for a terminal and for a pipe or file.

use std::io::IsTerminal;

use corndogs_console::escape::is_bidi_control;

pub fn is_terminal() -> bool {
    std::io::stdout().is_terminal()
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

pub fn is_printable(c: char) -> bool {
    !(c.is_control() || is_bidi_control(c)) || c == '\n' || c == '\t'
}
