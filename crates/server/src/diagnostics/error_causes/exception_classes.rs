//! Removes the exception class names that precede a message.

use super::lexicon::{self, UNIT};

/// A message with at least this many words is more informative than its class, which some programs omit.
const MIN_DESCRIPTIVE_WORDS: usize = 3;
/// The maximum number of prefixes that are examined before a message.
const MAX_PREFIXES: usize = 8;

/// The message after the last class name that precedes it. Text before a class only identifies the task that hit the
/// exception.
pub fn strip(text: &str) -> &str {
    let mut message = text.trim();
    // The name of the Rust thread that panicked is irrelevant.
    if let Some((_, panic)) = message
        .split_once(" panicked at ")
        .filter(|_| message.starts_with("thread '"))
    {
        message = panic.split_once(":\n").map_or(panic, |(_, said)| said);
    }
    let mut rest = message;
    for _ in 0..MAX_PREFIXES {
        // SQLAlchemy writes `(psycopg2.errors.UniqueViolation) duplicate key …`.
        let in_parentheses = rest
            .strip_prefix('(')
            .and_then(|rest| rest.split_once(") "));
        let parts = in_parentheses
            .filter(|(class, _)| is_exception_class(class))
            .or_else(|| rest.split_once(": "));
        let Some((part, behind)) = parts.filter(|(part, _)| !part.contains('\n')) else {
            break;
        };
        // Keep a prefix with a URL, because it identifies the external service that failed.
        let has_address = message[..message.len() - rest.len()].contains("://");
        if !has_address && is_exception_class(part) && is_descriptive(behind) {
            message = behind;
        }
        rest = behind;
    }
    message
}

fn is_descriptive(message: &str) -> bool {
    let is_word = |word: &&str| {
        !word.contains(|c: char| c.is_ascii_digit()) && lexicon::roles_of(word) & UNIT == 0
    };
    message
        .split_whitespace()
        .filter(is_word)
        .nth(MIN_DESCRIPTIVE_WORDS - 1)
        .is_some()
}

fn is_exception_class(name: &str) -> bool {
    let name = name.split_once(" (0x").map_or(name, |(name, _)| name);
    let is_word = name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"._:$\\".contains(&byte));
    let last = name.rsplit(['.', ':', '\\']).next().unwrap_or(name);
    let ends = [
        "Error",
        "Exception",
        "Violation",
        "NotFound",
        "Failure",
        "Fault",
    ];
    is_word
        && (last.ends_with("_exception")
            || last.starts_with(|c: char| c.is_ascii_uppercase())
                && (ends.iter().any(|end| last.ends_with(end)) || name.contains("::")))
}
