//! Escaping of users' text for terminals and shells.

/// Whether a character changes the direction of the text around it.
pub fn is_bidi_control(c: char) -> bool {
    matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes control characters, which could move a terminal's cursor or reverse the rest of a line.
pub fn escape_control(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    for c in text.chars() {
        if c.is_control() || is_bidi_control(c) {
            safe.extend(c.escape_debug())
        } else {
            safe.push(c)
        }
    }
    safe
}

/// Escapes invisible characters in the name of a queue, state, worker or key, so that different names don't look the
/// same.
pub fn escape_name(text: &str) -> String {
    let is_hidden = |c: char| {
        matches!(c,
            '\u{a0}' | '\u{ad}' | '\u{34f}' | '\u{61c}' | '\u{2000}'..='\u{200f}' | '\u{2028}'..='\u{202f}'
            | '\u{205f}'..='\u{206f}' | '\u{3000}' | '\u{feff}'
            // Combining marks, because the same letters also exist in precomposed form.
            | '\u{300}'..='\u{36f}')
    };
    let edge = text.len() - text.trim_start_matches(' ').len()..text.trim_end_matches(' ').len();
    let mut shown = String::with_capacity(text.len());
    for (at, c) in text.char_indices() {
        match is_hidden(c) || (c == ' ' && !edge.contains(&at)) {
            true => shown.extend(c.escape_unicode()),
            false => shown.push(c),
        }
    }
    escape_control(&shown)
}

/// Quotes a word for a shell.
pub fn shell_quote(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:@%+=,".contains(c);
    match !word.is_empty() && word.chars().all(is_plain) {
        true => word.to_owned(),
        false => format!("'{}'", escape_control(word).replace('\'', "'\\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_look_alike_are_told_apart() {
        for (text, shown) in [
            ("mail", "mail"),
            ("my jobs", "my jobs"),
            ("mail ", "mail\\u{20}"),
            (" mail", "\\u{20}mail"),
            ("ma\u{a0}il", "ma\\u{a0}il"),
            ("\u{feff}mail", "\\u{feff}mail"),
            ("mail\u{200b}", "mail\\u{200b}"),
            ("müller", "müller"),
            ("mu\u{308}ller", "mu\\u{308}ller"),
            ("größe ✓", "größe ✓"),
            ("  ", "\\u{20}\\u{20}"),
        ] {
            assert_eq!(escape_name(text), shown);
        }
        assert_eq!(escape_control("a\u{202e}72 שלום"), "a\\u{202e}72 שלום");
        assert_eq!(shell_quote("my jobs"), "'my jobs'");
        assert_eq!(shell_quote("it's"), r"'it'\''s'");
        assert_eq!(shell_quote("mail-1"), "mail-1");
    }
}
