//! Recognizes error codes (numbers and short identifiers) by their context.

use super::lexicon::{self, CODE, NOT_A_NAME, STATUS_PREFIX, UNIT, WordRoles};

/// The text around a word.
pub struct WordContext<'a> {
    pub before: WordRoles,
    pub word_before: &'a str,
    /// The text between the previous word and this one.
    pub gap: &'a str,
    pub rest: &'a str,
    /// Whether the same brackets already contain a code.
    pub is_among_codes: bool,
}

/// Whether a word is a code, as in `exit code 137`, `550 5.1.1 user unknown` or `ORA-00942: …`.
pub fn is_code(word: &str, around: &WordContext<'_>) -> bool {
    let has_digit = word.bytes().any(|byte| byte.is_ascii_digit());
    if !has_digit || word.len() > 14 || is_before_unit(around.rest) {
        return false;
    }
    let gap = around.gap;
    let is_near = gap.len() <= 3 && !gap.contains([',', '\n', ';', ')']);
    let is_told = is_near && around.before & CODE != 0;
    let digits = word.strip_prefix('-').unwrap_or(word);
    if digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return (is_told && digits.len() <= 5)
            || is_response_status(word, around)
            || is_parenthesized_code(word, around);
    }
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    let is_short = word.len() <= 10 && word.bytes().all(is_plain);
    let is_lower = word.contains(|c: char| c.is_ascii_lowercase());
    (is_told && is_short && !is_lower && !word.starts_with('-'))
        || (around.is_among_codes && word.len() <= 4)
        || is_enhanced_smtp_code(word, around.word_before)
        || is_vendor_code(word, around)
}

/// `404`, `-> 503`, `gave 429 Too Many Requests`
fn is_response_status(word: &str, around: &WordContext<'_>) -> bool {
    let near = &around.rest[..around.rest.floor_char_boundary(40)];
    let next = near.trim_start().split([' ', ':', ',', '.', '\n']).next();
    let next = next.unwrap_or("");
    let is_alone =
        !next.starts_with(char::is_lowercase) || around.rest.starts_with([':', ',', ')']);
    let is_phrase =
        next.starts_with(char::is_uppercase) && lexicon::roles_of(next) & NOT_A_NAME != 0;
    let is_behind_mark = !around.gap.trim().is_empty() && !around.gap.contains([',', '#', '/']);
    let is_first = around.gap.is_empty();
    // `provider: 503 for ch_7d0c72308ab9`
    let is_about = is_behind_mark && ["for", "from", "on", "by"].contains(&next);
    // `got 401 from the partner`
    let is_about = is_about || (around.before & STATUS_PREFIX != 0 && next == "from");
    word.len() == 3
        && !around.rest.starts_with(';')
        && word.starts_with(['4', '5'])
        && (is_phrase
            || is_first
            || is_about
            || (is_alone && (is_behind_mark || around.before & STATUS_PREFIX != 0)))
}

/// `Permission denied (13)`, `(1062, "Duplicate entry …")`, `curl: (6) Could not …`
fn is_parenthesized_code(word: &str, around: &WordContext<'_>) -> bool {
    // `list (2).csv` is not a code.
    let is_whole =
        around.rest.starts_with([')', ']']) && !around.rest.starts_with(").") && word.len() <= 3;
    let is_behind =
        around.gap.ends_with('(') && (around.gap != "(" || around.word_before.is_empty());
    (is_behind && is_whole) || (around.is_among_codes && word.len() <= 4)
}

fn is_before_unit(rest: &str) -> bool {
    let Some(rest) = rest.strip_prefix(' ') else {
        return rest.starts_with('%');
    };
    let end = rest
        .find(|c: char| !c.is_alphabetic())
        .unwrap_or(rest.len());
    lexicon::roles_of(&rest[..end]) & UNIT != 0
}

/// `ORA-00942: …`, `came back: AC04`, `{405:T50}`: capital letters and a few digits, delimited by punctuation.
fn is_vendor_code(word: &str, around: &WordContext<'_>) -> bool {
    let letters = word.bytes().take_while(u8::is_ascii_uppercase).count();
    let digits = word[letters..].trim_start_matches(['-', '_']);
    let is_plain = (2..=5.max(letters + 1)).contains(&digits.len())
        && digits.bytes().all(|byte| byte.is_ascii_digit());
    let is_behind_mark = around.gap.is_empty() || around.gap.ends_with([':', '(', '[', '=']) || {
        let gap = around.gap.trim_end();
        gap.ends_with([':', '-', '>', ';'])
    };
    let is_before_mark = around.rest.is_empty()
        || around.rest.starts_with([':', ')', ']', '}', '.'])
        || around.rest.starts_with(" (");
    // `unknown article: BX-5411` is not a code.
    let is_length = digits.len() < 4 || around.rest.starts_with(':');
    (1..=8).contains(&letters) && is_plain && is_length && is_behind_mark && is_before_mark
}

/// Whether the word is an enhanced status code of a mail server, as in `550 5.1.1`.
fn is_enhanced_smtp_code(word: &str, before: &str) -> bool {
    let is_short = |part: &str| {
        (1..=2).contains(&part.len()) && part.bytes().all(|byte| byte.is_ascii_digit())
    };
    let is_answer = |code: &str| code.len() == 3 && code.starts_with(['4', '5']);
    let (before, word) = word.split_once('-').unwrap_or((before, word));
    is_answer(before) && word.split('.').count() == 3 && word.split('.').all(is_short)
}
