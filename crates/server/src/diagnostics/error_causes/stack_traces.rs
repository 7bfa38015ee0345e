//! Reduces a stack trace to its message and the innermost function in the user's own code.

use super::stack_frames::{self, Frame};

/// Prefixes that introduce the cause of the preceding exception.
const CAUSED_BY_PREFIXES: &[&str] = &[
    "Caused by: ",
    "Caused by ",
    "---> ",
    "[cause]: ",
    "Root cause: ",
    "cause: ",
];
/// Python prints one of these between chained exceptions.
const PYTHON_CHAIN_MARKERS: &[&str] = &[
    "During handling of the above exception",
    "The above exception was the direct cause",
];
const PYTHON_HEADER: &str = "Traceback (most recent call last)";

pub struct StackTrace {
    pub message: String,
    pub function: Option<String>,
}

/// Parses a stack trace, if the error contains one.
pub fn parse(error: &str) -> Option<StackTrace> {
    if !error.contains('\n') {
        return None;
    }
    match error.find(PYTHON_HEADER) {
        Some(at) => Some(parse_python(&error[..at], &error[at..])),
        None => match first_python_frame(error) {
            Some(at) => Some(parse_python("", &error[at..])),
            None => parse_innermost_first(strip_source_excerpt(error)),
        },
    }
}

/// The offset of the first frame of a Python trace whose beginning was truncated because it was too long.
fn first_python_frame(error: &str) -> Option<usize> {
    let mut starts = error.match_indices("File \"").map(|(at, _)| at);
    starts.find(|at| {
        error[*at..]
            .lines()
            .next()
            .and_then(stack_frames::parse_python)
            .is_some()
    })
}

/// Skips what Node.js prints before an uncaught error: its location, the source line, and a caret below it.
fn strip_source_excerpt(error: &str) -> &str {
    let is_place = |line: &str| {
        let number = line.trim_end().rsplit_once(':').map(|(_, number)| number);
        number.is_some_and(|number| number.parse::<u32>().is_ok())
    };
    let is_mark = |line: &str| line.contains('^') && line.trim().bytes().all(|byte| byte == b'^');
    let lines: Vec<&str> = error.split_inclusive('\n').collect();
    let is_shown = |three: &[&str]| is_place(three[0]) && is_mark(three[2]);
    match lines.windows(3).position(is_shown) {
        Some(at) => &error[lines[..at + 3].iter().map(|line| line.len()).sum()..],
        None => error,
    }
}

/// In Python, the message follows the frames, and the first exception is the root cause.
fn parse_python(before: &str, trace: &str) -> StackTrace {
    let mut function = None;
    let mut message = String::new();
    for line in trace
        .lines()
        .skip_while(|line| line.starts_with(PYTHON_HEADER))
    {
        let is_over = PYTHON_CHAIN_MARKERS
            .iter()
            .any(|mark| line.starts_with(mark));
        if is_over || (!message.is_empty() && line.trim().is_empty()) {
            break;
        }
        if let Some(frame) = stack_frames::parse_python(line) {
            if frame.is_application_code() || function.is_none() {
                function = Some((frame.is_application_code(), frame.name()));
            }
        } else if !message.is_empty() || !line.starts_with([' ', '\t', '+', '|']) {
            push_line(&mut message, line);
        }
    }
    if message.trim().is_empty() {
        // The text was truncated before the message.
        before.trim().clone_into(&mut message);
    }
    let function = function.filter(|(is_own, _)| *is_own).map(|(_, name)| name);
    StackTrace { message, function }
}

/// In other languages, the innermost frame comes first, below its message, and the last exception is the root cause.
fn parse_innermost_first(error: &str) -> Option<StackTrace> {
    let mut message = String::new();
    let mut function: Option<String> = None;
    let (mut has_frames, mut is_new, mut is_trace) = (false, true, false);
    let mut lines = error.lines().peekable();
    while let Some(line) = lines.next() {
        let next = lines.peek().copied().unwrap_or("");
        if let Some(frame) = stack_frames::parse_non_python(line, next) {
            if !frame.said.is_empty() && message.is_empty() {
                push_line(&mut message, frame.said);
            }
            keep_application_frame(&frame, &mut function, &mut is_new);
            has_frames = true;
            is_trace = true;
            continue;
        }
        if let Some(reason) = strip_caused_by(line) {
            // Keep the URL, because it identifies the external service that failed.
            let address = message
                .find("http")
                .filter(|_| !reason.contains("://"))
                .map(|at| url_at(&message, at));
            message = reason.trim_end().to_owned();
            if let Some(address) = address {
                message.push_str(" at ");
                message.push_str(&address);
            }
            is_trace = true;
            is_new = true;
            has_frames = false;
        } else if (!has_frames || message.is_empty()) && !stack_frames::is_boilerplate(line) {
            push_line(&mut message, line);
        }
    }
    let message = innermost_message(&message).to_owned();
    is_trace.then_some(StackTrace { message, function })
}

/// Keeps the first application frame below the most recent message.
fn keep_application_frame(frame: &Frame<'_>, function: &mut Option<String>, is_new: &mut bool) {
    if (*is_new || function.is_none()) && frame.is_application_code() {
        *function = Some(frame.name());
        *is_new = false;
    }
}

/// The cause that a line gives for the preceding lines, if any.
fn strip_caused_by(line: &str) -> Option<&str> {
    let line = line.trim_start();
    let rest = CAUSED_BY_PREFIXES
        .iter()
        .find_map(|mark| line.strip_prefix(mark))?;
    (!rest.trim().is_empty()).then_some(rest)
}

/// .NET prints inner exceptions on a single line.
fn innermost_message(message: &str) -> &str {
    message.rsplit(" ---> ").next().unwrap_or(message)
}

/// The URL that starts at a byte offset.
fn url_at(text: &str, at: usize) -> String {
    let rest = &text[at..];
    let end = rest.find(|c: char| c.is_whitespace() || "\"'>)]".contains(c));
    rest[..end.unwrap_or(rest.len())]
        .trim_end_matches(':')
        .to_owned()
}

fn push_line(text: &mut String, line: &str) {
    if !text.is_empty() {
        text.push('\n');
    }
    // Go appends this when a program recovered from a panic and then panicked again.
    text.push_str(line.trim_end().trim_end_matches(" [recovered]"));
}
