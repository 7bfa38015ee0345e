//! The differences between output for a terminal and for a pipe or file.

use std::io::IsTerminal;

use corndogs_console::escape::is_bidi_control;

pub fn is_terminal() -> bool {
    std::io::stdout().is_terminal()
}

pub fn is_printable(c: char) -> bool {
    !(c.is_control() || is_bidi_control(c)) || c == '\n' || c == '\t'
}
