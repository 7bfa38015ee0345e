//! Reduces an error to its cause: the part that it has in common with the errors of other tasks.
//!
//! If a worker reports the exception's type and location, those are the cause. Otherwise,
//! a cause is readable text in which `*` replaces the parts that vary between tasks. Tasks with equal texts share a
//! cause: an operator would retry them together, after one fix or one wait. The cause depends only on the error, so its
//! text is stable.
//!
//! An error is processed in one pass. [`stack_traces`] reduces a stack trace to its message and function, [`bodies`]
//! reduces a JSON, XML or HTML response to the error that it describes, and [`log_lines`] selects the relevant lines.
//! [`masker`] scans those until a clause has given the reason for the failure; the remaining text is specific to the
//! task.

use std::borrow::Cow;

use crate::store::rows::Extras;
use lexicon::{OUT_OF_RESOURCE, SERVICE_WIDE};

mod bodies;
mod brackets;
mod error_codes;
mod exception_classes;
mod lexicon;
mod log_lines;
mod masker;
mod paths;
mod proper_names;
mod quotes;
mod stack_frames;
mod stack_traces;
mod word_shapes;
mod word_writer;

/// The maximum length of a cause. Text beyond it rarely indicates a different reason.
const MAX_CAUSE_CHARS: usize = 300;
/// Real errors are shorter; this limit bounds the processing time for any input.
const MAX_ERROR_BYTES: usize = 4096;
/// The placeholder for a part that varies between tasks.
const WILDCARD: char = '*';
/// Separates a message from the function that raised it.
const FUNCTION_SEPARATOR: &str = " in ";

/// The cause of a task's last error.
pub fn cause_of(extras: &Extras) -> String {
    with_location(extras, &extract_cause(&extras.last_error))
}

/// The cause of a task's last error, given its masked text. If the worker reported the exception's type and location,
/// only the status codes of the text matter: one call can fail with both 404 and 503.
pub fn with_location(extras: &Extras, masked: &str) -> String {
    let details = extras.error_details.as_ref();
    let Some(details) = details.filter(|it| !it.error_type.is_empty() && !it.location.is_empty())
    else {
        return masked.to_owned();
    };
    let words = masked
        .split(' ')
        .map(|word| word.trim_matches(['(', ')', '[', ']', ':', ',', ';', '.']));
    let code = words
        .filter_map(|word| word.parse::<u16>().ok())
        .map(|code| format!(" {code}"))
        .next();
    // Bundlers put a hash in file names, which changes with each deployment.
    let hash = details
        .location
        .split(['.', '-', '/'])
        .find(|part| word_shapes::is_hex_id(part));
    let location = hash.map_or_else(
        || details.location.to_string(),
        |hash| details.location.replace(hash, "*"),
    );
    format!(
        "{}{} at {location}",
        details.error_type,
        code.unwrap_or_default()
    )
}

/// The cause of an error of which only the text is known.
pub fn extract_cause(error: &str) -> String {
    let error = &error[..error.floor_char_boundary(MAX_ERROR_BYTES)];
    let error = &*strip_ansi_escapes(error);
    let trace = stack_traces::parse(error);
    let message = trace.as_ref().map_or(error, |trace| &trace.message);
    let said = bodies::summarize(message);
    let told = exception_classes::strip(&said);
    let reach = lexicon::failure_scope(told);
    let mut text = mask_text(told, reach);
    if text.is_empty() && !error.trim().is_empty() {
        text.push(WILDCARD);
    }
    // The function is irrelevant if a whole service failed or a resource was exhausted.
    let function = trace
        .and_then(|trace| trace.function)
        .filter(|_| reach & (SERVICE_WIDE | OUT_OF_RESOURCE) == 0);
    if let Some(function) = function {
        let function = mask_text(&function, 0);
        let room =
            MAX_CAUSE_CHARS.saturating_sub(function.chars().count() + FUNCTION_SEPARATOR.len());
        truncate_chars(&mut text, room);
        text.push_str(FUNCTION_SEPARATOR);
        text.push_str(&function);
    }
    truncate_chars(&mut text, MAX_CAUSE_CHARS);
    text
}

/// Removes the escape sequences with which programs color their terminal output.
fn strip_ansi_escapes(text: &str) -> Cow<'_, str> {
    const ESCAPE: char = '\u{1b}';
    if !text.contains(ESCAPE) {
        return text.into();
    }
    let mut pieces = text.split(ESCAPE);
    let mut plain = pieces.next().unwrap_or("").to_owned();
    for piece in pieces {
        let rest = piece.strip_prefix('[').map(|sequence| {
            let end = sequence.find(|c: char| ('@'..='~').contains(&c));
            end.map_or("", |end| &sequence[end + 1..])
        });
        plain.push_str(rest.unwrap_or(piece));
    }
    plain.into()
}

fn mask_text(text: &str, reach: lexicon::WordRoles) -> String {
    let mut mask = masker::Masker::new(reach);
    for line in log_lines::relevant_lines(text) {
        if mask.scan_line(line) {
            break;
        }
    }
    mask.finish()
}

/// Discards the output from a byte offset onwards.
fn truncate_bytes(text: &mut String, from: usize) {
    text.truncate(text.floor_char_boundary(from));
}

fn truncate_chars(text: &mut String, chars: usize) {
    if let Some((end, _)) = text.char_indices().nth(chars) {
        text.truncate(end);
    }
    text.truncate(text.trim_end().len());
}

#[cfg(test)]
mod tests;
