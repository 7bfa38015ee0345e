//! Selects the lines of multi-line output that may describe the failure.

use super::lexicon::{self, ERROR_LEVEL, FAILURE, NOISE_LEVEL};

/// A log level is among the first few words of a line, after a timestamp or similar prefix.
const MAX_LEVEL_POSITION: usize = 5;
/// The lines that aren't noise, starting at the first one that indicates a failure.
pub fn relevant_lines(text: &str) -> impl Iterator<Item = &str> {
    let is_one = !text.contains('\n');
    let is_telling = move |line: &&str| is_one || !is_noise(line.trim_start());
    let has_trouble = !is_one && text.lines().filter(is_telling).any(is_error_line);
    text.lines()
        .filter(is_telling)
        .skip_while(move |line| has_trouble && !is_error_line(line))
}

fn is_noise(line: &str) -> bool {
    let is_mark = !line.contains(char::is_alphanumeric);
    is_mark || log_level(line) == NOISE_LEVEL
}

fn is_error_line(line: &str) -> bool {
    log_level(line) == ERROR_LEVEL || {
        let mut words = line.split(|c: char| !c.is_alphanumeric() && c != '\'');
        words.any(|word| lexicon::roles_of(word) & FAILURE != 0)
    }
}

/// Classifies a line's log level as an error or as noise; 0 if it has none.
fn log_level(line: &str) -> u32 {
    let words = line.split_inclusive(|c: char| !c.is_alphanumeric());
    for part in words
        .filter(|word| word.starts_with(char::is_alphabetic))
        .take(MAX_LEVEL_POSITION)
    {
        let word = part.trim_end_matches(|c: char| !c.is_alphanumeric());
        let is_marked =
            word.chars().all(char::is_uppercase) || part.ends_with([':', ']', '|', ')']);
        let level = lexicon::roles_of(&word.to_lowercase()) & (ERROR_LEVEL | NOISE_LEVEL);
        if is_marked && level != 0 {
            return if level & ERROR_LEVEL != 0 {
                ERROR_LEVEL
            } else {
                NOISE_LEVEL
            };
        }
    }
    0
}
