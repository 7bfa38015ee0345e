//! Prints a command's result to stdout and everything else to stderr, and determines the exit code.

use std::process::ExitCode;

use corndogs_console::CommandError;
use corndogs_console::notice::print_note;

use super::command_result::CommandOutput;
use crate::output::STDOUT;

/// The exit code if a call was rejected, failed, or matched nothing.
pub const EXIT_FAILURE: u8 = 1;
/// The exit code if the command line or the configuration is wrong.
pub const EXIT_USAGE: u8 = 2;
/// The exit code if a comparison found differences.
const EXIT_DIFFERENCES: u8 = 3;

/// Prints a command's outcome, and returns its exit code.
pub fn print_result(outcome: Result<CommandOutput, CommandError>) -> ExitCode {
    let answer = match outcome {
        Ok(answer) => answer,
        Err(failure) => {
            let (code, reason) = match failure {
                CommandError::Failed(reason) => (EXIT_FAILURE, reason),
                CommandError::Usage(reason) => (EXIT_USAGE, reason),
            };
            print_note(&reason);
            return ExitCode::from(code);
        }
    };
    let mut code = match (answer.matched, answer.has_differences) {
        (false, _) => EXIT_FAILURE,
        (true, true) => EXIT_DIFFERENCES,
        (true, false) => 0,
    };
    match STDOUT.write(answer.text.as_bytes()) {
        // It is not an error if a reader, such as `head`, closes the pipe early.
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
            print_note(&format!(
                "the command succeeded, but its output cannot be written: {error}"
            ));
            code = EXIT_FAILURE;
        }
        _ => {}
    }
    if let Some(text) = answer.note {
        print_note(&text);
    }
    ExitCode::from(code)
}
