//! Classifies quoted text as an identifier, a program's own message, or input data.

use super::lexicon::{self, INPUT, MESSAGE_PREFIX, PERSON, SCHEMA};

/// The kind of a quoted text.
#[derive(PartialEq, Eq)]
pub enum QuotedKind {
    /// An identifier from a schema or a program, which is kept.
    Name,
    /// A program's own message, which is scanned as ordinary text.
    Words,
    Data,
}

/// Longer quoted text is assumed to be truncated, or not to be a quotation at all.
const MAX_QUOTED_BYTES: usize = 300;

/// The closing quotes that match an opening quote.
fn closing_quotes(open: char) -> Option<&'static [char]> {
    match open {
        '"' => Some(&['"']),
        '\'' => Some(&['\'']),
        '`' => Some(&['`', '\'']),
        '„' => Some(&['“', '”', '"']),
        '“' | '”' => Some(&['”', '“']),
        '‚' => Some(&['‘', '’']),
        '‘' => Some(&['’', '‘']),
        '«' => Some(&['»']),
        '»' => Some(&['«']),
        '「' => Some(&['」']),
        '『' => Some(&['』']),
        _ => None,
    }
}

pub fn is_quote(c: char) -> bool {
    closing_quotes(c).is_some()
}

/// The end of the quotation at the start of `text`: the offsets before and after its closing quote.
pub fn find_end(text: &str) -> Option<(usize, usize)> {
    let open = text.chars().next()?;
    let closing = closing_quotes(open)?;
    let start = open.len_utf8();
    let most = text.floor_char_boundary(MAX_QUOTED_BYTES);
    let mut chars = text[start..most.max(start)].char_indices().peekable();
    while let Some((at, c)) = chars.next() {
        if c == '\\' {
            chars.next();
            continue;
        }
        // The apostrophe in `can't` doesn't close a quotation.
        let is_within =
            "\"'’`‘".contains(c) && chars.peek().is_some_and(|(_, next)| next.is_alphanumeric());
        if closing.contains(&c) && !is_within {
            return Some((start + at, start + at + c.len_utf8()));
        }
    }
    None
}

/// Classifies a quoted text by the preceding word, its own shape, and the following text.
pub fn classify(text: &str, before: &str, gap: &str, rest: &str) -> QuotedKind {
    let roles = lexicon::roles_of_last_segment(before);
    // None of the words that are looked for is longer than this.
    let near = &rest[..rest.floor_char_boundary(40)];
    let next = near
        .trim_start()
        .split([' ', ':', ',', '.'])
        .next()
        .unwrap_or("");
    let is_schema =
        gap.ends_with('[') || roles & SCHEMA != 0 || lexicon::roles_of(next) & SCHEMA != 0;
    if text.contains(char::is_whitespace) {
        // If no text precedes the quotation, it is the message itself: `(1062, 'Duplicate entry …')`
        let is_first = before.bytes().all(|byte| byte.is_ascii_digit())
            && text.split_whitespace().nth(2).is_some();
        let is_told = roles & MESSAGE_PREFIX != 0 && roles & INPUT == 0 && !gap.contains(',');
        return match is_first || is_told || text.contains(": ") {
            true => QuotedKind::Words,
            false => QuotedKind::Data,
        };
    }
    let verdicts = [
        " is not a valid",
        " is not valid",
        " is invalid",
        ": invalid",
    ];
    let is_wrong = verdicts.iter().any(|verdict| rest.starts_with(verdict));
    if is_wrong || !text.contains(|c: char| c.is_ascii_alphabetic()) {
        return QuotedKind::Data;
    }
    if is_schema || is_identifier(text) {
        let is_given = roles & (INPUT | PERSON) != 0 && !is_schema;
        return if is_given {
            QuotedKind::Data
        } else {
            QuotedKind::Name
        };
    }
    match before.is_empty() && text.is_ascii() {
        true => QuotedKind::Name,
        false => QuotedKind::Data,
    }
}

/// Whether a word has the shape of an identifier rather than of prose: `order_id`, `OrderLine`, `MAIL_HOST`,
/// `shop.Cart`, `std::vec`.
pub fn is_identifier(word: &str) -> bool {
    let is_within = |c: char| c.is_ascii_alphanumeric() || "_.:$#-/()[]".contains(c);
    let mut last = ' ';
    let mut has_joint = false;
    for c in word.chars() {
        has_joint |= (last.is_ascii_lowercase() && c.is_ascii_uppercase())
            || (c.is_ascii_alphanumeric() && "_.:#".contains(last));
        last = c;
    }
    let is_constant = word.len() > 2 && word.bytes().all(|byte| byte.is_ascii_uppercase());
    word.chars().all(is_within) && (has_joint || is_constant)
}
