//! Recognizes the names of people and companies.

use super::lexicon::{self, NOT_A_NAME, PARTICLE, PERSON, WordRoles};
use super::word_shapes;

/// If `word` starts a name, returns the length of the name's rest in `after`. A name follows a word such as `customer`.
pub fn find_name(
    word: &str,
    before: &str,
    roles: WordRoles,
    gap: &str,
    after: &str,
) -> Option<usize> {
    if roles & PERSON == 0
        || gap.is_empty()
        || !gap.trim_matches([' ', ':', '=']).is_empty()
        || word_shapes::is_all_caps(before)
    {
        return None;
    }
    let is_name = is_name_part(word) || gap == "=" || word.contains(|c: char| c.is_ascii_digit());
    is_name.then(|| remaining_len(after))
}

/// The length of the capitalized words at the start of a text, with any particles between them: ` van der Berg`
fn remaining_len(text: &str) -> usize {
    let (mut length, mut scanned) = (0, 0);
    while let Some(rest) = text[scanned..].strip_prefix(' ') {
        let word = &rest[..word_shapes::word_end(rest)];
        scanned += 1 + word.len();
        if is_name_part(word) {
            length = scanned;
        } else if lexicon::roles_of(word) & PARTICLE == 0 {
            break;
        }
    }
    length
}

/// `Ann` or `MHARROW`; `VAT` may be a field.
fn is_name_part(word: &str) -> bool {
    word.starts_with(char::is_uppercase)
        && (word.contains(char::is_lowercase) || word.len() > 3)
        && !word.contains(['_', '.', ':', '/'])
        && lexicon::roles_of(word) & NOT_A_NAME == 0
}
