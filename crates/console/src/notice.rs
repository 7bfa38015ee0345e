//! Messages on stderr.

use corndogs_clock::output::{STDERR, STDOUT};

use crate::CommandError;

/// Prints a line to stderr, if that is still open.
pub fn print_note(text: &str) {
    _ = STDERR.write(format!("corndogs: {text}\n").as_bytes());
}

/// Prints the warnings of a server's response.
pub fn print_warnings(warnings: &[String]) {
    for warning in warnings {
        print_note(&format!(
            "warning: {}",
            crate::escape::escape_control(warning)
        ));
    }
}

/// Makes stdout and stderr non-blocking, so that the command continues even if its output is not read.
pub fn make_output_nonblocking() -> Result<(), CommandError> {
    let tell = |lines: u64| {
        print_note(&format!(
            "dropped {lines} lines of output because they were not being read"
        ))
    };
    let started = STDERR
        .start_writer_thread(tell)
        .and_then(|()| STDOUT.start_writer_thread(tell));
    started.map_err(|error| CommandError::Failed(format!("cannot start: {error}")))
}
